"""Rebuilds the voted log from the boards' events, as far as some boot has reported each height completely."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ....history.types import BoardEvent
from ..timeline.boots import Boot
from .run import Run

EFFECT_KINDS = ("applied", "admitted", "bonded")  # these directly follow the event of their decision


class LogEntry(NamedTuple):
    """The events of one boot for one height: its decision, and the commands that it applied, in their order."""

    decided: BoardEvent
    applied: list[BoardEvent]


def rebuild_log(run: Run) -> dict[int, LogEntry]:
    """Returns height -> the first complete report of it that the host received."""
    entries = (entry for boots in run.boots.values() for boot in boots for entry in _iter_complete_entries(boot))
    log: dict[int, LogEntry] = {}
    for entry in sorted(entries, key=lambda entry: entry.decided.received_ns):
        log.setdefault(entry.decided.fields["height"], entry)
    return log


def _iter_complete_entries(boot: Boot) -> Iterator[LogEntry]:
    """An entry is complete if an event of another kind follows it without a gap."""
    entry: LogEntry | None = None
    next_sequence = 0
    for event in boot.events:
        if event.sequence != next_sequence:
            entry = None
        next_sequence = event.sequence + 1
        if entry is not None and event.kind in EFFECT_KINDS:
            if event.kind == "applied":
                entry.applied.append(event)
            continue
        if entry is not None:
            yield entry
        entry = LogEntry(event, []) if event.kind == "decided" else None
