"""What is typed at a program, and the lines with which it reports promised and found values. Shared by all targets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from ..history.consoles import parser
from ..util.patterns import DEFAULT_RESTARTS_PATTERN, TimeLimitedPattern, captured_key_values
from .expected_values import FOUND, PROMISED, RESTART, RESTART_KEY, SAVING, ValueReport

ReportPattern = re.Pattern[str] | TimeLimitedPattern

COUNT_PLACEHOLDER = "{count}"  # replaced by an increasing number in typed text
# A promise that contains such a word is printed before its write.
WRITE_ANNOUNCEMENT_PATTERN = re.compile(r"\b(sav|writ|stor|updat|committ|persist)ing\b", re.IGNORECASE)
RESTART_PATTERN = re.compile(DEFAULT_RESTARTS_PATTERN)


def _report_pattern(keyword: str) -> re.Pattern[str]:
    return re.compile(rf"^{keyword} (\S+) (.*)$")


@dataclass(frozen=True, kw_only=True)
class Dialogue:
    """saving_pattern: matches lines that announce a write, whose value counts as promised once it is written.

    restart_pattern: matches lines that announce a restart. setup_lines: typed once, early in the first start.
    """

    promised_pattern: ReportPattern = _report_pattern(PROMISED)
    found_pattern: ReportPattern = _report_pattern(FOUND)
    saving_pattern: ReportPattern = _report_pattern(SAVING)
    restart_pattern: ReportPattern = RESTART_PATTERN
    typed_lines: tuple[str, ...] = ()
    setup_lines: tuple[str, ...] = ()
    line_ending: bytes = b"\r\n"

    def parse_reports(self, line: str, at_ns: int) -> Iterator[ValueReport]:
        """Yields the line's reports. One line may say both what was found and what is promised."""
        for kind, pattern in (
            (FOUND, self.found_pattern),
            (PROMISED, self.promised_pattern),
            (SAVING, self.saving_pattern),
        ):
            for pair in _match_key_values(pattern, line):
                is_announcement = kind == PROMISED and WRITE_ANNOUNCEMENT_PATTERN.search(_strip_pair(line, pair))
                yield ValueReport(SAVING if is_announcement else kind, *pair, at_ns)
        if self.restart_pattern.search(line):
            yield ValueReport(RESTART, RESTART_KEY, "", at_ns)

    def encode_typed_line(self, text: str, count: int) -> bytes:
        return text.replace(COUNT_PLACEHOLDER, str(count)).encode() + self.line_ending


def _strip_pair(line: str, pair: tuple[str, str]) -> str:
    """Returns the line without the key and the value, which may contain any word."""
    for text in filter(None, reversed(pair)):
        line = " ".join(line.rsplit(text, 1))
    return line


def _match_key_values(pattern: ReportPattern, line: str) -> list[tuple[str, str]]:
    """A pattern with groups named `key` and `value`, as in a campaign, may have them in any order, and several."""
    match = pattern.search(line)
    if match is None:
        return []
    return captured_key_values(match) if {"key", "value"} <= match.re.groupindex.keys() else [_positional_pair(match)]


def _positional_pair(match: re.Match[str]) -> tuple[str, str]:
    """With one group the key is empty; with none, the value is too."""
    groups = [group.strip() for group in match.groups(default="")]
    return (groups[0], groups[1]) if len(groups) > 1 else ("", groups[0] if groups else "")


def crash_output(lines: list[str]) -> str:
    """Returns the program's output from its first crash message on, or "" if there is none."""
    reader = parser.ConsoleParser()
    findings = [finding for number, line in enumerate(lines) for finding in reader.feed(line, number)] + reader.finish()
    crash_line_numbers = [finding.line for finding in findings if isinstance(finding, parser.ConsoleCrash)]
    return "\n".join(lines[crash_line_numbers[0] :]) if crash_line_numbers else ""
