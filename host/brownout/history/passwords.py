"""Keeps the passwords that a run knows out of its folder, and so out of all that is made from it.

A password is replaced by as many asterisks. Virtual boards accept any, so a masked program still runs on them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import Any

from ..util.atomic_write import replace_atomically
from .types import BoardEvent

PASSWORDS_KEY = "passwords"  # among the facts that a lab reports for the manifest; this entry is never written
MIN_LENGTH = 6  # a shorter text is no key of a Wi-Fi network, and could be an ordinary word
UNIQUE_LENGTH = 16  # a text of this length is masked even inside a longer word, as a token is in an address
MASK_PATTERN = re.compile(rb"\*{%d,}" % MIN_LENGTH)
QUOTING_SUFFIXES = (".py", ".json", ".toml")  # in such a file, the same word without quotes is code
QUOTED_OR_IN_URL = rb"""(?<=["'])%(text)s(?=["'])|(?<=:)%(text)s(?=@)"""
WHOLE_WORD = rb"(?<![\w.])%(text)s(?!\w)"
TEXT_FIELDS = ("text", "payload")  # of events: what a board has printed or published

_passwords_of_open_runs: list[Collection[str]] = []


@contextmanager
def mask_while_recording(passwords: Collection[str]) -> Iterator[None]:
    """Within the block, `mask_line` and `mask_event` hide these, so that even a run that is killed has none."""
    _passwords_of_open_runs.append(passwords)
    try:
        yield
    finally:
        _passwords_of_open_runs.remove(passwords)


class MaskedLine(str):
    """A line in which a password has been replaced. Its `original` may be searched, but never stored or shown."""

    original: str


def mask_line(line: str) -> str:
    """For a line that a board has printed, before it is logged or quoted."""
    text = line
    for passwords in tuple(_passwords_of_open_runs):
        text = mask_text(text, passwords)
    if text == line:
        return line
    masked = MaskedLine(text)
    masked.original = line
    return masked


def mask_fields(fields: Mapping[str, Any], names: Collection[str]) -> dict[str, str]:
    """Returns the masked texts of the fields with these names."""
    return {name: str(mask_line(fields[name])) for name in names if isinstance(fields.get(name), str)}


def mask_event(event: BoardEvent) -> BoardEvent:
    texts = mask_fields(event.fields, TEXT_FIELDS)
    return event if texts.items() <= event.fields.items() else replace(event, fields={**event.fields, **texts})


def mask_text(text: str, passwords: Collection[str]) -> str:
    data = text.encode(errors="replace")
    masked = mask_passwords(data, passwords)
    return text if masked == data else masked.decode()


@lru_cache(maxsize=16)
def _list_spellings(passwords: frozenset[str]) -> list[bytes]:
    """As it is, and as Python and JSON escape it. The longest come first."""
    spellings: set[str] = set()
    for password in (password for password in passwords if len(password) >= MIN_LENGTH):
        spellings |= {
            password,
            repr(password)[1:-1],
            json.dumps(password)[1:-1],
            repr(password.encode(errors="replace"))[2:-1],
        }
        spellings.add(json.dumps(password, ensure_ascii=False)[1:-1])
    return sorted((spelling.encode(errors="replace") for spelling in spellings), key=len, reverse=True)


def mask_passwords(data: bytes, passwords: Collection[str], *, only_quoted: bool = False) -> bytes:
    """Leaves a short password alone where it is a part of a longer word or number."""
    surroundings = QUOTED_OR_IN_URL if only_quoted else WHOLE_WORD
    for spelling in _list_spellings(frozenset(passwords)):
        if len(spelling) >= UNIQUE_LENGTH:
            data = data.replace(spelling, b"*" * len(spelling))
        elif spelling in data:
            data = re.sub(surroundings % {b"text": re.escape(spelling)}, b"*" * len(spelling), data)
    return data


def mask_project_file(name: str, data: bytes, passwords: Collection[str]) -> bytes:
    return mask_passwords(data, passwords, only_quoted=name.endswith(QUOTING_SUFFIXES))


def is_masked_copy(copy: bytes, original: bytes) -> bool:
    """Whether the two differ only where the copy has a mask."""
    restored = MASK_PATTERN.sub(lambda mask: original[mask.start() : mask.end()], copy)
    return len(copy) == len(original) and restored == original


def mask_record(events: Path, logs: Collection[Path], passwords: Collection[str]) -> None:
    """Rewrites the files that have a password. events: as JSON lines. Nobody may be writing to any of them."""

    def mask_event_line(line: bytes) -> bytes:
        try:
            event = json.loads(line)
        except ValueError:  # the torn last line of a killed run
            return mask_passwords(line, passwords)
        fields = event["fields"]
        for name in (name for name in TEXT_FIELDS if isinstance(fields.get(name), str)):
            fields[name] = mask_text(fields[name], passwords)
        return json.dumps(event, separators=(",", ":")).encode() + b"\n"

    spellings = _list_spellings(frozenset(passwords))
    if spellings:
        pattern = re.compile(b"|".join(map(re.escape, spellings)))
        _rewrite_lines(events, pattern, mask_event_line)
        for log in logs:
            _rewrite_lines(log, pattern, lambda line: mask_passwords(line, passwords))


def _rewrite_lines(path: Path, pattern: re.Pattern[bytes], rewrite: Callable[[bytes], bytes]) -> None:
    if not path.is_file():
        return
    with path.open("rb") as file:
        if not any(map(pattern.search, file)):
            return
    with replace_atomically(path) as draft, path.open("rb") as file, draft.open("wb") as masked_file:
        masked_file.writelines(rewrite(line) if pattern.search(line) else line for line in file)
