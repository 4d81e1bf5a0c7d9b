"""The timeline of what each board believed about the others, and how it compares with who was within reach.

A view is one board's belief about another. It is right if it says `alive` exactly while the two can exchange messages,
directly or through one other board, as SWIM's probes do. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import chain, pairwise
from typing import NamedTuple

from brownout_node.core import schema

from ....config.faults.kinds import SITES, kind_named
from ....history.fault_dates import Dated, date_change
from ..stats.distribution import Duration
from ..stats.interval_index import IntervalIndex
from .board_lives import NEVER_NS, Uptime
from .boots import Outage
from .link_faults import CUT, DOUBTFUL, HOST
from .run_index import RunIndex
from .timeline import TOGETHER_NS, Period, Timeline

MEMBER_KINDS = frozenset(("member",))
RESEND_NS = 3_500_000_000  # how long after its link is back a board may take to deliver the events that waited


class Suspicion(NamedTuple):
    """A board suspected one that was within reach, or declared it dead. is_uncertain: a fault may have been between."""

    at_ns: int
    is_uncertain: bool


class ViewChange(NamedTuple):
    """A board went out of another's reach, or came back. until_right: how long that one's view then stayed wrong."""

    subject: str
    until_right: Duration


class Views:
    def __init__(self, run: RunIndex, timeline: Timeline) -> None:
        self._run = run
        self._timeline = timeline
        names, happened_ns = run.history.board_names(), run.times.happened_ns
        # (observer, subject) -> the times at which the view changed; the first change is to suspicion
        self._changes_ns: dict[tuple[str, str], list[int]] = defaultdict(list)
        self._deaths_ns: dict[tuple[str, str], list[int]] = defaultdict(list)
        blind_periods_ns: dict[str, list[tuple[int, int]]] = defaultdict(list)
        for observer, uptimes in timeline.uptimes.items():
            suspects: set[str] = set()
            for uptime in uptimes:
                for subject in suspects:  # at boot, all boards count as alive
                    self._changes_ns[observer, subject].append(uptime.from_ns)
                suspects = set()
                for event in uptime.boot.of(MEMBER_KINDS):
                    subject = names.get(event.fields["board"], observer)
                    if subject != observer and (event.fields["state"] != schema.ALIVE) != (subject in suspects):
                        suspects ^= {subject}
                        self._changes_ns[observer, subject].append(happened_ns(event))
                    if event.fields["state"] == schema.DEAD:
                        self._deaths_ns[observer, subject].append(happened_ns(event))
                blind_periods_ns[observer] += self._iter_blind_periods(uptime)
        self._blind_periods_by_observer = blind_periods_ns
        self._blind_periods = IntervalIndex(
            list(chain(timeline.unsure_periods_ns, *blind_periods_ns.values())), lambda period: period
        )

    def _iter_blind_periods(self, uptime: Uptime) -> Iterator[tuple[int, int]]:
        """Yields the periods in which this boot's `member` events may be missing. They travel by MQTT."""
        boot, happened_ns = uptime.boot, self._run.times.happened_ns
        if len(boot.events) < boot.events[-1].sequence:
            lost_sequences = [sequence for sequence, kind in boot.left_out.items() if kind == "member"]
            lost_sequence = min([*lost_sequences, *[boot.whole_until + 1] * (not boot.is_whole)], default=None)
            if lost_sequence is not None:  # a view stays wrong until it changes again, so all the rest is in doubt
                index = bisect_left(boot.events, lost_sequence, key=lambda event: event.sequence)
                yield happened_ns(boot.events[max(0, index - 1)]), uptime.until_ns
        if uptime.until_ns != NEVER_NS:
            for period in self._timeline.periods_between(uptime.until_ns - RESEND_NS, uptime.until_ns):
                for fault in period.link_faults:
                    if (boot.board, HOST) in fault.links:
                        yield max(uptime.from_ns, fault.from_ns), uptime.until_ns

    def is_blind(self, from_ns: int, until_ns: int) -> bool:
        """Whether changes of views in that period may be missing."""
        return self._blind_periods.has_overlap(from_ns, until_ns)

    def is_blind_to(self, observer: str, from_ns: int, until_ns: int) -> bool:
        """The same for the views of one board."""
        return any(start <= until_ns and end >= from_ns for start, end in self._blind_periods_by_observer[observer])

    @cached_property
    def false_suspicions(self) -> list[Suspicion]:
        return self._find_false_alarms({pair: changes_ns[::2] for pair, changes_ns in self._changes_ns.items()})

    @cached_property
    def false_deaths(self) -> list[Suspicion]:
        return self._find_false_alarms(self._deaths_ns)

    def _find_false_alarms(self, alarms_ns: Mapping[tuple[str, str], list[int]]) -> list[Suspicion]:
        """In order of time. A probe takes a period, so the suspect must have been within reach for that long."""
        probe_period_ns = self._run.setting("probe_period_ms") * 1_000_000
        suspicions = []
        for (observer, subject), times_ns in alarms_ns.items():
            for at_ns in times_ns:
                periods = self._timeline.periods_between(at_ns - probe_period_ns, at_ns)
                if all(subject in period.contacts.get(observer, ()) for period in periods):
                    suspicions.append(Suspicion(at_ns, any(map(_has_doubtful_links, periods))))
        return sorted(suspicions)

    def measure_fault(self, outage: Outage) -> tuple[list[ViewChange], list[ViewChange]]:
        """The views that this fault made wrong: (by taking a board out of reach, by bringing it back)."""
        link_faults = [fault for fault in self._timeline.link_faults if fault.fault == outage.fault]
        links = frozenset().union(*(fault.links for fault in link_faults if fault.effect == CUT))
        kind = kind_named(outage.kind)
        if kind.handler == SITES and not kind.takes_route and not links:  # a bridge, while boards may have moved
            unknown = [ViewChange("", Duration(0.0, is_unfinished=True, is_uncertain=True))]
            return unknown, unknown
        stopped = outage.applied.boards if kind.power_effect or kind.group in ("storage", "memory") else ()
        from_ns = self._run.fault_records[outage.fault][0].at_ns
        joined_ns = [fault.until_ns for fault in link_faults if kind.power_effect]
        ended_ns = max([self._run.undone_ns(outage), *joined_ns])
        periods = self._timeline.periods_between(from_ns - 1, ended_ns + TOGETHER_NS)
        departures: list[ViewChange] = []
        returns: list[ViewChange] = []
        for before, after in pairwise(periods):
            for observer, subject, is_back in _iter_changed_contacts(before, after):
                has_switched = (subject in before.running) != (subject in after.running)
                is_own = subject in stopped if has_switched else {(observer, subject), (subject, observer)} & links
                is_next_fault = not is_back and after.from_ns > ended_ns
                if not is_own or is_next_fault:
                    continue
                if change := self._measure_change(outage, observer, subject, after.from_ns, is_back):
                    (returns if is_back else departures).append(change)
        return departures, returns

    def _measure_change(
        self, outage: Outage, observer: str, subject: str, at_ns: int, is_back: bool
    ) -> ViewChange | None:
        """None if the view was right already."""
        duration = self._time_until_right(observer, subject, at_ns, is_back)
        if duration is None:
            return None
        start = self._date_change(outage, subject, at_ns, is_back)
        end = self._timeline.report_dates.date(at_ns + round(duration.ms * 1e6))
        dated = Duration.between(start, end)
        duration = duration._replace(ms=dated.ms, error_ms=dated.error_ms)
        return ViewChange(subject, self._timeline.delays.mark(duration, at_ns))

    def _date_change(self, outage: Outage, subject: str, bound_ns: int, is_back: bool) -> Dated:
        """The timeline has each change at the bound that favours the boards. A figure needs the observation itself."""
        for change in outage.changes:
            is_own = change.board == subject or not change.stops_or_starts_board
            if is_own and change.is_taken != is_back and change.earliest_ns <= bound_ns <= change.latest_ns:
                return date_change(change)
        return self._timeline.report_dates.date(bound_ns)

    def _time_until_right(self, observer: str, subject: str, from_ns: int, is_in_reach: bool) -> Duration | None:
        """None if the view is known to have been right already. It is unfinished if the truth changed again first."""
        changes_ns = self._changes_ns.get((observer, subject), [])
        index = bisect_right(changes_ns, from_ns)
        if (index % 2 == 0) == is_in_reach:
            is_blind = any(start <= from_ns < end for start, end in self._blind_periods_by_observer[observer])
            return Duration(0.0, is_unfinished=True, is_uncertain=True) if is_blind else None
        while index + 1 < len(changes_ns) and changes_ns[index] == changes_ns[index + 1]:
            index += 2  # right and wrong again within one step
        right_ns = changes_ns[index] if index < len(changes_ns) else NEVER_NS
        until_ns, is_uncertain = min(right_ns, max(from_ns, self._run.ended_ns)), False
        for period in self._timeline.periods_between(from_ns, until_ns):
            if observer not in period.running or (subject in period.contacts[observer]) != is_in_reach:
                until_ns = period.from_ns
                break
            is_uncertain |= _has_doubtful_links(period)
        return Duration(
            (until_ns - from_ns) / 1e6, until_ns < right_ns, is_uncertain or self.is_blind(from_ns, until_ns)
        )


def _iter_changed_contacts(before: Period, after: Period) -> Iterator[tuple[str, str, bool]]:
    """Yields (observer, subject, whether it is back in reach), for the observers that run in both periods."""
    for observer in (before.running & after.running) - before.frozen - after.frozen:
        for subject in before.contacts[observer] ^ after.contacts[observer]:
            yield observer, subject, subject in after.contacts[observer]


def _has_doubtful_links(period: Period) -> bool:
    return any(fault.effect == DOUBTFUL for fault in period.link_faults)
