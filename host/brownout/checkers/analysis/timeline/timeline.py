"""The one timeline of a run: who could work when, which links carried messages, and when Brownout could see.

Its sources are the planned faults, the boards' boots, and the mishaps that nobody planned. In this example a fault cuts
the power of b2, later the broker dies for a moment, and at last the supply of b3 fails:

    time    ------------------------------------------------------------------------------------>
    b1      |               working                                                             |
    b2      | working |  off  | booting | joining |                working                      |
    b3      |               working                                          |      lost        |
    b1-b2   | carries |           nothing         |  carries  |  doubtful  |      carries       |
    causes            |-------- fault f01 --------|           |-- mishap --| |- mishap ...
    judged  |=================================================|            | |==================|

A board owes work only while it is working. A deadline adds up the time in which the boards could have worked, before
and after each mishap. The lost board voids only the moment of its loss: afterwards the others are judged without it.

Every check, figure and live line that depends on any of this asks the timeline. board_lives.py, link_faults.py,
mishaps.py and excuses.py read its parts from the record. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby

from ....history.absences import MIN_GATEWAY_SETTLING_NS
from ....history.fault_dates import Dated
from ....history.types import FaultRecord, FaultStage
from ..stats.interval_index import IntervalIndex, Span, duration_excluding_ns, find_end_excluding_ns, subtract_spans
from . import unplanned
from .board_lives import NEVER_NS, Uptime, date_join, find_unreported_wait, find_uptimes, iter_running_periods
from .boots import Outage
from .delays import Delays, convert_disk_waits, convert_path_delays, convert_processor_waits
from .excuses import RETURNING, SPANS_BY_CAUSE, Excuse, find_fault_excuses, make_excuse
from .link_faults import CUT, Link, LinkFault, find_link_faults
from .mishaps import (
    ABSENCE_KINDS,
    DOUBT_KINDS,
    INTERRUPTION_KINDS,
    SET_ASIDE_KINDS,
    STALL_KINDS,
    Mishap,
    MishapKind,
    find_mishaps,
    is_gateway_outage,
)
from .report_dates import ReportDates
from .run_index import POWER_OFF_KINDS, RunIndex

# Boards that start within this time of the first of them do so together. Otherwise a blackout, whose boards never boot
# in the same instant, would seem to leave the first of them alone.
TOGETHER_NS = 50_000_000
KINDS_FOR_ALL_BOARDS = (MishapKind.HOST_BLIND, MishapKind.LINKS_DOWN, MishapKind.SLOW_GATEWAY)
MAX_LOSS_DELAY_NS = 3_000_000_000  # how long after its last event a board that has gone may still have run


@dataclass(frozen=True)
class Period:
    """From from_ns, and before until_ns, these boards ran and these faults affected links."""

    from_ns: int
    until_ns: int
    running: frozenset[str]
    link_faults: tuple[LinkFault, ...]

    def links_with(self, *effects: str) -> frozenset[Link]:
        """The links on which a fault has one of these effects."""
        return frozenset().union(*(fault.links for fault in self.link_faults if fault.effect in effects))

    @cached_property
    def cut_links(self) -> frozenset[Link]:
        return self.links_with(CUT)

    @cached_property
    def frozen(self) -> frozenset[str]:
        """The running boards that are paused, and so cannot notice anything."""
        return frozenset().union(*(fault.frozen for fault in self.link_faults))

    @cached_property
    def contacts(self) -> Mapping[str, frozenset[str]]:
        """Running board -> itself, and those with which it can exchange messages, directly or through one other."""
        if not self.cut_links:
            return dict.fromkeys(self.running, self.running)
        cut = self.cut_links
        neighbours = {
            board: frozenset(other for other in self.running if (board, other) not in cut and (other, board) not in cut)
            for board in self.running
        }
        return {board: frozenset().union(*map(neighbours.__getitem__, near)) for board, near in neighbours.items()}


class Timeline:
    """Each part is worked out when it is first needed."""

    def __init__(self, run: RunIndex) -> None:
        self._run = run
        self._hindrances: dict[tuple[str, ...] | None, IntervalIndex[Span]] = {}

    def without(self, boards: frozenset[str]) -> Timeline:
        """The same timeline, in which these boards never run."""
        if not boards:
            return self
        narrowed = copy(self)
        narrowed.running_sets = [(from_ns, running - boards) for from_ns, running in self.running_sets]
        vars(narrowed).pop("periods", None)
        return narrowed

    # Boards.

    @cached_property
    def uptimes(self) -> dict[str, list[Uptime]]:
        """Board -> the uptimes of its boots, in order."""
        return find_uptimes(self._run)

    def restarts_after(self, outage: Outage) -> list[Uptime]:
        """The uptimes with which a fault's boards came back."""
        return [self.uptimes[boot.board][boot.order] for boot in self._run.boots_after(outage)]

    def recovered_ns(self, outage: Outage) -> int:
        """When a fault had ended, and the boards that it restarted had booted and joined. Deadlines begin then."""
        return max([self._run.undone_ns(outage), *(uptime.joined_ns for uptime in self.restarts_after(outage))])

    def date_recovery(self, outage: Outage) -> Dated:
        """The same moment as a figure needs it: the best observation, with its bounds. A catch-up begins then."""
        joins = [date_join(self._run, uptime) for uptime in self.restarts_after(outage)]
        return Dated.last_of([self._run.date_end(outage), *joins])

    @cached_property
    def last_recovery(self) -> Dated:
        """`last_recovery_ns` as a figure needs it."""
        run = self._run
        changes = [Dated.exactly(run.zero_ns)]
        for outage in run.outages:
            changes.append(run.date_beginning(outage) if run.is_lasting(outage.fault) else self.date_recovery(outage))
        return Dated.first_of([Dated.exactly(run.healed_ns), Dated.last_of(changes)])

    @cached_property
    def last_recovery_ns(self) -> int:
        """When the boards had recovered from the last fault. What is never healed counts from its beginning."""
        run = self._run
        changes_ns = [
            outage.from_ns if run.is_lasting(outage.fault) else self.recovered_ns(outage) for outage in run.outages
        ]
        changes_ns += (excuse.until_ns for excuse in self.list_excuses([RETURNING]) if run.outages)
        return min(run.healed_ns, max(run.led_until_ns, max(changes_ns, default=run.zero_ns)))

    @cached_property
    def running_sets(self) -> list[tuple[int, frozenset[str]]]:
        """(from when, the boards that had booted and ran): periods that only a board's start or stop ends."""
        return _find_running_sets(self._run, self.uptimes)

    @cached_property
    def _running_starts_ns(self) -> list[int]:
        return [from_ns for from_ns, _ in self.running_sets]

    def iter_running(self, from_ns: int) -> Iterator[tuple[int, int, frozenset[str]]]:
        """Yields (from, until, the boards that ran), beginning at from_ns."""
        for index in range(bisect_right(self._running_starts_ns, from_ns), len(self.running_sets) + 1):
            until_ns = self._running_starts_ns[index] if index < len(self.running_sets) else NEVER_NS
            yield from_ns, until_ns, self.running_sets[index - 1][1]
            from_ns = until_ns

    @cached_property
    def _observed_stops(self) -> IntervalIndex[Span]:
        stops = (stops[0] for outage in self._run.outages for stops in outage.stops.values())
        return IntervalIndex([(stop.earliest_ns, stop.latest_ns) for stop in stops], lambda span: span)

    def stop_error_ms(self, at_ns: int) -> float:
        """For how long after that time a board that counts as stopped may still have run."""
        stops = self._observed_stops.iter_overlapping(at_ns, at_ns)
        return max((latest_ns - at_ns for _, latest_ns in stops), default=0) / 1e6

    @cached_property
    def report_dates(self) -> ReportDates:
        """The bounds of the times that the boards report."""
        return ReportDates(self._run, self.uptimes)

    @cached_property
    def unsure_periods_ns(self) -> list[Span]:
        """The periods that make a figure uncertain: a board stopped at an unknown time, or a mishap voids them."""
        periods = list(self.void_periods_ns)
        for uptimes in self.uptimes.values():
            for uptime, next_uptime in zip(uptimes, [*uptimes[1:], None], strict=False):
                if not uptime.is_end_known:
                    periods.append((uptime.until_ns, NEVER_NS if next_uptime is None else next_uptime.from_ns))
                if unreported_wait := find_unreported_wait(self._run, uptime):
                    periods.append(unreported_wait)
        return periods

    # Links.

    @cached_property
    def link_faults(self) -> list[LinkFault]:
        return find_link_faults(self._run, self.uptimes, self.mishaps)

    @cached_property
    def periods(self) -> list[Period]:
        """They cover all time, in order. Within one, no board starts or stops and no link changes."""
        link_changes_ns = {at_ns for fault in self.link_faults for at_ns in (fault.from_ns, fault.until_ns)}
        starts_ns = sorted({*self._running_starts_ns, *link_changes_ns} - {NEVER_NS})
        faults_by_period: list[list[LinkFault]] = [[] for _ in starts_ns]
        for fault in self.link_faults:
            for index in range(bisect_left(starts_ns, fault.from_ns), bisect_left(starts_ns, fault.until_ns)):
                faults_by_period[index].append(fault)
        return [
            Period(from_ns, until_ns, next(self.iter_running(from_ns))[2], tuple(faults))
            for from_ns, until_ns, faults in zip(starts_ns, [*starts_ns[1:], NEVER_NS], faults_by_period, strict=True)
        ]

    @cached_property
    def _period_starts_ns(self) -> list[int]:
        return [period.from_ns for period in self.periods]

    def period_at(self, at_ns: int) -> Period:
        return self.periods[bisect_right(self._period_starts_ns, at_ns) - 1]

    def periods_between(self, from_ns: int, until_ns: int) -> list[Period]:
        """The periods that overlap from..until, in order."""
        starts_ns = self._period_starts_ns
        return self.periods[bisect_right(starts_ns, from_ns) - 1 : bisect_right(starts_ns, until_ns)]

    # Mishaps.

    @cached_property
    def incidents(self) -> list[unplanned.UnplannedIncident]:
        """The restarts and silences that the boards' events show, and that no fault explains."""
        return unplanned.find_incidents(self._run, self._fault_excuses)

    @cached_property
    def mishaps(self) -> list[Mishap]:
        """The earliest first."""
        return find_mishaps(self._run, self.incidents)

    @property
    def interruptions(self) -> list[Mishap]:
        """Those in which a board may have been without power, although the run did not see it go."""
        return [mishap for mishap in self.mishaps if mishap.kind in INTERRUPTION_KINDS]

    def mishaps_between(self, from_ns: int, until_ns: int) -> list[Mishap]:
        return list(self._mishap_index.iter_overlapping(from_ns, until_ns))[::-1]

    @cached_property
    def _mishap_index(self) -> IntervalIndex[Mishap]:
        return IntervalIndex(self.mishaps, lambda mishap: (mishap.from_ns, mishap.until_ns))

    @property
    def starved_ns(self) -> list[Span]:
        """The periods in which virtual boards lacked processor time."""
        return self._run.starved_ns

    @property
    def slow_ns(self) -> list[Span]:
        """The periods in which a gateway was too slow for the boards' timeouts, or the host briefly stood still."""
        return self._run.slow_ns

    @cached_property
    def delays(self) -> Delays:
        """What the bench itself has added to the times that figures measure."""
        run = self._run
        processor = run.manifest.processor or {}
        path_delays = convert_path_delays(run.path_delays, run.ended_ns, processor.get("cores"))
        delays = [*path_delays, *convert_processor_waits(processor.get("spells", ()))]
        return Delays([*delays, *convert_disk_waits(run.manifest.disk_waits, delays)])

    @cached_property
    def lab_failure(self) -> Mishap | None:
        """The mishap that changed what a board had stored. What the boards did after it proves nothing."""
        return next((mishap for mishap in self.mishaps if mishap.kind is MishapKind.LAB_FAULTY), None)

    def mishaps_touching(self, fault_id: str) -> list[Mishap]:
        """The mishaps because of which a fault is not judged. A fault lasts until its boards have joined again."""
        records, outage = self._run.fault_records.get(fault_id), self._outages_by_fault.get(fault_id)
        if not records or not self.mishaps:
            return []
        end_ns = records[-1].at_ns
        if outage is not None:
            end_ns = max(end_ns, self.recovered_ns(outage))
        return [
            mishap for mishap in self.mishaps_between(records[0].at_ns, end_ns) if _touches(mishap, records, outage)
        ]

    def faults_touched_by(self, mishap: Mishap) -> list[str]:
        """The faults that are not judged because of a mishap."""
        return self._faults_by_mishap.get((mishap.kind, mishap.subject, mishap.from_ns), [])

    @cached_property
    def _faults_by_mishap(self) -> dict[tuple[MishapKind, str, int], list[str]]:
        faults_by_mishap: dict[tuple[MishapKind, str, int], list[str]] = {}
        for fault_id in self._run.fault_records:
            for key in {(mishap.kind, mishap.subject, mishap.from_ns) for mishap in self.mishaps_touching(fault_id)}:
                faults_by_mishap.setdefault(key, []).append(fault_id)
        return faults_by_mishap

    @cached_property
    def _outages_by_fault(self) -> dict[str, Outage]:
        return {outage.fault: outage for outage in self._run.outages}

    # Excuses.

    @cached_property
    def _fault_excuses(self) -> list[Excuse]:
        return list(find_fault_excuses(self._run))

    def list_excuses(self, causes: Collection[str]) -> list[Excuse]:
        """The periods that have one of these causes: a kind of fault, a kind of mishap, or one of excuses.py."""
        run = self._run
        excuses = [excuse for excuse in self._fault_excuses if excuse.cause in causes]
        for mishap in (mishap for mishap in self.mishaps if mishap.kind in causes):
            boards = None if mishap.kind in KINDS_FOR_ALL_BOARDS else mishap.boards
            excuses.append(make_excuse(run, mishap.kind, boards, mishap.from_ns, mishap.until_ns))
        for cause in filter(SPANS_BY_CAUSE.__contains__, causes):
            for board, *span in SPANS_BY_CAUSE[cause](run):
                excuses.append(make_excuse(run, cause, None if board is None else [board], *span))
        return excuses

    # Time that counts against a deadline.

    @cached_property
    def void_periods_ns(self) -> list[Span]:
        """The periods that are not judged: each stall, and the moments in which a board went or came back."""
        periods = [(mishap.from_ns, mishap.until_ns) for mishap in self.mishaps if mishap.kind in STALL_KINDS]
        for mishap in (mishap for mishap in self.mishaps if mishap.kind in ABSENCE_KINDS):
            periods.append(
                (mishap.from_ns, min(mishap.noticed_ns or mishap.from_ns, mishap.from_ns + MAX_LOSS_DELAY_NS))
            )
            if mishap.until_ns != NEVER_NS:
                uptimes = self.uptimes[mishap.subject]
                joins_ns = (up.joined_ns for up in uptimes if mishap.overlaps(up.from_ns, up.from_ns))
                periods.append((mishap.until_ns, max([mishap.until_ns, *joins_ns])))
        return periods

    def _find_hindrances(self, boards: tuple[str, ...] | None) -> IntervalIndex[Span]:
        """The void periods, and those in which these boards may not be to blame, although that is not proven.

        A deadline that is missed in one of the latter leaves the verdict unknown. boards: None for any.
        """
        if boards not in self._hindrances:
            doubts = (doubt for doubt in self.list_excuses(DOUBT_KINDS) if doubt.boards)
            spans = [doubt.in_place for doubt in doubts if boards is None or not doubt.boards.isdisjoint(boards)]
            self._hindrances[boards] = IntervalIndex(
                [*self.void_periods_ns, *self.starved_ns, *self.slow_ns, *spans], lambda span: span
            )
        return self._hindrances[boards]

    @property
    def has_doubts(self) -> bool:
        """Whether any period is excused without being void."""
        return bool(self.starved_ns or self.slow_ns or self.interruptions)

    def was_hindered(self, from_ns: int, until_ns: int, boards: tuple[str, ...] | None = None) -> bool:
        """Whether anything but a fault may have delayed the boards, or hidden them from Brownout, in that period."""
        return self._find_hindrances(boards).has_overlap(from_ns, until_ns)

    def unhindered_ns(self, from_ns: int, until_ns: int, boards: tuple[str, ...] | None = None) -> int:
        """The length of that period without those hindrances."""
        return duration_excluding_ns(
            from_ns, until_ns, self._find_hindrances(boards).iter_overlapping(from_ns, until_ns)
        )

    def clear_stretches(self, from_ns: int, until_ns: int, boards: tuple[str, ...] | None = None) -> list[Span]:
        """The parts of that period between those hindrances, in order."""
        return subtract_spans([(from_ns, until_ns)], self._find_hindrances(boards).iter_overlapping(from_ns, until_ns))

    def find_deadline_ns(self, from_ns: int, limit_ns: int, boards: tuple[str, ...] | None = None) -> int:
        """When a time limit ends that begins then. Its clock stands still during those hindrances."""
        hindrances = self._find_hindrances(boards).iter_overlapping(from_ns, NEVER_NS)
        return find_end_excluding_ns(from_ns, limit_ns, hindrances)

    def iter_deadlines(self, stretches: Iterable[Span], limit_ns: int) -> Iterator[tuple[int, int, int]]:
        """Yields (from, when the limit ends, until) for each stretch that gave the boards the whole limit."""
        for from_ns, until_ns in stretches:
            if (due_ns := self.find_deadline_ns(from_ns, limit_ns, ())) <= until_ns:
                yield from_ns, due_ns, until_ns

    def find_limit_start_ns(self, due_ns: int, limit_ns: int) -> int:
        """When a time limit began that ends then: `find_deadline_ns` with the time reversed."""
        hindrances = self._find_hindrances(()).iter_overlapping(-NEVER_NS, due_ns)
        return -find_end_excluding_ns(-due_ns, limit_ns, ((-until_ns, -from_ns) for from_ns, until_ns in hindrances))

    def list_standstills(self, from_ns: int, until_ns: int) -> list[Span]:
        """The parts of that period in which the clock of every deadline stood still."""
        return subtract_spans([(from_ns, until_ns)], self.clear_stretches(from_ns, until_ns, ()))

    def is_deadline_void(self, from_ns: int, until_ns: int, limit_ns: int) -> bool:
        """Whether mishaps left the boards less time in that period than the limit."""
        has_mishap = _overlaps_any(self.void_periods_ns, from_ns, until_ns)
        judged_ns = duration_excluding_ns(from_ns, until_ns, self.void_periods_ns)
        return has_mishap and judged_ns + self.measure_settling_ns(from_ns, until_ns) < limit_ns

    def measure_settling_ns(self, from_ns: int, until_ns: int) -> int:
        """For how long in that period a gateway was probably back, although it still counted as away."""
        outages = filter(is_gateway_outage, self.mishaps_between(from_ns, until_ns))
        spans = [
            (max(outage.from_ns, outage.until_ns - MIN_GATEWAY_SETTLING_NS), outage.until_ns) for outage in outages
        ]
        return until_ns - from_ns - duration_excluding_ns(from_ns, until_ns, spans)


