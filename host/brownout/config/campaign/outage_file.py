"""Reads a file of outages from the field. Must not know campaigns.

It has either one outage on each line (board, start, end, and perhaps kind), or one event (time, board, event), or is
mosquitto's log. Whatever is left out, and each choice between two readings, gets a warning with its line.
"""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf
from pathlib import Path
from typing import NamedTuple

from ...errors import UsageError
from ...util import text_table
from ...util.plurals import format_count
from ...util.text_table import Line, Row
from ...util.toml_reader import short_repr
from .broker_log import read_mosquitto_log, unwrap_payload
from .log_order import add_days, count_unpaired_events, sort_events
from .log_states import UNAVAILABLE, Doubt, read_meanings
from .log_times import (
    DAY_S,
    OFFSET,
    SPREADSHEET_DAYS,
    TIME_OF_DAY,
    infer_date_order,
    parse_time,
)
from .outage_events import CUT, DOWN, ISOLATE, OUTAGE_KINDS, RESET, WIPE, LoggedEvent, find_meaning, pair_events
from .outage_events import FieldOutage as FieldOutage

MAX_LINES = 10_000
MAX_NAMED_WORDS = 10  # of those that cannot be used
COLUMN_WORDS = {
    "start": ("start", "started", "begin", "from", "down", "off", "since"),
    "end": ("end", "ended", "stop", "to", "until", "up", "back", "restored"),
    "board": ("board", "node", "device", "host", "hostname", "sensor", "name"),
}
EVENT_COLUMN_WORDS = {
    "time": ("time", "timestamp", "datetime", "date", "ts", "when", "at", "changed"),
    "event": ("event", "status", "state", "payload", "action", "message", "kind", "availability"),
    "board": (*COLUMN_WORDS["board"], "client", "clientid", "entity", "topic"),
}
KIND_HEADINGS = (["kind"], ["outage", "kind"], ["fault", "kind"])
SECONDS_BY_WORD = {"ms": 0.001, "min": 60, "minutes": 60, "h": 3600, "hours": 3600}  # in a column's heading
NO_END = ("", "-", "–", "never", "inf", "na", "n/a", "#n/a", "nan", "nat", "null", "none", "\\n")
KIND_ADVICE = f"allowed: {', '.join(OUTAGE_KINDS)}"
EVENT_ADVICE = "allowed: offline, online, power lost, power back, disconnected, connected, reboot, and the like"
_CLOCK_PATTERN = re.compile(r"\d{1,2}:\d\d")
_TIME_PATTERN = re.compile(r"\d[\d\-/.,:T +Z]*(?:[AP]M|UTC)?$")


class OutageFile(NamedTuple):
    """outages: in their order. is_by_clock: the file has the times of a clock, so they count from the first start.

    warnings: name each column and each word that is not used, each doubtful line, and each outage that never ends.
    """

    outages: list[FieldOutage]
    is_by_clock: bool
    warnings: list[str]


def read_outage_file(path: Path, date_order: str | None, usual_kind: str = CUT) -> OutageFile:
    """usual_kind: for the lines that do not say theirs."""
    return _OutageReader(path, date_order, usual_kind).read()


