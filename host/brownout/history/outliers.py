"""Finds outlier events: those that carry a board's name but cannot be its own, because of another sender or a bit flip.

They fit the schema, so only the board's other events expose them: a clock value that does not fit between its
neighbours, an impossibly high number, or a boot with no other event. Each becomes a gap, so that no check blames the
board. A clock that really jumps back stays back, so its events are not outliers. Must not know what events mean.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby, pairwise
from typing import Any

from .types import BOOT_SERIES_GAP, FIRST_UNCOUNTED_BOOT, BoardEvent, Gap

# largest gap before a last event: a board keeps some 160 events, and reports those that it drops
MAX_FINAL_SEQUENCE_GAP = 256
SLACK_NS = 1_000_000_000
MAX_STEP_PAUSE_MS = 10_000  # a board takes no step while it computes a TLS handshake
GAP_REASON = "what came by this number cannot be the board's own"


def select_genuine_events(
    events: Iterable[BoardEvent], manifest: Mapping[str, Any]
) -> tuple[list[BoardEvent], list[Gap]]:
    """Like `remove_outliers`, for every way of building a run's History.

    The simulator has no other senders and flips no bits of events. What looks like an outlier there is the board's own
    doing, so it stays in the record for the checks.
    """
    return (list(events), []) if manifest.get("rung") == "sim" else remove_outliers(events)


def remove_outliers(events: Iterable[BoardEvent]) -> tuple[list[BoardEvent], list[Gap]]:
    """Returns the events without outliers, and a gap for each one. events: in the order of `sort_events`."""
    genuine_events: list[BoardEvent] = []
    gaps: list[Gap] = []
    for board, board_events in groupby(events, key=lambda event: event.board):
        events_by_boot = {
            boot: list(boot_events) for boot, boot_events in groupby(board_events, key=lambda event: event.boot)
        }
        bogus_boots = _find_bogus_boots(events_by_boot)
        for boot, boot_events in events_by_boot.items():
            outliers = boot_events if boot in bogus_boots else _find_outlier_events(boot_events)
            if outliers:
                gaps += [Gap(board, boot, event.sequence, event.sequence, GAP_REASON) for event in outliers]
                outlier_sequences = {event.sequence for event in outliers}
                boot_events = [event for event in boot_events if event.sequence not in outlier_sequences]
            genuine_events += boot_events
    return genuine_events, gaps


def _find_bogus_boots(events_by_boot: Mapping[int, Sequence[BoardEvent]]) -> set[int]:
    """Returns the bogus boots: those with a single event that is not number 1, or whose number or time is impossible.

    Boot numbers are consecutive, and each boot ends before the next one begins. A short boot whose cable nobody read
    leaves only what it sent over MQTT, so that event need not be number 1 if it continues the boot before it.
    """
    bogus_boots = set()
    previous_boot: int | None = None
    latest_ns = 0  # when the earlier boots were last heard
    boots = list(events_by_boot)  # not by number, which starts anywhere after a lost journal
    for boot, next_boot in zip(boots, [*boots[1:], None], strict=True):
        boot_events = events_by_boot[boot]
        neighbours = [
            other for other in (previous_boot, next_boot) if other is not None and abs(boot - other) < BOOT_SERIES_GAP
        ]
        is_plausible = boot >= FIRST_UNCOUNTED_BOOT or neighbours or len(boots) == 1
        if len(boot_events) > 1:
            latest_ns = max(latest_ns, _last_event_time_ns(boot_events))
        else:
            (event,) = boot_events
            may_be_alone = event.sequence == 1 or _follows_by_mqtt(events_by_boot.get(boot - 1, ()), event)
            if not may_be_alone or not is_plausible or latest_ns > event.received_ns + SLACK_NS:
                bogus_boots.add(boot)
        previous_boot = boot
    return bogus_boots


def _follows_by_mqtt(earlier_events: Sequence[BoardEvent], event: BoardEvent) -> bool:
    """Whether an event came over MQTT, and both its clocks put it early in the boot after `earlier_events`."""
    return (
        bool(earlier_events)
        and event.channel == "mqtt"
        and event.sequence <= MAX_FINAL_SEQUENCE_GAP
        and event.stamp > earlier_events[-1].stamp
        and _last_event_time_ns(earlier_events) <= event.received_ns - event.now_ms * 1_000_000 + SLACK_NS
    )


def _last_event_time_ns(boot_events: Sequence[BoardEvent]) -> int:
    """Returns the latest time at which a boot's last event can have happened, based on the fastest delivery."""
    boot_start_ns = min(event.received_ns - event.now_ms * 1_000_000 for event in boot_events)
    return boot_start_ns + boot_events[-1].now_ms * 1_000_000


def _find_outlier_events(boot_events: Sequence[BoardEvent]) -> list[BoardEvent]:
    """Returns events whose clock does not fit between their neighbours, and a last one whose number is far too high."""
    outliers = []
    previous = boot_events[0]
    if len(boot_events) > 1 and previous.kind != "boot" and previous.stamp > boot_events[1].stamp:
        outliers.append(previous)
        previous = boot_events[1]
    previous_ms = previous.now_ms
    for event, following in pairwise(boot_events[1:]):
        # A connection has its true time. Other events between two steps have that of the last step, which is earlier.
        is_ahead = event.kind == "connected" and 0 < event.now_ms - following.now_ms <= MAX_STEP_PAUSE_MS
        now_ms = following.now_ms if is_ahead else event.now_ms
        if _is_out_of_order(previous.stamp, event.stamp, following.stamp) or _is_out_of_order(
            previous_ms, now_ms, following.now_ms
        ):
            outliers.append(event)
        else:
            previous, previous_ms = event, now_ms
    if boot_events[-1].sequence - previous.sequence > MAX_FINAL_SEQUENCE_GAP:
        outliers.append(boot_events[-1])
    return outliers


def _is_out_of_order(before: int, value: int, after: int) -> bool:
    return before <= after and not before <= value <= after
