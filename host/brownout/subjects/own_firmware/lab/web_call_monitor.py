"""Lets a run wait until boards call their web server again after an outage, or their time is up. Must not judge."""

from __future__ import annotations

import threading
from collections.abc import Sequence

from ....history.types import BoardEvent
from ..checks.calling_tasks import CallingTasks
from ..checks.web_calls import WebCallLog
from ..projects.activity import CALLED_WEB
from .contact_monitor import MARGIN_NS
from .observer import BoardObserver


class WebCallMonitor:
    def __init__(self, observer: BoardObserver, boards: Sequence[str], log: WebCallLog, *, is_simulated: bool) -> None:
        self._now_ns, self._boards, self._log = observer.now_ns, boards, log
        self._is_simulated = is_simulated
        self._tasks = CallingTasks()
        self._healed_ns: int | None = None
        self._lock = threading.Lock()
        observer.follow(self._on_events)

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            self._log.feed(events)
            for event in events:
                if event.kind == CALLED_WEB:
                    self._tasks.add_call(event)

    def expect_calls(self) -> None:
        """Call it when a fault has ended. Of faults that overlap, the last one counts."""
        self._healed_ns = self._now_ns()

    def is_undecided(self) -> bool:
        with self._lock:
            return any(map(self._has_time_to_call, self._boards)) or self._has_any_task_time()

    def _has_time_to_call(self, board: str) -> bool:
        healed_ns, now_ns = self._healed_ns, self._now_ns()
        if healed_ns is None or self._log.list_calls_ns(board, healed_ns, now_ns):
            return False
        timeout_ns = self._log.find_timeout_ns(board, healed_ns)
        return timeout_ns > 0 and now_ns < healed_ns + timeout_ns + MARGIN_NS

    def _has_any_task_time(self) -> bool:
        healed_ns, now_ns = self._healed_ns, self._now_ns()
        if healed_ns is None:
            return False
        for task in self._tasks.list_silent(healed_ns):
            # Only a run without faults can tell whether a single call should have been followed by another.
            can_be_judged = self._log.is_watched(task.board) and (task.has_repeated or self._is_simulated)
            if now_ns >= healed_ns + self._log.find_observed_timeout_ns(task.times_ns) + MARGIN_NS:
                self._tasks.forget(task)
            elif can_be_judged and self._log.list_calls_ns(task.board, healed_ns, now_ns):
                return True
        return False
