"""Replays a campaign's steps on simulated boards, and says whether they break the rule that a run has broken."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from ..checkers import find_violated_check
from ..checkers.analysis.timeline.timebase import TimeConverter
from ..checkers.evidence import summarise_check
from ..config.campaign.check_table import LEADING_ROWS, TRAILING_ROWS
from ..config.campaign.file import Campaign
from ..config.campaign.planner import plan
from ..config.rig.file import Rig
from ..errors import RigError, UsageError
from ..execution.base_session import RunStoppedError
from ..execution.session import RunSession
from ..execution.steps.clients import LedWorkload
from ..execution.steps.injector import StepInjector
from ..execution.steps.leader import NS_PER_MS, Leader
from ..execution.steps.post import Letter
from ..history.finding_kinds import FindingKind
from ..history.types import Check, History
from ..labs.simulated.runs import simulate
from ..labs.simulated.testbed import SimTestbed
from .absences import USUAL_TRANSIT_MS, Absences

SETUP_CALLS = 300  # what it costs to start and check a run, in calls of the simulator
BUILT_IN_CHECKS = frozenset(row.name for row in (*LEADING_ROWS, *TRAILING_ROWS)) - {"crashes"} | {"digests"}
# What differs between two violations of one rule: texts in quotes, lists, and words that have a digit.
PARTICULARS = re.compile(r"'[^']*'|\[.*\]|\{.*\}|\w*\d\w*|None|s\b|\W")


class BrokenRule(NamedTuple):
    """What stays the same while a failure is shrunk."""

    check: str
    kind: str
    rule: str
    board: str

    @classmethod
    def of(cls, check: Check) -> BrokenRule:
        """That of the check's earliest finding."""
        return cls._of_finding(check.name, _find_earliest(check))

    @classmethod
    def _of_finding(cls, check: str, finding: Mapping[str, Any]) -> BrokenRule:
        # A stall is nobody's in particular.
        board = "" if finding["kind"] == FindingKind.REFUSAL else finding["board"]
        if finding["rule"] or check in BUILT_IN_CHECKS:
            return cls(check, finding["kind"], finding["rule"], board)
        # A user's rules have no names, so only their words tell them apart.
        return cls(check, finding["kind"], PARTICULARS.sub("", finding["detail"]), board)

    def find_in(self, check: Check) -> str | None:
        """The sentence of the check's finding that breaks this rule; None if it has none."""
        earliest = _find_earliest(check)
        for finding in (earliest, *check.findings):
            if self._of_finding(check.name, {**earliest, **finding}) == self:
                return str(finding["detail"])
        return None


def _find_earliest(check: Check) -> dict[str, Any]:
    finding = summarise_check(check)
    return {**finding.to_fields(), "detail": (check.first or {}).get("detail", finding.detail)}


class Failure(NamedTuple):
    """A trial that has broken the rule."""

    leader: Leader
    check: Check
    history: History

    @property
    def comes_after_steps(self) -> bool:
        return comes_after_steps(self.check, self.history)


def comes_after_steps(check: Check, history: History) -> bool:
    """Whether the check dates its violation to the time in which the boards ran freely."""
    manifest = history.manifest
    at_s = TimeConverter(history).convert_times(check.first or {}).get("at_s")
    released_ns = manifest.get("steps", {}).get("released_ns")
    return at_s is not None and released_ns is not None and manifest["began_ns"] + at_s * 1e9 > released_ns


class TrialSession(RunSession):
    injector: StepInjector
    stops_after_steps = False
    on_injector: Callable[[StepInjector], None]

    def create_step_injector(self, workload: LedWorkload, start_ns: int) -> StepInjector:
        injector = super().create_step_injector(workload, start_ns)
        if self.stops_after_steps:
            injector.on_last_step = _stop_run
        self.on_injector(injector)
        return injector


def _stop_run() -> None:
    raise RunStoppedError("its steps are over")


@dataclass
class StepTrials:
    """Tries lists of steps against one broken rule.

    max_calls: limits the work, in calls of the simulator, so that every machine comes to the same result.
    absences: those of the failed run. Steps with longer ones do not count as failing.
    """

    rig: Rig
    rule: BrokenRule
    max_calls: float = math.inf
    is_out_of_time: Callable[[], bool] = lambda: False
    on_trial: Callable[[], None] = lambda: None
    call_count: int = 0
    absences: Absences | None = None

    @property
    def is_out_of_calls(self) -> bool:
        return self.call_count >= self.max_calls

    @property
    def is_exhausted(self) -> bool:
        return self.is_out_of_calls or self.is_out_of_time()

    def run(
        self,
        campaign: Campaign,
        seed: int = 1,
        *,
        has_ending: bool = True,
        is_patient: bool = False,
        on_injector: Callable[[StepInjector], None] = lambda _injector: None,
        make_testbed: Callable[..., SimTestbed] = SimTestbed,
    ) -> Failure | None:
        """None if the rule holds. The seed acts only after the steps.

        is_patient: a step waits for its message, as in a real run. Otherwise it is skipped at once, and so is one that
        would go beyond what the campaign assumes.
        """
        sessions = []

        def prepare_injector(injector: StepInjector) -> None:
            if not is_patient:
                injector.leader.patience_ms = 0.0
                injector.leader.may_deliver = partial(keeps_assumptions, campaign, injector.leader)
            on_injector(injector)

        def make_session(*arguments: Any) -> TrialSession:
            session = TrialSession(*arguments)
            session.stops_after_steps, session.on_injector = not has_ending, prepare_injector
            sessions.append(session)
            return session

        self.on_trial()
        self.call_count += SETUP_CALLS
        try:
            run_plan = plan(campaign, self.rig, seed)
            run = simulate(
                run_plan, self.rig, traced=False, checked=False, course=make_session, make_testbed=make_testbed
            )
            self.call_count += run.calls
            check = find_violated_check(run.history, self.rule.check)
        except (RigError, UsageError):  # a user's check may count on something that is left out
            return None
        if check is None or self.rule.find_in(check) is None or "steps" not in run.history.manifest:
            return None
        leader, boards = sessions[0].injector.leader, [board.name for board in run_plan.boards]
        if self.absences is not None and not self.absences.cover(leader, campaign.leading, boards):
            return None
        return Failure(leader, check, run.history)


def keeps_assumptions(campaign: Campaign, leader: Leader, letter: Letter) -> bool:
    """Whether this message can arrive now, without a sort of fault that the failed run lacked or the campaign excludes.

    Leaving steps out makes no new copy, power cut or drift, and the leader loses no more messages than it may. But it
    can make a message late, or let another overtake it.
    """
    leading = campaign.leading
    is_copy = letter.delivered_ns is not None
    if is_copy or (leading is None and {"hold", "delay"}.isdisjoint(campaign.explore_without)):
        return True
    if leader.post.is_overtaken(letter) and leader.keeps_order(letter):
        return False
    max_transit_ms = USUAL_TRANSIT_MS + (campaign.network.worst_conditions[0] if campaign.network else 0.0)
    if leading is not None:
        link_limits_ms = [link.arrive_within_ms or 0 for link in leading.link if link.name == letter.link]
        max_transit_ms = max(max_transit_ms, leading.arrive_within_ms, *link_limits_ms)
    return leader.now_ns - letter.sent_ns <= max_transit_ms * NS_PER_MS
