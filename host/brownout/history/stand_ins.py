"""Replaces secrets by stand-ins in whatever is stored or shown, and puts them back for whatever judges or runs it.

A stand-in, such as `XXqkfdXXXX`, is drawn from the place that states its secret. So it is the same on every computer,
and tells only the length. A run keeps its secrets in an encrypted table, whose key is in the user's cache.
"""

from __future__ import annotations

import html
import json
import random
import re
import string
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import fields, is_dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any, Self, TypeVar
from urllib.parse import quote, quote_plus

from ..util.atomic_write import replace_atomically, write_bytes
from ..util.disk_cache import cache_folder, store_in_cache

TABLE_SUFFIX = ".stand-ins"  # a table lies beside the campaign that it belongs to
TABLE_FILE = f"campaign{TABLE_SUFFIX}"
PASSWORDS_KEY = "passwords"  # among a lab's facts for the manifest: what boards have logged in with; never written
STAND_IN = re.compile(r"XX[a-z]{4}(?=XX)|(?!5ec2e7)[0-9a-f]{6}(?=5ec2e7)")  # the part that tells secrets apart
MIN_LENGTH = 4  # the places of a shorter secret in any text would show what it is
MIN_CUT_LENGTH = 6  # from this length on, the start of a secret is replaced where a line or a quotation breaks off
# The keys under which documents hold the text of a board or a user, and the names of files that are not code.
TEXT_KEY = re.compile(
    r"text|payload|topic|key|value|reason|error|trace|works|alone|line|promised|found|saving|forgot|starts|restarts"
    r"|web_answer|secrets|.*\.(?!py$|json|toml|parquet|gz|zip)\w+"
)
# The parts of code, and of Brownout's own sentences, that quote such text.
QUOTATION = re.compile(r"""(?s)(?<!\w)[bfr]{0,2}("{3}|'{3}|["'])(?:\\.|(?!\1)[^\\])*+\1?|(?:#|Error: )[^\n]*""")
MASKED_SUFFIXES = (".json", ".jsonl", ".toml", ".py", ".log", ".html")

Value = TypeVar("Value")


