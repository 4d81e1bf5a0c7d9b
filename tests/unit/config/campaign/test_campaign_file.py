"""Campaign files: all that ship are valid, every mistake is named, and no mutation gives anything but an answer."""

from __future__ import annotations

import re
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import sim_runner
from brownout.config.campaign.board_settings import BOUND_KEYS, TIMING_KEYS
from brownout.config.campaign.file import load_campaign, parse_campaign, read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import KINDS, TRIGGERS
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.execution.cluster_state import TRIGGERS as RUNTIME_TRIGGERS
from brownout.hardware.flashing.memory_limits import SMALL_LIMITS
from brownout.util import resources
from brownout.util.toml_reader import TomlTable, parse_toml, read_toml
from brownout_node.core import config
from hypothesis import given, settings
from hypothesis import strategies as st
from thoroughness import quick_or_long
from toml_mutations import mutated_documents

CAMPAIGN_NAMES = list(resources.bundled_campaigns())
CAMPAIGN_DOCUMENTS = [read_toml(file) for file in resources.bundled_campaigns().values()]
CAMPAIGN_BYTES = [file.read_bytes() for file in resources.bundled_campaigns().values()]
HEADER = '[campaign]\nname = "x"\nduration_s = 10.0\n'
FAULT_HEADER = HEADER + "[[fault]]\nat_s = 1.0\n"
USER_FIRMWARE_HEADER = HEADER + "boards = 1\n[under_test]\nworks = { line = 'x' }\n"


parse_toml_campaign = partial(sim_runner.parse_campaign_text, source="x.toml")


def test_documented_campaigns_are_bundled() -> None:
    assert set(CAMPAIGN_NAMES) >= {
        "blackout",
        "split-brain",
        "proposer-kill",
        "flapping-power",
        "mixed-serial",
        "torn-write",
        "broker-loss",
        "bitrot",
        "pressure",
        "clocks",
        "full-flash",
        "wiped-voter",
        "fifty-boards",
        "demo",
    }


@pytest.mark.parametrize("name", CAMPAIGN_NAMES)
def test_bundled_campaign_loads_and_is_short(name: str) -> None:
    campaign = load_campaign(name)
    assert campaign.name == name
    assert campaign.description
    assert campaign.duration_s <= (90 if name == "chips" else 30)  # microcontrollers take their time
    assert campaign.faults or campaign.nemesis


def test_bundled_campaigns_cover_every_fault_group() -> None:
    used_groups = {KINDS[kind].group for name in CAMPAIGN_NAMES for kind in load_campaign(name).kinds}
    assert used_groups == {kind.group for kind in KINDS.values()}


def test_timings_and_triggers_match_their_implementations() -> None:
    config_keys = {row.split(":")[0] for row in config._DEFAULTS.split()}
    # The flasher fits these to a board's memory, and no campaign sets them.
    flashed_keys = {*SMALL_LIMITS, "working_bytes", "batch_bytes", "tls_in_heap"} - set(BOUND_KEYS)
    assert {*TIMING_KEYS, *BOUND_KEYS} == config_keys - {"watchdog_ms", "flight", *flashed_keys} | {"seed"}
    assert TRIGGERS == RUNTIME_TRIGGERS


def test_expected_violation_requires_all_named_checks() -> None:
    """What it expects is to be found by each check that it names; other findings do not count."""

    def verdict_json(verdict: str, **checks: str) -> dict:
        return {
            "verdict": verdict,
            "checks": [{"name": name, "verdict": check_verdict} for name, check_verdict in checks.items()],
        }

    default_campaign = parse_toml_campaign(HEADER)
    expecting_campaign = parse_toml_campaign(
        HEADER.replace("[campaign]", '[campaign]\nexpects = ["agreement", "voting"]', 1)
    )
    assert (default_campaign.expects, expecting_campaign.expects) == ((), ("agreement", "voting"))
    valid = verdict_json("valid", agreement="valid", voting="valid")
    assert default_campaign.came_true(valid)
    assert not expecting_campaign.came_true(valid)
    partly_invalid = verdict_json("invalid", agreement="invalid", voting="valid", liveness="invalid")
    assert not default_campaign.came_true(partly_invalid)
    assert not expecting_campaign.came_true(partly_invalid)
    assert expecting_campaign.came_true(verdict_json("invalid", agreement="invalid", voting="invalid"))
    assert not default_campaign.came_true(verdict_json("unknown", agreement="unknown"))