class _OutageReader:
    def __init__(self, path: Path, date_order: str | None, usual_kind: str) -> None:
        self._path, self._date_order, self._usual_kind = path, date_order, usual_kind
        self._form = ""  # that of the first time, which all others must have too
        self._warnings: list[str] = []
        self._spellings: dict[str, list[str]] = defaultdict(list)  # those of each board, the first one first

    def read(self) -> OutageFile:
        lines = text_table.read_table_lines(self._path, MAX_LINES)
        event_rows, doubts = read_mosquitto_log(lines)
        if event_rows:
            self._warn_of_doubts(doubts)
            outages = self._read_events(event_rows, 1.0, ())
        else:
            outages = self._read_table([(line, unwrap_payload(text)) for line, text in lines])
        endless = (outage for outage in outages if outage.end_s == inf and outage.kind != RESET)
        self._warn_of_doubts(Doubt(one.line, f"this outage of {one.board!r} never ends") for one in endless)
        return OutageFile(_merge_overlaps(outages), self._form != OFFSET, self._warnings)

    def _read_table(self, lines: Sequence[Line]) -> list[FieldOutage]:
        delimiter = text_table.find_delimiter(lines)
        rows = list(text_table.iter_rows(self._path, lines, delimiter))
        of_outages, of_events = _find_header(rows, COLUMN_WORDS), _find_header(rows, EVENT_COLUMN_WORDS)
        # The first header counts.
        if of_outages and not (of_events and of_events[0] < of_outages[0]):
            index, places = of_outages
            return self._read_outages(rows[index][1], places, rows[index:])
        if of_events:
            index, places = of_events
            return self._read_events_below(rows[index][1], places, rows[index:], delimiter)
        if event_rows := _split_bare_events(rows):
            return self._read_events(event_rows, 1.0, _list_shared_words([cells[1] for _line, cells in event_rows]))
        return self._read_bare_outages(rows)

    # What both forms share.

    def _select_columns(self, header: Sequence[str], places: Sequence[int], rows: Iterable[Row]) -> list[Row]:
        """The cells at these places, of each row below the header. Only a last cell `kind` may be left off."""
        rows = [(line, cells) for line, cells in rows if cells != header and not cells[0].startswith("#")]
        if not rows:
            raise UsageError(f"{self._path}: has no outages; allowed: lines with a board, a start and an end")
        for line, cells in rows:
            if len(cells) <= max(places[:3]) or any(cells[len(header) :]):
                allowed = f"{len(header)} ({', '.join(header)})"
                raise UsageError(f"{self._path}:{line}: has {len(cells)} cells; allowed: {allowed}")
        for place, heading in enumerate(header):
            values = {cell for _line, cells in rows for cell in cells[place : place + 1] if cell}
            if place not in places and (heading or values):
                self._warn_of_column(repr(heading) if heading else f"number {place + 1}", values)
        return [(line, [cells[place] if place < len(cells) else "" for place in places]) for line, cells in rows]

    def _warn_of_column(self, name: str, values: Iterable[str]) -> None:
        has_kinds = any(find_meaning(value) in OUTAGE_KINDS for value in values)
        advice = "; call it `kind` if it says what each outage was" if has_kinds else ""
        self._warnings.append(f"{self._path.name}: the column {name} is not used{advice}")

    def _warn_of_words(self, lines_by_word: dict[str, list[int]], consequence: str) -> None:
        for word, lines in list(lines_by_word.items())[:MAX_NAMED_WORDS]:
            count = f" (in {format_count(len(lines), 'line')})" if len(lines) > 1 else ""
            self._warnings.append(f"{self._path.name}:{lines[0]}: {short_repr(word)}{count} {consequence}")
        if others := list(lines_by_word)[MAX_NAMED_WORDS:]:
            self._warnings.append(f"{self._path.name}: the same holds for {short_repr(others)}, {len(others)} in all")

    def _warn_of_doubts(self, doubts: Iterable[Doubt]) -> None:
        lines_by_text: dict[str, list[int]] = defaultdict(list)
        for line, text in sorted(doubts):
            lines_by_text[text].append(line)
        for text, lines in list(lines_by_text.items())[:MAX_NAMED_WORDS]:
            count = f" (in {format_count(len(lines), 'line')})" if len(lines) > 1 else ""
            self._warnings.append(f"{self._path.name}:{lines[0]}: {text}{count}")
        if other_lines := [lines[0] for lines in lines_by_text.values()][MAX_NAMED_WORDS:]:
            self._warnings.append(f"{self._path.name}: the like holds for the lines {short_repr(other_lines)}")

    def _read_time(self, line: int, column: str, cell: str, unit_s: float) -> float:
        try:
            time_s, form = parse_time(cell, unit_s, self._date_order)
        except ValueError as error:
            raise UsageError(f"{self._path}:{line}: {column}: {error}") from None
        self._form = self._form or form
        if form != self._form:
            raise UsageError(f"{self._path}:{line}: {column}: {cell!r} is {form}, but the first time is {self._form}")
        return time_s

    def _require_board(self, line: int, board: str) -> None:
        if not board:
            raise UsageError(f"{self._path}:{line}: the board is missing")

    def _refuse_spreadsheet_days(self, outages: Sequence[FieldOutage], column: str) -> None:
        first_day, last_day = SPREADSHEET_DAYS
        is_in_range = self._form == OFFSET and all(first_day <= outage.start_s <= last_day for outage in outages)
        first_cell = outages[0].times[0]
        if is_in_range and any(outage.end_s - outage.start_s < 1 for outage in outages) and first_cell[-1].isdigit():
            raise UsageError(
                f"{self._path}:{outages[0].line}: {column}: {first_cell} may be a spreadsheet's number for a date;"
                " save the column as dates, or write s after the seconds"
            )

    # One outage on each line.

    def _read_bare_outages(self, rows: Sequence[Row]) -> list[FieldOutage]:
        header = ["board", "start", "end", "kind"]
        rows = [(line, cells) for line, cells in rows if not cells[0].startswith("#")]
        if rows and not re.search(r"\d", "".join(rows[0][1][1:2])):
            line, reason = _explain_missing_column(rows)
            allowed = "a header with board, start and end, or with time, board and event"
            raise UsageError(f"{self._path}:{line}: {reason}; allowed: {allowed}")
        return self._read_outages(header, {name: place for place, name in enumerate(header)}, rows)

    def _read_outages(self, header: Sequence[str], places: dict[str, int], rows: Sequence[Row]) -> list[FieldOutage]:
        kind_places = [place for place, cell in enumerate(header) if text_table.split_heading(cell) in KIND_HEADINGS]
        rows = self._select_columns(header, [places["board"], places["start"], places["end"], *kind_places[:1]], rows)
        start_unit_s, end_unit_s = (_find_unit_s(header[places[name]]) for name in ("start", "end"))
        self._date_order = self._date_order or infer_date_order(cell for _, cells in rows for cell in cells[1:3])
        outages, unknown_lines = [], defaultdict(list)
        for line, (board, start, end, *words) in rows:
            self._require_board(line, board)
            end = "" if end.lower() in NO_END else end
            start_s = self._read_time(line, "start", start, start_unit_s)
            end_s = self._read_time(line, "end", end, end_unit_s) if end else inf
            if self._form == TIME_OF_DAY and start_s - end_s > DAY_S / 2:
                end_s += DAY_S
            if end_s < start_s:
                raise UsageError(f"{self._path}:{line}: it ends at {end}, before it starts at {start}")
            meaning = find_meaning(words[0]) if any(words) else DOWN
            if meaning not in (DOWN, *OUTAGE_KINDS) or (any(words) and words[0].isdigit()):
                unknown_lines[words[0]].append(line)
            kind = meaning if meaning in OUTAGE_KINDS else self._usual_kind
            outages.append(FieldOutage(board, start_s, end_s, line, kind, (start, end)))
        self._warn_of_words(unknown_lines, f"is no kind of outage, so it counts as {self._usual_kind}; {KIND_ADVICE}")
        self._refuse_spreadsheet_days(outages, "start")
        if self._form == TIME_OF_DAY:
            starts = [LoggedEvent(one.start_s, one.board, DOWN, one.line, one.times[0]) for one in outages]
            starts, doubts = add_days(starts)
            self._warn_of_doubts(doubts)
            outages = [_shift(one, start.at_s - one.start_s) for one, start in zip(outages, starts, strict=True)]
        return self._count_from_first_start(outages)

    def _count_from_first_start(self, outages: Sequence[FieldOutage]) -> list[FieldOutage]:
        first_s = 0.0 if self._form == OFFSET else min(outage.start_s for outage in outages)
        return [_shift(outage, -first_s) for outage in outages]

    # One event on each line.

    def _read_events_below(
        self, header: Sequence[str], places: dict[str, int], rows: Sequence[Row], delimiter: str | None
    ) -> list[FieldOutage]:
        headings = [text_table.split_heading(cell) for cell in header]
        heading_words = [*headings[places["board"]], *headings[places["event"]]]
        # Between spaces, a time and an event may have spaces of their own.
        is_usual_order = [places["time"], places["board"], places["event"]] == [0, 1, 2] and len(header) == 3
        if delimiter is None and is_usual_order:
            return self._read_events(_split_bare_events(rows[1:], is_certain=True), 1.0, heading_words)
        time_places = [places["time"]]
        if ["date"] in headings and ["time"] in headings:
            time_places = [headings.index(["date"]), headings.index(["time"])]
        rows = self._select_columns(header, [places["board"], places["event"], *time_places], rows)
        boards = [cells[0] for _line, cells in rows]
        if "topic" in headings[places["board"]]:
            heading_words += _list_shared_words(boards)
            boards = _remove_shared_levels(boards)
        events = [
            (line, [" ".join(cells[2:]), board, cells[1]]) for (line, cells), board in zip(rows, boards, strict=True)
        ]
        return self._read_events(events, _find_unit_s(header[places["time"]]), heading_words)

    def _read_events(self, rows: Sequence[Row], unit_s: float, heading_words: Collection[str]) -> list[FieldOutage]:
        """rows: each with a time, a board and an event. heading_words: they may say what the log is about."""
        self._date_order = self._date_order or infer_date_order(cells[0] for _line, cells in rows)
        meanings, word_doubts = read_meanings(rows, heading_words)
        events, unknown_lines = [], defaultdict(list)
        for line, (time, board, word) in (row for row in rows if row[0] in meanings):
            if (meaning := meanings[line]) is None:
                unknown_lines[word].append(line)
                continue
            self._require_board(line, board)
            board = self._find_first_spelling(line, board)
            events.append(LoggedEvent(self._read_time(line, "time", time, unit_s), board, meaning, line, time))
        self._warn_of_words(unknown_lines, f"is no known event, so it is left out; {EVENT_ADVICE}")
        self._warn_of_doubts(word_doubts)

        if self._form == TIME_OF_DAY:
            events, day_doubts = add_days(events, count_unpaired_events)
            self._warn_of_doubts(day_doubts)
        events, order_doubts = sort_events(events)
        self._warn_of_doubts(order_doubts)

        outages = pair_events(events, self._usual_kind)
        if not outages:
            reason = f"; it has the unknown events {short_repr(list(unknown_lines))}" if unknown_lines else ""
            reason += "".join(f"; in line {line}, {text}" for line, text in word_doubts[:1])
            raise UsageError(f"{self._path}: no outage begins in it{reason}; {EVENT_ADVICE}")
        # A misspelt `online` would leave its board off for good.
        boards, idle_lines = {outage.board for outage in outages}, defaultdict(list)
        for event in (event for event in events if event.board not in boards):
            idle_lines[event.board].append(event.line)
        self._warn_of_words(idle_lines, "has no outage, so its events are left out")
        self._refuse_spreadsheet_days(outages, "time")
        return self._count_from_first_start(outages)

    def _find_first_spelling(self, line: int, board: str) -> str:
        """A device and its broker may differ in how they write its name, and their events still belong together."""
        spellings = self._spellings[unicodedata.normalize("NFKC", board).casefold().rstrip(".:")]
        if board not in spellings:
            spellings.append(board)
            if len(spellings) > 1:
                self._warnings.append(f"{self._path.name}:{line}: {board!r} is taken for {spellings[0]!r}")
        return spellings[0]