class StandIns:
    """The secrets of one run, each with its stand-in. is_locked: it has some, but this user lacks their key.

    A secret may also be a *word* that Brownout needs, such as `power`, a number or a board's name. That is replaced
    only in the text of boards and users, and any other secret everywhere.
    """

    def __init__(self) -> None:
        self.places: dict[str, str] = {}
        self.names, self.is_locked = "", False
        self.add({})

    def add(self, places: Mapping[str, str], names: str = "") -> Self:
        """places: secret -> where it is stated. names: those of the run's boards, folders and files, in one text."""
        self.names += names
        for secret, place in places.items():
            if len(secret) >= MIN_LENGTH and secret.strip("*X") and not STAND_IN.search(secret):
                self.places.setdefault(secret, place)
        table = dict(_draw_stand_ins(self.places))
        words = {text for text in table if text.isdigit() or text in self.names or is_own_word(text)}
        self._mask_all, self._restore = _make_replacer(table), _make_replacer({new: old for old, new in table.items()})
        self._mask_but_words = _make_replacer({old: table[old] for old in table.keys() - words}, also_cut=False)
        starts = {start for text in table for start in (text[:MIN_CUT_LENGTH], _quote_json(text[:MIN_CUT_LENGTH]))}
        self._hint = re.compile(
            "|".join(map(re.escape, starts)).encode(errors="replace")
        )  # quickly rules out most data
        return self

    def mask(self, value: Value, key: str = "") -> Value:
        """Takes a text, a file's bytes, or any document or record. key: its name in its document, or its file's."""
        return _map_texts(self._mask_text, value, key) if self.places else value

    def restore(self, value: Value) -> Value:
        """The reverse of `mask`. Its result must be neither stored nor shown."""
        return _map_texts(lambda text, _key: self._restore(text), value, "") if self.places else value

    def _mask_text(self, text: str, key: str) -> str:
        if TEXT_KEY.fullmatch(key):
            return self._mask_all(text)
        text = text if key == "name" else QUOTATION.sub(lambda match: self._mask_all(match[0]), text)
        return self._mask_but_words(text)

    def mask_lines(self, data: bytes, name: str) -> bytes:
        """Takes whole lines of a run's file of that name, or all of a JSON document."""

        def mask_part(part: bytes) -> bytes:
            with suppress(ValueError):  # The last line of a killed run may be torn.
                if name.endswith((".json", ".jsonl")):
                    return json.dumps(self.mask(json.loads(part)), ensure_ascii=False).encode() + b"\n"
            # A log's line begins with its time, and the words of a campaign were masked before it was formatted.
            start = time_match.end() if (time_match := re.match(rb"\d+\.\d{6} ", part)) else 0
            return part[:start] + self.mask(part[start:], "name" if name.endswith(".toml") else name)

        if not (self.places and self._hint.search(data)):
            return data
        parts = [data] if name.endswith(".json") else data.splitlines(keepends=True)
        return b"".join(mask_part(part) if self._hint.search(part) else part for part in parts)

    def mask_files(self, paths: Iterable[Path]) -> None:
        """Masks what was written before a secret was known, or by other programs. Nobody may be writing."""
        for path in (path for path in paths if self.places and path.suffix in MASKED_SUFFIXES and path.is_file()):
            with path.open("rb") as file:
                if not any(map(self._hint.search, file)):
                    continue
            with replace_atomically(path) as draft, path.open("rb") as file, draft.open("wb") as masked_file:
                parts = [file.read()] if path.suffix == ".json" else file
                masked_file.writelines(self.mask_lines(part, path.name) for part in parts)

    @contextmanager
    def mask_errors(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            error.args = self.mask(error.args)
            raise

    def save(self, folder: Path, name: str = TABLE_FILE) -> None:
        if self.places and self.places != self.read(folder, name).places:
            cipher = _load_cipher(cache_folder("stand-ins.key"))
            write_bytes(folder / name, cipher.encrypt(json.dumps([self.places, self.names]).encode()))

    @classmethod
    def read(cls, folder: Path, name: str = TABLE_FILE) -> StandIns:
        """The table in a run's folder. It is empty if there is none, or if it is locked."""
        stand_ins, path = cls(), folder / name
        if path.is_file():
            from cryptography.fernet import InvalidToken

            with suppress(InvalidToken, OSError):
                stand_ins.add(*json.loads(_load_cipher(cache_folder("stand-ins.key")).decrypt(path.read_bytes())))
            stand_ins.is_locked = not stand_ins.places
        return stand_ins


def _draw_stand_ins(places: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yields each way to write a secret with a stand-in of its own, so that it can be put back exactly."""
    tags = {""}
    for secret, place in places.items():
        rng, tag, data = random.Random(ascii(place)), "", secret.encode(errors="replace")
        while tag in tags:
            tag = "".join(rng.choices(string.ascii_lowercase, k=4))
        tags.add(tag)
        escaped = [repr(secret)[1:-1], repr(data)[2:-1], json.dumps(secret)[1:-1], html.escape(secret)]
        escaped += (_quote_json(secret), re.escape(secret), quote(data, ""), quote_plus(data))
        for number, text in enumerate(dict.fromkeys([secret, *escaped])):
            if re.fullmatch(r"[0-9a-fA-F]{12,}", text):  # A program may decode such a key.
                yield text, f"{zlib.crc32(tag.encode()) >> 8:06x}{'5ec2e7' * len(text)}"[: len(text)]
            else:
                yield text, f"XX{tag}XX{number or ''}".ljust(len(text.encode(errors="replace")), "X")


def _quote_json(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)[1:-1]


def _make_replacer(table: Mapping[str, str], *, also_cut: bool = True) -> Callable[[str], str]:
    """It replaces the longest texts first. also_cut: and then their starts, before `...` or the end of a line."""
    whole = re.compile("|".join(map(re.escape, sorted(table, key=len, reverse=True))) or "(?!)")
    heads = "|".join({re.escape(text[:MIN_CUT_LENGTH]) for text in table if also_cut and len(text) > MIN_CUT_LENGTH})
    cut = re.compile(rf"(?m)(?:{heads or '(?!)'}).*?(?=\.\.\.|…|$)")

    def replace_start(match: re.Match[str]) -> str:
        return next((new[: len(match[0])] for old, new in table.items() if old.startswith(match[0])), match[0])

    return lambda text: cut.sub(replace_start, whole.sub(lambda match: table[match[0]], text))


def _map_texts(change: Callable[[str, str], str], value: Any, key: str) -> Any:
    """Copies a value, with `change(text, key)` in place of each text in it."""
    recurse = partial(_map_texts, change)
    if isinstance(value, bytes):
        return change(value.decode(errors="surrogateescape"), key).encode(errors="surrogateescape")
    if isinstance(value, str):
        return value if (text := change(value, key)) == value else text  # This keeps a member of an enum.
    if isinstance(value, Mapping):
        return {recurse(name, "name"): recurse(item, str(name)) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return getattr(value, "_make", type(value))(recurse(item, key) for item in value)
    if is_dataclass(value) and not isinstance(value, type):
        return replace(value, **{one.name: recurse(getattr(value, one.name), one.name) for one in fields(value)})
    return value


@cache
def is_own_word(text: str) -> bool:
    """Whether Brownout's own source has this text, which makes it a common word."""
    return text in _read_own_source()


@cache
def _read_own_source() -> str:
    return "".join(path.read_text(encoding="utf-8") for path in Path(__file__).parents[1].rglob("*.py"))


@cache
def _load_cipher(key_file: Path) -> Any:
    """If the cache cannot be written, the key lasts as long as this process."""
    from cryptography.fernet import Fernet  # late, since most commands need none

    with suppress(OSError, ValueError):
        return Fernet(key_file.read_bytes())
    store_in_cache(key_file, key := Fernet.generate_key())
    return Fernet(key)