@pytest.mark.parametrize("value", ['"agreement"', "[]", '["agreement", "agreement"]', "[1]"])
def test_expects_must_be_list_of_unique_names(value: str) -> None:
    with pytest.raises(UsageError, match=r"campaign\.expects"):
        parse_toml_campaign(HEADER.replace("[campaign]", f"[campaign]\nexpects = {value}", 1))


def test_minimal_campaign_gets_default_values() -> None:
    campaign = parse_toml_campaign(HEADER)
    assert (campaign.voters, campaign.learners, campaign.serial_only) == (5, 0, 0)
    assert campaign.workload.operations_per_s == 20.0
    assert campaign.checks.progress_within_s == 10.0
    assert campaign.kinds == ()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "x.toml: campaign: is missing"),
        ("[campaign]\nname = 'x'", "campaign.duration_s: is missing; allowed: a number of seconds from 0.05"),
        (HEADER + "voters = 17", "campaign.voters: 17; allowed: an integer from 1 to 16"),
        (HEADER + "serial_only = 6", "campaign.serial_only: 6; allowed: an integer from 0 to 5"),
        (HEADER + "[faults]\n", "x.toml: faults: unknown key (did you mean 'fault'?)"),
        (HEADER.replace('"x"', '"../x"'), "campaign.name: '../x'; allowed: lower-case letters"),
        (HEADER + "[timing]\nprobe_period_ms = 100", "x.toml: timing.probe_timeout_ms: 200; allowed: less than"),
        (
            HEADER + "[timing]\nprobe_period_s = 1",
            "timing.probe_period_s: unknown key (did you mean 'probe_period_ms'?)",
        ),
        (HEADER + "[timing]\ntick_ms = 0", "x.toml: timing.tick_ms: 0; allowed: an integer from 1 to 1000"),
        (HEADER + "[workload]\nmix = { put = 0 }", "workload.mix: every weight is 0; allowed: at least one above 0"),
        (HEADER + "[workload]\nmix = { pt = 1 }", "workload.mix.pt: unknown key (did you mean 'put'?)"),
        (HEADER + "[workload]\noperations_per_s = -1", "workload.operations_per_s: -1; allowed: a number from 0"),
        (FAULT_HEADER, "fault[0].kind: is missing; allowed: cut, cycle"),
        (FAULT_HEADER + "kind = 'cutt'", "fault[0].kind: unknown kind 'cutt' (did you mean 'cut'?)"),
        (FAULT_HEADER + "kind = 'cut'", "fault[0].for_s: is missing"),
        (FAULT_HEADER + "kind = 'cut'\nfor_s = -1.0", "fault[0].for_s: -1.0; allowed: a number of seconds from 0.01"),
        (FAULT_HEADER + "kind = 'cut'\nfor_s = 9.5", "fault[0].at_s: the fault may last until 10.5 s"),
        (FAULT_HEADER + "kind = 'cut'\nfor_s = 1\nselect = 'some'", "fault[0].select: unknown selector 'some'"),
        (
            FAULT_HEADER + "kind = 'cut'\nfor_s = 1\nselect = 'random:0'",
            "allowed: one, minority, majority, all, proposer",
        ),
        (FAULT_HEADER + "kind = 'cut'\nfor_s = 1\nselect = 3", "fault[0].select: 3; allowed: one, minority"),
        (
            FAULT_HEADER + "kind = 'cut'\nfor_s = 1\nwhen = 'noon'",
            "fault[0].when: unknown when 'noon'; allowed: proposal in",
        ),
        (FAULT_HEADER + "kind = 'reset'\nfor_s = 1", "fault[0].for_s: unknown key"),
        (FAULT_HEADER + "kind = 'split'\nfor_s = 1", "fault[0].shape: needs either shape or groups"),
        (
            FAULT_HEADER + "kind = 'split'\nfor_s = 1\nshape = 'halfes'",
            "unknown shape 'halfes' (did you mean 'halves'?)",
        ),
        (
            FAULT_HEADER + "kind = 'loss'\nfor_s = 1\npercent = 101",
            "fault[0].percent: 101; allowed: percent from 0.1 to 100",
        ),
        (FAULT_HEADER + "kind = 'drop'\nfor_s = 1\nkinds = ['vote']", "fault[0].kinds[0]: unknown 'vote'"),
        (FAULT_HEADER + "kind = 'one_way'\nfor_s = 1\nfrom = ['b1']", "fault[0].to: is missing"),
        (HEADER + "[nemesis]\nkinds = ['wipe']", "nemesis.kinds[0]: unknown 'wipe'"),
        (HEADER + "[nemesis]\nkinds = ['cut']\nevery_s = [2.0, 1.0]", "nemesis.every_s: [2.0, 1.0] is the wrong way"),
        (HEADER + "[checks]\nprogress_within_s = 0", "checks.progress_within_s: 0; allowed: a number of seconds"),
        (
            USER_FIRMWARE_HEADER + "certificate = 'a.pem'",
            "`certificate` and `key` must be given together",
        ),
        (USER_FIRMWARE_HEADER + "certificate = 'a.pem'\nkey = 'a.key'", "a.pem does not exist; allowed: a PEM file"),
    ],
)
def test_invalid_campaign_error_names_key(text: str, message: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_toml_campaign(text)
    assert str(raised.value).startswith("x.toml: ")
    assert message in str(raised.value)
    assert "allowed: " in str(raised.value)


def test_unknown_campaign_error_suggests_bundled_name(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=re.escape("unknown campaign 'blackot' (did you mean 'blackout'?)")):
        load_campaign("blackot")
    with pytest.raises(UsageError, match="none.toml: no such file"):
        load_campaign(str(tmp_path / "none.toml"))
    with pytest.raises(UsageError, match="unknown campaign"):
        load_campaign("x" * 5000)


def test_campaign_loads_from_any_path(tmp_path: Path) -> None:
    path = tmp_path / "mine.toml"
    path.write_text(HEADER)
    assert load_campaign(str(path)) == read_campaign(path)


def assert_plans_or_raises_usage_error(document: dict[str, Any]) -> None:
    try:
        campaign = parse_campaign(TomlTable(document, "x.toml"))
    except UsageError as error:
        assert str(error).startswith("x.toml: ")
        return
    try:
        plan(campaign, load_rig("virtual"), 1)
    except UsageError as error:
        assert "x.toml" in str(error) or "virtual.toml" in str(error)


@settings(max_examples=quick_or_long(15, 150))
@given(mutated_documents(CAMPAIGN_DOCUMENTS))
@pytest.mark.rest
def test_mutated_campaign_raises_only_usage_errors(document: dict[str, Any]) -> None:
    assert_plans_or_raises_usage_error(document)


@given(st.sampled_from(CAMPAIGN_BYTES), st.data())
def test_corrupted_campaign_bytes_raise_only_usage_errors(text: bytes, data: st.DataObject) -> None:
    start = data.draw(st.integers(0, len(text)))
    end = data.draw(st.integers(start, min(len(text), start + 30)))
    damaged = text[:start] + data.draw(st.binary(max_size=8)) + text[end:]
    try:
        document = parse_toml(damaged, "x.toml")
    except UsageError:
        return
    assert_plans_or_raises_usage_error(document)


def test_fault_end_tolerates_float_rounding() -> None:
    text = "[campaign]\nname = 'sum'\nduration_s = 10.731\n[[fault]]\nkind = 'cut'\nat_s = 5.331\nfor_s = 5.4\n"
    assert parse_toml_campaign(text).faults[0].for_s == 5.4


def test_partition_alias_and_time_units_are_accepted() -> None:
    split = parse_toml_campaign(
        FAULT_HEADER
        + "kind = 'split'\nfor_s = 0.5\nshape = 'halves'\n"
        + "[nemesis]\nkinds = ['split']\nevery_s = [1, 2]\nfor_s = [0.5, 1]"
    )
    aliased = parse_toml_campaign(
        FAULT_HEADER.replace("1.0", "'1000ms'")
        + "kind = 'partition'\nfor_s = '500ms'\nshape = 'halves'\n"
        + "[nemesis]\nkinds = ['partition', 'split']\nevery_s = ['1s', '2s']\nfor_s = ['500ms', 1]"
    )
    assert aliased == split
