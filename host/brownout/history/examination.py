"""Keeps the clients' examination of the boards apart from the load, so that it is in none of the load's figures.

A run's files hold both. The History that is read from them ends where the closing examination begins, and has the rest
in `examination`. `whole_history` puts the two together again. Must not judge anything.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import groupby
from operator import attrgetter

from .types import EXAMINATION_KEY, BoardEvent, Examination, History, Operation


def examination_start_ns(history: History) -> int | None:
    """When the closing examination began; None if the run had none."""
    from_ns: int | None = history.manifest.get(EXAMINATION_KEY, {}).get("from_ns")
    return from_ns


def split_off_examination(history: History) -> History:
    if EXAMINATION_KEY not in history.manifest:
        return history
    from_ns, manifest = examination_start_ns(history), history.manifest
    events: list[BoardEvent] = history.events if from_ns is None else []
    examination = Examination([operation for operation in history.operations if operation.purpose], [], None)
    if from_ns is not None:
        examination.ended_ns, manifest = manifest.get("ended_ns"), {**manifest, "ended_ns": from_ns}
        for _boot, group in groupby(history.events, key=attrgetter("board", "boot")):
            boot_events = list(group)
            end = _count_events_before(boot_events, from_ns)
            events += boot_events[:end]
            examination.events += boot_events[end:]
    operations = [operation for operation in history.operations if not operation.purpose]
    return replace(history, operations=operations, events=events, manifest=manifest, examination=examination)


def _count_events_before(boot_events: list[BoardEvent], from_ns: int) -> int:
    """An event that was overtaken stays with those before it, or it would leave a gap.

    One whose number is damaged has overtaken nothing: its board's clock shows that it is older.
    """
    count, first_late_ms = 0, None
    for number, event in enumerate(boot_events, 1):
        if event.received_ns > from_ns:
            first_late_ms = event.now_ms if first_late_ms is None else first_late_ms
        elif first_late_ms is None or event.now_ms >= first_late_ms:
            count = number
    return count


def all_operations(history: History) -> list[Operation]:
    """Those of the load and those of the examination, in the order of their requests."""
    if history.examination is None:
        return history.operations
    return sorted((*history.operations, *history.examination.operations), key=lambda operation: operation.invoked_ns)


def whole_history(history: History) -> History:
    """The run as its files have it."""
    examination = history.examination
    if examination is None:
        return history
    events_by_boot: dict[str, dict[int, list[BoardEvent]]] = {}
    for part in (history.events, examination.events):
        for (board, boot), group in groupby(part, key=attrgetter("board", "boot")):
            events_by_boot.setdefault(board, {}).setdefault(boot, []).extend(group)
    events = [event for boots in events_by_boot.values() for boot_events in boots.values() for event in boot_events]
    end = {} if examination.ended_ns is None else {"ended_ns": examination.ended_ns}
    manifest = {**history.manifest, **end}
    return replace(history, operations=all_operations(history), events=events, manifest=manifest, examination=None)
