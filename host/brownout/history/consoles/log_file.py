"""Reads the lines of a saved log: unpacks and decodes the file, and removes timestamps and the prefixes of a journal.

Must not depend on the meaning of a line.
"""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import os
import re
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from ...errors import UsageError
from ...util.text_decoding import read_encoding
from .linux_prefixes import KERNEL_UPTIME, split_linux_prefix

SAMPLE_BYTES = 256 * 1024  # how much is read to detect the file's encoding and timestamps
MAX_LINE_LENGTH = 64 * 1024  # a longer line is read in pieces
OPENER_BY_MAGIC: dict[bytes, Callable[..., Any]] = {
    b"\x1f\x8b\x08": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ\0": lzma.open,
}
FIRMWARE_MAGIC = (b"\x7fELF", b"UF2\n")
DATE_PATTERN = r"(?:\w{3},? )?(?:\d{4}[-/.]\d\d[-/.]\d\d|\d\d?[-/.]\d\d?[-/.]\d{2,4}|\w{3} +\d{1,2}(?: \d{4})?)"
TIME_OF_DAY_PATTERN = r"\d\d?:\d\d:\d\d(?:[.,:]\d{1,6}){0,2}(?: ?[AP]M)?(?: ?(?:Z|[+-]\d\d:?\d\d))?"
SECONDS_PATTERN = r"(?:\d+\.\d{3,9}|1\d{9})"  # since the program began, or since 1970
TIME_PATTERN = (
    rf"\+?(?:(?:{DATE_PATTERN}[ T,_-]*)?{TIME_OF_DAY_PATTERN}(?: \d{{4}})?|{SECONDS_PATTERN}(?: {SECONDS_PATTERN})?)"
)
# The line prefixes of Arduino's and PlatformIO's monitors, CoolTerm, Tera Term, minicom, tio, grabserial, `ts`, RTT
# Viewer, pyterm, SSCOM and Brownout. `between` is the separator before the text, the same after every such stamp.
TIMESTAMP_PREFIX = re.compile(
    r"(?!ets )"  # an ESP32's first line is the date of its ROM
    rf"(?:[\[(] *{TIME_PATTERN}[\])]|{TIME_PATTERN}(?=\s|$)|\d\d(?=> ))"
    r"(?P<between>(?: ?\[?[RT]X\]?)?(?: - INFO)?(?: ?(?:->|[>|:;,#-])(?=\s|$))?[ \t]?|收←◆)"
)
# What journalctl and syslog put after the time: the host, and who wrote the line.
JOURNAL_PREFIX = re.compile(r"(?:\[ *\d+\.\d+\] )?\w[\w.-]{0,63} (?:kernel|[\w.@()/-]{1,64}\[\d+\]): ")

_HOURS_MINUTES_SECONDS = re.compile(r"(\d\d?):(\d\d):(\d\d)")
_NOT_TEXT = re.compile(r"\0+|[\x01-\x06\x0e-\x1a\x1c-\x1f]")
_UNDECODED = re.compile(r"[\udc80-\udcff\ufffd]")


class LogFileLine(NamedTuple):
    """One line. time_s: its timestamp in seconds, from any origin. is_journal: it had the prefix of a Linux log."""

    number: int
    text: str
    time_s: float | None
    is_journal: bool


class TimestampRemover:
    """Removes the timestamp from each line that has one.

    In `12:00:01 - watchdog`, the dash may be a separator or text. So only the separator that usually follows stamps of
    the same form is removed.
    """

    def __init__(self, sample_lines: list[str]) -> None:
        self._separator_counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for line in sample_lines:
            self.split_timestamp(line)

    def split_timestamp(self, line: str) -> tuple[str, float | None]:
        """Returns the rest of the line, and the timestamp in seconds."""
        match = TIMESTAMP_PREFIX.match(line.lstrip())
        if match is None:
            return line, None
        stamp, rest = match.string[: match.start("between")], match.string[match.start("between") :]
        separators = self._separator_counts[re.sub(r"[\w ]+", "0", stamp)]
        separators[match["between"]] += 1
        usual_separator = max(separators, key=separators.__getitem__)
        return rest.removeprefix(
            usual_separator
        ) if rest.strip() != usual_separator.strip() else "", _parse_timestamp_s(stamp)


