"""The time range of a run's drawings, and the report's formats for times and durations."""

from __future__ import annotations

from ...checkers.analysis.run.run import Run
from ...history.types import Verdict
from ...history.verdict import OutageRow
from ...util.durations import format_duration as format_duration


def chart_time_range_ns(run: Run) -> tuple[int, int]:
    """The start and end of the drawings, in the record's time. They start at the first boot."""
    boot_times_ns = [
        boot.start.received_ns for board_boots in run.boots.values() for boot in board_boots if boot.start is not None
    ]
    return min(min(boot_times_ns, default=0), run.zero_ns), max(run.ended_ns, run.zero_ns)


def format_back_after(row: OutageRow) -> str:
    """How long the boards took to work again after one kind of outage."""
    if row["result"] not in tuple(Verdict):
        return ""
    if row["back_after_s"] is None:
        return "never" if row["has_ended"] else "" if row["waited_s"] is None else f"not in {row['waited_s']:.0f} s"
    if row["is_computed"]:
        return f"about {row['back_after_s'] / 60:.0f} min, computed"
    return f"{row['back_after_s']:.{int(row['back_after_s'] < 10)}f} s"
