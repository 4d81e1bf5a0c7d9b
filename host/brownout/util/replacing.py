"""Replaces many fixed texts at once, in a time that does not grow with their number.

A regular expression with one alternative for each text would try them all at each position.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from itertools import groupby

HEAD_LENGTH = 6  # texts are looked up by this many of their first characters
BREAK = re.compile(r"\.\.\.|…|\n|\Z")


def compile_heads(texts: Iterable[str]) -> re.Pattern[str]:
    """Returns a pattern that matches wherever one of the texts may begin."""
    heads = sorted({text[:HEAD_LENGTH] for text in texts})
    return re.compile(_format_tree(heads) if heads else "(?!)")


def _format_tree(texts: list[str]) -> str:
    """For the sorted texts `ab`, `ac` and `d`, this is `(?:a(?:b|c)|d)`. It ends with the shortest that matches."""
    if len(texts) == 1 or not texts[0]:
        return re.escape(texts[0])
    branches = (
        re.escape(first) + _format_tree([text[1:] for text in group])
        for first, group in groupby(texts, key=lambda text: text[0])
    )
    return f"(?:{'|'.join(branches)})"


class Replacer:
    """Replaces each key of a table by its value, the longest first.

    The start of a key is replaced too, by as much of its value, if the text breaks off there with `...` or the end of
    a line. find_min_cut_length: for a key, the length of its shortest such start.
    """

    def __init__(self, table: Mapping[str, str], find_min_cut_length: Callable[[str], int]) -> None:
        self._table, self._find_min_cut_length = table, find_min_cut_length
        self._keys_by_head: dict[str, list[str]] = defaultdict(list)
        for key in table:
            self._keys_by_head[key[:HEAD_LENGTH]].append(key)
        self._lengths = sorted({*map(len, table)}, reverse=True)

    @cached_property
    def _heads(self) -> re.Pattern[str]:
        return compile_heads(self._keys_by_head)

    def may_change(self, text: str) -> bool:
        return self._heads.search(text) is not None

    def replace(self, text: str, *, also_cut: bool = True, is_spared: Callable[[str], bool] | None = None) -> str:
        """is_spared: tells the keys that stay as they are."""
        parts, copied_until, position = [], 0, 0
        while match := self._heads.search(text, position):
            start = match.start()
            old, new = self._find_whole(text, start, is_spared)
            if also_cut and not old:
                old, new = self._find_cut(text, start)
            position = start + max(1, len(old))
            if old:
                parts += [text[copied_until:start], new]
                copied_until = position
        return "".join([*parts, text[copied_until:]])

    def _find_whole(self, text: str, start: int, is_spared: Callable[[str], bool] | None) -> tuple[str, str]:
        for length in self._lengths:
            candidate = text[start : start + length]
            if candidate in self._table and not (is_spared and is_spared(candidate)):
                return candidate, self._table[candidate]
        return "", ""

    def _find_cut(self, text: str, start: int) -> tuple[str, str]:
        rest = text[start : start + self._lengths[0] + len("...")]
        cut = BREAK.split(rest, maxsplit=1)[0]
        for key in self._keys_by_head.get(cut[:HEAD_LENGTH], ()):
            if key.startswith(cut) and len(cut) >= self._find_min_cut_length(key):
                return cut, self._table[key][: len(cut)]
        return "", ""
