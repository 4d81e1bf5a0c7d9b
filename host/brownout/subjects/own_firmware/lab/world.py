"""Lets faults change the world of a project's boards, in a virtual or a simulated lab."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ....config.campaign.under_test import UnderTest
from ..checks.web_calls import find_patience_s
from .observer import BoardObserver
from .page_visits import USUAL_MAX_TIMEOUT_S

DEFAULT_NOTICE_S = 60.0


class ProjectWorld:
    """Satisfies WorldGroup of execution/faults/testbed.py. ask_lab: carries out a command of `labctl`."""

    def __init__(self, ask_lab: Callable[..., Any], observer: BoardObserver, under_test: UnderTest) -> None:
        self._ask_lab, self._observer = ask_lab, observer
        self.notice_s = under_test.notice_within_s or DEFAULT_NOTICE_S
        self.patience_s = find_patience_s(under_test)

    def change(self, boards: Sequence[str], name: str, value: int) -> None:
        self._ask_lab("world", "set", name, str(value), *boards)

    def read_state(self, board: str) -> dict[str, Any]:
        return dict(self._ask_lab("world", "state", board)[board])

    def restore_fresh_flash(self, boards: Sequence[str]) -> None:
        self._ask_lab("world", "fresh", *boards)

    def visit_silently(self, board: str, port: int, leave_after_s: float) -> bool:
        return bool(self._ask_lab("world", "visitor", str(port), str(round(1000 * leave_after_s)), board)[board])

    def is_serving(self, board: str, port: int) -> bool:
        return bool(self._ask_lab("visit", board, str(port), str(round(1000 * USUAL_MAX_TIMEOUT_S)), "/")["page"])

    def record_network(self, boards: Sequence[str], reason: str, *, is_there: bool) -> None:
        self._observer.record_network_change(boards, available=is_there, reason=reason)
