"""Client operations: how the key, value and expected value of each one are generated.

A protocol describes its own operations in OPERATIONS. An operation without a description is generated like a write of
a unique value. Must not know what an answer means for a verdict.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, TypedDict

from ..errors import UsageError
from ..util.toml_reader import spelling_hint

LOG_OPERATIONS = ("put", "get", "cas")
GOSSIP_OPERATIONS = ("write", "delete")  # generated as rumours, at their own rate
LOCAL_READ_OPERATIONS = ("read",)  # a read of one board's local state, which shows no progress
GOSSIP_KEY_COUNT = 8
NEEDS = NEEDS_NONE, NEEDS_MAJORITY, NEEDS_ALL = ("none", "majority", "all")  # which other boards an answer takes
DATA_ANSWERS = ("mismatch", "full", "refused")  # they say something about the data, and nothing about an outage


class OperationGroup(TypedDict):
    """The operations that need the same. needs: one of NEEDS, or empty for those that do not say."""

    name: str
    needs: str
    operations: list[str]


@dataclass(frozen=True)
class OperationContext:
    """The context in which an operation is generated.

    last_seen: the value that this client last saw for each key.
    request_count: how many times the operation has been requested in this run.
    """

    random: random.Random
    client: int
    request: int
    key_count: int
    last_seen: Mapping[str, str | None]
    request_count: int = 0


ValueGenerator = Callable[[OperationContext, str], str | None]


def unique_value(context: OperationContext, _key: str) -> str:
    """A value that no other operation of the run has."""
    return f"c{context.client}-{context.request}"


def last_seen_value(context: OperationContext, key: str) -> str | None:
    """The value that the client last saw for the key."""
    return context.last_seen.get(key)


def random_key(context: OperationContext) -> str:
    return f"k{context.random.randrange(context.key_count)}"


def random_gossip_key(context: OperationContext) -> str:
    return f"g{context.random.randrange(GOSSIP_KEY_COUNT)}"


@dataclass(frozen=True)
class ClientOperation:
    """How clients use one operation.

    key, value, expected: the functions that generate them; None if the operation has no such argument.
    again: boards execute each request only once, so it may be retried. elsewhere: also on another board.
    weight: its share if a campaign gives no mix; 0 if a campaign has to name it.
    closing: whether it is used to read all keys after the run.
    edges: its boundary values, if those of text (null, empty, longest) do not apply.
    amounts: whether an answer begins with the current amount, which is a boundary value too.
    takes: whether it reduces an amount that a board holds.
    mends: whether boards may be unable to serve any client until this operation is requested.
    form: a regular expression for its values; empty if boards accept any text and null.
    further: returns the value for a read that continues the given one, or for the first read; None at the end.
    means: the corresponding operation of a model; see workloads/.
    stays: whether a client always asks the same board.
    learns: returns what a client stores in `last_seen` once the operation has succeeded.
    after: the operation that a client does instead, until `last_seen` has an entry under that name.
    begins: given the operations so far, returns the values of the first closing reads; `further` only continues them.
    needs: one of NEEDS, or empty. may_stay_busy: it is normal that no board serves it for long.
    """

    name: str
    key: Callable[[OperationContext], str] = random_key
    value: ValueGenerator | None = unique_value
    expected: ValueGenerator | None = None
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
    needs: str = ""
    may_stay_busy: bool = False

    @property
    def is_write(self) -> bool:
        return self.value is not None and not self.closing

    @property
    def is_read(self) -> bool:
        """Whether it is known to change nothing. An operation without a value, such as `delete`, may change much."""
        return self.closing or (self.value is None and (self.means or self.name) in ("get", "read"))


def numbered_keys(key_count: int) -> list[str]:
    return [f"k{number}" for number in range(key_count)]


def random_amount(context: OperationContext, _key: str) -> str:
    """An amount to add to a counter or subtract from it."""
    return str(context.random.choice((-3, -2, -1, 1, 2, 3, 5, 8)))


def random_element(context: OperationContext, _key: str) -> str:
    """One of few elements, so that boards add and remove the same ones at the same time."""
    return f"e{context.random.randrange(6)}"


def random_colour(context: OperationContext, _key: str) -> str:
    """One of three colours, so that clients want different values."""
    return context.random.choice(("red", "green", "blue"))


def random_transfer(context: OperationContext, key: str) -> str:
    """Another account and an amount, which sometimes exceeds the balance."""
    others = [other for other in numbered_keys(context.key_count) if other != key]
    target = context.random.choice(others) if others else f"{key}-2"
    return f"{target}:{context.random.choice((1, 2, 5, 10, 20, 60))}"


def random_voter(context: OperationContext) -> str:
    """A board's number, as used in bonds. If there are fewer boards than keys, that board may not exist."""
    return str(1 + context.random.randrange(context.key_count))


def random_stake(context: OperationContext, _key: str) -> str:
    """An amount of stake to move, which is sometimes more than is available."""
    return str(context.random.choice((1, 2, 3, 5, 8, 13, 30)))


GENERATORS: Mapping[str, Callable[..., Any]] = {
    "numbered": random_key,
    "voter": random_voter,
    "unique": unique_value,
    "seen": last_seen_value,
    "amount": random_amount,
    "element": random_element,
    "colour": random_colour,
    "transfer": random_transfer,
    "stake": random_stake,
}


def parse_operation_definition(name: str, description: Mapping[str, Any], *, is_users: bool) -> ClientOperation:
    """Builds a ClientOperation from its description in a protocol's file, which names its generators as strings.

    is_users: the shipped protocols recognise a repeated request, but a user's code may carry it out twice.
    """
    generators = {
        argument: GENERATORS[description[argument]]
        for argument in ("key", "value", "expected")
        if description.get(argument)
    }
    defaults = {"again": bool(description.get("means"))} if is_users else {}
    return ClientOperation(name, **{**defaults, **description, **generators})


def check_description(location: str, name: str, description: Mapping[str, Any]) -> None:
    """Raises UsageError if the description has an unknown key, or needs something unknown."""
    keys = [field.name for field in fields(ClientOperation)][1:]
    for key in (key for key in description if key not in keys):
        raise UsageError(f"{location}: OPERATIONS: {name}: unknown key {key!r}{spelling_hint(str(key), keys)}")
    if description.get("needs", NEEDS_NONE) not in NEEDS:
        raise UsageError(
            f"{location}: OPERATIONS: {name}: needs: {description['needs']!r}; allowed: {', '.join(map(repr, NEEDS))}"
        )


DEFAULT_OPERATIONS = (
    ClientOperation("put", weight=4),
    ClientOperation("get", value=None, weight=4, closing=True),
    ClientOperation("cas", expected=last_seen_value, weight=2),
    ClientOperation("write", weight=0, again=False),
    ClientOperation("delete", value=None, weight=0, again=False),
    ClientOperation("read", key=random_gossip_key, value=None, weight=0, elsewhere=False),
)