def _touches(mishap: Mishap, records: Sequence[FaultRecord], outage: Outage | None) -> bool:
    """Whether a mishap that overlaps a fault in time also concerns it. outage: None if it was never applied."""
    is_power_cut = records[0].kind in POWER_OFF_KINDS
    if mishap.failure is not None:
        return mishap.failure.is_given_up and mishap.failure.fault == records[0].id
    if mishap.kind in ABSENCE_KINDS:
        # The run plans without a board once it has noticed its absence. Until then the absence touches the faults on
        # that board, and any power cut, since the two boards may share a switch.
        is_unnoticed = records[0].at_ns <= (mishap.noticed_ns or 0)
        may_share_switch = is_power_cut and mishap.kind not in SET_ASIDE_KINDS
        return is_unnoticed and (may_share_switch or mishap.subject in records[0].boards)
    if mishap.kind in INTERRUPTION_KINDS:
        proofs_ns = [record.at_ns for record in records if record.stage is FaultStage.PROVEN]
        if outage is None or not proofs_ns:
            return False
        if is_power_cut:  # the cut may have hit this board too
            return mishap.subject not in outage.boards and outage.overlaps(mishap.from_ns, mishap.until_ns)
        return mishap.subject in outage.boards and mishap.overlaps(proofs_ns[-1], proofs_ns[-1])
    return mishap.kind in STALL_KINDS


