"""Measures how long messages take from board to board, for calibrating with a run that has no clients.

A recorded run is replayed, and a simulated one is watched. Both are measured by the boards' clocks, in whole ms.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from brownout_node.core import schema
from brownout_node.core.node import Node

from ..checkers.analysis.timeline.timebase import TimeConverter
from ..errors import UsageError
from ..execution.recording.recording import read_recording
from ..history.types import History
from ..labs.simulated.factories import BoardFactories
from ..output.replay.engine import RunReplay

Moment = tuple[str, int, int]  # a board, its boot, and its time in ms


class MessageLog:
    """When each message left its sender, and when it reached each receiver."""

    def __init__(self) -> None:
        self._departures: dict[bytes, Moment] = {}
        self._arrivals: list[tuple[bytes, Moment]] = []

    def watch(self, node: Any) -> Any:
        """Makes a node report its messages here, and returns it."""
        receive, take_ready = node.receive, node.take_ready

        def note_arrival(source: int, data: bytes, now_ms: int) -> None:
            if source not in (schema.HOST, node.board):
                self._arrivals.append((bytes(data), (node.config.name, node.boot, now_ms)))
            receive(source, data, now_ms)

        def note_departures() -> Any:
            ready = take_ready()
            for _target, data in ready[1] if ready else ():
                self._departures.setdefault(bytes(data), (node.config.name, node.boot, node.now_ms))
            return ready

        node.receive, node.take_ready = note_arrival, note_departures
        return node

    def create_factories(self, _config: object) -> BoardFactories:
        """For `simulate`."""
        return BoardFactories(node=lambda *arguments: self.watch(Node(*arguments)))

    def list_durations_ms(self, history: History) -> list[float]:
        times, durations_ms = TimeConverter(history), []
        for data, arrival in self._arrivals:
            sent_s = times.at_s(*self._departures[data]) if data in self._departures else None
            if sent_s is not None and (received_s := times.at_s(*arrival)) is not None:
                durations_ms.append(max(0.0, 1000 * (received_s - sent_s)))
        return sorted(durations_ms)


def read_message_log(folder: Path) -> MessageLog:
    """Raises UsageError if the run has no recording."""
    try:
        log, replay = MessageLog(), RunReplay(read_recording(folder))
    except UsageError as error:
        raise UsageError(f"this run completed no operation, so the fit needs its recording; {error}") from None
    if replay.recording.history.plan.get("steps"):
        raise UsageError("the host has held this run's messages for its [[step]] tables; fit a run without steps")
    for board in replay.boards.values():
        board.on_boot = lambda booted: log.watch(booted.node)
    replay.run()
    return log
