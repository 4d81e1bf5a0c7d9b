"""What boards have borne is counted from run to run, budgets refuse in time, and boards are set aside."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from brownout.config.campaign.file import read_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import Rig, choose_boards, read_rig
from brownout.config.rig.ledger import (
    DAY_S,
    FlashWearCounter,
    SafetySpec,
    WearLedger,
    ledger_path,
    read_set_aside_boards,
)
from brownout.contracts import Support
from brownout.errors import RigError, UsageError
from brownout.labs.bench import BenchSpec, budgets
from brownout.labs.bench.qualify import OutletFinding, unproven_outlets, write_qualification
from hypothesis import given
from hypothesis import strategies as st

RIG_TOML = """
[rig]
name = "attic"
rung = "bench"
[gateway.east]
transport = "local"
[broker]
host = "127.0.0.1"
gateway = "east"
ca = "ca.pem"
passwords = "passwords.json"
[links]
gateway = "east"
control = "linkctl"
[power.hub]
driver = "uhubctl"
gateway = "east"
device = "1-1"
[safety]
cycles_per_minute = 6
cycles_per_hour = 10
"""
BOARD_TEMPLATE = """
[[board]]
name = "b{0}"
model = "esp32"
gateway = "east"
port = "/dev/serial/by-id/{0}"
address = "192.0.2.{0}"
outlet = "hub/{0}"
"""
CAMPAIGN_TEMPLATE = """
[campaign]
name = "c"
description = "d"
duration_s = 20.0
voters = {voters}
[[fault]]
kind = "{kind}"
select = {select}
at_s = 3.0
"""


class ManualWallClock:
    def __init__(self) -> None:
        self.now_s = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock() -> ManualWallClock:
    return ManualWallClock()


@pytest.fixture
def rig(tmp_path: Path) -> Rig:
    file = tmp_path / "rig.toml"
    faults = '[faults]\ncut = "physical"\npower_flap = "physical"\nblackout = "physical"\n'
    file.write_text(RIG_TOML + "".join(BOARD_TEMPLATE.format(number) for number in range(1, 6)) + faults)
    return read_rig(file)


def make_campaign(tmp_path: Path, kind: str, select: str, voter_count: int = 4, extra_toml: str = "") -> Any:
    file = tmp_path / "c.toml"
    file.write_text(CAMPAIGN_TEMPLATE.format(kind=kind, select=select, voters=voter_count) + extra_toml)
    return read_campaign(file)


def test_cut_budget_persists_across_runs(tmp_path: Path, clock: ManualWallClock) -> None:
    rig_file, safety = str(tmp_path / "rig.toml"), SafetySpec(cycles_per_hour=3)
    for _run in range(3):  # each time another process would read the file anew
        WearLedger(rig_file, safety, clock).record_power_cuts(["b1", "b2"])
        clock.now_s += 600
    ledger = WearLedger(rig_file, safety, clock)
    ledger.record_power_cuts(["b3"])
    with pytest.raises(RigError) as raised:
        ledger.record_power_cuts(["b3", "b1"])
    text = str(raised.value)
    assert "power off: b1 has had 3 power cycles within the last hour" in text
    assert "cycles_per_hour in [safety]" in text
    assert "free again in 30 min 0 s, at " in text
    clock.now_s += 1801
    ledger.record_power_cuts(["b1"])
    saved = json.loads(ledger_path(rig_file).read_text())["boards"]
    assert (len(saved["b3"]["cuts"]), len(saved["b1"]["cuts"])) == (1, 3)  # what was refused was not counted


def test_forced_cuts_bypass_limit_but_count(tmp_path: Path, clock: ManualWallClock) -> None:
    rig_file = str(tmp_path / "rig.toml")
    ledger = WearLedger(rig_file, SafetySpec(cycles_per_minute=2), clock)
    ledger.record_power_cuts(["b1"])
    clock.now_s += 10
    ledger.record_power_cuts(["b1"])
    with pytest.raises(RigError, match="cycles_per_minute.*free again in 50 s"):
        ledger.record_power_cuts(["b1"])
    WearLedger(rig_file, SafetySpec(cycles_per_minute=2, forced=True), clock).record_power_cuts(["b1"])
    clock.now_s += 51  # the first is forgotten, and the forced one is not
    with pytest.raises(RigError, match="b1 has had 2 power cycles within the last minute"):
        ledger.record_power_cuts(["b1"])


@given(
    max_cuts=st.integers(1, 4),
    gaps_s=st.lists(st.integers(0, 90), max_size=30),
)
def test_cuts_never_exceed_budget_per_minute(
    tmp_path_factory: pytest.TempPathFactory, max_cuts: int, gaps_s: list[int]
) -> None:
    clock, cut_times_s = ManualWallClock(), []
    ledger = WearLedger(str(tmp_path_factory.mktemp("x") / "rig.toml"), SafetySpec(cycles_per_minute=max_cuts), clock)
    for gap_s in gaps_s:
        clock.now_s += gap_s
        recent_cut_times_s = [at_s for at_s in cut_times_s if clock.now_s - at_s < 60]
        try:
            ledger.record_power_cuts(["b1"])
            cut_times_s.append(clock.now_s)
            assert len(recent_cut_times_s) < max_cuts
        except RigError:
            assert len(recent_cut_times_s) == max_cuts


def test_plan_over_budget_is_rejected_upfront(rig: Rig, tmp_path: Path) -> None:
    mild_plan = plan(make_campaign(tmp_path, "power_flap", '["b2"]', extra_toml="times = 4\nperiod_s = 0.5\n"), rig, 1)
    budgets.require_cut_budget(mild_plan, rig)
    assert isinstance(rig.place, BenchSpec)
    ledger = WearLedger(rig.source, rig.place.safety)
    assert budgets.can_afford_cuts(mild_plan.faults, ["b2"], rig)
    ledger.record_power_cuts(["b2"])
    ledger.record_power_cuts(["b2"])
    assert not budgets.can_afford_cuts(2 * mild_plan.faults, ["b2"], rig)
    with pytest.raises(RigError, match=r"campaign c: b2 has had 2 power cycles within the last minute.*free again in"):
        budgets.require_cut_budget(mild_plan, rig)
    budgets.require_cut_budget(mild_plan, rig.forced())
    excessive_plan = plan(
        make_campaign(tmp_path, "power_flap", '["b2"]', extra_toml="times = 9\nperiod_s = 0.5\n"), rig, 1
    )
    with pytest.raises(RigError, match=r"b2 would have 10 power cycles close together.*milder"):
        budgets.require_cut_budget(excessive_plan, rig)


def test_erases_have_daily_and_lifetime_budgets(tmp_path: Path, clock: ManualWallClock) -> None:
    ledger = WearLedger(str(tmp_path / "rig.toml"), SafetySpec(erases_per_day=100), clock)
    lifetime_limits = {"b1": 1000}
    for _ in range(2):
        ledger.require_erase_budget({"b1": 40}, lifetime_limits, "flashing")
        ledger.record_erases({"b1": 40})
        clock.now_s += 3600
    with pytest.raises(RigError, match=r"flashing: b1 has had 80 erases of flash within the last day.*in 22 h"):
        ledger.require_erase_budget({"b1": 40}, lifetime_limits, "flashing")
    ledger.require_erase_budget({"b1": 20}, lifetime_limits, "flashing")
    clock.now_s += DAY_S
    ledger.require_erase_budget({"b1": 100}, lifetime_limits, "flashing")
    ledger.record_erases({"b1": 900})
    with pytest.raises(RigError, match=r"flash of b1 has had 980 of the 1000 erases.*set-aside b1"):
        ledger.require_erase_budget({"b1": 40}, lifetime_limits, "flashing")
    with pytest.raises(RigError, match="close together"):
        WearLedger(str(tmp_path / "new.toml"), SafetySpec(erases_per_day=10), clock).require_erase_budget(
            {"b1": 40}, lifetime_limits, "flashing"
        )


@dataclass
class FakeBoardEvent:
    board: str
    boot: int
    kind: str
    fields: Mapping[str, Any]


def test_reported_erases_are_summed_across_boots() -> None:
    wear = FlashWearCounter()
    reports = [("b1", 1, 3), ("b1", 1, 5), ("b2", 1, 2), ("b1", 2, 4)]
    wear.on_events([FakeBoardEvent(board, boot, "metrics", {"erases": count}) for board, boot, count in reports])
    wear.on_events([FakeBoardEvent("b1", 2, "boot", {})])
    assert wear.erases_by_board() == {"b1": 9, "b2": 2}


def test_set_aside_board_is_skipped_or_reported(rig: Rig, tmp_path: Path) -> None:
    WearLedger(rig.source, SafetySpec()).set_board_aside("b2", "its port is torn off")
    assert re.fullmatch(
        r"quarantined by \S+ on 20.* UTC: its port is torn off", read_set_aside_boards(rig.source)["b2"]
    )
    assert [board.name for board in choose_boards(rig, "c", 4, 0, 0)] == ["b1", "b3", "b4", "b5"]
    run_plan = plan(make_campaign(tmp_path, "blackout", '"all"', extra_toml="for_s = 1.0\n"), rig, 1)
    assert "b2" not in run_plan.faults[0].boards
    with pytest.raises(UsageError, match=r"needs 5 boards.*has 4; without b2, quarantined by .*its port is torn off"):
        plan(make_campaign(tmp_path, "blackout", '"all"', voter_count=5, extra_toml="for_s = 1.0\n"), rig, 1)
    with pytest.raises(UsageError, match=r"fault\[0\].select: b2 is quarantined by .*take-back"):
        plan(make_campaign(tmp_path, "cut", '["b2"]', extra_toml="for_s = 1.0\n"), rig, 1)
    assert WearLedger(rig.source, SafetySpec()).return_to_service("b2")
    assert not WearLedger(rig.source, SafetySpec()).return_to_service("b2")
    assert [board.name for board in choose_boards(rig, "c", 4, 0, 0)] == ["b1", "b2", "b3", "b4"]


@pytest.mark.parametrize("text", ["", "[]", '{"boards": []}', '{"boards": {"b1": {"cuts": ["x"]}}}', "{}"])
def test_corrupt_ledger_blocks_power_cuts(tmp_path: Path, text: str) -> None:
    ledger = WearLedger(str(tmp_path / "rig.toml"), SafetySpec())
    ledger.path.write_text(text)
    with pytest.raises(RigError, match=r"rig\.ledger\.json cannot be read"):
        ledger.record_power_cuts(["b1"])
    assert ledger.path.read_text() == text


def test_cuts_in_a_write_and_upgrades_are_budgeted(rig: Rig, tmp_path: Path) -> None:
    rig = replace(rig, support=dict.fromkeys(rig.support, Support.PHYSICAL))
    ledger = WearLedger(rig.source, SafetySpec())
    for _ in range(5):
        ledger.record_power_cuts(["b2"])
    with pytest.raises(RigError, match="b2 has had 5 power cycles"):
        budgets.require_cut_budget(plan(make_campaign(tmp_path, "cut_mid_write", '["b2"]'), rig, 1), rig)
    frugal_rig = rig.with_place(safety=SafetySpec(erases_per_day=60))
    with pytest.raises(RigError, match="campaign c: b3 would have .* erases of flash"):
        budgets.require_cut_budget(plan(make_campaign(tmp_path, "upgrade", '["b3"]'), rig, 1), frugal_rig)


def test_qualify_keeps_the_failure_of_a_skipped_board(rig: Rig) -> None:
    write_qualification(rig.source, [OutletFinding("b1", "hub/1", "lies"), OutletFinding("b2", "hub/2", "lies")])
    write_qualification(rig.source, [OutletFinding("b2", "hub/2")])
    assert list(unproven_outlets(rig.source)) == ["b1"]