def _find_unit_s(heading: str) -> float:
    return next((SECONDS_BY_WORD[word] for word in text_table.split_heading(heading) if word in SECONDS_BY_WORD), 1.0)


def _find_header(
    rows: Sequence[Row], words_by_column: Mapping[str, Collection[str]]
) -> tuple[int, dict[str, int]] | None:
    """A line with a time in it is no header, even if it also has words such as `node`, `down` and `back`."""
    titles = [(line, [] if any(map(_TIME_PATTERN.match, cells)) else cells) for line, cells in rows]
    return text_table.find_header(titles, words_by_column, words_by_column)


def _explain_missing_column(rows: Sequence[Row]) -> tuple[int, str]:
    """The line that comes closest to a header, and what it lacks."""
    for words_by_column in (EVENT_COLUMN_WORDS, COLUMN_WORDS):
        for missing, words in words_by_column.items():
            others = {name: known for name, known in words_by_column.items() if name != missing}
            if found := _find_header(rows, others):
                line, cells = rows[found[0]]
                return (
                    line,
                    f"the column `{missing}` is missing in {short_repr(cells)}; call it one of {', '.join(words)}",
                )
    return rows[0][0], short_repr(rows[0][1])


def _split_bare_events(rows: Iterable[Row], *, is_certain: bool = False) -> list[Row]:
    """Reads rows as a time, a board and an event. Empty unless most end with a known one, or a header is certain."""
    events = []
    for line, cells in rows:
        if cells[0].startswith("#"):
            continue
        time_count = 2 if len(cells) > 3 and _CLOCK_PATTERN.match(cells[1]) else 1  # a date, and a time of day
        time, board, word = (
            " ".join(cells[:time_count]),
            "".join(cells[time_count : time_count + 1]),
            cells[time_count + 1 :],
        )
        events.append((line, [time, board, " ".join(filter(None, word))]))
    if is_certain:
        return events
    if any(re.search(r"(?<![\w:])\d{1,2}:\d\d(?::\d\d)?(?![\w:])", cells[1]) for _line, cells in events):
        return []  # that is no board, but a second time
    # A number in the last place is the end of an outage.
    words = [cells[2] for _line, cells in events if cells[0][:1].isdigit() and not re.search(r"\d", cells[2])]
    if any(word.lower() == UNAVAILABLE for word in words):  # then any other word is a state
        return events
    return events if 2 * sum(find_meaning(word) is not None for word in words) > len(events) else []


