"""Reconstructs when boards that run third-party firmware had power and network, and when they worked again.

Reads the events that outage/seen.py produces. Gives no verdicts.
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
BAD_NETWORK = "bad network"  # connected, but slow or lossy
SLACK_NS = 1_000_000_000  # the time allowed for a sign of work to be recorded


@dataclass(frozen=True)
class Return:
    """The end of an outage: a board has everything that it needs again.

    what: what was missing: POWER, NETWORK or both, or BAD_NETWORK.
    faults: the kinds of the faults that caused the outage.
    works_ns: when the board showed that it works; None if not by `until_ns`, the next outage or the end of the run.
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
        """How long the board took to work again or, if it never did, how long it had."""
        return ((self.works_ns or self.until_ns) - self.at_ns) / 1e9


@dataclass(frozen=True)
class Spell:
    """A period in which a board's power and network did not change."""

    from_ns: int
    until_ns: int
    power: bool
    network: bool


def under_test(run: Run) -> UnderTest:
    return UnderTest.from_document(run.history.plan["under_test"])


def longest_pause_ns(every_s: float) -> int:
    """The longest pause allowed to a board that promises a sign of work every `every_s` seconds."""
    return int(2 * every_s * 1e9) + SLACK_NS


def spells(run: Run, board: str) -> list[Spell]:
    """Splits a board's run into periods, by whether it had power and network."""
    gone: dict[str, bool] = {}  # POWER, or a cause of network loss -> whether it is down now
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
    for trouble in run.troubles:  # a failed broker, host or lab means that nothing from the board arrives
        if trouble.what == board or trouble.what not in ("recorder", *run.ids):
            name = f"{trouble.what} {trouble.how}"
            changes += [(trouble.from_ns, name, True, None), (trouble.until_ns, name, False, None)]
    for at_ns, what, is_gone, event in sorted(changes, key=lambda change: change[0]):
        if at_ns < run.zero_ns:  # bringing the boards up is not an outage
            gone[what] = is_gone
            continue
        changed_ns = max(at_ns, began_ns)
        found.append(_spell(began_ns, changed_ns, gone))
        if what == POWER and event is not None and event.fields["why"] == "reset":  # a reset is a momentary outage
            found.append(Spell(changed_ns, changed_ns, False, found[-1].network))
        gone[what] = is_gone
        began_ns = changed_ns
    return [*found, _spell(began_ns, max(began_ns, run.ended_ns), gone)]


def _spell(from_ns: int, until_ns: int, gone: Mapping[str, bool]) -> Spell:
    network = not any(is_gone for what, is_gone in gone.items() if what != POWER)
    return Spell(from_ns, until_ns, not gone.get(POWER, False), network)


def events_of(run: Run, board: str, *kinds: str) -> list[BoardEvent]:
    """A board's events of these kinds, in time order."""
    told = (event for event in run.of(*kinds) if event.board == board)
    return sorted(told, key=lambda event: (event.received_ns, event.boot, event.sequence))


def returns(run: Run, board: str) -> Iterator[Return]:
    """Yields a Return for each time that a board regained what it needs in order to work."""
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
            for later in there[place + 1 :]:  # a network that it does not need may come and go meanwhile
                if not later.power or (needs_network and not later.network):
                    break
                until_ns = later.until_ns
            kinds = _kinds(run, board, lost_ns, spell.from_ns)
            works_ns = _first(signs, spell.from_ns, until_ns)
            yield Return(board, frozenset(what), kinds, lost_ns, spell.from_ns, works_ns, until_ns)
            lost_ns, what = 0, set()
    degraded = bad_networks(run, board)
    for bad in degraded:
        if bad.until_ns and any(other.overlaps(bad.until_ns + 1, bad.until_ns + 1) for other in degraded):
            continue  # another fault still degrades the network, so the time to recover starts when that one ends
        for spell in there:
            if bad.until_ns and spell.power and spell.network and spell.from_ns <= bad.until_ns < spell.until_ns:
                works_ns, what = _first(signs, bad.until_ns, spell.until_ns), {BAD_NETWORK}
                yield Return(board, frozenset(what), (bad.kind,), bad.from_ns, bad.until_ns, works_ns, spell.until_ns)


def bad_networks(run: Run, board: str) -> list[Outage]:
    """The faults that made the board's network slow or lossy."""
    return [one for one in run.outages if one.kind in AMOUNTS and board in one.boards]


def _first(signs: Sequence[int], from_ns: int, until_ns: int) -> int | None:
    place = bisect_right(signs, from_ns)
    return signs[place] if place < len(signs) and signs[place] <= until_ns else None


def _kinds(run: Run, board: str, from_ns: int, until_ns: int) -> tuple[str, ...]:
    """The kinds of the faults that affected the board in that period."""
    met = [one for one in run.outages_in(from_ns, until_ns) if board in one.boards or not one.boards]
    return tuple(dict.fromkeys(one.kind for one in met))
