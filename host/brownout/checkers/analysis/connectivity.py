"""The timeline of who was up and could reach whom, with all faults combined.

It is a list of periods in which nothing changed. A board runs from its boot event until it loses power, crashes or
degrades. Links are as the plan and the fault records say. Every check and figure that depends on either reads this
timeline. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from typing import Any

from ...config.faults import kinds
from ...config.faults.partitions import ALL_OTHERS, isolation_cuts
from ...config.faults.planned import PlannedFault, link_rules
from ...history.types import FaultRecord, FaultStage
from .boots import Boot, Outage
from .run_index import RunIndex

HOST = kinds.HOST
# What a fault does to the links that it affects.
CUT = "cut"  # no message passes
DOUBTFUL = "doubtful"  # the record cannot say what passes when: a flapping link, a filter, a route between sites
SLOWED = "slowed"  # messages pass, but some are lost or late
# Boards that stop or start within this time of each other do so together. Otherwise a blackout, whose boards never
# boot in the same instant, would seem to leave each of them alone in turn.
TOGETHER_NS = 50_000_000
CLOCK_SLACK_NS = 20_000_000  # how much later than its true time an event may be dated
NEVER_NS = 2**62
DEGRADED_KINDS = frozenset(("degraded", "safe_mode"))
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
        boards = list(run.history.board_names().values())
        stop_times_ns = _find_stop_times(run)
        self.uptimes = {board: _find_uptimes(run, board, stop_times_ns[board]) for board in boards}
        self.link_faults = [fault for outage in run.outages if (fault := _find_link_fault(run, outage, boards))]
        # (from when, the boards that ran): periods that only a board's start or stop ends
        self.running_sets = _find_running_sets(self.uptimes)
        self._running_starts_ns = [from_ns for from_ns, _ in self.running_sets]
        self.periods = self._build_periods()
        self._period_starts_ns = [period.from_ns for period in self.periods]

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

    @cached_property
    def unsure_periods_ns(self) -> list[tuple[int, int]]:
        """The periods (from, until) in which a board stopped, at a time that the record does not show."""
        return [
            (uptime.until_ns, uptimes[index + 1].from_ns if index + 1 < len(uptimes) else NEVER_NS)
            for uptimes in self.uptimes.values()
            for index, uptime in enumerate(uptimes)
            if not uptime.is_end_known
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
    power_effect = kinds.KINDS[outage.kind].power_effect if outage.kind in kinds.KINDS else ""
    if recorded := next((record.evidence["off_ns"] for record in records if "off_ns" in record.evidence), None):
        yield from ((board, at_ns) for board, times_ns in recorded.items() for at_ns in times_ns)
    elif power_effect == kinds.OFF_WHEN_TRIGGERED:
        # The proof is recorded when the last board has gone off; of a halt, only after a silence.
        if len(applied.boards) == 1 and outage.from_ns != applied.at_ns and parameters.get("action") != "halt":
            yield applied.boards[0], outage.from_ns
    elif power_effect and outage.kind not in ("sag", "upgrade") and applied.evidence.get("board") != "running":
        stagger_ns = int(parameters.get("stagger_s", 0) * 1e9)
        yield from ((board, applied.at_ns - place * stagger_ns) for place, board in enumerate(applied.boards[::-1]))


def _find_uptimes(run: RunIndex, board: str, stop_times_ns: Sequence[int]) -> list[Uptime]:
    boots, happened_ns = run.boots.get(board, []), run.times.happened_ns
    starts_ns = [happened_ns(boot.start) if boot.start else boot.began_ns for boot in boots]
    uptimes = []
    for boot, from_ns, next_ns in zip(boots, starts_ns, [*starts_ns[1:], NEVER_NS], strict=False):
        last_event_ns = happened_ns(boot.events[-1])
        index = bisect_left(stop_times_ns, max(from_ns, last_event_ns - CLOCK_SLACK_NS))
        if degraded_events := boot.of(DEGRADED_KINDS):
            uptimes.append(Uptime(boot, from_ns, happened_ns(degraded_events[0]), True))
        elif index < len(stop_times_ns) and stop_times_ns[index] <= next_ns:
            uptimes.append(Uptime(boot, from_ns, stop_times_ns[index], True))
        elif next_ns == NEVER_NS:
            uptimes.append(Uptime(boot, from_ns, NEVER_NS, True))
        else:
            uptimes.append(Uptime(boot, from_ns, min(last_event_ns, next_ns), False))
    return uptimes


def _find_running_sets(uptimes_by_board: Mapping[str, Iterable[Uptime]]) -> list[tuple[int, frozenset[str]]]:
    changes = sorted(
        (at_ns, is_start, board)
        for board, uptimes in uptimes_by_board.items()
        for uptime in uptimes
        if uptime.from_ns < uptime.until_ns
        for at_ns, is_start in ((uptime.from_ns, True), (uptime.until_ns, False))
        if at_ns != NEVER_NS
    )
    running: set[str] = set()
    running_sets: list[tuple[int, frozenset[str]]] = [(-NEVER_NS, frozenset())]
    for at_ns, simultaneous_changes in groupby(changes, key=lambda change: change[0]):
        for _, is_start, board in simultaneous_changes:
            (running.add if is_start else running.discard)(board)
        if at_ns - running_sets[-1][0] < TOGETHER_NS:
            running_sets.pop()
        running_sets.append((at_ns, frozenset(running)))
    return running_sets


# Who could reach whom.


def _find_link_fault(run: RunIndex, outage: Outage, boards: Sequence[str]) -> LinkFault | None:
    """What a fault did to links; None if it left them alone."""
    kind, everybody = kinds.KINDS.get(outage.kind), (*boards, HOST)
    if kind is None:
        return None
    parameters = run.planned_faults.get(outage.fault, {}).get("parameters")
    loss = (parameters or {}).get("percent", 0.0) / 100
    if kind.handler == kinds.BROKER:
        effect, links = CUT, _expand_cuts([(everybody, everybody)], everybody)
    elif kind.handler in (kinds.SITES, kinds.MALICIOUS):
        effect, links = DOUBTFUL, _expand_cuts(isolation_cuts(outage.applied.boards or boards), everybody)
    elif kind.handler == kinds.CABLE:
        cable_only = {entry["name"] for entry in run.history.plan.get("boards", ()) if entry.get("mesh") == "serial"}
        effect, links = CUT, _expand_cuts(isolation_cuts(outage.boards & cable_only), everybody)
    elif kind.separation == kinds.ISOLATES_BOARDS:
        effect, links = CUT, _expand_cuts(isolation_cuts(outage.applied.boards), everybody)
    elif kind.handler != kinds.LINKS or outage.kind == "duplicate":
        return None
    elif parameters is None:  # the plan is missing, so only the proof names the links
        effect, links = CUT, outage.cut_pairs
    else:
        planned = PlannedFault(outage.fault, outage.kind, 0.0, 0.0, outage.applied.boards, parameters=parameters)
        rules = link_rules(planned, outage.applied.boards, boards)
        links = _expand_cuts([(rule.sources, rule.targets) for rule in rules], everybody)
        is_filtered = any(name in parameters for name in ("kinds", "height", "body", "nth"))
        is_cut = kind.cuts_pairs or loss == 1 or (kind.withholds_messages and not is_filtered)
        effect = CUT if is_cut else DOUBTFUL if is_filtered or outage.kind == "link_flap" else SLOWED
    if effect == CUT and _has_leaked(run.fault_records[outage.fault]):
        effect = DOUBTFUL
    until_ns = NEVER_NS if outage.until_ns is None else run.undone_ns(outage)
    return LinkFault(outage.fault, effect, links, outage.from_ns, until_ns, loss) if links else None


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
