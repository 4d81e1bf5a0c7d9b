"""Tells the boards that the campaign has begun, and notices when the user's `until` ends it early.

It also leaves boards the time that `eventually` needs.
These concern only users' protocols that ask for them; see protocols/hooks.py and protocols/observation_rules.py.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from ..config.campaign.planner import Plan
from ..history.observation_reports import SETTLED_NS, ReportedObservation, keep_if_newest
from ..history.types import BoardEvent
from ..protocols.check_file import EVENTUALLY, UNTIL, list_check_parts
from ..protocols.hooks import OBSERVED_EVENT, START_KEY, STARTED_EVENT
from ..protocols.observation_rules import ObservationRules
from .equipment_log import EquipmentLog
from .faults.testbed import FaultTestbed

# Once `eventually` is due, a run watches whether it stays true: for this share of its limit, and at least so long.
WATCHED_SHARE, MIN_WATCHED_S = 0.25, 1.5


class StepObserver(Protocol):
    """The simulator's look into its boards."""

    @property
    def is_over(self) -> bool: ...

    def begin(self) -> None: ...

    def end(self) -> None: ...

    def find_observation(self, name: str) -> dict[str, Any] | None: ...


class StartAndEnd:
    def __init__(self, plan: Plan, testbed: FaultTestbed, observer: StepObserver | None, log: EquipmentLog) -> None:
        self._testbed = testbed
        self._observer = observer
        self._equipment_log = log
        self._needs_start = START_KEY in plan.configuration.get("options", ())
        self._has_begun = False
        self._started_boots: dict[str, int] = {}  # board -> its latest boot that knows of the start
        self._last_reports: dict[str, BoardEvent] = {}
        self._rules = None
        self.closing_calm_s = 0.0  # for so long the boards must be left alone after the last fault and request
        if EVENTUALLY in list_check_parts(plan.checker, plan.sources):
            limit_s = float(plan.checks["converge_within_s"])
            self.closing_calm_s = limit_s + max(MIN_WATCHED_S, WATCHED_SHARE * limit_s)
        if plan.checker and plan.rung != "sim" and UNTIL in list_check_parts(plan.checker, plan.sources):
            self._rules = ObservationRules(plan.checker, plan.sources[plan.checker])
        if self._needs_start or self._rules:
            testbed.telemetry.subscribe(self._on_events)
            self._on_events(testbed.telemetry.events())

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        for event in events:
            if event.kind == STARTED_EVENT:
                self._started_boots[event.board] = event.boot
            elif event.kind == OBSERVED_EVENT:
                keep_if_newest(self._last_reports, event)

    def announce_start(self) -> None:
        """Call it when the campaign begins, and then now and then: a board may have been off, or missed it."""
        firmware = self._testbed.groups.firmware if self._needs_start else None
        if firmware is not None:
            for board in self._list_unstarted_boards():
                step = f"announcing the start to {board}"
                try:
                    firmware.announce_start(board)
                except Exception as error:
                    if self._testbed.has_port(board):  # otherwise it has no power, or the watch names it
                        self._equipment_log.begin(step, error, self._testbed.now_ns(), boards=[board])
                else:
                    self._equipment_log.end(step, is_given_up=False)
        if self._observer is not None and not self._has_begun:
            self._observer.begin()
        self._has_begun = True

    def _current_boot(self, board: str) -> int | None:
        event = self._testbed.cluster_state.last_boot_event(board)
        return None if event is None else event.boot

    def _list_unstarted_boards(self) -> list[str]:
        boards = self._testbed.names if self._needs_start else ()
        return [board for board in boards if self._started_boots.get(board) != self._current_boot(board)]

    def is_over(self, are_faults_over: Callable[[], bool]) -> bool:
        """Whether `until` holds. Reports can show that only while no fault is at work, and none has changed lately."""
        if self._observer is not None:
            return self._observer.is_over
        if self._rules is None or self._rules.until is None or not are_faults_over():
            return False
        reports = dict(self._last_reports)
        is_complete = all(
            board in reports and reports[board].boot == self._current_boot(board) for board in self._testbed.names
        )
        if not is_complete or self._list_unstarted_boards():
            return False
        if self._testbed.now_ns() - max(event.received_ns for event in reports.values()) < SETTLED_NS:
            return False
        try:
            return bool(self._rules.until({board: ReportedObservation(event) for board, event in reports.items()}))
        except Exception:  # the check `invariants` meets the same error, and reports it
            return False

    def end(self) -> None:
        if self._observer is not None:
            self._observer.end()
