"""Replaces secrets by stand-ins in whatever is stored or shown, and puts them back for whatever judges or runs it.

A stand-in, such as `XXqkfdXXXX`, is drawn from the place that states its secret. So it is the same on every computer,
and tells only the length. A run keeps its secrets in an encrypted table, whose key only its user has.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import fields, is_dataclass, replace
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any, Self, TypeVar

from ..util.atomic_write import replace_atomically, write_bytes
from ..util.replacing import HEAD_LENGTH, Replacer, compile_heads
from . import stand_in_key
from .common_words import is_common_word
from .secret_forms import NUMBER, NUMBER_MARK, STAND_IN, Form, iter_forms, quote_json

TABLE_SUFFIX = ".stand-ins"  # a table lies beside the campaign that it belongs to
TABLE_FILE = f"campaign{TABLE_SUFFIX}"
PASSWORDS_KEY = "passwords"  # among a lab's facts for the manifest: what boards have logged in with; never written
MIN_LENGTH = 4  # the places of a shorter secret in any text would show what it is
MIN_CUT_LENGTH = 6  # from this length on, the start of a secret is replaced where a line or a quotation breaks off
MIN_ENCODED_CUT_LENGTH = 12  # the same for its Base64 or hexadecimal form, whose stand-in begins like the secret's own
# The keys under which documents hold the text of a board or a user, and the names of files that are not code.
TEXT_KEY = re.compile(
    r"text|payload|topic|key|value|reason|error|trace|works|alone|line|promised|found|saving|forgot|starts|restarts"
    r"|web_answer|secrets|.*\.(?!py$|json|toml|parquet|gz|zip)\w+"
)
# The parts of code, and of Brownout's own sentences, that quote such text.
QUOTATION = re.compile(r"""(?s)(?<!\w)[bfr]{0,2}("{3}|'{3}|["'])(?:\\.|(?!\1)[^\\])*+\1?|(?:#|Error: )[^\n]*""")
# A number that stands by itself in a project's file, or in a sentence. One in a path or a date does not.
SOURCE_SUFFIXES = (".py", ".json", ".toml")
NUMBER_IN_SOURCE = re.compile(rf"(?<![\w.])(?:{NUMBER.pattern})(?!\w)", NUMBER.flags)
NUMBER_IN_SENTENCE = re.compile(rf"(?<![^\s(\[=])(?:{NUMBER.pattern})(?![\w/-])", NUMBER.flags)
MASKED_SUFFIXES = (".json", ".jsonl", ".toml", ".py", ".log", ".html")

Value = TypeVar("Value")


class StandIns:
    """The secrets of one run, each with its stand-in. is_locked: it has some, but this user lacks their key.

    A secret may also be a *word* that Brownout needs: a common one such as `power`, a number or a board's name.
    That is replaced only in the text of boards and users, and any other secret everywhere.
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
        self._table = _build_table(tuple(self.places.items()))
        return self

    def mask(self, value: Value, key: str = "") -> Value:
        """Takes a text, a file's bytes, or any document or record. key: its name in its document, or its file's."""
        return _map_texts(self._mask_text, value, key) if self.places else value

    def restore(self, value: Value) -> Value:
        """The reverse of `mask`. Its result must be neither stored nor shown."""
        return _map_texts(lambda text, _key: self._table.restorer.replace(text), value, "") if self.places else value

    def may_have_stand_in(self, record: object) -> bool:
        """Quickly rules out most records, for which `restore` would only make a copy."""
        return self._table.restorer.may_change(repr(record))

    def _mask_text(self, text: str, key: str) -> str:
        masker = self._table.masker
        if TEXT_KEY.fullmatch(key):
            return masker.replace(text)
        if key != "name":
            text = QUOTATION.sub(lambda match: masker.replace(match[0]), text)
            text = self._mask_numbers(text, is_source=key.endswith(SOURCE_SUFFIXES))
        return masker.replace(text, also_cut=False, is_spared=self._is_word)

    def _mask_numbers(self, text: str, *, is_source: bool) -> str:
        def mask_number(match: re.Match[str]) -> str:
            is_name = not is_source and match[0] in self.names  # such as the run's seed
            return match[0] if is_name else self._table.numbers.get(match[0], match[0])

        pattern = NUMBER_IN_SOURCE if is_source else NUMBER_IN_SENTENCE
        return pattern.sub(mask_number, text) if self._table.numbers else text

    def _is_word(self, text: str) -> bool:
        return text.isdigit() or text in self._table.numbers or text in self.names or is_common_word(text)

    def mask_lines(self, data: bytes, name: str) -> bytes:
        """Takes whole lines of a run's file of that name, or all of a JSON document."""

        def mask_part(part: bytes) -> bytes:
            with suppress(ValueError):  # The last line of a killed run may be torn.
                if name.endswith((".json", ".jsonl")):
                    return json.dumps(self.mask(json.loads(part)), ensure_ascii=False).encode() + b"\n"
            # A log's line begins with its time, and the words of a campaign were masked before it was formatted.
            start = time_match.end() if (time_match := re.match(rb"\d+\.\d{6} ", part)) else 0
            return part[:start] + self.mask(part[start:], "name" if name.endswith(".toml") else name)

        if not (self.places and self._table.may_be_in(data)):
            return data
        parts = [data] if name.endswith(".json") else data.splitlines(keepends=True)
        return b"".join(mask_part(part) if self._table.may_be_in(part) else part for part in parts)

    def mask_files(self, paths: Iterable[Path]) -> None:
        """Masks what was written before a secret was known, or by other programs. Nobody may be writing."""
        for path in (path for path in paths if self.places and path.suffix in MASKED_SUFFIXES and path.is_file()):
            with path.open("rb") as file:
                if not any(map(self._table.may_be_in, file)):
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
            write_bytes(folder / name, stand_in_key.encrypt(json.dumps([self.places, self.names]).encode()))

    @classmethod
    def read(cls, folder: Path, name: str = TABLE_FILE) -> StandIns:
        """The table in a run's folder. It is empty if there is none, or if it is locked."""
        stand_ins, path = cls(), folder / name
        if path.is_file():
            with suppress(OSError):
                if table := stand_in_key.decrypt(path.read_bytes()):
                    stand_ins.add(*json.loads(table))
            stand_ins.is_locked = not stand_ins.places
        return stand_ins


class _Table:
    """All forms of some secrets. It takes a while to build for many, and so is shared by all who have those."""

    def __init__(self, places: Mapping[str, str]) -> None:
        self._forms: dict[str, Form] = {}
        for form in iter_forms(places):
            # If two secrets are spelt alike in some way, the later one has that spelling.
            if not (form.is_encoded and form.text in self._forms):
                self._forms[form.text] = form
        self.numbers = {
            secret: self._forms[secret].stand_in for secret, place in places.items() if place.startswith(NUMBER_MARK)
        }

    @cached_property
    def masker(self) -> Replacer:
        def find_min_cut_length(text: str) -> int:
            if text in self.numbers:
                return len(text)  # The start of a number is just another number.
            return MIN_ENCODED_CUT_LENGTH if self._forms[text].is_encoded else MIN_CUT_LENGTH

        return Replacer({text: form.stand_in for text, form in self._forms.items()}, find_min_cut_length)

    @cached_property
    def restorer(self) -> Replacer:
        texts = {form.stand_in: text for text, form in self._forms.items()}
        return Replacer(texts, lambda stand_in: len(stand_in) if texts[stand_in] in self.numbers else MIN_CUT_LENGTH)

    @cached_property
    def _starts(self) -> re.Pattern[str]:
        heads = {text[:HEAD_LENGTH] for text in self._forms}
        return compile_heads([*heads, *map(quote_json, heads)])

    def may_be_in(self, data: bytes) -> bool:
        """Quickly rules out most data."""
        return self._starts.search(data.decode(errors="replace")) is not None


@lru_cache(maxsize=8)
def _build_table(places: tuple[tuple[str, str], ...]) -> _Table:
    return _Table(dict(places))


def _map_texts(change: Callable[[str, str], str], value: Any, key: str) -> Any:
    """Copies a value, with `change(text, key)` in place of each text in it. The most common types come first."""
    if isinstance(value, str):
        return value if (text := change(value, key)) == value else text  # This keeps a member of an enum.
    if isinstance(value, (int, float)) or value is None:
        return value
    if isinstance(value, (dict, Mapping)):
        return {_map_texts(change, name, "name"): _map_texts(change, item, str(name)) for name, item in value.items()}
    if isinstance(value, bytes):
        return change(value.decode(errors="surrogateescape"), key).encode(errors="surrogateescape")
    if isinstance(value, list | tuple):
        return getattr(value, "_make", type(value))(_map_texts(change, item, key) for item in value)
    if is_dataclass(value) and not isinstance(value, type):
        parts = {one.name: _map_texts(change, getattr(value, one.name), one.name) for one in fields(value)}
        return replace(value, **parts)
    return value
