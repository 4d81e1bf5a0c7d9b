"""Keeps the passwords that a run has learnt out of its folder, and so out of all that is made from it.

A password is replaced by as many asterisks. Virtual boards accept any, so a masked program still runs on them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from pathlib import Path

from ..util.atomic_write import replace_atomically

PASSWORDS_KEY = "passwords"  # among the facts that a lab reports for the manifest; this entry is never written
MIN_LENGTH = 6  # a shorter text is no key of a Wi-Fi network, and could be an ordinary word
MASK_PATTERN = re.compile(rb"\*{%d,}" % MIN_LENGTH)
QUOTING_SUFFIXES = (".py", ".json", ".toml")  # in such a file, the same word without quotes is code
TEXT_FIELDS = ("text", "payload")  # of events: what a board has printed or published


def _list_spellings(passwords: Collection[str]) -> list[bytes]:
    """As it is, and as Python and JSON escape it. The longest come first."""
    spellings: set[str] = set()
    for password in (password for password in passwords if len(password) >= MIN_LENGTH):
        spellings |= {password, repr(password)[1:-1], json.dumps(password)[1:-1], repr(password.encode())[2:-1]}
        spellings.add(json.dumps(password, ensure_ascii=False)[1:-1])
    return sorted((spelling.encode() for spelling in spellings), key=len, reverse=True)


def mask_passwords(data: bytes, passwords: Collection[str], *, only_quoted: bool = False) -> bytes:
    """Leaves a password alone where it is a part of a longer word or number."""
    before, after = (rb"""(?<=["'])""", rb"""(?=["'])""") if only_quoted else (rb"(?<![\w.])", rb"(?!\w)")
    for spelling in _list_spellings(passwords):
        data = re.sub(before + re.escape(spelling) + after, b"*" * len(spelling), data)
    return data


def mask_project_file(name: str, data: bytes, passwords: Collection[str]) -> bytes:
    return mask_passwords(data, passwords, only_quoted=name.endswith(QUOTING_SUFFIXES))


def is_masked_copy(copy: bytes, original: bytes) -> bool:
    """Whether the two differ only where the copy has a mask."""
    restored = MASK_PATTERN.sub(lambda mask: original[mask.start() : mask.end()], copy)
    return len(copy) == len(original) and restored == original


def mask_record(events: Path, logs: Collection[Path], passwords: Collection[str]) -> None:
    """Rewrites the files that have a password. events: as JSON lines. Nobody may be writing to any of them."""

    def mask_event(line: bytes) -> bytes:
        event = json.loads(line)
        fields = event["fields"]
        for name in (name for name in TEXT_FIELDS if isinstance(fields.get(name), str)):
            fields[name] = mask_passwords(fields[name].encode(errors="replace"), passwords).decode()
        return json.dumps(event, separators=(",", ":")).encode() + b"\n"

    spellings = _list_spellings(passwords)
    if spellings:
        pattern = re.compile(b"|".join(map(re.escape, spellings)))
        _rewrite_lines(events, pattern, mask_event)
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
