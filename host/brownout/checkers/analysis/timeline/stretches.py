"""Finds on the timeline the stretches in which boards owed work, because nothing touched them or their links.

A fault excuses the boards and links that it touches, for as long as it lasts, and nothing else. Here a fault cuts the
power of b3, and a later one the link between b1 and b2:

    faults                      |--- b3 is off ---|      |- b1-b2 is cut -|
    b1 alone           |==========================================================|
    b1 with b2         |=================================|                |=======|
    b1 with b3         |========|                 |===============================|
    the whole cluster  |========|                 |======|                |=======|

A time limit counts within one stretch, and begins again with the next. A standstill of the surroundings only stops its
clock, so deadlines take the stretches of `across_standstills`, and their ends from `Timeline.find_deadline_ns`. A check
that asks something else about a period takes its `excuses`, and never reads the faults itself. The rules, each with an
example:

- Only the boards that a cause touches. b5 is isolated while b2 freezes: b2's link to b5 is excused, and b2 is not.
- Only while it lasts. b2 is isolated for 1 s of a freeze of 25 s: the other 24 s count.
- Only what the cause can do. A full flash excuses that b1 stops; a slow link does not. So a check names its `causes`.
- A mishap excuses as a fault does. The broker is gone for 3 s: all boards are excused, until they have connected again.
- A fault that the equipment cannot undo goes on for the boards that it still holds. One outlet stays off after a
  blackout: that board is excused from then on, and the others owe their work again.
- A doubt counts for the board. A command to cut the power of b3 has failed: b3 is excused, as if it had acted.

Gives no verdicts.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection
from functools import cache, cached_property
from itertools import permutations

from ....config.campaign.board_settings import find_tolerated_delay_ms
from ....config.faults.kinds import kinds_where
from ..stats.interval_index import IntervalIndex, Span, subtract_spans
from .board_lives import NEVER_NS
from .excuses import FAULTS, NOISE, RECONNECTING, Excuse
from .link_faults import CUT, DOUBTFUL, HOST, SLOWED, Link, LinkFault
from .mishaps import DOUBT_KINDS, SET_ASIDE_KINDS, MishapKind
from .run_index import RunIndex
from .timeline import Period, Timeline

# A board that one of these affects may run, but is not expected to keep up. The other kinds show in the timeline.
IMPAIRING_KINDS = kinds_where(lambda kind: kind.group not in ("link", "broker", "message", "serial"))
IMPAIRING_CAUSES = (*IMPAIRING_KINDS, NOISE, *DOUBT_KINDS, *SET_ASIDE_KINDS)
DISTURBANCES = (*FAULTS, *MishapKind)
Causes = tuple[str, ...] | frozenset[str]
# A link that is no slower or lossier than this still counts. The timeouts of a user's protocol are not known.
MAX_LOSS = 0.05
OWN_MAX_DELAY_MS, OWN_MAX_LOSS = 5.0, 0.01
Impairment = tuple[str, int, int]  # board, from, until


class Stretches:
    """has_log: the boards keep the built-in log, whose timeouts say how slow a link may be.

    ignores_standstills: a stretch goes on through a standstill or a slow time of the surroundings.
    """

    def __init__(self, run: RunIndex, timeline: Timeline, has_log: bool, *, ignores_standstills: bool = False) -> None:
        self._run, self._timeline = run, timeline
        self._has_log, self._ignores_standstills = has_log, ignores_standstills
        self._boards = frozenset(run.history.board_names().values())
        self._max_delay_ms, self._max_loss = OWN_MAX_DELAY_MS, OWN_MAX_LOSS
        if has_log:
            self._max_delay_ms, self._max_loss = find_tolerated_delay_ms(run.manifest.timing), MAX_LOSS
        self.links_impaired_by = cache(self._find_impaired_links)
        self.of_boards = cache(self._find_stretches_of_boards)
        self._list_excuses, self._index_excuses = cache(timeline.list_excuses), cache(self._build_index)

    @cached_property
    def across_standstills(self) -> Stretches:
        if not self._timeline.was_hindered(-NEVER_NS, NEVER_NS, ()):
            return self
        return Stretches(self._run, self._timeline, self._has_log, ignores_standstills=True)

    # Excuses. A board of None stands for any.

    def excuses(
        self, board: str | None, from_ns: int = -NEVER_NS, until_ns: int = NEVER_NS, causes: Causes = DISTURBANCES
    ) -> list[Excuse]:
        """What touched the board or one of its links in that period, in the order in which it began."""
        return list(self._index_excuses(board, causes).iter_overlapping(from_ns, until_ns))[::-1]

    def is_excused(
        self, board: str | None, from_ns: int = -NEVER_NS, until_ns: int = NEVER_NS, causes: Causes = DISTURBANCES
    ) -> bool:
        return self._index_excuses(board, causes).has_overlap(from_ns, until_ns)

    def _build_index(self, board: str | None, causes: Causes) -> IntervalIndex[Excuse]:
        excuses = (excuse for excuse in self._list_excuses(causes) if board is None or excuse.touches(board))
        return IntervalIndex(excuses, lambda excuse: (excuse.from_ns, excuse.until_ns))

    def list_impairments(self, causes: Causes = IMPAIRING_CAUSES) -> list[Impairment]:
        """The times in which a board may have been held up, although it ran."""
        return [(board, *excuse.in_place) for excuse in self._list_excuses(causes) for board in excuse.boards]

    @cached_property
    def _hindrances(self) -> IntervalIndex[Impairment]:
        reconnections = self.list_impairments((RECONNECTING,))
        if self._ignores_standstills:  # a failure of the broker lasts until the boards have connected again
            reconnections = [one for one in reconnections if not self._timeline.was_hindered(one[1], one[2], ())]
        return IntervalIndex([*self.list_impairments(), *reconnections], lambda hindrance: hindrance[1:])

    def _select_faults(self, faults: tuple[LinkFault, ...]) -> list[LinkFault]:
        return [fault for fault in faults if not (self._ignores_standstills and fault.only_stops_clock)]

    # Links.

    def is_link_poor(self, link: Link) -> bool:
        """Whether the campaign's network lacks this link, or makes it more than a little slow or lossy."""
        return self._lasting_strain(link) > 1

    def _lasting_strain(self, link: Link) -> float:
        """A strain of 1 is as much as a link may have."""
        if HOST in link:
            return 0.0
        if not self._run.network.has_link(*link):
            return math.inf
        delay_ms, loss_percent = self._run.network.conditions(*link)
        return delay_ms / self._max_delay_ms + loss_percent / 100 / self._max_loss

    def _find_impaired_links(self, faults: tuple[LinkFault, ...]) -> frozenset[Link]:
        """The links that these faults together make more than a little slow or lossy."""
        strains: dict[Link, float] = defaultdict(float)
        for fault in self._select_faults(faults):
            planned = self._run.planned_faults.get(fault.fault, {})
            strain = math.inf if fault.effect in (CUT, DOUBTFUL, SLOWED) else 0.0
            if planned.get("kind") == "delay" and "ms" in planned.get("parameters", ()):
                strain = planned["parameters"]["ms"] / self._max_delay_ms
            elif planned.get("kind") == "loss" and fault.loss:
                strain = fault.loss / self._max_loss
            for link in fault.links:
                strains[link] += strain
        return frozenset(link for link, strain in strains.items() if strain > 1 - self._lasting_strain(link))

    # Stretches. All are in order of time.

    def _find_stretches_of_boards(self, *boards: str) -> list[Span]:
        """Those in which these boards worked, and each had a link to each other."""
        links = frozenset(permutations(boards, 2))
        if any(map(self.is_link_poor, links)):
            return []
        return self._find(boards, lambda period: links.isdisjoint(self.links_impaired_by(period.link_faults)))

    @cached_property
    def of_cluster(self) -> list[Span]:
        """Those in which all boards worked, and no fault touched any link."""
        return self._find(self._boards, lambda period: not self._select_faults(period.link_faults))

    @cached_property
    def of_groups(self) -> dict[tuple[str, ...], list[Span]]:
        """Those in which a group's boards worked and were connected, and no other board was in touch with them."""
        periods = self._timeline.periods_between(self._run.zero_ns, self._run.ended_ns)
        starts_by_group: dict[frozenset[str], set[int]] = defaultdict(set)
        for period in periods:
            for group in self._list_groups(period):
                starts_by_group[group].add(period.from_ns)

        def find_stretches(group: frozenset[str]) -> list[Span]:
            return self._find(group, lambda period: period.from_ns in starts_by_group[group])

        names = self._run.history.board_names().values()
        return {tuple(name for name in names if name in group): find_stretches(group) for group in starts_by_group}

    def _list_groups(self, period: Period) -> list[frozenset[str]]:
        """The connected parts of the network, except those in which a link is impaired, or works in one direction."""
        has_link, impaired_links = self._run.network.has_link, self.links_impaired_by(period.link_faults)

        def are_in_touch(one: str, other: str) -> bool:
            return any(has_link(*link) and link not in period.cut_links for link in ((one, other), (other, one)))

        groups, unplaced = [], sorted(period.running)
        while unplaced:
            members = [unplaced.pop(0)]
            for member in members:  # the list grows while it is walked
                reached = {other for other in unplaced if are_in_touch(member, other)}
                members += reached
                unplaced = [other for other in unplaced if other not in reached]
            group = frozenset(members)
            if not any(group.issuperset(link) and has_link(*link) for link in impaired_links):
                groups.append(group)
        return groups

    def were_untouched(self, boards: Collection[str], links: Collection[Link], from_ns: int, until_ns: int) -> bool:
        """Whether these boards worked for that whole time, and no fault touched these links at all."""

        def has_links(period: Period) -> bool:
            return all(fault.links.isdisjoint(links) for fault in self._select_faults(period.link_faults))

        return self._find(boards, has_links, from_ns, until_ns) == [(from_ns, until_ns)]

    def _find(
        self,
        boards: Collection[str],
        has_links: Callable[[Period], bool],
        from_ns: int = -NEVER_NS,
        until_ns: int = NEVER_NS,
    ) -> list[Span]:
        # Before the horizon of a long run, the faults are no longer known.
        from_ns = max(from_ns, self._run.zero_ns, self._run.past.horizon_ns)
        until_ns = min(until_ns, self._run.ended_ns)
        excused = [
            (period.from_ns, period.until_ns)
            for period in self._timeline.periods_between(from_ns, until_ns)
            if not (period.running.issuperset(boards) and has_links(period))
        ]
        hindrances = self._hindrances.iter_overlapping(from_ns, until_ns)
        excused += [(start_ns, end_ns) for board, start_ns, end_ns in hindrances if board in boards]
        if self._ignores_standstills:
            return subtract_spans([(from_ns, until_ns)], excused)
        return subtract_spans(self._timeline.clear_stretches(from_ns, until_ns, ()), excused)


def overlaps_of(stretches: list[Span], from_ns: int, until_ns: int, min_ns: int = 1) -> list[Span]:
    """The parts of these stretches that lie within that period, if they last at least `min_ns`."""
    parts = ((max(start_ns, from_ns), min(end_ns, until_ns)) for start_ns, end_ns in stretches)
    return [(start_ns, end_ns) for start_ns, end_ns in parts if end_ns - start_ns >= min_ns]
