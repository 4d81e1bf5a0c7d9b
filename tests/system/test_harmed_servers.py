"""A small server gets each harm of the grid of broken operations, on one board and on two. Its sound twins pass."""

from __future__ import annotations

from itertools import product

import pytest
from broken_operations import DEFECTS, REFUSES, REFUSES_AFTER_REBOOT, REFUSES_BUT_ACTS
from brownout.history.folder import load_history
from counted_downtime import assert_downtimes_are_counted
from server_runs import format_small_campaign, read_verdict, run_campaign
from true_stories import require_true_story

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("nft", "ip", "unshare", "nsenter")]

RESET = '{ kind = "reset", select = ["b2", "b3"], at_s = 0.5 }'
SPLIT = '{ kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 1, for_s = 1 }'
OPTIONS_BY_LEVEL = {"strong": "", "eventual": "reads=late"}
DEFECTS_OF_CAS = ("never-matches", "matches-only-absence", "always-matches")
IN_EACH_CI_RUN = ("strong", "put", REFUSES_AFTER_REBOOT, "b2,b3")  # this one looks like a leader with its followers


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.long
@pytest.mark.parametrize(
    ("level", "operation", "defect", "boards"),
    [
        case if case == IN_EACH_CI_RUN else long(*case)
        for operations, defects in ((("put", "get", "cas"), DEFECTS), (("cas",), DEFECTS_OF_CAS))
        for case in product(OPTIONS_BY_LEVEL, operations, defects, ("b3", "b2,b3"))
    ],
)
def test_harm_is_never_valid(tmp_path, level, operation, defect, boards):
    options = f"{OPTIONS_BY_LEVEL[level]} harm={operation}:{defect}:{boards}"
    text = format_small_campaign(tmp_path, options, faults=[RESET], workload=f'consistency = "{level}"', limit_s=2)
    result = run_campaign(tmp_path, text)
    if operation == "get" and defect in (REFUSES, REFUSES_BUT_ACTS):  # the campaign does not even begin
        assert (result.returncode, "has not answered a `get`" in result.stderr) == (4, True), result.stderr
    else:
        assert result.returncode == 1, result.stdout + result.stderr
        folder, document, _checks = read_verdict(tmp_path)
        require_true_story(document, load_history(folder))


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "workload", "check"),
    [
        long("", "", "linearizability"),
        long("leader_only", "", "linearizability"),
        long("reads=late", 'consistency = "eventual"', "final_values"),
        long("reads=late leader_only", 'consistency = "eventual"', "final_values"),
        ("reads=copy needs_setup", 'consistency = "sequential"', "sequential"),
        long("reads=late", 'model = "set"', "set"),
        long("", 'model = "set"\nconsistency = "strong"', "set"),
    ],
)
def test_sound_twin_is_valid(tmp_path, options, workload, check):
    text = format_small_campaign(tmp_path, options, faults=[RESET, SPLIT], workload=workload, duration_s=2)
    result = run_campaign(tmp_path, text)
    assert result.returncode == 0, result.stdout + result.stderr
    folder, _document, checks = read_verdict(tmp_path)
    assert checks[check]["tested"]
    assert_downtimes_are_counted(load_history(folder))


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "workload", "check"),
    [
        ("reads=late", 'consistency = "sequential"\nkeys = 1\noperations_per_s = 50', "sequential"),
        ("reads=late", 'model = "set"\nconsistency = "strong"', "set"),
        ("harm=add:does-nothing:b3", 'model = "set"', "set"),
        ("harm=add:does-nothing:b3", 'model = "counter"', "counter"),
        ("", 'model = "counter"', None),
    ],
)
def test_promise_gets_its_own_check(tmp_path, options, workload, check):
    text = format_small_campaign(tmp_path, options, workload=workload, limit_s=5)
    if "counter" in workload:  # such a client need not have `put`
        source = (tmp_path / "client.py").read_text().replace("def put", "def other")
        (tmp_path / "client.py").write_text(
            source.replace('call(address, "read", key) or []', 'sum(call(address, "read", key) or [])')
        )
    result = run_campaign(tmp_path, text)
    failed = [name for name, row in read_verdict(tmp_path)[2].items() if row["verdict"] == "invalid"]
    assert failed == ([check] if check else []), result.stdout + result.stderr
