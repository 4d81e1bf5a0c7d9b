"""Sums up the probes of one part of a gateway as periods, which stay few even in a night. Must not read a clock."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean
from typing import NamedTuple

from ...history.path_delays import PathDelay

WINDOW_PROBES = 6  # about two seconds
HITCH_FACTOR = 10  # a single late probe counts only if it takes this many times the bound, which is a whole timeout
MAX_GAP_NS = 2_000_000_000  # probes that are further apart belong to different periods
PERIOD_NS = 10_000_000_000
NEGLIGIBLE_MS = 2.0  # neighbouring periods that are quicker than this become one, if their loads are alike
PERIODS_PER_STEP = 50  # after every so many periods, the following ones are made longer
STANDSTILL_NS = 2_000_000_000


class Probe(NamedTuple):
    """One probe, with the state of its gateway at about that time."""

    due_ns: int
    delay_ns: int
    load: float = 0.0
    messages_per_s: float | None = None
    is_in_slow_window: bool = False


class DelayLog:
    """A part is slow while its last WINDOW_PROBES probes take `slow_from_ms` on average."""

    def __init__(self, gateway: str, part: str, slow_from_ms: float) -> None:
        self._gateway, self._part = gateway, part
        self._slow_from_ns = slow_from_ms * 1e6
        self._window: deque[Probe] = deque()
        self._periods: list[PathDelay] = []  # of the probes that have left the window
        self._standstills: list[tuple[int, int]] = []

    def add(self, probe: Probe) -> None:
        """Probes come in the order in which they were due."""
        self._window.append(probe)
        if len(self._window) > WINDOW_PROBES:
            self._append_to_periods(self._periods, self._window.popleft())
        self._window = deque(self._mark_if_slow(list(self._window)))
        _append_standstill(self._standstills, probe)

    def list_periods(self, waiting: Probe | None = None) -> list[PathDelay]:
        """waiting: the oldest probe that has not come back, with its delay so far."""
        periods, probes = list(self._periods), list(self._window)
        if waiting is not None and waiting.delay_ns >= STANDSTILL_NS / 2:
            probes.append(waiting._replace(is_in_slow_window=waiting.delay_ns >= self._slow_from_ns))
        for probe in probes:
            self._append_to_periods(periods, probe)
        return periods

    def list_standstills(self, waiting: Probe | None = None) -> list[tuple[int, int]]:
        """From when and until when a probe waited for STANDSTILL_NS or more."""
        standstills = list(self._standstills)
        if waiting is not None:
            _append_standstill(standstills, waiting)
        return standstills

    def _mark_if_slow(self, probes: Sequence[Probe]) -> list[Probe]:
        """Marks the probes from the first late one to the last."""
        late_indexes = [index for index, probe in enumerate(probes) if probe.delay_ns >= self._slow_from_ns]
        is_hitch = len(late_indexes) == 1 and probes[late_indexes[0]].delay_ns < HITCH_FACTOR * self._slow_from_ns
        if is_hitch or fmean(probe.delay_ns for probe in probes) < self._slow_from_ns:
            return list(probes)
        marked = list(probes)
        for index in range(late_indexes[0], late_indexes[-1] + 1):
            marked[index] = marked[index]._replace(is_in_slow_window=True)
        return marked

    def _append_to_periods(self, periods: list[PathDelay], probe: Probe) -> None:
        delay_ms, until_ns = probe.delay_ns / 1e6, probe.due_ns + probe.delay_ns
        new = PathDelay(
            self._gateway,
            self._part,
            from_ns=probe.due_ns,
            until_ns=until_ns,
            probes=1,
            mean_ms=delay_ms,
            worst_ms=delay_ms,
            is_slow=probe.is_in_slow_window,
            load=probe.load,
            messages_per_s=probe.messages_per_s,
        )
        if not periods:
            periods.append(new)
            return
        last, steps = periods[-1], len(periods) // PERIODS_PER_STEP
        gap_ns = new.from_ns - last.until_ns

        # A short pause in a slow time belongs to it. The more periods there are, the longer such a pause may be.
        ends_pause = new.is_slow and not last.is_slow and len(periods) > 1 and periods[-2].is_slow
        if ends_pause and new.from_ns - periods[-2].until_ns <= MAX_GAP_NS * (1 + steps):
            periods[-2:] = [_join(_join(periods[-2], last), new)]
            return
        is_full = not last.is_slow and last.until_ns - last.from_ns >= PERIOD_NS * (1 + steps)
        if new.is_slow == last.is_slow and gap_ns <= MAX_GAP_NS and not is_full:
            periods[-1] = _join(last, new)
            return

        # The last period is over. The trouble of a slow one may have begun just after the previous probe.
        if len(periods) > 1 and _are_alike_and_quick(*periods[-2:]):
            periods[-2:] = [_join(periods[-2], last)]
        if 0 < gap_ns <= MAX_GAP_NS and last.is_slow:
            periods[-1] = replace(last, until_ns=new.from_ns)
        elif 0 < gap_ns <= MAX_GAP_NS:
            new = replace(new, from_ns=last.until_ns)
        periods.append(new)


def _are_alike_and_quick(earlier: PathDelay, later: PathDelay) -> bool:
    """A period keeps only its highest load, so a busy one would make an idle neighbour look busy too."""
    is_quick = all(not period.is_slow and period.mean_ms < NEGLIGIBLE_MS for period in (earlier, later))
    return is_quick and _count_needed_cores(earlier.load) == _count_needed_cores(later.load)


def _count_needed_cores(load: float) -> int:
    """The cores that would carry this load, rounded up to a power of two."""
    return 1 << (max(1, math.ceil(load)) - 1).bit_length()


def _join(earlier: PathDelay, later: PathDelay) -> PathDelay:
    probe_count = earlier.probes + later.probes

    def average(earlier_value: float, later_value: float) -> float:
        return (earlier_value * earlier.probes + later_value * later.probes) / probe_count

    messages_per_s = earlier.messages_per_s if later.messages_per_s is None else later.messages_per_s
    if earlier.messages_per_s is not None and later.messages_per_s is not None:
        messages_per_s = average(earlier.messages_per_s, later.messages_per_s)
    return replace(
        earlier,
        until_ns=max(earlier.until_ns, later.until_ns),
        probes=probe_count,
        mean_ms=average(earlier.mean_ms, later.mean_ms),
        worst_ms=max(earlier.worst_ms, later.worst_ms),
        load=max(earlier.load, later.load),
        messages_per_s=messages_per_s,
    )


def _append_standstill(standstills: list[tuple[int, int]], probe: Probe) -> None:
    if probe.delay_ns < STANDSTILL_NS:
        return
    from_ns, until_ns = probe.due_ns, probe.due_ns + probe.delay_ns
    if standstills and from_ns <= standstills[-1][1]:
        from_ns = standstills.pop()[0]
    standstills.append((from_ns, until_ns))
