"""The timeline of who was up and could reach whom, with all faults combined.

It is a list of periods in which nothing changed. A board runs from its boot event until it loses power, crashes or
degrades, except while it waits for its flash. Links are as the plan and the fault records say. Every check and figure
that depends on either reads this timeline. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby
from typing import Any

from ...config.faults import kinds
from ...config.faults.partitions import ALL_OTHERS, isolation_cuts
from ...config.faults.planned import PlannedFault, link_rules
from ...config.rig.sites import Sites
from ...history.types import BoardEvent, FaultRecord, FaultStage
from .boots import Boot, Outage
from .interval_index import IntervalIndex
from .run_index import POWER_OFF_KINDS, RunIndex

HOST = kinds.HOST
CUT, DOUBTFUL, SLOWED = kinds.CUT, kinds.DOUBTFUL, kinds.SLOWED
# Boards that start within this time of the first of them do so together. Otherwise a blackout, whose boards never boot
# in the same instant, would seem to leave the first of them alone.
TOGETHER_NS = 50_000_000
CLOCK_SLACK_NS = 20_000_000  # how much later than its true time an event may be dated
NEVER_NS = 2**62
MIN_JOINING_NS = 200_000_000  # a board that connects sooner after its boot has missed no probe
CONNECTED_KINDS = frozenset(("connected",))
WAITED_KINDS = frozenset(("waited",))
MAX_FLASH_WAIT_NS = 2_100_000_000  # a board that has retried a write may wait this long before it tries again
DEGRADED_KINDS = frozenset(("degraded", "safe_mode"))
RETURN_HOME_NS = 10_000_000_000  # how long after a fault a board may still use another site's broker
# Faults after which boards may use another broker than their own.
REROUTING_KINDS = kinds.kinds_where(
    lambda kind: kind.takes_route or kind.handler == kinds.BROKER or kind.separation == kinds.ISOLATES_BOARDS
)
WEAK_FLASH_KINDS = kinds.kinds_where(lambda kind: kind.damages_flash and kind.journal_effect != kinds.JOURNAL_LOST)
Link = tuple[str, str]  # from, to; either may be HOST


@dataclass(frozen=True, eq=False)
class LinkFault:
    """What one fault did to which directed links. loss: the share of their messages that it dropped at random."""

    fault: str
    effect: str
    links: frozenset[Link]
    from_ns: int
    until_ns: int
    loss: float = 0.0
    frozen: frozenset[str] = frozenset()  # the boards that it cut off by freezing them


@dataclass(frozen=True)
class Uptime:
    """The time in which one boot ran. is_end_known: if not, it ran at least until then, perhaps until the next boot."""

    boot: Boot
    from_ns: int
    until_ns: int
    is_end_known: bool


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


class Connectivity:
    """periods: cover all time, in order. uptimes: board -> its boots' uptimes, in order."""

    def __init__(self, run: RunIndex) -> None:
        self._run = run
        boards = list(run.history.board_names().values())
        stop_times_ns = _find_stop_times(run)
        self.uptimes = {board: _find_uptimes(run, board, stop_times_ns[board]) for board in boards}
        self.link_faults = [
            fault for outage in run.outages for fault in _iter_link_faults(run, outage, self.uptimes) if fault.links
        ]
        self._observed_stops = IntervalIndex(
            [stop for outage in run.outages for stops in outage.stops.values() for stop in stops[:1]],
            lambda stop: (stop.earliest_ns, stop.latest_ns),
        )
        # (from when, the boards that ran): periods that only a board's start or stop ends
        self.running_sets = _find_running_sets(run, self.uptimes)
        self._running_starts_ns = [from_ns for from_ns, _ in self.running_sets]
        self.periods = self._build_periods()
        self._period_starts_ns = [period.from_ns for period in self.periods]

    def without(self, boards: frozenset[str]) -> Connectivity:
        """The same timeline, in which these boards never run."""
        if not boards:
            return self
        narrowed = copy(self)
        narrowed.running_sets = [(from_ns, running - boards) for from_ns, running in self.running_sets]
        narrowed.periods = narrowed._build_periods()
        return narrowed

    def period_at(self, at_ns: int) -> Period:
        return self.periods[bisect_right(self._period_starts_ns, at_ns) - 1]

    def periods_between(self, from_ns: int, until_ns: int) -> list[Period]:
        """The periods that overlap from..until, in order."""
        starts_ns = self._period_starts_ns
        return self.periods[bisect_right(starts_ns, from_ns) - 1 : bisect_right(starts_ns, until_ns)]

    def iter_running(self, from_ns: int) -> Iterator[tuple[int, int, frozenset[str]]]:
        """Yields (from, until, the boards that ran), beginning at from_ns."""
        for index in range(bisect_right(self._running_starts_ns, from_ns), len(self.running_sets) + 1):
            until_ns = self._running_starts_ns[index] if index < len(self.running_sets) else NEVER_NS
            yield from_ns, until_ns, self.running_sets[index - 1][1]
            from_ns = until_ns

    def stop_error_ms(self, at_ns: int) -> float:
        """For how long after that time a board that counts as stopped may still have run."""
        stops = self._observed_stops.iter_overlapping(at_ns, at_ns)
        return max((stop.latest_ns - at_ns for stop in stops), default=0) / 1e6

    @cached_property
    def unsure_periods_ns(self) -> list[tuple[int, int]]:
        """The periods (from, until) in which a board stopped, at a time that the record does not show."""
        return [
            (uptime.until_ns, uptimes[index + 1].from_ns if index + 1 < len(uptimes) else NEVER_NS)
            for uptimes in self.uptimes.values()
            for index, uptime in enumerate(uptimes)
            if not uptime.is_end_known
        ] + [
            period
            for uptimes in self.uptimes.values()
            for uptime in uptimes
            if (period := _find_unreported_wait(self._run, uptime))
        ]

    def _build_periods(self) -> list[Period]:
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


