"""`brownout run` searches a user's protocol, and reports what it finds as the check `search`."""

import json
import os
import shlex
import subprocess
import tarfile
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from brownout import load_campaign, load_rig, runner
from brownout.history.types import check_status
from brownout.search import short_search
from brownout.search.searched_run import SearchedCampaign, is_search_due
from cli_runner import BROWNOUT_ARGV, run_brownout, run_brownout_json
from notes_protocol import NOT_STORED, add, write_notes

pytestmark = pytest.mark.rest
RUN = ("run", "notes.toml", "--rig", "sim")
FAILS_AT_COPY = add(
    boot="self.last = None",
    message="assert self.last != (source, fields[1]), 'a copy'\nself.last = source, fields[1]",
) + [
    ('"rows:[kuuv]8"', '"rows:[kuuv]8 serial:u"'),
    ("200, (self.list_rows(),))", "200, (self.list_rows(), self.node.boot * 10**6 + self.node.now_ms))"),
]


@pytest.fixture(autouse=True)
def searches(monkeypatch, tmp_path):
    """The campaigns that have been searched, with a tenth of the usual effort."""
    campaigns, search = [], short_search.search_briefly
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(short_search, "STEP_COUNT", short_search.STEP_COUNT // 10)
    monkeypatch.setattr(short_search, "search_briefly", lambda one, *rest: campaigns.append(one) or search(one, *rest))
    return campaigns


def find_search(document):
    return next((check for check in document["checks"] if check["name"] == "search"), None)


def test_a_find_fails_the_run_everywhere_and_its_command_repeats_it(tmp_path):
    write_notes(tmp_path, NOT_STORED)
    plain = run_brownout_json(tmp_path, *RUN, "--seed", "1", "--no-search", "--out", "plain")
    assert plain["verdict"] == "valid" and find_search(plain) is None

    screen = run_brownout(*RUN, "--seed", "1", folder=tmp_path, code=1).stdout
    assert "found by the search" in screen and "restarts: finds nothing stored" in screen
    (folder,) = (tmp_path / "runs").iterdir()
    document = json.loads((folder / "verdict.json").read_text())
    assert (document["first"]["check"], document["metrics"]) == ("search", plain["metrics"])
    assert "finds nothing stored" in (folder / "report.html").read_text()
    junit = ElementTree.fromstring(run_brownout("report", str(folder), "--format", "junit").stdout)
    (failure,) = junit.findall("testcase[@name='search']/failure")
    assert run_brownout_json(tmp_path, "check", str(folder))["checks"] == document["checks"]

    command = shlex.split(failure.get("message").rpartition("to repeat it: brownout ")[2])
    found_check = json.loads((folder / "search" / "verdict.json").read_text())["first"]["check"]
    assert found_check in ("updates", "digests")  # a board that forgets may also use a version twice
    assert run_brownout_json(tmp_path, *command, "--out", "again")["first"]["check"] == found_check
    assert run_brownout_json(tmp_path, "shrink", str(folder))["check"] == found_check

    run_brownout("bundle", str(folder), "--out", "run.tar.gz", folder=tmp_path, code=0)
    with tarfile.open(tmp_path / "run.tar.gz") as bundle:
        assert f"{folder.name}/search/verdict.json" in bundle.getnames()


def test_a_pass_is_remembered_for_each_version_of_protocol_check_and_campaign(tmp_path, searches, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "notes_rules.py").write_text("LIMIT = 1\n")
    (tmp_path / "check.py").write_text("import notes_rules\ndef check(run):\n    assert run.boards\n")
    options = {"checks": 'file = "check.py"', "tables": "[workload]\nfurther_round = false"}
    write_notes(tmp_path, **options)
    search = find_search(run_brownout_json(tmp_path, *RUN))
    assert check_status(search) == "valid" and search["detail"].endswith("brownout explore notes.toml")
    assert f"{search['metrics']['runs']} short runs of 3 boards" in search["detail"]
    assert find_search(run_brownout_json(tmp_path, *RUN)) == search and len(searches) == 1

    for count, name in enumerate(("notes.py", "check.py", "notes_rules.py"), 2):
        with (tmp_path / name).open("a") as file:
            file.write("# edited\n")
        run_brownout_json(tmp_path, *RUN)
        assert len(searches) == count
    run_brownout_json(tmp_path, *RUN, "--set", "campaign.voters=4")
    assert len(searches) == 5


def test_several_seeds_search_once(tmp_path, searches):
    write_notes(tmp_path, NOT_STORED)
    run_brownout(*RUN, "--seeds", "1-2", folder=tmp_path, code=1)
    assert len(searches) == 1 and len(list(tmp_path.glob("runs/*/search/verdict.json"))) == 2


def test_a_fault_that_the_campaign_lacks_is_named_and_can_be_excluded(tmp_path):
    write_notes(tmp_path, *FAILS_AT_COPY)
    (note,) = run_brownout_json(tmp_path, *RUN, "--seed", "1", allowed_codes=(1,))["notes"]
    assert 'explore_without = ["duplicate"]' in note
    write_notes(tmp_path, *FAILS_AT_COPY, campaign='voters = 3\nexplore_without = ["duplicate"]')
    search = find_search(run_brownout_json(tmp_path, *RUN, "--seed", "1", allowed_codes=(0,)))
    assert "duplicates" not in search["detail"]


@pytest.mark.parametrize(("voters", "searched"), [(1, 1), (2, 2), (4, 4), (7, 7)])
def test_it_keeps_the_options_and_the_boards(tmp_path, voters, searched):
    needs_own_settings = add(
        top='OPTIONS = "size:3:1:9 pause_ms:300:1:999"',
        timer='assert self.node.config.options_of("notes", OPTIONS) == '
        '{"size": len(self.node.config.roster), "pause_ms": 300}',
    )
    cut = '[[fault]]\nkind = "cut"\nselect = "random:1"\nat_s = 0.5\nfor_s = 0.5\n'
    options = {"campaign": f"voters = {voters}", "tables": f"[protocol.notes]\nsize = {voters}", "faults": cut}
    write_notes(tmp_path, *needs_own_settings, **options)
    assert find_search(run_brownout_json(tmp_path, *RUN, allowed_codes=(0,)))["metrics"]["boards"] == searched


def test_more_than_five_boards_are_searched_as_five(tmp_path):
    outcome = short_search.search_briefly(
        write_notes(tmp_path, campaign="voters = 8"), load_rig("sim"), lambda *_: None
    )
    assert outcome.board_count == 5 and outcome.has_judged


def test_a_search_that_fails_is_not_tested_and_leaves_the_verdict(tmp_path, monkeypatch):
    write_notes(tmp_path)
    monkeypatch.setattr(short_search, "search_briefly", lambda *_: 1 / 0)
    search = find_search(run_brownout_json(tmp_path, *RUN, allowed_codes=(0,)))
    assert check_status(search) == "not tested" and "ZeroDivisionError" in search["detail"]


def test_a_check_that_needs_the_faults_is_searched_by_the_adversary(tmp_path):
    (tmp_path / "check.py").write_text("def check(run):\n    assert not any(o.kind == 'split' for o in run.outages)\n")
    cut = '[[fault]]\nkind = "cut"\nselect = "random:1"\nat_s = 0.5\nfor_s = 0.5\n'
    write_notes(tmp_path, faults=cut, checks='file = "check.py"')
    assert run_brownout_json(tmp_path, *RUN, "--seed", "1")["first"]["check"] == "search"


def test_in_real_time_a_find_starts_no_board(tmp_path, monkeypatch):
    rungs, run = [], runner.run
    monkeypatch.setattr(
        runner, "run", lambda one, rig, *rest, **more: rungs.append(rig.rung) or run(one, rig, *rest, **more)
    )
    result = SearchedCampaign(write_notes(tmp_path, NOT_STORED)).run(load_rig("virtual"), 1, tmp_path / "runs")
    assert rungs == ["sim"] and find_search(result.document)["verdict"] == result.verdict == "invalid"
    assert "--no-search" in result.document["notes"][-1]


def test_which_campaigns_are_searched(tmp_path, root):
    campaign = write_notes(tmp_path)
    assert is_search_due(campaign)
    operation = '[[operation]]\nat_s = 0.1\nclient = 1\noperation = "note"\nkey = "k0"\n'
    others = [
        load_campaign("demo"),
        load_campaign(str(root / "tests/support/applications/tally.toml")),
        replace(campaign, expects=("updates",)),
        write_notes(tmp_path, faults=""),
        write_notes(tmp_path, checks="search = false"),
        write_notes(tmp_path, tables=operation),
        write_notes(tmp_path, tables="[[step]]\nwait_ms = 1"),
    ]
    assert not any(map(is_search_due, others))


def test_a_set_of_texts_has_the_same_order_in_every_process(tmp_path):
    write_notes(tmp_path, ("sorted(self.rows)]", "set(self.rows)]"), ('"same": True', ""))
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}
    command = [*BROWNOUT_ARGV, *RUN, "--seed", "1", "--no-search", "--json"]
    outputs = [subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True).stdout for _ in range(2)]
    assert len({json.loads(output)["trace_hash"] for output in outputs}) == 1
