"""Reads the times in a file of outages, as devices, brokers and spreadsheets write them. Must not know outages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from math import isfinite

from ...util import text_table
from ...util.toml_reader import parse_duration, short_repr

DAY_FIRST, MONTH_FIRST = DATE_ORDERS = ("day first", "month first")
OFFSET, TIME_OF_DAY, DATE, ZONED_DATE = "a number", "a time of day", "a date", "a date with a time zone"
MIN_UNIX_S, MIN_UNIX_MS, DAY_S = 1e8, 1e11, 86_400
SPREADSHEET_DAYS = (36_526, 55_000)  # the numbers by which spreadsheets store the years 2000 to 2050
MONTH_NAME_FORMATS = ("%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y", "%d %b %y")
_DATE_PATTERN = re.compile(r"(\d{1,4})([-/.]) ?(\d{1,2})\2 ?(\d{1,4})")
_MOMENT_PATTERN = re.compile(
    r"(?:(.+?)(?:T|,? ))?(\d{1,2}):([0-5]\d)(?::([0-5]\d(?:[.,]\d+)?))? ?([AP]M)?"
    r" ?(Z|UTC|GMT)? ?(?:([+-]\d\d):?(\d\d)?)?",
    re.IGNORECASE,
)


def infer_date_order(cells: Iterable[str]) -> str | None:
    for match in filter(None, map(_DATE_PATTERN.match, cells)):
        if len(match[1]) <= 2 and (match[2] == "." or max(int(match[1]), int(match[3])) > 12):
            return MONTH_FIRST if int(match[3]) > 12 else DAY_FIRST
    return None


def parse_time(cell: str, unit_s: float, date_order: str | None) -> tuple[float, str]:
    """Returns seconds, and the form in which they were written."""
    if match := _MOMENT_PATTERN.fullmatch(cell):
        date, hour, minute, second, half, utc, zone_hours, zone_minutes = match.groups("")
        if int(hour) > (12 if half else 24):
            raise ValueError(f"{short_repr(cell)} has no such hour")
        hours = int(hour) % 12 + 12 * (half.upper() == "PM") if half else int(hour)
        minutes = (hours - int(zone_hours or 0)) * 60 + int(minute) - int(zone_hours[:1] + (zone_minutes or "0"))
        seconds = minutes * 60 + float(second.replace(",", ".") or 0)
        if not date:
            return seconds, TIME_OF_DAY
        return _parse_date(date, date_order) + seconds, ZONED_DATE if utc or zone_hours else DATE
    if _DATE_PATTERN.fullmatch(cell):
        return _parse_date(cell, date_order), DATE
    text = text_table.normalise_number(cell)
    with suppress(ValueError):
        seconds = parse_duration(text) if text[-1:].isalpha() else float(text) * unit_s
        if seconds >= 0 and isfinite(seconds):
            return seconds / (1000 if seconds >= MIN_UNIX_MS else 1), ZONED_DATE if seconds >= MIN_UNIX_S else OFFSET
    raise ValueError(f"{short_repr(cell)} is not a time; allowed: seconds, 23:10:05, or 2026-03-01 23:10:05")


def _parse_date(text: str, date_order: str | None) -> float:
    formats: Sequence[str] = MONTH_NAME_FORMATS
    if match := _DATE_PATTERN.fullmatch(text):
        if len(match[1]) < 4 and date_order is None:
            raise ValueError(f'{text} is ambiguous; set outages.dates to "{DAY_FIRST}" or "{MONTH_FIRST}"')
        start = "%d %m" if date_order == DAY_FIRST else "%m %d"
        formats = ["%Y %m %d"] if len(match[1]) == 4 else [f"{start} %Y", f"{start} %y"]
    for date_format in formats:
        with suppress(ValueError):
            return datetime.strptime(re.sub(r"\W+", " ", text), date_format).replace(tzinfo=UTC).timestamp()
    raise ValueError(f"{short_repr(text)} is not a date; allowed: one such as 2026-03-01")


def find_first_time_of_day_s(times_s: Iterable[float]) -> float:
    """Without dates, a record is taken to begin after the longest time in which nothing begins."""
    times_s = sorted(times_s)
    gaps = zip([times_s[-1] - DAY_S, *times_s], times_s, strict=False)
    return max(gaps, key=lambda gap: gap[1] - gap[0])[1]
