"""Lists what a replayed step has stored, sent and reported, so that two firmwares can be compared step by step.

A recording has only a checksum now and then, and none of a boot's last step. So a replay with other firmware is
compared with a replay of the run's own. That one runs in another process, and writes them down for each step.
"""

from __future__ import annotations

import gzip
import pickle
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from brownout_node.core import codec, schema

from ...hardware.transport.events import decode_events
from ...protocols.registry import MESSAGES

STORED, SENT, REPORTED = "stored", "sent", "reported"
MAX_SHOWN_EFFECTS, MAX_SHOWN_CHARS = 3, 100
Effect = tuple[str, int, bytes | None]  # what was done, with the journal's key or the recipient, and the data


class EffectDifference(NamedTuple):
    what: str
    recorded: str
    replayed: str


def _path_of(folder: Path, board_number: int, boot: int) -> Path:
    return folder / f"{board_number}-{boot}.gz"


class EffectWriter:
    """Writes the effects of one board's steps into a folder, with a file for each boot."""

    def __init__(self, folder: Path, board_number: int) -> None:
        self._folder, self._board_number = folder, board_number
        self._boot: int | None = None
        self._file: gzip.GzipFile | None = None

    def add_step(self, boot: int, effects: Sequence[Effect]) -> None:
        if self._file is None or boot != self._boot:
            self.close()
            self._boot, self._file = boot, gzip.GzipFile(_path_of(self._folder, self._board_number, boot), "wb", 1)
        pickle.dump(effects, self._file)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


def read_effects(folder: Path, board_number: int, boot: int) -> Iterator[list[Effect]]:
    """Yields the effects of each step of that boot, as far as it could be replayed."""
    with suppress(FileNotFoundError, EOFError), gzip.open(_path_of(folder, board_number, boot)) as file:
        while True:
            yield pickle.load(file)


def describe_difference(recorded: Sequence[Effect], replayed: Sequence[Effect]) -> EffectDifference:
    """Describes two steps' effects that are not the same, by the first kind in which they differ."""
    kind = next(kind for kind in (STORED, SENT, REPORTED) if _select(recorded, kind) != _select(replayed, kind))
    ours, theirs = _select(recorded, kind), _select(replayed, kind)
    if sorted(map(repr, ours)) == sorted(map(repr, theirs)):
        return EffectDifference(f"the order of what it {kind}", _describe_effects(ours), _describe_effects(theirs))
    only_recorded = [effect for effect in ours if ours.count(effect) > theirs.count(effect)]
    only_replayed = [effect for effect in theirs if theirs.count(effect) > ours.count(effect)]
    return EffectDifference(f"what it {kind}", _describe_effects(only_recorded), _describe_effects(only_replayed))


def _select(effects: Sequence[Effect], kind: str) -> list[Effect]:
    return [effect for effect in effects if effect[0] == kind]


def _describe_effects(effects: Sequence[Effect]) -> str:
    texts = [_describe_effect(*effect) for effect in effects[:MAX_SHOWN_EFFECTS]]
    texts = [text if len(text) <= MAX_SHOWN_CHARS else f"{text[:MAX_SHOWN_CHARS]}..." for text in texts]
    rest = f"; and {len(effects) - len(texts)} more" if len(effects) > len(texts) else ""
    return "; ".join(texts) + rest if texts else "nothing in its place"


def _describe_effect(kind: str, address: int, data: bytes | None) -> str:
    if kind == STORED:
        key = _name_journal_key(address)
        return f"deleted {key}" if data is None else f"stored {key} = {data.hex()}"
    assert data is not None
    with suppress(Exception):  # the other firmware may have messages and events that this one cannot read
        if kind == REPORTED:
            *_header, event_kind, fields = decode_events(data)[0]
            return f"reported {event_kind} {fields}"
        *_header, message_kind, fields = codec.decode_message(data)
        recipient = {schema.ALL: "all", schema.HOST: "the host"}.get(address, address)
        return f"sent {MESSAGES[message_kind][1]} to {recipient}: {fields}"
    return f"{kind} {data.hex()}"


def _name_journal_key(key: int) -> str:
    conditions = ("JOURNAL_VALID", "JOURNAL_MISSING", "JOURNAL_INVALID")  # these are no keys
    names = [name for name, value in vars(schema).items() if name.startswith("JOURNAL_") and value == key]
    return next((f"{name} ({key:#x})" for name in names if name not in conditions), f"key {key:#x}")
