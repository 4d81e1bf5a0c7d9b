"""Plans leave boards the time that their first start took."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations
from typing import Any

import pytest
from brownout import load_campaign, load_rig, plan
from brownout.config.campaign.slow_boots import SwitchTime, with_boot_pauses
from brownout.config.faults.kinds import POWER_FAULTS
from brownout.config.faults.planned import PlannedFault
from brownout.execution.session import RunSession
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed

RIG = load_rig("sim")


def faults_overlap(first: PlannedFault, second: PlannedFault) -> bool:
    return first.at_s < second.at_s + second.for_s and second.at_s < first.at_s + first.for_s


@pytest.mark.parametrize("name", ["demo", "blackout"])
def test_no_fault_starts_during_board_boot(name: str) -> None:
    original_plan = plan(load_campaign(name), RIG, 1)
    stretched_plan = with_boot_pauses(original_plan, 9.4)
    assert stretched_plan.duration_s > original_plan.duration_s
    for cut in stretched_plan.faults:
        power_on_s = cut.at_s + cut.for_s
        if cut.kind in POWER_FAULTS:
            assert not [
                fault
                for fault in stretched_plan.faults
                if fault is not cut and power_on_s <= fault.at_s < power_on_s + 9.4
            ]
    assert [faults_overlap(*pair) for pair in combinations(stretched_plan.faults, 2)] == [
        faults_overlap(*pair) for pair in combinations(original_plan.faults, 2)
    ]
    assert max(fault.at_s + fault.for_s for fault in stretched_plan.faults) <= stretched_plan.duration_s


@pytest.mark.parametrize(("name", "boot_s"), [("demo", 1.0), ("split-brain", 9.4), ("chips", 9.4)])
def test_plan_with_enough_boot_time_is_unchanged(name: str, boot_s: float) -> None:
    planned = plan(load_campaign(name), RIG, 1)
    assert with_boot_pauses(planned, boot_s) is planned


@pytest.mark.parametrize(
    ("switches", "parameters", "switching_s"),
    [
        ("aaa", {}, 2 * 3 * 1.4),
        ("aab", {}, 2 * 2 * 1.4),  # two hubs work side by side
        ("aab", {"stagger_s": 0.5}, 3 * 1.4 + 2 * 0.5 + 2 * 1.4),
        ("abc", {"times": 3, "period_s": 0.3}, 3 * 2 * 1.4),
    ],
)
def test_plan_leaves_room_for_slow_switches(switches: str, parameters: dict[str, Any], switching_s: float) -> None:
    boards = ("b1", "b2", "b3")
    faults = (
        PlannedFault("f01", "power_flap" if "times" in parameters else "cut", 1.0, 1.0, boards, parameters=parameters),
        PlannedFault("f02", "cut", 2.5, 1.0, boards),
    )
    planned = replace(plan(load_campaign("chips"), RIG, 1), faults=faults)
    switch_times = {board: SwitchTime(switch, 1.4) for board, switch in zip(boards, switches, strict=True)}
    assert 0 <= with_boot_pauses(planned, 2.0, switch_times).faults[1].at_s - (faults[0].end_s + switching_s + 2) < 1


@pytest.mark.parametrize("kind", ["cut", "isolate"])
@pytest.mark.parametrize(("for_s", "outlasts_flaps"), [(0.35, False), (0.9, False), (1.1, True)])
def test_only_a_fault_that_outlasts_all_flaps_is_extended(kind: str, for_s: float, outlasts_flaps: bool) -> None:
    faults = (
        PlannedFault("f01", kind, 1.0, for_s, ("b1",)),
        PlannedFault("f02", "power_flap", 1.25, 0.0, ("b1",), parameters={"times": 3, "period_s": 0.25}),
        PlannedFault("f03", "cut", 4.0, 1.0, ("b2",)),
    )
    planned = replace(plan(load_campaign("chips"), RIG, 1), faults=faults)
    overlapping, _flap, later = with_boot_pauses(planned, 2.0, {"b1": SwitchTime("a", 1.4)}).faults
    assert (overlapping.for_s > for_s) == outlasts_flaps
    assert later.at_s >= 1.25 + 3 * (2 * 1.4 + 0.25) + 2.0


class SlowBootTestbed(SimTestbed):
    def facts(self) -> dict[str, Any]:
        return {**super().facts(), "boot_s": 4.0}


def test_run_uses_and_records_stretched_plan() -> None:
    faults = (PlannedFault("f01", "reset", 0.2, 0.0, ("b1",)), PlannedFault("f02", "reset", 0.7, 0.0, ("b2",)))
    planned = replace(plan(load_campaign("chips"), RIG, 1), faults=faults, duration_s=1.0)
    record = InMemoryRunRecorder(planned)
    RunSession(planned, RIG, record, SlowBootTestbed(planned, RIG)).run()
    history = record.history()
    assert [fault["at_s"] for fault in history.plan["faults"]] == [0.2, 4.7]
    assert (
        min(
            fault_record.at_ns
            for fault_record in history.faults
            if fault_record.id == "f02" and fault_record.stage == "applied"
        )
        >= history.manifest["began_ns"] + 4.6e9
    )
