"""The commands and messages of an exhaustive search: their numbers and their descriptions.

Must not know why a board sends them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from brownout_node.core import codec, schema

VOTES = (schema.PROPOSAL, schema.PREVOTE, schema.PRECOMMIT)
KIND_NAMES = {row[0]: row[1] for row in schema.MESSAGES}


class Command(NamedTuple):
    """A client's put, sent to the board with this number."""

    client: int
    board: int
    key: str
    value: str

    def __str__(self) -> str:
        return f"client {self.client} asks b{self.board} to put {self.key} = {self.value}"


@dataclass(frozen=True)
class Scope:
    """The bounds of a search. commands: one put per client, to each board in turn. crashes, timeouts: in total.

    depth: the number of steps. The remaining fields are for a search by losses, which has no depth limit:
    losses: how many messages may be lost. rounds: search only this many rounds of the first height.
    lost: messages that are always lost at no cost, such as `b1 -> b2 prevote h1 r0`, to start from a known execution.
    """

    boards: int = 3
    commands: int = 1
    crashes: int = 1
    timeouts: int = 2
    depth: int = 8
    losses: int | None = None
    rounds: int | None = None
    lost: tuple[str, ...] = ()

    def clients(self) -> list[Command]:
        return [
            Command(schema.FIRST_CLIENT + index, (index + 1) % self.boards + 1, "k", f"v{index + 1}")
            for index in range(self.commands)
        ]


class Message(NamedTuple):
    """One message, regardless of which boot sent it and how often. data: its bytes when it was first sent."""

    source: int
    to: int
    kind: int
    fields: tuple[Any, ...]
    data: bytes

    def __str__(self) -> str:
        """Describes the message, as in `precommit h1 r0 1f3a..`."""
        words = [KIND_NAMES[self.kind]]
        if self.kind in VOTES:
            height, number = self.fields[:2]
            words += [f"h{height}", f"r{number}", name_of(self.value_id)]
            if self.kind == schema.PROPOSAL and self.fields[2] >= 0:
                words.append(f"valid since r{self.fields[2]}")
        elif self.kind == schema.REQUEST:
            words.append(f"of client {self.fields[0]}")
        elif self.kind == schema.ENTRIES:
            words.append(f"h{self.fields[0]} to h{self.fields[1] - 1}")
        elif self.kind == schema.FETCH:
            words.append(f"from h{self.fields[0]}")
        return " ".join(words)

    def hearers(self, boards: int) -> tuple[int, ...]:
        """Returns the boards that it is addressed to; none if it is for a client."""
        if self.to == schema.VOTERS:
            return tuple([board for board in range(1, boards + 1) if board != self.source])
        return (self.to,) if 0 < self.to <= boards else ()

    def way(self, target: int) -> str:
        """Describes the message with its sender and one receiver."""
        return f"b{self.source} -> b{target} {self}"

    @property
    def place(self) -> tuple[Any, ...]:
        """(kind, height, round) of a proposal or vote. A board may send only one value for each."""
        return (self.kind, *self.fields[:2])

    @property
    def value_id(self) -> bytes | None:
        """The id of the value that is proposed or voted for."""
        if self.kind == schema.PROPOSAL:
            return hashlib.sha256(self.fields[3]).digest()[:8]
        return bytes(self.fields[2]) if self.fields[2] is not None else None


def name_of(value_id: bytes | None) -> str:
    return "nil" if value_id is None else value_id.hex()[:4] + ".."


class Messages:
    """All distinct messages of a search, by number."""

    def __init__(self) -> None:
        self.all: list[Message] = []
        self._numbers: dict[tuple[int, int, int, tuple[Any, ...]], int] = {}

    def number_of(self, to: int, data: bytes) -> int:
        _cluster, source, _boot, _sequence, kind, fields = codec.decode_message(data)
        fields = tuple(tuple(part) if isinstance(part, list) else part for part in fields)
        key = (source, to, kind, fields)
        if key not in self._numbers:
            self._numbers[key] = len(self.all)
            self.all.append(Message(*key, data))
        return self._numbers[key]

    def number_of_fields(self, source: int, to: int, kind: int, fields: tuple[Any, ...]) -> int:
        """Like `number_of`, for a message that is not yet encoded."""
        key = (source, to, kind, _hashable(fields))
        number = self._numbers.get(key)
        if number is None:
            number = self.number_of(to, codec.encode_message(1, source, 1, len(self.all) + 1, kind, fields))
            self._numbers[key] = number
        return number


def _hashable(fields: Any) -> Any:
    return tuple([_hashable(part) if isinstance(part, list | tuple) else part for part in fields])


class Prevoted(NamedTuple):
    """A prevote as the board reports it. valid_round: that of the proposal it votes for."""

    height: int
    round: int
    value_id: bytes | None
    valid_round: int

    def forgets(self, precommit: tuple[Any, ...]) -> bool:
        """Whether this prevote is for a different value than an earlier precommit, without a later quorum to allow it.

        precommit: its height, round and value.
        """
        height, number, locked = precommit
        if None in (locked, self.value_id) or height != self.height or number >= self.round:
            return False
        return self.value_id != locked and self.valid_round < number


def commands_of(value: bytes) -> list[tuple[int, int]]:
    """(client, request) of every command in a decided value."""
    return [(row[0], row[1]) for row in codec.unpack(schema.BATCH, value)[0]]


def log_wrong(logs: Sequence[dict[int, bytes]], index: int, asked: set[tuple[int, int]]) -> str:
    """Checks validity and agreement for the board at `index`. asked: (client, request) of every command."""
    log = logs[index]
    for height, value in log.items():
        for command in commands_of(value):
            if command not in asked:
                return f"validity: b{index + 1} decides at h{height} what no client asked for: {command}"
    for other, theirs in enumerate(logs):
        for height in log.keys() & theirs.keys():
            if log[height] != theirs[height]:
                both = f"{_clients(log[height])}, and b{other + 1} {_clients(theirs[height])}"
                return f"agreement: at h{height} b{index + 1} decides {both}"
    return ""


def _clients(value: bytes) -> str:
    """Describes a decided value."""
    clients = ", ".join(str(client) for client, _request in commands_of(value))
    return f"what clients {clients} asked for" if clients else "an empty batch"