def _parse_timestamp_s(stamp: str) -> float | None:
    if clock := _HOURS_MINUTES_SECONDS.search(stamp):
        return int(clock[1]) * 3600 + int(clock[2]) * 60 + int(clock[3])
    seconds = re.search(SECONDS_PATTERN, stamp)
    return float(seconds[0]) if seconds else None


def read_log_lines(path: Path) -> Iterator[LogFileLine]:
    """Yields the file's lines. Raises OSError if it cannot be read, and UsageError if it is not a log."""
    with path.open("rb") as file:  # only once, since it may be a pipe
        head = file.read(8)
        opener = next((opener for magic, opener in OPENER_BY_MAGIC.items() if head.startswith(magic)), None)
        whole_file = io.BufferedReader(_RewoundFile(head, file))
        try:
            yield from _decode_log_lines(path, whole_file if opener is None else opener(whole_file, "rb"))
        except (EOFError, OSError, zlib.error, lzma.LZMAError) as error:
            if opener is None:
                raise
            raise UsageError(f"{path}: the compressed file is damaged or incomplete: {error}") from None


class _RewoundFile(io.RawIOBase):
    """The bytes that have been read from a file, and then its rest."""

    def __init__(self, head: bytes, file: BinaryIO) -> None:
        self._head, self._file = io.BytesIO(head), file

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._head.read(len(buffer)) or self._file.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def _decode_log_lines(path: Path, file: BinaryIO) -> Iterator[LogFileLine]:
    sample = file.read(SAMPLE_BYTES)
    try:
        encoding = read_encoding(sample)
    except UsageError as error:
        raise UsageError(f"{path}: {error}") from None
    error_handler = "surrogateescape" if encoding.startswith("utf-8") else "replace"
    text = sample.decode(encoding, error_handler)
    if sample.startswith(FIRMWARE_MAGIC) or _is_binary(text):
        raise UsageError(f"{path}: binary data, not a console log; if it is one, check the baud rate")
    newline = "\n" if "\n" in text else "\r"
    sample_lines = text.split(newline)
    timestamp_remover = TimestampRemover(sample_lines)
    common_indent = os.path.commonprefix(
        [content[: len(content) - len(content.lstrip())] for content in sample_lines if content.strip()]
    )  # if pasted
    line_number = 1
    with io.TextIOWrapper(
        io.BufferedReader(_RewoundFile(sample, file)), encoding, error_handler, newline=newline
    ) as lines:
        while line := lines.readline(MAX_LINE_LENGTH):
            content = line.strip("\r\n").lstrip("\ufeff\0").removeprefix(common_indent)
            yield LogFileLine(line_number, *_split_prefix(content, timestamp_remover))
            line_number += line.endswith(newline)


def _split_prefix(line: str, timestamp_remover: TimestampRemover) -> tuple[str, float | None, bool]:
    if (message_and_stamp := split_linux_prefix(line)) is not None:
        return message_and_stamp[0], _parse_timestamp_s(message_and_stamp[1]), True
    content, time_s = timestamp_remover.split_timestamp(line)
    if content != line and (message_and_stamp := split_linux_prefix(content)):  # a terminal's stamp came first
        return message_and_stamp[0], time_s, True
    journal_prefix = JOURNAL_PREFIX.match(content)
    is_journal = bool(journal_prefix or KERNEL_UPTIME.match(line))
    return content[journal_prefix.end() :] if journal_prefix else content, time_s, is_journal


def _is_binary(text: str) -> bool:
    """Whether this is mostly not text. A log may have noise from resets, and zeros where its writer lost power."""
    text = re.sub(r"\0+", "\0", text)
    lines = re.split(r"[\r\n]", text)
    readable_count = sum(
        len(line) for line in lines if len(line) < 1000 and not _NOT_TEXT.search(line) and _is_mostly_ascii(line)
    )
    unreadable_count = len(_NOT_TEXT.findall(text)) + len(_UNDECODED.findall(text))
    return readable_count * 10 < len(text) < unreadable_count * 10


def _is_mostly_ascii(line: str) -> bool:
    return len(line.encode("ascii", "ignore")) * 2 >= len(line)
