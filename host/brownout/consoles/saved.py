"""Reads a saved console log, and finds its starts, reset reasons and crashes, each with its line number.

Terminal programs save logs in various encodings, and may prefix each line with a timestamp. Must not conclude more than
the lines themselves show, because it is unknown what was done to the board.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .lines import LineReader
from .reading import Console, Crash, Reason, Start

SAMPLE_BYTES = 64 * 1024  # how much is read to detect the file's encoding and timestamps
MARKS = {b"\xef\xbb\xbf": "utf-8-sig", b"\xff\xfe": "utf-16", b"\xfe\xff": "utf-16"}
DAY = r"(?:\w{3},? )?(?:\d{4}[-/.]\d\d[-/.]\d\d|\d\d?[-/.]\d\d?[-/.]\d{2,4}|\w{3} +\d{1,2}(?: \d{4})?)"
CLOCK = r"\d\d?:\d\d:\d\d(?:[.,:]\d{1,6}){0,2}(?: ?[AP]M)?(?: ?(?:Z|[+-]\d\d:?\d\d))?"
SECONDS = r"(?:\d+\.\d{3,9}|1\d{9})"  # since the program began, or since 1970
TIME = rf"\+?(?:(?:{DAY}[ T,_-]*)?{CLOCK}(?: \d{{4}})?|{SECONDS}(?: {SECONDS})?)"
# The line prefixes of Arduino's and PlatformIO's monitors, CoolTerm, Tera Term, minicom, tio, grabserial, `ts`, RTT
# Viewer, pyterm, SSCOM and Brownout. `between` is the separator before the text, the same in every line of a file.
STAMP = re.compile(
    rf"(?:[\[(]{TIME}[\])]|{TIME}(?=\s|$)|\d\d(?=> ))"
    r"(?P<between>(?: ?\[?[RT]X\]?)?(?: - INFO)?(?: ?(?:->|[>|:;,#-])(?=\s|$))?[ \t]?|收←◆)"
)


@dataclass
class SavedStart:
    line: int
    reasons: list[Reason] = field(default_factory=list)

    @property
    def reason(self) -> Reason | None:
        """The most informative reason: one that a power loss cannot explain, or else the first that was printed."""
        return next((one for one in self.reasons if not one.power_fits), next(iter(self.reasons), None))


@dataclass
class SavedConsole:
    """The findings in a saved log. lines: the number of lines in the file."""

    starts: list[SavedStart] = field(default_factory=list)
    crashes: list[Crash] = field(default_factory=list)
    low_voltage: list[int] = field(default_factory=list)  # the numbers of the lines that report low voltage
    lines: int = 0

    def document(self) -> dict[str, Any]:
        starts = [
            {
                "line": start.line,
                "reason": start.reason.word if start.reason else None,
                "power_loss_fits": start.reason is None or start.reason.power_fits,
            }
            for start in self.starts
        ]
        return {"starts": starts, "crashes": [{"line": crash.line, "what": crash.what} for crash in self.crashes]}


def read_console(path: Path) -> SavedConsole:
    """Raises OSError if the file cannot be read."""
    saved, console, reader = SavedConsole(), Console(), LineReader()
    for number, row in enumerate(_rows(path), 1):
        saved.lines = number
        for text in reader.feed(row.encode(errors="surrogateescape") + b"\n"):
            for finding in console.take(text, number):
                _keep(saved, finding)
    for finding in console.end():
        _keep(saved, finding)
    saved.crashes.sort(key=lambda crash: crash.line)
    return saved


def _keep(saved: SavedConsole, finding: Start | Reason | Crash) -> None:
    if isinstance(finding, Start):
        saved.starts.append(SavedStart(finding.line))
    elif isinstance(finding, Crash):
        saved.crashes.append(finding)
    elif finding.is_ahead:
        saved.low_voltage.append(finding.line)
    elif saved.starts:
        saved.starts[-1].reasons.append(finding)


def _rows(path: Path) -> Iterator[str]:
    """Yields the file's lines. If most of them have a terminal program's prefix, it is removed."""
    with path.open("rb") as file:
        sample = file.read(SAMPLE_BYTES)
    encoding = next((name for mark, name in MARKS.items() if sample.startswith(mark)), "")
    if not encoding:  # in UTF-16 text, every second byte is usually zero
        halves = [sample[first::2].count(0) * 4 > len(sample) for first in (0, 1)]
        encoding = "utf-16-le" if halves == [False, True] else "utf-16-be" if halves == [True, False] else "utf-8"
    errors = "surrogateescape" if encoding.startswith("utf-8") else "replace"
    text = sample.decode(encoding, errors="replace")
    end = "\n" if "\n" in text else "\r"
    stamps = [STAMP.match(row.lstrip()) for row in text.split(end) if row.strip()]
    between = Counter(stamp["between"] for stamp in stamps if stamp is not None)
    is_stamped = between.total() * 2 > len(stamps)
    with path.open(encoding=encoding, errors=errors, newline=end) as file:
        for row in file:
            row = row.rstrip("\r\n")
            if is_stamped and (stamp := STAMP.match(row.lstrip())):
                row = row.lstrip()[stamp.start("between") :]
                usual = between.most_common(1)[0][0]
                row = row.removeprefix(usual) if row.strip() != usual.strip() else ""
            yield row
