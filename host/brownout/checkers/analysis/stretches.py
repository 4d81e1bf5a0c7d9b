"""Finds on the timeline the stretches in which boards owed work, because nothing touched them or their links.

A fault excuses the boards and links that it touches, for as long as it lasts, and nothing else. Here a fault cuts the
power of b3, and a later one the link between b1 and b2:

    faults                      |--- b3 is off ---|      |- b1-b2 is cut -|
    b1 alone           |==========================================================|
    b1 with b2         |=================================|                |=======|
    b1 with b3         |========|                 |===============================|
    the whole cluster  |========|                 |======|                |=======|

A time limit counts within one stretch, and begins again with the next. The rules that use this are in service.py,
convergence.py, wrong_views.py and, through quorums.py, in majority.py. Where the record leaves a doubt, a board or a
link counts as touched. Gives no verdicts.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from functools import cache, cached_property
from itertools import permutations

from ...config.faults.kinds import kinds_where
from ...history.events import MQTT
from .board_lives import CONNECTED_KINDS, NEVER_NS
from .interval_index import IntervalIndex, Span, subtract_spans
from .link_faults import CUT, DOUBTFUL, HOST, SLOWED, Link, LinkFault
from .mishaps import MAX_RECONNECT_NS
from .run_index import RunIndex
from .timeline import Period, Timeline

# A board that one of these affects may run, but is not expected to keep up. The other kinds show in the timeline.
IMPAIRING_KINDS = frozenset(kinds_where(lambda kind: kind.group not in ("link", "broker", "message", "serial")))
# A link that is no slower or lossier than this still counts. The timeouts of a user's protocol are not known.
MAX_DELAY_IN_TIMEOUTS, MAX_LOSS = 0.1, 0.05
OWN_MAX_DELAY_MS, OWN_MAX_LOSS = 5.0, 0.01
NOISE_KEYS = ("loss_percent", "late_percent", "lasting", "unheard_percent")
Impairment = tuple[str, int, int]  # board, from, until


class Stretches:
    """has_log: the boards keep the built-in log, whose timeouts say how slow a link may be."""

    def __init__(self, run: RunIndex, timeline: Timeline, has_log: bool) -> None:
        self._run, self._timeline = run, timeline
        self._boards = frozenset(timeline.uptimes)
        self._max_delay_ms, self._max_loss = OWN_MAX_DELAY_MS, OWN_MAX_LOSS
        if has_log:
            shortest_timeout_ms = min(run.setting(name) for name in ("propose_timeout_ms", "vote_timeout_ms"))
            self._max_delay_ms, self._max_loss = shortest_timeout_ms * MAX_DELAY_IN_TIMEOUTS, MAX_LOSS
        self.links_impaired_by = cache(self._find_impaired_links)
        self.of_boards = cache(self._find_stretches_of_boards)

    # Boards.

    @cached_property
    def impairments(self) -> list[Impairment]:
        """The times in which a fault, or the random losses of the simulated network, may have held a board up."""
        run = self._run
        impairments = [
            (board, outage.from_ns, run.undone_ns(outage))
            for outage in run.outages
            if outage.kind in IMPAIRING_KINDS
            for board in outage.applied.boards
        ]
        if noise_end_ns := find_noise_end_ns(run):
            impairments += [(board, 0, noise_end_ns) for board in self._boards]
        return impairments

    @cached_property
    def _hindrances(self) -> IntervalIndex[Impairment]:
        return IntervalIndex([*self.impairments, *self._iter_reconnections()], lambda hindrance: hindrance[1:])

    def _iter_reconnections(self) -> Iterator[Impairment]:
        """A board that connects again had lost its broker, perhaps through its Wi-Fi, since it was last heard there."""
        for board, boots in self._run.boots.items():
            for boot in boots:
                for connection in boot.of(CONNECTED_KINDS)[1:]:
                    until_ns = self._run.times.happened_ns(connection)
                    heard_ns = (event.received_ns for event in boot.events if event.channel == MQTT)
                    from_ns = max((at_ns for at_ns in heard_ns if at_ns < until_ns), default=-NEVER_NS)
                    yield board, max(from_ns, until_ns - MAX_RECONNECT_NS), connection.received_ns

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
        for fault in faults:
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
        return self._find(self._boards, lambda period: not period.link_faults)

    def were_untouched(self, boards: Collection[str], links: Collection[Link], from_ns: int, until_ns: int) -> bool:
        """Whether these boards worked for that whole time, and no fault touched these links at all."""

        def has_links(period: Period) -> bool:
            return all(fault.links.isdisjoint(links) for fault in period.link_faults)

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
        return subtract_spans(self._timeline.clear_stretches(from_ns, until_ns), excused)


def overlaps_of(stretches: list[Span], from_ns: int, until_ns: int, min_ns: int = 1) -> list[Span]:
    """The parts of these stretches that lie within that period, if they last at least `min_ns`."""
    parts = ((max(start_ns, from_ns), min(end_ns, until_ns)) for start_ns, end_ns in stretches)
    return [(start_ns, end_ns) for start_ns, end_ns in parts if end_ns - start_ns >= min_ns]


def find_noise_end_ns(run: RunIndex) -> int:
    """When the simulated network's random losses and delays were over; 0 if it had none."""
    noise = run.manifest.weather
    if not any(noise.get(key) for key in NOISE_KEYS):
        return 0
    late_s = noise["late_ms"] / 1e3 if noise.get("late_percent") else 0.0
    return NEVER_NS if noise["until_s"] is None else int((noise["until_s"] + late_s) * 1e9)
