"""Simulated boards that pass each message, timer and tick through a watcher. Must not change the run.

One step of a board may handle several of them. Only this shows which one has changed a value.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from ..labs.simulated.board import SimBoard
from ..labs.simulated.testbed import SimTestbed


class BoardInput(NamedTuple):
    """A message with its source, or the name of a timer. Without either, it is a tick or a boot."""

    message: tuple[int, bytes] | None = None
    timers: tuple[object, ...] = ()
    is_boot: bool = False


# It must call the function once, which lets the board handle the input.
Watcher = Callable[[SimBoard, BoardInput, Callable[[], object]], None]


class WatchedTestbed(SimTestbed):
    def __init__(self, watcher: Watcher, *arguments: Any, **options: Any) -> None:
        self._watcher = watcher
        super().__init__(*arguments, **options)

    def _make_board(self, *arguments: Any) -> SimBoard:
        return _WatchedBoard(self._watcher, *arguments)


@dataclass
class _WatchedTimer:
    watch: Callable[[], None]

    def __call__(self) -> None:
        self.watch()


class _WatchedBoard(SimBoard):
    def __init__(self, watcher: Watcher, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._watch = partial(watcher, self)

    def begin(self, node: Any, *arguments: Any) -> None:
        receive, tick = node.receive, node.tick

        def watch_message(source: int, data: bytes, now_ms: int) -> None:
            self._watch(BoardInput(message=(source, bytes(data))), partial(receive, source, data, now_ms))

        node.receive = watch_message
        node.tick = lambda now_ms: self._watch(BoardInput(), partial(tick, now_ms))
        self._watch(BoardInput(is_boot=True), partial(super().begin, node, *arguments))

    def work(self, *, tick: bool = False) -> None:
        # A timer runs for at least a millisecond, so none that is set in this step can expire in it.
        timers = self.hooks.timers if self.hooks is not None else []
        for index, (due_ms, name, function) in enumerate(timers):
            if not isinstance(function, _WatchedTimer):
                timers[index] = due_ms, name, _WatchedTimer(partial(self._watch, BoardInput(timers=(name,)), function))
        super().work(tick=tick)