# Who was up.


def _find_stop_times(run: RunIndex) -> dict[str, list[int]]:
    """Board -> the known times at which a fault or a crash stopped it, in order."""
    stop_times_ns: dict[str, list[int]] = defaultdict(list)
    for outage in run.outages:
        parameters = run.planned_faults.get(outage.fault, {}).get("parameters", {})
        for board, at_ns in _iter_fault_stop_times(outage, run.fault_records[outage.fault], parameters):
            stop_times_ns[board].append(at_ns)
    for board, crash_times_ns in run.crashed_ns.items():
        stop_times_ns[board] += crash_times_ns
    for times_ns in stop_times_ns.values():
        times_ns.sort()
    return stop_times_ns


def _iter_fault_stop_times(
    outage: Outage, records: Sequence[FaultRecord], parameters: Mapping[str, Any]
) -> Iterator[tuple[str, int]]:
    """Yields (board, time) for each stop that one fault caused at a known time."""
    applied = outage.applied
    kind = kinds.kind_named(outage.kind)
    if outage.stops:
        yield from ((board, stop.earliest_ns) for board, stops in outage.stops.items() for stop in stops)
    if outage.stops and kind.power_effect != kinds.OFF_WHEN_TRIGGERED and not kind.is_stop_delayed:
        return
    if recorded := next((record.evidence["off_ns"] for record in records if "off_ns" in record.evidence), None):
        yield from ((board, at_ns) for board, times_ns in recorded.items() for at_ns in times_ns)
    elif kind.power_effect == kinds.OFF_WHEN_TRIGGERED:
        # The proof is recorded when the last board has gone off; of a halt, only after a silence.
        if len(applied.boards) == 1 and outage.from_ns != applied.at_ns and parameters.get("action") != "halt":
            yield applied.boards[0], outage.from_ns
    elif kind.power_effect and not kind.is_stop_delayed and applied.evidence.get("board") != "running":
        stagger_ns = int(parameters.get("stagger_s", 0) * 1e9)
        yield from ((board, applied.at_ns - place * stagger_ns) for place, board in enumerate(applied.boards[::-1]))


