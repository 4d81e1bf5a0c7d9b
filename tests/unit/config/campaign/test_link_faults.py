"""Faults of links when something about them fails: undone at their time, and told with the reason."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

import pytest
from brownout.config.campaign.planner import Plan, plan
from brownout.config.rig.file import load_rig
from brownout.contracts import LinkCount
from brownout.errors import HealError, RigError
from brownout.execution.session import RunSession
from brownout.history.types import FaultRecord, FaultStage
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.on_gateway.links.rule import LinkRule
from brownout.verdicts import check_history
from sim_runner import parse_campaign_text

SIM_RIG = load_rig("sim")
AT_S, FOR_S, DURATION_S = 1.0, 1.5, 5.0
HEAL_TOLERANCE_S = 0.1
GATEWAY_ERROR = "gateway west: no answer after 14.0 s; is its link down?"


class FailingLinks:
    """The simulator's links, of which one thing fails; what stood is kept with its end."""

    def __init__(self, testbed: SimTestbed, failing_method: str) -> None:
        self._testbed = testbed
        self._real_links = testbed.link
        self._failing_method = failing_method
        self.active_rule_ids: set[str] = set()
        self.cleared_ns = 0

    def apply(self, rules: Sequence[LinkRule]) -> None:
        self._real_links.apply(rules)
        self.active_rule_ids |= {rule.id for rule in rules}
        if self._failing_method == "apply":
            raise RigError(GATEWAY_ERROR)

    def clear(self, ids: Sequence[str] | None = None) -> None:
        self._real_links.clear(ids)
        self.active_rule_ids -= set(self.active_rule_ids if ids is None else ids)
        self.cleared_ns = self.cleared_ns if self.active_rule_ids else self.cleared_ns or self._testbed.now_ns()

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        return self._real_links.silences(rules)

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        if self._failing_method == "counts" and self.active_rule_ids:
            raise RigError(GATEWAY_ERROR)
        return self._real_links.counts(ids)


def single_fault_plan(kind: str) -> Plan:
    fault = f"kind = '{kind}'\nselect = ['b1']\nat_s = {AT_S}\nfor_s = {FOR_S}"
    fault += "\npercent = 50" if kind == "loss" else ""
    text = f"[campaign]\nname = 'r'\nduration_s = {DURATION_S}\nvoters = 3\n[[fault]]\n{fault}\n"
    text += "[workload]\nclients = 1\noperations_per_s = 5.0\nfurther_round = false\n"
    return plan(parse_campaign_text(text, "r.toml"), SIM_RIG, 1)


def session_with_failing_links(
    run_plan: Plan, failing_method: str
) -> tuple[RunSession, InMemoryRunRecorder, FailingLinks]:
    testbed = SimTestbed(run_plan, SIM_RIG)
    link = FailingLinks(testbed, failing_method)
    testbed.link = link  # type: ignore[assignment]
    record = InMemoryRunRecorder(run_plan)
    return RunSession(run_plan, SIM_RIG, record, testbed), record, link


def records_by_stage(records: Sequence[FaultRecord]) -> dict[FaultStage, Any]:
    return {record.stage: record for record in records}


@pytest.mark.rest
@pytest.mark.parametrize("kind", ["isolate", "loss", "roaming", "link_flap"])
def test_unreadable_counters_leave_fault_unproven_but_healed(kind: str) -> None:
    session, record, link = session_with_failing_links(single_fault_plan(kind), "counts")
    session.run()
    history = record.history()
    by_stage = records_by_stage(history.faults)
    assert by_stage[FaultStage.UNPROVEN].evidence["error"] == GATEWAY_ERROR
    assert FaultStage.HEALED in by_stage
    duration_s = (link.cleared_ns - by_stage[FaultStage.APPLIED].at_ns) / 1e9
    if kind != "link_flap":  # which lets go several times
        assert FOR_S <= duration_s < FOR_S + HEAL_TOLERANCE_S
    verdict = check_history(history)
    assert verdict["verdict"] == "unknown"
    assert f"fault f01 ({kind}) could not be proven: {GATEWAY_ERROR}" in str(verdict)


def test_error_reports_apply_and_heal_failures(monkeypatch: pytest.MonkeyPatch) -> None:
    session, record, _link = session_with_failing_links(single_fault_plan("isolate"), "apply")
    heal_error = HealError({"links": RigError("gateway west: does not answer")}, "brownout heal RUN")

    def failing_heal() -> list[str]:
        raise heal_error

    monkeypatch.setattr(session.testbed, "heal", failing_heal)
    session.run()
    errors = [failure["error"] for failure in record.history().manifest["equipment_failures"]]
    assert errors[:2] == [GATEWAY_ERROR, str(heal_error)]
    assert record.history().manifest["unhealed"] == str(heal_error)


def test_partly_applied_fault_is_cleared_immediately() -> None:
    session, record, link = session_with_failing_links(single_fault_plan("isolate"), "apply")
    session.run()
    by_stage = records_by_stage(record.history().faults)
    assert set(by_stage) == set(FaultStage) - {FaultStage.PROVEN}
    assert link.cleared_ns - by_stage[FaultStage.PLANNED].at_ns < HEAL_TOLERANCE_S * 1e9
