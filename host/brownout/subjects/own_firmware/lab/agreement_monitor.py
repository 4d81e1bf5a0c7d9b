"""Follows the boards' state and roles during a run, so that the run can wait until they agree or their time is up.

Otherwise the next fault, or the end of the run, would hide that they never do. Must not judge.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Collection, Sequence
from itertools import combinations

from ....config.campaign.under_test import UnderTest
from ....history.types import BoardEvent
from ..checks.shown_states import INPUT, ROLE, SHOWS, ShownStates
from .observer import BoardObserver

MAX_KEPT_REPORTS = 2000  # enough to know how often boards show their state
MAX_CYCLE_LENGTH = 32
REACTION_NS = 1_500_000_000  # after an input or a fault, boards may take this long to show any effect of it


class AgreementMonitor:
    def __init__(self, observer: BoardObserver, boards: Sequence[str], under_test: UnderTest, limit_s: float) -> None:
        self._now_ns, self._boards, self._under_test = observer.now_ns, boards, under_test
        self._limit_ns = int(limit_s * 1e9)
        self._reports: deque[BoardEvent] = deque(maxlen=MAX_KEPT_REPORTS)
        self._latest_reports: dict[tuple[str, str], BoardEvent] = {}  # by board and key
        self._recent_values: dict[tuple[str, str], deque[str]] = {}  # likewise, without repeats
        self._last_return_ns = -REACTION_NS
        self._leaders: list[str] = []  # in the order of their last claims
        self.last_input_ns = 0
        self._lock = threading.Lock()
        observer.follow(self._on_events)

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                if event.kind == SHOWS:
                    self._note_report(event)
                elif event.kind == ROLE:
                    self._note_role(event.board, leads=event.fields["leads"])
                elif event.kind == INPUT:
                    self.last_input_ns = event.received_ns
                elif event.kind == "boot":
                    self._note_role(event.board, leads=False)
                    self._latest_reports = {
                        place: report for place, report in self._latest_reports.items() if place[0] != event.board
                    }

    def _note_role(self, board: str, *, leads: bool) -> None:
        self._leaders = [leader for leader in self._leaders if leader != board] + ([board] if leads else [])

    def list_leaders(self) -> list[str]:
        """The boards that have claimed the lead in their current boot, and not stepped down. The newest comes last."""
        with self._lock:
            return list(self._leaders)

    def list_shown_values(self, board: str) -> dict[str, str]:
        """By key, what the board has last shown in its current boot."""
        with self._lock:
            reports = self._latest_reports.items()
            return {key: report.fields["value"] for (owner, key), report in reports if owner == board}

    def find_deadlines_ns(self, disturbed_ns: int) -> tuple[int, int]:
        """From when on an agreement counts, and until when to wait for one. disturbed_ns: the last input or heal."""
        with self._lock:
            reports = [*self._reports]
        sign = self._under_test.state
        delay_ns = ShownStates(sign, self._boards, reports).error_ns if sign else 0
        return disturbed_ns + REACTION_NS + delay_ns, self._now_ns() + self._limit_ns + REACTION_NS + 2 * delay_ns

    def is_undecided(self, deadlines_ns: tuple[int, int]) -> bool:
        from_ns, until_ns = deadlines_ns
        is_settled = self._now_ns() >= from_ns and self._has_one_leader() and self.do_states_agree(self._boards)
        is_settled = is_settled and not self._may_agree_by_chance()
        return not is_settled and self._now_ns() < until_ns

    def _may_agree_by_chance(self) -> bool:
        """Whether a board has only just returned to an earlier value, as one that toggles or cycles does."""
        return self._now_ns() - self._last_return_ns < REACTION_NS

    def _note_report(self, event: BoardEvent) -> None:
        place, value = (event.board, event.fields["key"]), event.fields["value"]
        values = self._recent_values.setdefault(place, deque(maxlen=MAX_CYCLE_LENGTH))
        if not values or values[-1] != value:
            if values.count(value) > 1:
                self._last_return_ns = event.received_ns
            values.append(value)
        self._reports.append(event)
        self._latest_reports[place] = event

    def _has_one_leader(self) -> bool:
        if (sign := self._under_test.leads) is None:
            return True
        # Without a sign for stepping down, only time tells whether a board still leads.
        shows_stepping_down = bool(self._under_test.follows or sign.expression)
        with self._lock:
            return shows_stepping_down and len({*self._leaders} & {*(sign.boards or self._boards)}) == 1

    def do_states_agree(self, boards: Collection[str]) -> bool:
        if (sign := self._under_test.state) is None:
            return True
        with self._lock:
            states = ShownStates(sign, list(boards), self._latest_reports.values())
        for key in states.keys:
            series = [states.series(board, key) for board in states.boards]
            if not all(series) or not all(states.agree(one[-1], other[-1]) for one, other in combinations(series, 2)):
                return False
        return True