def _find_uptimes(run: RunIndex, board: str, stop_times_ns: Sequence[int]) -> list[Uptime]:
    boots, happened_ns = run.boots.get(board, []), run.times.happened_ns
    starts_ns = [happened_ns(boot.start) if boot.start else boot.began_ns for boot in boots]
    observed_stops = sorted(
        (stop.earliest_ns, stop.latest_ns) for outage in run.outages for stop in outage.stops.get(board, ())
    )
    uptimes = []
    for boot, from_ns, next_ns in zip(boots, starts_ns, [*starts_ns[1:], NEVER_NS], strict=False):
        last_event_ns = happened_ns(boot.events[-1])
        alive_ns = max(from_ns, last_event_ns - CLOCK_SLACK_NS)
        index = bisect_left(stop_times_ns, alive_ns)
        stop_index = bisect_left(observed_stops, (alive_ns,)) - 1
        if degraded_events := boot.of(DEGRADED_KINDS):
            uptimes.append(Uptime(boot, from_ns, _date_degradation_ns(run, degraded_events[0]), True))
        elif stop_index >= 0 and from_ns <= observed_stops[stop_index][0] and alive_ns <= observed_stops[stop_index][1]:
            uptimes.append(Uptime(boot, from_ns, alive_ns, True))  # its last events arrived after the stop was dated
        elif index < len(stop_times_ns) and stop_times_ns[index] <= next_ns:
            uptimes.append(Uptime(boot, from_ns, stop_times_ns[index], True))
        elif next_ns == NEVER_NS:
            uptimes.append(Uptime(boot, from_ns, NEVER_NS, True))
        else:
            uptimes.append(
                Uptime(boot, from_ns, min(_earliest_stop_ns(run, board, last_event_ns, next_ns), next_ns), False)
            )
    return uptimes


def _date_degradation_ns(run: RunIndex, event: BoardEvent) -> int:
    """The estimate of a board's clock can date this just before the fault that caused it. Then that start counts."""
    estimated_ns = run.times.happened_ns(event)
    latest_ns = min(event.received_ns, estimated_ns + CLOCK_SLACK_NS)
    starts_ns = (
        outage.from_ns
        for outage in run.outages
        if outage.overlaps(estimated_ns, latest_ns)
        and event.board in outage.boards
        and kinds.kind_named(outage.kind).group in ("storage", "memory")
    )
    return max(estimated_ns, min(starts_ns, default=estimated_ns))


def _earliest_stop_ns(run: RunIndex, board: str, last_event_ns: int, next_boot_ns: int) -> int:
    """A board that stopped at an unknown time ran until its last event, or until the fault that stopped it began."""
    causes = (outage for outage in run.outages if board in outage.boards and outage.kind in POWER_OFF_KINDS)
    starts_ns = (outage.applied.at_ns for outage in causes if outage.overlaps(last_event_ns, next_boot_ns))
    return max(last_event_ns, min(starts_ns, default=last_event_ns))


def _iter_flash_waits(run: RunIndex, uptime: Uptime) -> Iterator[tuple[int, int]]:
    """Yields (from, until) in which the board did nothing but retry a write. It reports that with the step's time."""
    for event in uptime.boot.of(WAITED_KINDS):
        from_ns = run.times.happened_ns(event)
        if event.now_ms > uptime.boot.events[0].now_ms:  # not a wait before it could boot
            yield from_ns, min(from_ns + event.fields["ms"] * 1_000_000, event.received_ns)


