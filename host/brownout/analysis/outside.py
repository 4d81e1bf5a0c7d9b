"""What boards had and showed while somebody else's firmware ran on them: power, network, and when they worked again.

Reads the events that outage/seen.py makes. Judges nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from ..campaign.under_test import UnderTest
from ..faults.planned import AMOUNTS
from ..history.types import BoardEvent
from .lives import Outage
from .run import Run

POWER, NETWORK = "power", "network"
BAD_NETWORK = "bad network"  # there, and slow or lossy
SLACK_NS = 1_000_000_000  # for a sign of work to reach the record


@dataclass(frozen=True)
class Return:
    """A board had all that it needs again. what: of POWER and NETWORK, which was gone, or BAD_NETWORK.

    faults: the kinds of those that took it.
    works_ns: when it showed that it works; None: not before `until_ns`, when the next outage or the run's end came.
    """

    board: str
    what: frozenset[str]
    faults: tuple[str, ...]
    lost_ns: int
    at_ns: int
    works_ns: int | None
    until_ns: int

    @property
    def took_s(self) -> float:
        """How long it took, or had at least."""
        return ((self.works_ns or self.until_ns) - self.at_ns) / 1e9


@dataclass(frozen=True)
class Spell:
    """A time without a change in what a board had."""

    from_ns: int
    until_ns: int
    power: bool
    network: bool


def under_test(run: Run) -> UnderTest:
    return UnderTest.from_document(run.history.plan["under_test"])


def longest_pause_ns(every_s: float) -> int:
    """The longest time that a board which promises a sign of work so often may go without one."""
    return int(2 * every_s * 1e9) + SLACK_NS


def spells(run: Run, board: str) -> list[Spell]:
    """The times of a board's run, by what it had."""
    gone: dict[str, bool] = {}  # power, or what takes the network -> whether it is gone
    found: list[Spell] = []
    began_ns = run.zero_ns
    changes: list[tuple[int, str, bool, BoardEvent | None]] = [
        (
            event.received_ns,
            POWER if event.kind == POWER else str(event.fields["why"]),
            not event.fields["there"],
            event,
        )
        for event in events_of(run, board, POWER, NETWORK)
    ]
    for trouble in run.troubles:  # of a broker, host or lab, without which nothing that a board sends arrives
        if trouble.what == board or trouble.what not in ("recorder", *run.ids):
            name = f"{trouble.what} {trouble.how}"
            changes += [(trouble.from_ns, name, True, None), (trouble.until_ns, name, False, None)]
    for at_ns, what, is_gone, event in sorted(changes, key=lambda change: change[0]):
        if at_ns < run.zero_ns:  # what brought the boards up is no outage
            gone[what] = is_gone
            continue
        changed_ns = max(at_ns, began_ns)
        found.append(_spell(began_ns, changed_ns, gone))
        if what == POWER and event is not None and event.fields["why"] == "reset":  # it is not there for a moment
            found.append(Spell(changed_ns, changed_ns, False, found[-1].network))
        gone[what] = is_gone
        began_ns = changed_ns
    return [*found, _spell(began_ns, max(began_ns, run.ended_ns), gone)]


def _spell(from_ns: int, until_ns: int, gone: Mapping[str, bool]) -> Spell:
    network = not any(is_gone for what, is_gone in gone.items() if what != POWER)
    return Spell(from_ns, until_ns, not gone.get(POWER, False), network)


def events_of(run: Run, board: str, *kinds: str) -> list[BoardEvent]:
    """A board's events of these kinds, in the order of time."""
    told = (event for event in run.of(*kinds) if event.board == board)
    return sorted(told, key=lambda event: (event.received_ns, event.boot, event.sequence))


def returns(run: Run, board: str) -> Iterator[Return]:
    """Each time that a board got back what it needs in order to work."""
    needs_network = under_test(run).needs_network(board)
    signs = [event.received_ns for event in events_of(run, board, "works")]
    lost_ns, what = 0, set[str]()
    there = spells(run, board)
    for place, spell in enumerate(there):
        missing = {POWER} if not spell.power else set()
        missing |= {NETWORK} if needs_network and not spell.network else set()
        if missing:
            lost_ns = lost_ns or spell.from_ns
            what |= missing
        elif what and spell.until_ns > spell.from_ns:
            until_ns = spell.until_ns
            for later in there[place + 1 :]:  # what it does not need may change meanwhile
                if not later.power or (needs_network and not later.network):
                    break
                until_ns = later.until_ns
            kinds = _kinds(run, board, lost_ns, spell.from_ns)
            works_ns = _first(signs, spell.from_ns, until_ns)
            yield Return(board, frozenset(what), kinds, lost_ns, spell.from_ns, works_ns, until_ns)
            lost_ns, what = 0, set()
    for bad in bad_networks(run, board):
        for spell in there:
            if bad.until_ns and spell.power and spell.network and spell.from_ns <= bad.until_ns < spell.until_ns:
                works_ns, what = _first(signs, bad.until_ns, spell.until_ns), {BAD_NETWORK}
                yield Return(board, frozenset(what), (bad.kind,), bad.from_ns, bad.until_ns, works_ns, spell.until_ns)


def bad_networks(run: Run, board: str) -> list[Outage]:
    """The faults that made its network slow or lossy."""
    return [one for one in run.outages if one.kind in AMOUNTS and board in one.boards]


def _first(signs: Sequence[int], from_ns: int, until_ns: int) -> int | None:
    place = bisect_right(signs, from_ns)
    return signs[place] if place < len(signs) and signs[place] <= until_ns else None


def _kinds(run: Run, board: str, from_ns: int, until_ns: int) -> tuple[str, ...]:
    """The kinds of faults that affected the board then."""
    met = [one for one in run.outages_in(from_ns, until_ns) if board in one.boards or not one.boards]
    return tuple(dict.fromkeys(one.kind for one in met))