def _overlaps_any(periods: Iterable[Span], from_ns: int, until_ns: int) -> bool:
    return any(start_ns <= until_ns and end_ns >= from_ns for start_ns, end_ns in periods)


def _find_running_sets(
    run: RunIndex, uptimes_by_board: Mapping[str, Iterable[Uptime]]
) -> list[tuple[int, frozenset[str]]]:
    changes = sorted(
        (at_ns, is_start, board)
        for board, uptimes in uptimes_by_board.items()
        for uptime in uptimes
        for from_ns, until_ns in iter_running_periods(run, uptime)
        if from_ns < until_ns
        for at_ns, is_start in ((from_ns, True), (until_ns, False))
        if at_ns != NEVER_NS
    )
    running: set[str] = set()
    running_sets: list[tuple[int, frozenset[str]]] = [(-NEVER_NS, frozenset())]
    first_start_ns = -NEVER_NS  # of the starts that count as one
    for at_ns, simultaneous_changes in groupby(changes, key=lambda change: change[0]):
        for _, is_start, board in simultaneous_changes:
            (running.add if is_start else running.discard)(board)
        if not running >= running_sets[-1][1]:
            first_start_ns = -NEVER_NS
        elif at_ns - first_start_ns < TOGETHER_NS:
            running_sets.pop()
        else:
            first_start_ns = at_ns
        running_sets.append((at_ns, frozenset(running)))
    return running_sets
