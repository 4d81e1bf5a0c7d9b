"""Draws the minute of a long run's first violation. Reads only that minute's events. Must not judge."""

from __future__ import annotations

from collections import defaultdict
from pathlib import Path

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...history import table_files
from ...history.folder import create_events_view
from ...protocols.registry import vote_steps_by_event
from ...protocols.votes import DECISION
from ..story import Story
from . import svg
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale
from .timelines import CHARACTER_WIDTH, draw_fault_names, draw_lane_shading, run_time_scale

BEFORE_S, AFTER_S = 50.0, 10.0
TOP = 34.0
# One row for each tenth of a second in which a board reported something of a kind.
MARKS_QUERY = """
SELECT board, kind, received_ns // 100000000 FROM events
WHERE received_ns BETWEEN ? AND ? AND list_contains(?, kind) GROUP BY ALL
"""


def draw_minute(folder: Path, run: Run, story: Story) -> Markup | None:
    """A lane for each board, with its faults, boots, decisions and updates. None if the violation has no time."""
    if story.at_s is None or not run.boards:
        return None
    whole = run_time_scale(run)
    violation_s = whole.zero + story.at_s
    scale = whole.between(max(whole.low, violation_s - BEFORE_S), min(whole.high, violation_s + AFTER_S))
    positions = _read_mark_positions(folder, run, scale)
    row_height = 26.0 if len(run.boards) <= 16 else 13.0
    bottom = TOP + row_height * len(run.boards)
    parts = [
        svg.time_axis(scale, TOP, bottom),
        draw_fault_names(run, scale, TOP - 4, story.fault.id if story.fault else None),
    ]
    for index, board in enumerate(run.boards):
        y = TOP + row_height * index
        parts += [
            draw_lane_shading(run, board, scale, y, row_height),
            svg.line(LEFT_GUTTER, y + row_height, CHART_WIDTH - RIGHT_MARGIN, y + row_height, "rule"),
            svg.text(LEFT_GUTTER - 10, y + row_height / 2 + 4, board, "name", "end"),
            svg.vertical_marks(positions[board, "update"], y + row_height * 0.15, row_height * 0.3, "vote vote-1"),
            svg.dot_row(positions[board, DECISION], y + row_height * 0.72, 2.2, "decision"),
            svg.vertical_marks(positions[board, "boot"], y + 1, row_height - 2, "boot"),
        ]
    x = scale(violation_s)
    parts.append(svg.line(x, 2, x, bottom, "break"))
    parts.append(svg.point_label(x, 12, f"{story.check} broke", "break", CHART_WIDTH - 24 * CHARACTER_WIDTH, 5))
    return svg.chart(bottom + 24, "The minute of the first violation", parts)


def _read_mark_positions(folder: Path, run: Run, scale: AxisScale) -> dict[tuple[str, str], list[float]]:
    """(board, mark) -> where it has that mark."""
    marks = {kind: DECISION for kind, step in vote_steps_by_event(run.history.plan).items() if step.name == DECISION}
    marks |= {"boot": "boot", "written": "update", "merged": "update"}
    positions = defaultdict(list)
    with table_files.connect_to_shared_database() as connection:
        create_events_view(connection, folder)
        parameters = [round(scale.low * 1e9), round(scale.high * 1e9), list(marks)]
        for board, kind, tenths in connection.execute(MARKS_QUERY, parameters).fetchall():
            positions[board, marks[kind]].append(scale(tenths / 10))
    return positions
