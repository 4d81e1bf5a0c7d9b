"""Converts recorded times to seconds since the campaign began, as the terminal, reports and replays show them.

Recorded times are nanoseconds from the start of flashing, which is seconds or minutes earlier. After conversion, a
fault with `at_s = 2` is at 2 s. An event is shown at the time it happened, by the board's own clock (clocks.py), not at
the time the host received it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping
from functools import cached_property
from typing import Any

from ....history.fault_dates import Dated
from ....history.manifest import Manifest
from ....history.types import BOOT_TIMES_KEY, BoardEvent, History
from .clock_faults import find_clock_changes
from .clocks import (
    MAX_MIDPOINT_WIDTH_NS,
    NS_PER_MS,
    ClockWindow,
    estimate_boot_clock,
    first_send_times,
    group_events_by_boot,
    list_true_windows,
)

TIME_KEYS = ("at_s", "invoked_s", "finished_s", "healed_s")  # keys of verdict.json whose values are times
# Unless clients' requests bound a board's clock, the quickest event of a boot is assumed to take no longer than this.
MAX_TRANSIT_NS, MAX_BENCH_TRANSIT_NS = 50_000_000, 150_000_000
SIMULATED_TRANSIT_NS = 5_000_000  # a simulated board sends its events after 3 ms, and its cable takes about 1 ms


def campaign_start_ns(history: History) -> int:
    """When the campaign began; 0 if the run never got that far."""
    return int(Manifest.of(history).began_ns or 0)


def move_times(entry: Mapping[str, Any], later_s: float) -> dict[str, Any]:
    """An entry of evidence, with each of its times so much later."""
    times = {key: entry[key] + later_s for key in TIME_KEYS if isinstance(entry.get(key), int | float)}
    return {**entry, **times}


def _is_dated_by_other_proof(entry: Mapping[str, Any]) -> bool:
    """Whether a finding names one event, but has the time of something else, such as a deadline."""
    dating_steps = [step for step in entry.get("proof", ()) if step.get("at_s") == entry["at_s"]]
    return "proof" in entry and all(step.get("sequence") != entry.get("sequence") for step in dating_steps)


class TimeConverter:
    """Converts the times of one run. history: must include all events.

    events_by_boot: (board, boot) -> its events, if the caller has grouped them already.
    """

    def __init__(
        self, history: History, events_by_boot: Mapping[tuple[str, int], list[BoardEvent]] | None = None
    ) -> None:
        self._history = history
        if events_by_boot is not None:
            self._events_by_boot = events_by_boot
        self.zero_ns = campaign_start_ns(history)
        self.clock_changes = find_clock_changes(history.faults)
        # (board, boot) -> (the board's time at which each window begins, each window's base_ns)
        self._clocks: dict[tuple[str, int], tuple[list[int], list[int]]] = {}
        self._windows: dict[tuple[str, int], list[ClockWindow]] = {}
        self.max_transit_ns = MAX_BENCH_TRANSIT_NS if Manifest.of(history).rung == "bench" else MAX_TRANSIT_NS

    def host_time_to_s(self, at_ns: float) -> float:
        """Converts a recorded time."""
        return round((at_ns - self.zero_ns) / 1e9, 6)

    def at_s(self, board: str, boot: int, now_ms: int) -> float | None:
        """Converts a board's own time, `now_ms` since its boot; None if no event of that boot arrived."""
        if not self._events_by_boot.get((board, boot)):
            return None
        return self.host_time_to_s(self._board_time_to_ns(board, boot, now_ms))

    def happened_ns(self, event: BoardEvent) -> int:
        """The recorded time at which an event happened."""
        try:
            at_ns = self._board_time_to_ns(event.board, event.boot, event.now_ms)
        except KeyError:  # a piece of a long run has inherited the event from a boot that it no longer holds
            return event.received_ns
        return at_ns if at_ns < event.received_ns else event.received_ns  # a hot path, and faster than min()

    def date_event(self, event: BoardEvent) -> Dated:
        """`happened_ns` with its bounds."""
        at_ns = self.happened_ns(event)
        earlier_ns, later_ns = self.bound_clock_error_ns(event.board, event.boot, at_ns)
        return Dated(at_ns, at_ns - earlier_ns, min(at_ns + later_ns, event.received_ns))

    def bound_clock_error_ns(self, board: str, boot: int, at_ns: int) -> tuple[int, int]:
        """How much earlier, and how much later, an event of this boot may have happened that is dated to `at_ns`."""
        windows = self._list_windows(board, boot)
        index = bisect_right(windows, at_ns, key=lambda window: window.base_ns + window.from_ms * NS_PER_MS)
        bound_ns = windows[max(0, index - 1)].bound_ns
        if bound_ns is not None and bound_ns <= MAX_MIDPOINT_WIDTH_NS:
            return bound_ns, bound_ns
        # Such a clock is set by its quickest event, as if that had taken no time. So its events are dated late, and
        # early only by the millisecond that a board rounds off.
        transit_ns = SIMULATED_TRANSIT_NS if BOOT_TIMES_KEY in self._history.manifest else self.max_transit_ns
        return min(bound_ns or transit_ns, transit_ns), NS_PER_MS

    def _list_windows(self, board: str, boot: int) -> list[ClockWindow]:
        if (board, boot) not in self._windows:
            changes = self.clock_changes.get(board, ())
            boot_times_ns = {} if changes else self._history.manifest.get(BOOT_TIMES_KEY, {})
            self._windows[board, boot] = list_true_windows(boot_times_ns, board, boot) or estimate_boot_clock(
                self._events_by_boot[board, boot], self._send_times, changes
            )
        return self._windows[board, boot]

    def _board_time_to_ns(self, board: str, boot: int, now_ms: int) -> int:
        clock = self._clocks.get((board, boot))
        if clock is None:
            windows = self._list_windows(board, boot)
            clock = self._clocks[board, boot] = (
                [window.from_ms for window in windows],
                [window.base_ns for window in windows],
            )
        starts_ms, bases_ns = clock
        return bases_ns[(bisect_right(starts_ms, now_ms) or 1) - 1] + now_ms * NS_PER_MS

    @cached_property
    def _events_by_boot(self) -> Mapping[tuple[str, int], list[BoardEvent]]:
        return group_events_by_boot(self._history.events)

    @cached_property
    def _send_times(self) -> Mapping[tuple[int, int], int]:
        return first_send_times(self._history.operations)

    def convert_times(self, node: Any) -> Any:
        """Returns a copy of a part of verdict.json, with all its recorded times converted."""
        if isinstance(node, list | tuple):
            return [self.convert_times(child) for child in node]
        if not isinstance(node, Mapping):
            return node
        entry = {key: self.convert_times(value) for key, value in node.items()}
        for key in TIME_KEYS:
            if isinstance(entry.get(key), int | float):
                entry[key] = self.host_time_to_s(entry[key] * 1e9)
        if "at_s" in entry and not _is_dated_by_other_proof(node) and (at_s := self._event_time_s(entry)) is not None:
            entry["at_s"] = at_s
        return entry

    def _event_time_s(self, entry: Mapping[str, Any]) -> float | None:
        """The time of the event that an entry refers to; for an anomaly, the time of its last piece of evidence."""
        evidence = entry.get("evidence")
        if isinstance(evidence, list):
            return evidence[-1].get("at_s") if evidence else None
        boot_events = self._events_by_boot.get((entry.get("board", ""), entry.get("boot", 0)), ())
        event = next((event for event in boot_events if event.sequence == entry.get("sequence")), None)
        return None if event is None else self.host_time_to_s(self.happened_ns(event))
