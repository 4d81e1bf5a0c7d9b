"""Finds the lists in a console line, so that a pattern for that line can match a list of any length."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import groupby

_PATTERN_BY_MARK: dict[str, str] = {}


def _make_mark(pattern: str) -> str:
    """Returns a character for private use, which stands in a line for a list that this pattern matches."""
    mark = chr(0xE000 + len(_PATTERN_BY_MARK))
    _PATTERN_BY_MARK[mark] = pattern
    return mark


# A list of numbers must not match `[None, None]`, nor one of words a complaint in its place.
ANYTHING_BY_BRACKET = {"[": _make_mark(r"\[.*\]"), "{": _make_mark(r"\{.*\}"), "(": _make_mark(r"\(.*\)")}
NUMBERS_BY_BRACKET = {"[": _make_mark(r"\[[-0-9., ]*\]"), "(": _make_mark(r"\([-0-9., ]*\)")}
NUMBERS = _make_mark(r"(?: +(?=\S*\d)\S+)*")  # with the space before each item
HEX_NUMBERS = _make_mark(r"(?: +(?:0x)?[0-9a-fA-F]+\b,?)*")
JOINED_NUMBERS = _make_mark(r"(?:(?=\S*\d)\S+)?")
WORDS = _make_mark(r"(?!(?i:err|fail|timeout))[\w-]*(?:[,;|] ?[\w-]+)*")
OPEN_ENDED_MARKS = (NUMBERS, HEX_NUMBERS, JOINED_NUMBERS, WORDS)  # these also match nothing, so the line has to end
MAX_LINE_LENGTH = 2000

BRACKETED = [re.compile(text) for text in (r"\[(?:[^\[\]]|\[[^\[\]]*\])*+\]", r"\{[^{}]*\}", r"\([^()]*\)")]
JOINED_ITEMS = re.compile(r"(?<=[ =])[\w.:-]++(?:[,;|][\w.:-]++)++(?!\S)")
# Without a colon before them, two words with a comma are more often a sentence.
WORD = r"[A-Za-z][\w-]*+"
SPACED_WORDS = re.compile(rf"(?:(?<=: )|(?<==)){WORD}(?:, {WORD})+$|(?<= ){WORD}(?:, {WORD}){{2,}}$")
ITEM = re.compile(r"(?<= )[^ ]+")
NUMBER_IN_ITEM = re.compile(r"\b(?:0x)?(?=[a-fA-F]*\d|[a-fA-F]{2}\b)[\da-fA-F]+\b|\d+")


def find_pattern(character: str) -> str:
    """The pattern of the list that this character marks; empty if it is no mark."""
    return _PATTERN_BY_MARK.get(character, "")


def mark_lists(line: str) -> str:
    """Returns the line with a mark in place of each list."""
    for first, last, mark in reversed(_find_lists(line)):
        before = line[:first].rstrip(" ") if mark == NUMBERS else line[:first]
        line = before + mark + line[last:]
    return line


def mark_lists_in_all(lines: Iterable[str]) -> dict[str, str]:
    """As `mark_lists`, for each line. Lines that are alike show whether their numbers are hexadecimal."""
    marked_lines = {line: mark_lists(line) for line in lines}
    with_hex = {marked for line, marked in marked_lines.items() if NUMBERS in marked and _has_hex_list(line)}
    return {
        line: marked.replace(NUMBERS, HEX_NUMBERS) if marked in with_hex else marked
        for line, marked in marked_lines.items()
    }


def _has_hex_list(line: str) -> bool:
    items = " ".join(line[first:last] for first, last, mark in _find_lists(line) if mark == NUMBERS)
    return bool(re.fullmatch(r"[\da-fA-Fx, ]+", items) and re.search("[a-fA-F]", items))


def find_list_spans(line: str) -> list[tuple[int, int]]:
    """Where each list begins and ends, as in `peers 10.0.0.2 10.0.0.3` or `peers ['anna', 'ben']`."""
    return [(first, last) for first, last, _ in _find_lists(line)]


def _find_lists(line: str) -> list[tuple[int, int, str]]:
    if len(line) > MAX_LINE_LENGTH:
        return []
    bracketed = (match for pattern in BRACKETED for match in pattern.finditer(line) if _is_list(match))
    found = [(*match.span(), _choose_bracket_mark(match[0])) for match in bracketed]

    # Items with spaces between them are a list if they differ only in their numbers, and come after a label.
    for shape, group in groupby(ITEM.finditer(line), key=lambda item: _find_shape(item[0])):
        items = list(group)
        if len(items) > 1 and "=" not in shape and any(re.search(r"\d", item[0]) for item in items):
            found.append((items[0].start(), items[-1].end(), NUMBERS))
    for match in JOINED_ITEMS.finditer(line):
        if _are_alike(match[0]):
            found.append((*match.span(), JOINED_NUMBERS if re.search(r"\d", match[0]) else WORDS))
    found += [(*match.span(), WORDS) for match in SPACED_WORDS.finditer(line)]

    lists: list[tuple[int, int, str]] = []
    for first, last, mark in sorted(found, key=lambda entry: (entry[0], -entry[1])):
        if not lists or first >= lists[-1][1]:
            lists.append((first, last, mark))
    return lists


def _choose_bracket_mark(text: str) -> str:
    has_only_numbers = text[0] in NUMBERS_BY_BRACKET and re.fullmatch(r"[-0-9., ]+", text[1:-1])
    return (NUMBERS_BY_BRACKET if has_only_numbers else ANYTHING_BY_BRACKET)[text[0]]


def _is_list(match: re.Match[str]) -> bool:
    """A tag such as `[INFO]` is no list. Nor is a record, whose entries differ in more than their numbers."""
    bracket, inside = match[0][0], match[0][1:-1]
    if bracket == "[":
        is_at_end = match.start() > 0 and match.end() == len(match.string)
        return not inside or bool(re.search("[,'\"]", inside)) or (is_at_end and inside[0].isdigit())
    return "," in inside and _are_alike(inside)


def _are_alike(items_text: str) -> bool:
    items = re.split("[,;|]", items_text)
    are_words = all(re.fullmatch(r" ?'?[A-Za-z][\w-]*'?", item) for item in items)
    return are_words or len({*map(_find_shape, items)}) == 1


def _find_shape(item: str) -> str:
    return NUMBER_IN_ITEM.sub("0", item.strip(" ,;-"))
