"""Excerpts a board's output around a finding, interleaved with the host's actions, for the user's own firmware.

An excerpt leads up to the finding and continues until the board works again, so it includes the backtrace of a panic,
or the last lines before a silence. Must not judge.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from ...checkers.analysis.run.run import Run
from ...history.consoles.tracebacks import LAB_FRAME
from ...history.types import DEAD_CONNECTION, BoardEvent
from ...output.report.time_format import format_duration
from ...output.story.clock import RunClock
from .checks.uptime import NETWORK, POWER, sorted_board_events, under_test_config

# checks whose excerpts continue past the finding
CRASH_CHECK, SILENCE_CHECKS = ("crashes", ("comes back", "works alone"))
CONTEXT_ROWS = 8
BACKTRACE_ROWS = 24  # rows after a panic; an ESP32's backtrace follows a dozen lines of registers
EVIDENCE_CONTEXT_ROWS = 2  # rows around other evidence
ROUNDING_NS = 1000  # verdict.json has microseconds
SAME_EVENT_TOLERANCE_NS = 50_000_000  # the line that is a sign of work may be the evidence itself


class BoardOutputExcerpter:
    """One board's console output or, if it has no console, its MQTT messages."""

    def __init__(self, run: Run, board: str) -> None:
        self._run = run
        self._output_kind = "line" if sorted_board_events(run, board, "line") else "message"
        events = sorted_board_events(run, board, self._output_kind, POWER, NETWORK)
        self._events = [event for event in events if not LAB_FRAME.match(event.fields.get("text", ""))]
        self._times_ns = [event.received_ns for event in self._events]
        self._working_times_ns = [event.received_ns for event in sorted_board_events(run, board, "works")]
        self._silence_threshold_ns = int(max(2.0, 2 * under_test_config(run).every_s) * 1e9)

    def excerpt_around(self, check_name: str, times_s: Sequence[float]) -> dict[str, Any]:
        """Returns `rows` (at, text, style) around the evidence at these times; for a silence, also `last_words`."""
        if not self._events:
            return {}
        times_ns = [self._run.zero_ns + round(at_s * 1e9) - ROUNDING_NS for at_s in times_s]
        evidence_indexes = [min(bisect_left(self._times_ns, at_ns), len(self._events) - 1) for at_ns in times_ns]
        last_index = evidence_indexes[-1]
        if check_name not in (CRASH_CHECK, *SILENCE_CHECKS):
            selected_indexes = {
                index
                for center in evidence_indexes
                for index in range(center - EVIDENCE_CONTEXT_ROWS, center + EVIDENCE_CONTEXT_ROWS + 1)
            }
            return {"rows": self._format_rows(selected_indexes, evidence_indexes)}
        end_index = self._excerpt_end_index(last_index, times_ns[-1])
        if check_name == CRASH_CHECK:
            return {
                "rows": self._format_rows(
                    {*range(last_index - CONTEXT_ROWS, min(end_index, last_index + BACKTRACE_ROWS))}, evidence_indexes
                )
            }
        last_output_index = next(
            (index for index in range(last_index - 1, 0, -1) if self._events[index].kind != NETWORK), 0
        )
        silence_index = next(
            (index for index in range(last_output_index, end_index) if self._silence_after_ns(index)), None
        )
        if silence_index is None:  # the board prints output, but does not work
            return {
                "rows": self._format_rows(
                    {*range(last_index - CONTEXT_ROWS, min(end_index, last_index + CONTEXT_ROWS))}, evidence_indexes
                )
            }
        rows = self._format_rows(
            {
                *range(last_index - 2 * EVIDENCE_CONTEXT_ROWS, min(last_index, silence_index)),
                *range(silence_index - CONTEXT_ROWS, silence_index + EVIDENCE_CONTEXT_ROWS),
            },
            [silence_index],
        )
        crash_times_ns = self._run.crashed_ns.get(self._events[last_index].board, ())
        has_crashed = any(
            -SAME_EVENT_TOLERANCE_NS <= self._times_ns[silence_index] - at_ns <= self._silence_threshold_ns
            for at_ns in crash_times_ns
        )
        return {"rows": rows, "last_words": _format_event(self._events[silence_index]), "crashed": has_crashed}

    def _excerpt_end_index(self, start_index: int, at_ns: int) -> int:
        """Returns the index after the row at which the board works again or loses power."""
        next_working_index = bisect_right(self._working_times_ns, at_ns + SAME_EVENT_TOLERANCE_NS)
        end_index = (
            bisect_right(self._times_ns, self._working_times_ns[next_working_index])
            if next_working_index < len(self._working_times_ns)
            else len(self._events)
        )
        power_cut_ends = (index + 1 for index in range(start_index + 1, end_index) if self._events[index].kind == POWER)
        return max(start_index + 1, next(power_cut_ends, end_index))

    def _format_rows(self, selected_indexes: set[int], highlighted_indexes: Sequence[int]) -> list[dict[str, str]]:
        rows: list[dict[str, str]] = []
        selected_indexes |= {
            index for low, high in pairwise(sorted(selected_indexes)) if high - low <= 4 for index in range(low, high)
        }
        clock = RunClock.for_run(self._run.history.manifest, self._run.history.plan)
        silence_rows: list[dict[str, str]] = []  # a silence is told after what the host did during it
        for position in sorted(index for index in selected_indexes if 0 <= index < len(self._events)):
            event = self._events[position]
            if event.kind != NETWORK or position - 1 not in selected_indexes:
                rows += silence_rows
                silence_rows = []
            if rows and position - 1 not in selected_indexes:
                rows.append({"at": "", "text": "…", "style": "host"})
            style = "host" if event.kind != self._output_kind else "marked" if position in highlighted_indexes else ""
            timestamp = clock.format(self._run.since_s(event.received_ns)).removesuffix(" s")
            rows.append({"at": timestamp, "text": _format_event(event), "style": style})
            if silence_ns := self._silence_after_ns(position):
                from_s = self._run.since_s(event.received_ns)
                span_text = f"from {clock.format(from_s)} to {clock.format(from_s + silence_ns / 1e9)}"
                text = f"silent for {format_duration(silence_ns / 1e9)}, {span_text}"
                silence_rows = [{"at": "", "text": text, "style": "silence"}]
        return rows + silence_rows

    def _silence_after_ns(self, index: int) -> int:
        """How long the board had power but was silent after that row; 0 if that is not unusually long."""
        if self._events[index].kind != self._output_kind:
            return 0
        later_indexes = (
            candidate for candidate in range(index + 1, len(self._events)) if self._events[candidate].kind != NETWORK
        )
        next_index = next(later_indexes, None)
        silence_ns = (self._run.ended_ns if next_index is None else self._times_ns[next_index]) - self._times_ns[index]
        return silence_ns if silence_ns > self._silence_threshold_ns else 0


def _format_event(event: BoardEvent) -> str:
    fields = event.fields
    if event.kind == POWER:
        return "reset" if fields["why"] == "reset" else f"power {'on' if fields['there'] else 'off'}"
    if event.kind == NETWORK and fields["why"] == DEAD_CONNECTION:
        return "end of the time to notice that its connection is dead" if fields["there"] else "its connection is dead"
    if event.kind == NETWORK:
        return f"network {'back' if fields['there'] else 'gone'}"
    return str(fields["text"]) if event.kind == "line" else f"{fields['topic']} {fields['payload']}"
