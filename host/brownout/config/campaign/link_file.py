"""Reads a file of links: an edge list as NetworkX writes it, or a table with a header.

0 1 {'delay_ms': 20}        (0, 0) (0, 1) {}        b1 b2 3.5        source,target,delay_ms,loss_percent
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from ...errors import UsageError
from ...util import text_table
from ...util.toml_reader import parse_quantity, short_repr

MAX_LINES = 50_000
LINK_LIMITS = {"delay_ms": 60_000, "loss_percent": 100}
WEIGHT = "weight"
END_WORDS = {
    "first": ("source", "from", "src", "node1", "board1"),
    "second": ("target", "to", "dst", "dest", "destination", "node2", "board2"),
}
ATTRIBUTES_BY_HEADING = {
    **dict.fromkeys(("delay ms", "latency ms"), "delay_ms"),
    **dict.fromkeys(("loss percent", "loss %", "loss pct"), "loss_percent"),
}
_TUPLE_PATTERN = re.compile(r"\((-?\d+(?:, ?-?\d+)+)\)")  # the nodes of NetworkX's grids
_ATTRIBUTE_PATTERN = re.compile(r"""['"‘“]([^'"‘’“”]+)['"’”]+\s*:\s*(?:np\.\w+\()?['"]?([^,})'"]*)""")
# A spreadsheet's error: one of the English ones anywhere, or a whole cell that looks like one, such as #WERT! or ####.
_SPREADSHEET_ERROR_PATTERN = re.compile(
    r"#(?:DIV/0!|N/A\b|NAME\?|NULL!|NUM!|REF!|VALUE!)"
    r'|(?<=[,;|\t"])#(?:[¡¿]?[^\W\da-z][^\sa-z,;|]*[!?]|N/?[BDV]|#{2,})(?="?\s*(?:[,;|\t]|$))'
)
_SENTENCE_PATTERN = re.compile(r"[:=]?( +[^\W\d]\w*){2}")  # after it, two words make a comment: #N/A means unmeasured
LinkRow = tuple[int, list[str], dict[str, str]]  # line, the two ends, attributes


@dataclass(frozen=True)
class Link:
    """A delay or loss of None is that of the whole network. place: where it is written, for error messages."""

    first: str
    second: str
    delay_ms: float | None = None
    loss_percent: float | None = None
    place: str = field(default="network", compare=False, repr=False)


def read_link_file(path: Path, weight_meaning: str | None) -> tuple[list[Link], list[str]]:
    """Returns the links, and warnings. weight_meaning: one of LINK_LIMITS."""
    links: dict[frozenset[str], Link] = {}
    ignored_names: dict[str, None] = {}
    for line, ends, attributes in _iter_link_rows(path):
        place, conditions = f"{path}:{line}", {}
        if len(ends) != 2 or not all(ends):
            raise UsageError(f"{place}: {short_repr(' '.join(ends))} is not a link; allowed: two boards, such as b1 b2")
        for heading, text in attributes.items():
            words = " ".join(text_table.split_heading(heading))
            name = weight_meaning if words == WEIGHT else ATTRIBUTES_BY_HEADING.get(words)
            if name is None:
                ignored_names[heading] = None
            elif text not in ("", "None"):
                conditions[name] = _parse_condition(place, name, text)
        link = Link(ends[0], ends[1], conditions.get("delay_ms"), conditions.get("loss_percent"), place)
        earlier = links.setdefault(frozenset(ends), link)
        if (earlier.delay_ms, earlier.loss_percent) != (link.delay_ms, link.loss_percent):
            raise UsageError(f"{place}: {earlier.place} gives this link other values; a link is the same both ways")
    if not links:
        raise UsageError(f"{path}: has no links; allowed: two boards on each line, such as b1 b2")
    warnings = [
        f"{path}: {name} is ignored; "
        + ("say what it is with network.weight" if name.lower() == WEIGHT else "links have delay_ms and loss_percent")
        for name in list(filter(None, ignored_names))[:5]
    ]
    return [link for ends, link in links.items() if len(ends) == 2], warnings


def _iter_link_rows(path: Path) -> Iterator[LinkRow]:
    lines, dictionaries = [], {}
    for number, text in text_table.read_table_lines(path, MAX_LINES):
        start, brace, rest = _TUPLE_PATTERN.sub(lambda match: re.sub(", ?", "_", match[1]), text).partition("{")
        error = _SPREADSHEET_ERROR_PATTERN.match(start, max(0, start.find("#")))
        if error and not _SENTENCE_PATTERN.match(start, error.end()):
            raise UsageError(f"{path}:{number}: the cell {error[0]!r} is a spreadsheet's error; correct it there")
        start, comment_sign, _ = start.partition("#")
        if brace and not comment_sign:
            dictionaries[number] = dict(_ATTRIBUTE_PATTERN.findall(rest))
            if "}" not in rest or not (dictionaries[number] or rest.lstrip().startswith("}")):
                raise UsageError(
                    f"{path}:{number}: {short_repr(brace + rest)}; allowed: attributes such as {{'delay_ms': 20}}"
                )
            start = start.removesuffix('"')
        if start.strip():
            lines.append((number, start))
    delimiter = text_table.find_delimiter(lines)
    if delimiter == "," and all(re.fullmatch(r"\s*[^\s,]+ +[^\s,]+( +[\d,]+)?\s*", text) for _, text in lines):
        delimiter = None  # decimal commas
    rows = list(text_table.iter_rows(path, lines, delimiter))
    if header := text_table.find_header(rows, END_WORDS, END_WORDS):
        yield from _iter_rows_under_header(path, rows[header[0] :], [header[1][name] for name in END_WORDS])
    elif rows and any(
        " ".join(text_table.split_heading(cell)) in (*ATTRIBUTES_BY_HEADING, WEIGHT) for cell in rows[0][1]
    ):
        yield from _iter_rows_under_header(path, rows, [0, 1])
    else:
        for number, cells in rows:
            extras = list(filter(None, cells[2:]))
            if extras[1:] or not all(re.match(r"[-+.]?\d", cell) for cell in extras):
                raise UsageError(
                    f"{path}:{number}: {short_repr(' '.join(cells))} is not a link; allowed: two boards and perhaps a"
                    " weight, or a header such as source,target,delay_ms,loss_percent. A comment begins with #"
                )
            yield number, cells[:2], {**({WEIGHT: extras[0]} if extras else {}), **dictionaries.get(number, {})}


def _iter_rows_under_header(path: Path, rows: Sequence[text_table.Row], end_places: list[int]) -> Iterator[LinkRow]:
    header = rows[0][1]
    for number, cells in (row for row in rows if row[1] != header):
        if any(cells[len(header) :]):
            raise UsageError(f"{path}:{number}: has {len(cells)} cells, and the header has {len(header)}")
        attributes = {header[place]: cell for place, cell in enumerate(cells[: len(header)]) if place not in end_places}
        yield number, [cells[place] for place in end_places if place < len(cells)], attributes


def _parse_condition(place: str, name: str, text: str) -> float:
    try:
        text = text_table.normalise_number(text.strip())
    except ValueError as error:
        raise UsageError(f"{place}: {name}: {error}") from None
    with suppress(ValueError):
        if 0 <= (value := float(parse_quantity(name, text))) <= LINK_LIMITS[name]:
            return value
    raise UsageError(f"{place}: {name}: {short_repr(text)}; allowed: a number from 0 to {LINK_LIMITS[name]}")
