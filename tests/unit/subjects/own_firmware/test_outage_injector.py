"""Faults of firmware that is not ours wait for each other, and for boards; in virtual time."""

from __future__ import annotations

from typing import Any

import pytest
from brownout.config.campaign.planner import plan
from brownout.config.campaign.under_test import UnderTest
from brownout.config.rig.file import load_rig
from brownout.execution.session import RunSession
from brownout.history.types import FaultStage
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.subjects.own_firmware.lab.injector import RecoveryAwareInjector
from brownout.subjects.own_firmware.lab.observer import BoardObserver
from sim_runner import parse_campaign_text

pytestmark = pytest.mark.rest

CAMPAIGN_TOML = """
[campaign]
name = "patience"
duration_s = 14
voters = 3
[[fault]]
kind = "broker_kill"
at_s = 3
for_s = 0.5
[[fault]]
kind = "cut"
at_s = 5
for_s = 0.5
select = ["b2"]
[[fault]]
kind = "cut"
at_s = 6
for_s = 0.5
select = ["b3"]
"""


class OutageInjectorSession(RunSession):
    def create_injector(self, _workload, start_ns):
        return RecoveryAwareInjector(self.testbed, self.plan.faults, self.record.append_fault, start_ns)


def attach_observer(testbed, is_working) -> None:
    """Gives the boards a sign of work every 0.1 s, while is_working(seconds since the run began)."""
    testbed.under_test = UnderTest(("line", "^works"), every_s=1.0, back_within_s=5.0, writes_within_s=4.0)
    testbed.observer = BoardObserver(testbed.names, testbed.under_test, testbed.now_ns)

    def emit_work_lines() -> None:
        for board in testbed.names if is_working(testbed.now_ns() / 1e9) else ():
            testbed.observer.on_console_line(board, "works")
        testbed.engine.call_at(testbed.now_ns() + 100_000_000, emit_work_lines)

    emit_work_lines()


def test_mid_write_cut_falls_back_to_next_write() -> None:
    text = CAMPAIGN_TOML.partition("[[fault]]")[0] + '[[fault]]\nkind = "cut_mid_write"\nat_s = 1\noperation = 100000\n'
    rig = load_rig("sim")
    run_plan = plan(parse_campaign_text(text, "p.toml"), rig, 1)
    testbed: Any = SimTestbed(run_plan, rig)
    attach_observer(testbed, lambda _second: True)
    record = InMemoryRunRecorder(run_plan)
    OutageInjectorSession(run_plan, rig, record, testbed).run()
    (proof,) = [fault for fault in record.history().faults if fault.stage in (FaultStage.PROVEN, FaultStage.UNPROVEN)]
    assert proof.stage is FaultStage.PROVEN and proof.evidence[proof.boards[0]]["wrote"] is True


def fault_stage_times(*, broker_startup_s: float = 0.0, works_from_s: float = 0.0) -> dict[tuple[str, str], float]:
    """(fault, stage) -> when. broker_startup_s: how long the broker takes. works_from_s: when boards work again."""
    rig = load_rig("sim")
    run_plan = plan(parse_campaign_text(CAMPAIGN_TOML, "p.toml"), rig, 1)
    testbed: Any = SimTestbed(run_plan, rig)
    start_broker = testbed.broker.start

    def start_slowly() -> None:
        testbed.clock.sleep(broker_startup_s)
        start_broker()

    testbed.broker.start = start_slowly
    attach_observer(testbed, lambda second: not 3 < second < works_from_s)
    record = InMemoryRunRecorder(run_plan)
    OutageInjectorSession(run_plan, rig, record, testbed).run()
    history = record.history()
    start_ns = history.manifest["began_ns"]
    return {(fault.id, str(fault.stage)): (fault.at_ns - start_ns) / 1e9 for fault in history.faults}


def test_faults_start_on_schedule_without_delays() -> None:
    times_s = fault_stage_times()
    applied = [times_s[name, FaultStage.APPLIED] for name in ("f01", "f02", "f03")]
    assert applied == pytest.approx([3, 5, 6], abs=0.1)


def test_overdue_heal_delays_later_faults() -> None:
    times_s = fault_stage_times(broker_startup_s=4.0)
    assert times_s["f02", FaultStage.APPLIED] >= times_s["f01", FaultStage.HEALED] > 7
    assert times_s["f03", FaultStage.APPLIED] - times_s["f02", FaultStage.APPLIED] == pytest.approx(1, abs=0.2)


def test_fault_waits_for_overdue_health_check() -> None:
    times_s = fault_stage_times(works_from_s=5.8)
    assert times_s["f02", FaultStage.APPLIED] == pytest.approx(5.8, abs=0.3)
    assert times_s["f03", FaultStage.APPLIED] - times_s["f02", FaultStage.APPLIED] == pytest.approx(1, abs=0.2)
