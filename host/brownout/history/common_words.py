"""Tells the words that occur in programs and in Brownout's own documents whether or not they are somebody's secret."""

from __future__ import annotations

from functools import cache
from pathlib import Path

WORDS_FILE = Path(__file__).with_suffix(".txt")


def is_common_word(text: str) -> bool:
    """Whether the text is a listed word, a part of one, or a name such as `back_within_s` that is made of those."""
    return " " not in text and all(part in _read_words() for part in text.lower().split("_"))


@cache
def _read_words() -> str:
    return " ".join(line for line in WORDS_FILE.read_text(encoding="utf-8").splitlines() if not line.startswith("#"))
