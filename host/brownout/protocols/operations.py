"""What clients ask for: how the key, value and expectation of each operation are drawn.

A protocol's file says it of its own operations, in OPERATIONS. An operation without a row is drawn as a write of a
value that is unique. Must not know what an answer means for a verdict.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

LOG_OPERATIONS = ("put", "get", "cas")
GOSSIP_OPERATIONS = ("write", "delete")  # drawn as rumours, at a rate of their own
UNASKED = ("read",)  # of one board alone: nothing follows from the answer


@dataclass(frozen=True)
class Turn:
    """What an operation is drawn from. keys: how many; seen: what this client saw last, by key; begun: how often it has
    been asked for in this run.
    """

    random: random.Random
    client: int
    request: int
    keys: int
    seen: Mapping[str, str | None]
    begun: int = 0


Draw = Callable[[Turn, str], str | None]


def unique(turn: Turn, _key: str) -> str:
    """A value that no other operation of the run has."""
    return f"c{turn.client}-{turn.request}"


def seen(turn: Turn, key: str) -> str | None:
    """What the client saw last of the key."""
    return turn.seen.get(key)


def numbered(turn: Turn) -> str:
    return f"k{turn.random.randrange(turn.keys)}"


@dataclass(frozen=True)
class ClientOperation:
    """One operation. key, value, expected: how they are drawn; None where it has none.

    again: boards carry a request out once, so it may be asked again; elsewhere: of another board, too. weight: its
    share where a campaign gives no mix; 0 where it has to be named. closing: whether it reads all keys once more after
    the run. edges: values at the edges of what it takes, where those of texts (null, empty, longest) mean nothing to
    it. amounts: whether an answer begins with how much there is, which is an edge as well. takes: whether it lessens
    what a board holds. mends: whether boards may serve nobody until somebody asks for it. form: a regular expression
    of its values; empty where boards take any text, and null. further: the value of a read that goes on where that one
    ended, or of the first one; None at the end. means: the operation of a model that it is; see workloads/. stays: a
    client always asks the same board. learns: what a client keeps in `seen` of the operation once it has succeeded.
    after: the operation that a client does instead, as long as it has nothing in `seen` under that name. begins:
    the values with which the closing reads begin, given the operations so far; then `further` only goes on from them.
    """

    name: str
    key: Callable[[Turn], str] = numbered
    value: Draw | None = unique
    expected: Draw | None = None
    again: bool = True
    elsewhere: bool = True
    weight: float = 1.0
    closing: bool = False
    edges: tuple[str, ...] = ()
    amounts: bool = False
    takes: bool = False
    mends: bool = False
    form: str = ""
    further: Callable[[Any], str | None] | None = None
    means: str = ""
    stays: bool = False
    learns: Callable[[Any], Mapping[str, str]] | None = None
    after: str = ""
    begins: Callable[[Any], Sequence[str | None]] = lambda _operations: (None,)


def all_keys(count: int) -> list[str]:
    return [f"k{number}" for number in range(count)]


def amount(turn: Turn, _key: str) -> str:
    """What is added to a counter, or taken from it."""
    return str(turn.random.choice((-3, -2, -1, 1, 2, 3, 5, 8)))


def element(turn: Turn, _key: str) -> str:
    """One of few elements, so that boards add and remove the same ones at the same time."""
    return f"e{turn.random.randrange(6)}"


def colour(turn: Turn, _key: str) -> str:
    """One of three, for clients that want different ones."""
    return turn.random.choice(("red", "green", "blue"))


def transfer(turn: Turn, key: str) -> str:
    """To another account, and how much; now and then more than there is."""
    others = [other for other in all_keys(turn.keys) if other != key]
    target = turn.random.choice(others) if others else f"{key}-2"
    return f"{target}:{turn.random.choice((1, 2, 5, 10, 20, 60))}"


def voter(turn: Turn) -> str:
    """A board's number, as bonds name it; where boards are fewer than keys it may be nobody's."""
    return str(1 + turn.random.randrange(turn.keys))


def stake(turn: Turn, _key: str) -> str:
    """How much moves; now and then more than there is."""
    return str(turn.random.choice((1, 2, 3, 5, 8, 13, 30)))


DRAWS: Mapping[str, Callable[..., Any]] = {
    draw.__name__: draw for draw in (numbered, voter, unique, seen, amount, element, colour, transfer, stake)
}


def row(name: str, told: Mapping[str, Any]) -> ClientOperation:
    """The row of an operation as a protocol's file has it, where draws stand by their names."""
    drawn = {part: DRAWS[told[part]] for part in ("key", "value", "expected") if told.get(part)}
    return ClientOperation(name, **{**told, **drawn})


OF_DEFAULT = (
    ClientOperation("put", weight=4),
    ClientOperation("get", value=None, weight=4, closing=True),
    ClientOperation("cas", expected=seen, weight=2),
    ClientOperation("write", weight=0, again=False),
    ClientOperation("delete", value=None, weight=0, again=False),
)