def _find_unreported_wait(run: RunIndex, uptime: Uptime) -> tuple[int, int] | None:
    """The time before its stop in which a board with a failing flash may have waited, without living to report it."""
    board, stop_ns = uptime.boot.board, uptime.until_ns
    for outage in run.outages if stop_ns != NEVER_NS else ():
        if (
            outage.kind in WEAK_FLASH_KINDS
            and board in outage.boards
            and outage.overlaps(stop_ns - MAX_FLASH_WAIT_NS, stop_ns)
        ):
            own_stops = _iter_fault_stop_times(outage, run.fault_records[outage.fault], {})
            from_ns = max(outage.from_ns, run.times.happened_ns(uptime.boot.events[-1]))
            if from_ns < stop_ns and (board, stop_ns) not in own_stops:
                return from_ns, stop_ns
    return None


def _iter_running_periods(run: RunIndex, uptime: Uptime) -> Iterator[tuple[int, int]]:
    from_ns = uptime.from_ns
    for wait_from_ns, wait_until_ns in _iter_flash_waits(run, uptime):
        yield from_ns, min(wait_from_ns, uptime.until_ns)
        from_ns = wait_until_ns
    yield from_ns, uptime.until_ns


def _find_running_sets(
    run: RunIndex, uptimes_by_board: Mapping[str, Iterable[Uptime]]
) -> list[tuple[int, frozenset[str]]]:
    changes = sorted(
        (at_ns, is_start, board)
        for board, uptimes in uptimes_by_board.items()
        for uptime in uptimes
        for from_ns, until_ns in _iter_running_periods(run, uptime)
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


# Who could reach whom.


def _iter_link_faults(run: RunIndex, outage: Outage, uptimes: Mapping[str, Sequence[Uptime]]) -> Iterator[LinkFault]:
    """What a fault did to links."""
    kind, boards, records = kinds.kind_named(outage.kind), list(uptimes), run.fault_records[outage.fault]
    yield from _iter_joining_periods(run, outage, boards)
    if not kind.link_effect:
        return
    parameters = run.planned_faults.get(outage.fault, {}).get("parameters")
    loss = (parameters or {}).get("percent", 0.0) / 100
    is_filtered = any(name in (parameters or ()) for name in ("kinds", "height", "body", "nth"))
    effect = CUT if loss == 1 else kind.link_effect
    if effect == CUT and (is_filtered or _has_leaked(records)):
        effect = DOUBTFUL
    until_ns = NEVER_NS if outage.until_ns is None else run.undone_ns(outage)
    fault = LinkFault(outage.fault, effect, frozenset(), outage.from_ns, until_ns, loss)
    if kind.freezes_boards:  # until it ends, or the board stops
        for board in outage.applied.boards:
            stops_ns = (uptime.until_ns for uptime in uptimes.get(board, ()) if uptime.until_ns > outage.from_ns)
            end_ns = min(until_ns, next(stops_ns, until_ns))
            if _was_frozen(records, board):
                yield replace(fault, links=_isolate([board], boards), until_ns=end_ns, frozen=frozenset((board,)))
    elif kind.handler == kinds.SITES:
        yield from _iter_site_faults(run, outage, fault, boards)
    elif kind.is_intermittent:  # boards may need time to come back between the cuts
        links = _find_links(run, outage, parameters, boards)
        yield replace(fault, effect=DOUBTFUL, links=links)
        for from_ns, end_ns in (span for record in records for span in record.evidence.get("cuts_ns", ())):
            yield replace(fault, links=links, from_ns=from_ns, until_ns=end_ns)
    else:
        yield replace(fault, links=_find_links(run, outage, parameters, boards))


def _iter_joining_periods(run: RunIndex, outage: Outage, boards: Sequence[str]) -> Iterator[LinkFault]:
    """A real board that a fault has restarted is out of reach until it has joined its network."""
    for boot in (boot for board in outage.stops for boot in run.boots.get(board, ())):
        if not outage.overlaps(boot.began_ns, boot.began_ns):
            continue
        from_ns, *connected_ns = map(run.times.happened_ns, [boot.events[0], *boot.of(CONNECTED_KINDS)[:1]])
        if connected_ns and connected_ns[0] - from_ns > MIN_JOINING_NS:
            yield LinkFault(outage.fault, CUT, _isolate([boot.board], boards), from_ns, connected_ns[0])


def _was_frozen(records: Iterable[FaultRecord], board: str) -> bool:
    """A pause does nothing to a board that is off when it begins."""
    entries = (record.evidence.get(board) for record in records)
    return not any(isinstance(entry, Mapping) and entry.get("stopped") is False for entry in entries)


def _find_links(
    run: RunIndex, outage: Outage, parameters: Mapping[str, Any] | None, boards: Sequence[str]
) -> frozenset[Link]:
    kind, everybody = kinds.kind_named(outage.kind), (*boards, HOST)
    if kind.handler == kinds.BROKER:
        return _expand_cuts([(everybody, everybody)], everybody)
    if kind.handler == kinds.CABLE:
        cable_only = {entry["name"] for entry in run.history.plan.get("boards", ()) if entry.get("mesh") == "serial"}
        return _isolate(outage.boards & cable_only, boards)
    if kind.handler != kinds.LINKS or kind.separation == kinds.ISOLATES_BOARDS:
        return _isolate(outage.applied.boards, boards)
    if parameters is None:  # the plan is missing, so only the proof names the links
        return outage.cut_pairs
    planned = PlannedFault(outage.fault, outage.kind, 0.0, 0.0, outage.applied.boards, parameters=parameters)
    rules = link_rules(planned, outage.applied.boards, boards)
    return _expand_cuts([(rule.sources, rule.targets) for rule in rules], everybody)


def _iter_site_faults(run: RunIndex, outage: Outage, fault: LinkFault, boards: Sequence[str]) -> Iterator[LinkFault]:
    """A fault of a site's broker, of the routes to it, or of a bridge. It surely cuts boards that have one route."""
    doubtful = replace(fault, effect=DOUBTFUL, links=_isolate(outage.applied.boards or boards, boards))
    if not run.history.plan.get("sites"):
        yield doubtful
        return
    sites, evidence = Sites.from_json(run.history.plan["sites"]), outage.applied.evidence
    networked = [entry["name"] for entry in run.history.plan.get("boards", ()) if entry.get("mesh") != "serial"]
    if kinds.kind_named(outage.kind).takes_route:
        at_site = sites.boards_at_site(evidence["site"], outage.applied.boards or boards)
        stranded = [board for board in at_site if board in networked and len(sites.route_names(board)) == 1]
        yield replace(fault, links=_isolate(stranded, boards))
        yield doubtful
        return
    route_faults = (other for other in run.outages if other.kind in REROUTING_KINDS)
    if any(other.overlaps(fault.from_ns - RETURN_HOME_NS, fault.until_ns) for other in route_faults):
        yield doubtful  # boards may be at other brokers than their own
        return
    near_sites = sites.names[: 1 + min(map(sites.names.index, evidence["between"]))]
    near = [board for board in boards if sites.home_site(board) in near_sites]
    far = [board for board in boards if board not in near]
    yield replace(fault, links=_expand_cuts([(near, far), (far, near)], boards))


def _isolate(isolated: Iterable[str], boards: Sequence[str]) -> frozenset[Link]:
    return _expand_cuts(isolation_cuts(tuple(isolated)), (*boards, HOST))


def _has_leaked(records: Iterable[FaultRecord]) -> bool:
    """Whether the fault was seen not to hold. One that merely had no messages to block was still in place."""
    return any(
        record.stage is FaultStage.UNPROVEN
        and any(
            name in ("leaked", "ended_early", "error") or (isinstance(entry, Mapping) and entry.get("passed"))
            for name, entry in record.evidence.items()
        )
        for record in records
    )


def _expand_cuts(cuts: Iterable[tuple[Sequence[str], Sequence[str]]], everybody: Sequence[str]) -> frozenset[Link]:
    return frozenset(
        (source, target)
        for sources, targets in cuts
        for source in (everybody if ALL_OTHERS in sources else sources)
        for target in (everybody if ALL_OTHERS in targets else targets)
        if source != target
    )