def _list_shared_words(topics: Sequence[str]) -> list[str]:
    """Such as `availability`, if that is in every topic."""
    words = [set(text_table.split_heading(topic)) for topic in topics]
    return sorted(set.intersection(*words)) if words else []


def _remove_shared_levels(topics: Sequence[str]) -> list[str]:
    """Leaves `porch` of `home/porch/status`, if all topics have the other levels."""
    levels = [topic.split("/") for topic in topics]
    shared = set(levels[0]).intersection(*levels)
    return ["/".join([level for level in own if level not in shared] or own) for own in levels]


def _shift(outage: FieldOutage, by_s: float) -> FieldOutage:
    return outage._replace(start_s=round(outage.start_s + by_s, 6), end_s=round(outage.end_s + by_s, 6))


def _merge_overlaps(outages: Iterable[FieldOutage]) -> list[FieldOutage]:
    """A board has one power and one network. A restart in a time without power is the end of that time."""

    def find_supply(outage: FieldOutage) -> tuple[str, bool]:
        return outage.board, outage.kind == ISOLATE

    merged: list[FieldOutage] = []
    for outage in sorted(outages, key=lambda outage: (find_supply(outage), outage.start_s, outage.end_s, outage.line)):
        if outage.kind == RESET:  # it takes as long as the board needs for it
            outage = outage._replace(end_s=outage.start_s)
        if not merged or find_supply(last := merged[-1]) != find_supply(outage) or outage.start_s > last.end_s:
            merged.append(outage)
            continue
        latest = max(last, outage, key=lambda one: one.end_s)
        kind = max(last.kind, outage.kind, key=(ISOLATE, RESET, CUT, WIPE).index)
        merged[-1] = last._replace(end_s=latest.end_s, kind=kind, times=(last.times[0], latest.times[1]))
    return sorted(merged, key=lambda outage: (outage.start_s, outage.board))
