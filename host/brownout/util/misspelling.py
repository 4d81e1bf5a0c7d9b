"""Tells a slip of the keyboard from another word: `blackot` is meant as `blackout`, but `leader` is not `learners`."""

from __future__ import annotations

import re
from collections.abc import Iterable
from os.path import commonprefix

UNIT_WORDS = ("s", "ms")
MIN_LETTERS_FOR_WRONG_LETTER = 4  # in a shorter word, another letter makes another word, as in `cut` and `cat`


def find_intended_name(typed: str, allowed: Iterable[str]) -> str | None:
    """The allowed name that was misspelt or cut short. None if there is none, or if several fit equally well."""
    typed_words = _split_words(typed)
    words_by_name = {name: _split_words(name) for name in allowed if name != typed}
    same_letters = [name for name, words in words_by_name.items() if "".join(words) == "".join(typed_words)]
    misspelt = [
        name
        for name, words in words_by_name.items()
        if len(words) == len(typed_words) and all(map(_is_same_word, typed_words, words))
    ]
    cut_short = [name for name, words in words_by_name.items() if words[: len(typed_words)] == typed_words]
    candidates = same_letters or misspelt or cut_short
    return candidates[0] if typed_words and len(candidates) == 1 else None


def _split_words(name: str) -> list[str]:
    """Leaves out a unit at the end, so that `period_s` leads to `period_ms`."""
    words = re.findall(r"[^\W_]+", name.lower())
    return words[:-1] if len(words) > 1 and words[-1] in UNIT_WORDS else words


def _is_same_word(typed: str, word: str) -> bool:
    """Allows one slip: a letter that is missing, extra or wrong, or two that are swapped."""
    # Another number is another thing: b6 is not b5.
    if sorted(filter(str.isdigit, typed)) != sorted(filter(str.isdigit, word)):
        return False
    same_count = len(commonprefix([typed, word]))
    typed_rest, rest = typed[same_count:], word[same_count:]
    is_missing_or_extra = typed_rest == rest[1:] or typed_rest[1:] == rest
    is_swapped = typed_rest[:2] == rest[:2][::-1] and typed_rest[2:] == rest[2:]
    is_wrong = typed_rest[1:] == rest[1:] and same_count > 0 and len(word) >= MIN_LETTERS_FOR_WRONG_LETTER
    return is_missing_or_extra or is_swapped or is_wrong
