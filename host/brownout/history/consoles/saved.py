"""Reads a saved console log, and finds its starts, reset reasons, crashes and other failures, each with its line.

Must not conclude more than the lines themselves show, because it is unknown what was done to the board.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .failures import LogFailure, LogFailureFinder
from .lines import ConsoleLineReader
from .log_file import read_log_lines
from .parser import BootStart, ConsoleCrash, ConsoleParser, ResetReason
from .symptoms import LOG_LINE, REASON_WITHOUT_PREFIX
from .unknown_prefixes import UnknownPrefixFinder


@dataclass
class LoggedStart:
    line: int
    reasons: list[ResetReason] = field(default_factory=list)

    @property
    def most_informative_reason(self) -> ResetReason | None:
        """The most informative reason: one that a power loss cannot explain, or else the first that was printed."""
        return next((reason for reason in self.reasons if not reason.power_fits), next(iter(self.reasons), None))


@dataclass
class ConsoleLogAnalysis:
    """The findings in a saved log."""

    starts: list[LoggedStart] = field(default_factory=list)
    crashes: list[ConsoleCrash] = field(default_factory=list)
    low_voltage_lines: list[int] = field(default_factory=list)  # the numbers of the lines that report low voltage
    line_count: int = 0
    failures: list[LogFailure] = field(default_factory=list)
    is_recognised: bool = False  # some line is known, so a crash would probably have been recognised too

    @property
    def verdict(self) -> str:
        if self.crashes or any(failure.is_certain for failure in self.failures):
            return "invalid"
        return "valid" if self.is_recognised and not self.failures else "unknown"

    def to_json(self) -> dict[str, Any]:
        starts = [
            {
                "line": start.line,
                "reason": start.most_informative_reason.text if start.most_informative_reason else None,
                "power_loss_fits": start.most_informative_reason is None or start.most_informative_reason.power_fits,
            }
            for start in self.starts
        ]
        return {
            "verdict": self.verdict,
            "starts": starts,
            "crashes": [{"line": crash.line, "what": crash.message} for crash in self.crashes],
            "failures": [
                {"line": failure.line, "kind": failure.kind, "what": failure.description, "certain": failure.is_certain}
                for failure in self.failures
            ],
            "low_voltage": self.low_voltage_lines,
        }


def analyse_console_log(path: Path) -> ConsoleLogAnalysis:
    """Raises OSError if the file cannot be read, and UsageError if it is not a log."""
    analysis, parser, reader, finder = ConsoleLogAnalysis(), ConsoleParser(), ConsoleLineReader(), LogFailureFinder()
    prefix_finder = UnknownPrefixFinder()
    for log_line in read_log_lines(path):
        analysis.line_count = log_line.number
        for text in reader.feed(log_line.text.encode(errors="surrogateescape") + b"\n"):
            findings = parser.feed(text, log_line.number)
            for finding in findings:
                _add_finding(analysis, finding)
            finder.feed(text, log_line.number, log_line.time_s, findings)
            # Reset reasons and low voltage are found anywhere in a line, so its prefix may still be unknown.
            is_known = any((log_line.is_journal, LOG_LINE.match(text), findings and REASON_WITHOUT_PREFIX.match(text)))
            is_known = is_known or not all(isinstance(finding, ResetReason) for finding in findings)
            analysis.is_recognised = analysis.is_recognised or is_known
            if not is_known or (log_line.is_journal and not findings):  # a second prefix may follow the journal's
                prefix_finder.feed(text, log_line.number)
    for finding in parser.finish():
        _add_finding(analysis, finding)
    analysis.crashes += finder.reported_crashes()
    analysis.crashes.sort(key=lambda crash: crash.line)
    analysis.failures = finder.find_failures()
    if analysis.verdict != "invalid":
        analysis.failures += prefix_finder.find_failures()
    return analysis


def _add_finding(analysis: ConsoleLogAnalysis, finding: BootStart | ResetReason | ConsoleCrash) -> None:
    if isinstance(finding, BootStart):
        analysis.starts.append(LoggedStart(finding.line))
    elif isinstance(finding, ConsoleCrash):
        analysis.crashes.append(finding)
    elif finding.precedes_start:
        analysis.low_voltage_lines.append(finding.line)
    elif analysis.starts:
        analysis.starts[-1].reasons.append(finding)
