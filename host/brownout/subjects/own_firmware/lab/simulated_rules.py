"""Applies the user's rules to the observations of simulated applications, at the very instant of each change.

A value may be out of date while a fault keeps the board from showing it. A violation that rests on such a value counts
only if it is still there once the board has shown that value again. A paused board still drives its pins, though.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial

from ....config.campaign.planner import Plan
from ....config.faults.planned import PlannedFault
from ....history.types import BoardEvent, FaultRecord, FaultStage
from ....labs.simulated.engine import SimEngine
from ....labs.simulated.rule_judge import Observation, RuleJudge
from ....protocols.observation_rules import ObservationRules
from ..checks.observations import PAUSE, may_hide
from .observations import ObservationKeeper


class ApplicationJudge(RuleJudge):
    """find_boot: gives the number of a board's current boot."""

    def __init__(
        self, plan: Plan, engine: SimEngine, keeper: ObservationKeeper, find_boot: Callable[[str], int]
    ) -> None:
        assert plan.checker is not None
        super().__init__(ObservationRules(plan.checker, plan.sources[plan.checker]), engine, len(plan.boards))
        self._keeper, self._find_boot = keeper, find_boot
        self._boots: dict[str, int] = {}
        self._hiding_faults: dict[str, dict[str, list[str]]] = {}  # fault in place -> board -> the names that it hides
        self._outdated: dict[str, set[str]] = {board.name: set() for board in plan.boards}  # the names, by board
        self._paused: dict[str, set[str]] = {}  # those of them that only a pause has put in doubt
        keeper.listeners.append(lambda board, names: self._run_rules(partial(self._read, board, names)))

    def _describe_cause(self, cause: object) -> str:
        return "shows"

    def _drop_outdated_values(self, name: str, observation: Observation) -> Observation | None:
        outdated_names = self._outdated[name]
        if outdated_names.issuperset(self._keeper.list_sources(name)):
            return None
        return self._keeper.find_observation(name, outdated_names)

    def _read(self, board: str, shown_names: Collection[str]) -> None:
        if "error" in self.outcome:
            return
        observation, boot = self._keeper.find_observation(board), self._find_boot(board)
        if observation is None or boot != self._boots.get(board):
            self.drop(board)
        if observation is None:
            return
        self._boots[board] = boot
        self._booted.add(board)
        has_woken = self._refresh(board, shown_names)
        if observation != self._running.get(board):
            self._take_observation(board, boot, observation, cause=True)
        elif has_woken:
            self._check_after_waking(board, boot, cause=True)

    def _refresh(self, board: str, shown_names: Collection[str]) -> bool:
        """Returns whether one of these values was out of date, and is so no longer."""
        old_names = self._outdated[board]
        hidden_names = {name for by_board in self._hiding_faults.values() for name in by_board.get(board, ())}
        new_names = self._outdated[board] = old_names.difference(shown_names) | hidden_names
        (self._frozen.add if new_names else self._frozen.discard)(board)
        return not new_names.issuperset(old_names)

    def on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        if record.stage is FaultStage.HEALED:
            self._hiding_faults.pop(fault.id, None)
        if record.stage is not FaultStage.APPLIED:
            return
        hidden = self._hiding_faults[fault.id] = {}
        for board in record.boards or self._outdated:
            sources = self._keeper.list_sources(board)
            hidden[board] = [name for name, source in sources.items() if may_hide(fault.kind, source)]
            if fault.kind == PAUSE:
                self._paused[board] = set(hidden[board]) - self._outdated[board]
            self._refresh(board, ())

    def on_events(self, events: Sequence[BoardEvent]) -> None:
        """A board that works again after a pause has had its chance to notice what it has missed."""
        for event in events:
            if event.kind == "works" and (names := self._paused.pop(event.board, None)):
                self._run_rules(partial(self._read, event.board, names))
