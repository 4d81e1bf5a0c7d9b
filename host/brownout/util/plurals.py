"""Words for numbers and lists: the singular or the plural, and names joined by `and`."""

from __future__ import annotations

from collections.abc import Sequence


def inflect(count: int, singular: str, plural: str | None = None) -> str:
    """The words that go with this count. plural: needed unless it only adds an s, as in `write is`, `writes are`."""
    if count == 1:
        return singular
    return f"{singular}s" if plural is None else plural


def format_count(count: int, singular: str, plural: str | None = None) -> str:
    """`1 board`, `2 boards`."""
    return f"{count} {inflect(count, singular, plural)}"


def format_times(count: int) -> str:
    """`once`, `2 times`."""
    return "once" if count == 1 else f"{count} times"


def join_names(names: Sequence[str]) -> str:
    """`b1, b2 and b3`; empty without names."""
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))
