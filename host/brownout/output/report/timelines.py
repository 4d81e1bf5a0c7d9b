"""Draws the report's timelines: latencies, faults, and one lane per board. `curves.py` has the other charts.

Each function takes a run and returns SVG, or None if there is no data. They share one time axis, so that an outage
can be followed down the page. Must not judge: the verdict names the evidence.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.first_violation import describe_affected_boards
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.boots import Outage
from ...checkers.analysis.timeline.judged_time import JudgedTime
from ...checkers.analysis.timeline.mishaps import STALL_KINDS
from ...checkers.analysis.timeline.run_index import BROKER_KINDS, POWER_OFF_KINDS
from ...config.faults.kinds import CABLE_KINDS, FLICKER_KINDS
from ...history.evidence_types import EvidenceType, evidence_type
from ...history.types import FaultRecord, FaultStage
from ...measuring.metrics.run_database import RunDatabase
from ...protocols.votes import DECISION, PROPOSAL, ordered_vote_names
from ..story.clock import RunClock
from . import svg
from .proof_text import describe_fault_proof
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale
from .time_format import chart_time_range_ns

VOTE_COLUMNS_QUERY = """
SELECT board, CASE WHEN caught_up THEN 'caught_up' ELSE step END AS seen, CAST(at_ns AS BIGINT) // ? AS place
FROM votes GROUP BY ALL
"""
VOTE_BAND_FRACTION = 0.48  # of a lane's height; decisions are drawn below
MAX_UNMERGED_OPERATIONS = 4000  # above this, marks within the same 3-pixel square are merged
CHARACTER_WIDTH = 6.6  # approximate width of a character, in pixels
MIN_SKIPPED_SHARE = 0.25  # of the judged time; a longer break gets no room on the time axis
FURTHER_ROUND = "further round"
MAX_FAULT_ROWS = 100  # the most faults that get a row; the table below lists all


def fault_css_class(kind: str) -> str:
    """Returns the CSS class of a fault's shading, which depends on what the fault takes away."""
    if kind in POWER_OFF_KINDS:
        return "power"
    if kind in BROKER_KINDS:
        return "broker"
    return "serial" if kind in CABLE_KINDS else "link"


def _choose_shade_style(run: Run, outage: Outage) -> str:
    return f"shade {fault_css_class(outage.kind)}" + " further" * (outage.fault in run.further_ids)


def _name_outage(run: Run, outage: Outage) -> str:
    """`f03 split`, or `f04 split (further round)`."""
    return f"{outage.fault} {outage.kind.replace('_', ' ')}" + f" ({FURTHER_ROUND})" * (outage.fault in run.further_ids)


def run_time_scale(run: Run) -> AxisScale:
    """The time axis that all drawings of a run share. It starts at the first boot, and leaves out long breaks."""
    first_ns, ended_ns = chart_time_range_ns(run)
    clock = RunClock.for_run(run.history.manifest, run.history.plan)
    # The manifest alone gives the stalls, so the axis is the same whichever events a drawing has loaded.
    stalls = JudgedTime((one.from_ns, one.until_ns) for one in run.timeline.mishaps if one.kind in STALL_KINDS)
    min_skipped_ns = MIN_SKIPPED_SHARE * stalls.length_ns(first_ns, ended_ns)
    skipped = tuple(
        (from_ns / 1e9, until_ns / 1e9)
        for from_ns, until_ns in stalls.unjudged_ns
        if until_ns - from_ns > min_skipped_ns and first_ns < from_ns and until_ns < ended_ns
    )
    return replace(svg.time_scale(ended_ns, first_ns, run.zero_ns), clock=clock, skipped=skipped)


# Client operations.


def latency_chart(run: Run) -> Markup | None:
    """Each operation's latency (logarithmic), by its planned start. One that was not served is at its timeout."""
    latencies: dict[str, list[tuple[int, float]]] = defaultdict(list)
    for request in (request for waits in run.waits.values() for request in waits.requests):
        outcome = "done" if request.is_served else "refused" if request.is_refused else "open"
        latencies[outcome].append((request.planned_ns, max(0.1, request.latency.ms)))
    if not latencies:
        return None
    all_latencies_ms = [latency_ms for samples in latencies.values() for _, latency_ms in samples]
    height, top, bottom = 222.0, 18.0, 198.0
    scale = run_time_scale(run)
    y_scale = AxisScale(
        10.0 ** math.floor(math.log10(min(all_latencies_ms))),
        max(*all_latencies_ms, min(all_latencies_ms) * 10),
        bottom,
        top,
        True,
    )
    parts = [draw_fault_shading(run, scale, top, bottom), svg.time_axis(scale, top, bottom)]
    parts.append(
        svg.horizontal_grid(
            y_scale, [tick for tick in y_scale.ticks() if math.log10(tick) % 1 == 0], format_milliseconds
        )
    )
    cell_size = 1 if len(all_latencies_ms) <= MAX_UNMERGED_OPERATIONS else 3
    for outcome, samples in latencies.items():
        points = [(scale(at_ns / 1e9), y_scale(latency_ms)) for at_ns, latency_ms in samples]
        parts.append(svg.scatter(points, 2.0, cell_size, f"wait {outcome}"))
    return svg.chart(height, "Latency of client operations over time, faults shaded", parts)


def format_milliseconds(ms: float) -> str:
    return f"{ms / 1000:g} s" if ms >= 1000 else f"{ms:g} ms"


def draw_fault_shading(run: Run, scale: AxisScale, top: float, bottom: float) -> Markup:
    """Shades each fault, and names it in the line above `top`."""
    parts = []
    for outage in _list_outages_in_view(run, scale):
        start, end = (scale(at_ns / 1e9) for at_ns in run.span_ns(outage))
        style = _choose_shade_style(run, outage)
        shade = svg.rectangle(start, top, end - start, bottom - top, style, _name_outage(run, outage))
        parts.append(svg.link_to_fault(outage.fault, shade))
    return Markup("").join([*parts, draw_fault_names(run, scale, top - 4)])


def draw_fault_names(run: Run, scale: AxisScale, y: float, guilty_id: str | None = None) -> Markup:
    """Names each fault in view where it begins. Names that would overlap are left out, but never the guilty fault's."""
    parts, free_x = [], 0.0
    for outage in sorted(_list_outages_in_view(run, scale), key=run.date_beginning):
        x = scale(run.date_beginning(outage).at_ns / 1e9)
        if x >= free_x or outage.fault == guilty_id:
            style = "fault" + " guilty" * (outage.fault == guilty_id) + " further" * (outage.fault in run.further_ids)
            label = svg.text(x, y, _name_outage(run, outage), style)
            parts.append(svg.link_to_fault(outage.fault, label))
            free_x = x + CHARACTER_WIDTH * (len(outage.fault) + 1)  # fit.js drops the kind where it has no room
    return Markup("").join(parts)


def _list_outages_in_view(run: Run, scale: AxisScale) -> list[Outage]:
    return [outage for outage in run.outages if outage.overlaps(round(scale.low * 1e9), round(scale.high * 1e9))]


# Faults.


def fault_rows(run: Run) -> list[dict[str, Any]]:
    """One row per fault: the times of its stages, the boards it affected, and the evidence that proved it."""
    records_by_fault = run.history.fault_records()
    planned_faults = run.history.planned_faults()
    outages = {outage.fault: outage for outage in run.outages}
    rows = []
    for fault_id in sorted(set(records_by_fault) | set(planned_faults)):
        records = records_by_fault.get(fault_id, [])
        entry = planned_faults.get(fault_id, {})
        stage_times_ns: dict[FaultStage, int] = {}
        for record in records:
            stage_times_ns.setdefault(record.stage, record.at_ns)
        if fault_id in outages:  # its records were written later than it began and ended
            stage_times_ns[FaultStage.APPLIED], end_ns = run.span_ns(outages[fault_id])
            if FaultStage.HEALED in stage_times_ns:
                stage_times_ns[FaultStage.HEALED] = end_ns
        planned_ns = (
            run.zero_ns + int(float(entry["at_s"]) * 1e9) if "at_s" in entry else stage_times_ns.get(FaultStage.PLANNED)
        )
        proof = next((record for record in records if record.stage in (FaultStage.UNPROVEN, FaultStage.PROVEN)), None)
        is_unproven = any(record.stage is FaultStage.UNPROVEN for record in records)
        rows.append(
            {
                "id": fault_id,
                "kind": records[0].kind if records else str(entry.get("kind", "")),
                "boards": (boards := _sort_by_roster(run, {board for record in records for board in record.boards})),
                "met": describe_affected_boards(entry, boards, len(run.boards)),
                "is_further": fault_id in run.further_ids,
                "support": records[0].support if records else "",
                "planned_ns": planned_ns,
                "applied_ns": stage_times_ns.get(FaultStage.APPLIED),
                "proven_ns": stage_times_ns.get(FaultStage.PROVEN),
                "healed_ns": stage_times_ns.get(FaultStage.HEALED),
                "unproven": is_unproven,
                "proof": _describe_proof(run, records, proof) if proof else "",
            }
        )
    return sorted(rows, key=lambda row: (row["applied_ns"] or row["planned_ns"] or 0, row["id"]))


def _sort_by_roster(run: Run, names: set[str]) -> list[str]:
    """Sorts names in the roster's order, so that b2 comes before b10."""
    positions = {name: position for position, name in enumerate(run.boards)}
    return sorted(names, key=lambda name: (positions.get(name, len(positions)), name))


def _describe_proof(run: Run, records: Sequence[FaultRecord], proof: FaultRecord) -> str:
    """The proof of a fault in words, with how long each board was silent, and its next boot."""
    applied_ns = next((record.at_ns for record in records if record.stage is FaultStage.APPLIED), proof.at_ns)
    heal_evidence = next((record.evidence for record in records if record.stage is FaultStage.HEALED), {})
    silent_s = {}
    for board in proof.boards:
        boot_times_ns = [boot.start.received_ns for boot in run.boots.get(board, ()) if boot.start is not None]
        next_boot_ns = next((at_ns for at_ns in sorted(boot_times_ns) if at_ns > proof.at_ns), None)
        if next_boot_ns is not None:
            silent_s[board] = (next_boot_ns - applied_ns) / 1e9
    return describe_fault_proof(proof.evidence, heal_evidence, silent_s, proof.boards)


def faults_chart(run: Run, violation_times: Sequence[tuple[str, float]] = ()) -> Markup | None:
    """A row for each fault: a ring where it was planned, a bar while it lasted, a filled mark where it was proven.

    violation_times: (check, campaign time in seconds) pairs; a line across all rows marks each check's first violation.
    """
    all_rows = fault_rows(run)
    if not all_rows:
        return None
    rows = all_rows[:MAX_FAULT_ROWS]
    scale = run_time_scale(run)
    row_height = 24.0
    top = 6.0 + 14.0 * len(violation_times)
    bottom = top + row_height * len(rows)
    parts = [
        svg.time_axis(scale, top, bottom),
        *_draw_violation_markers(violation_times, scale, run.zero_ns / 1e9, bottom),
    ]
    for index, row in enumerate(rows):
        y = top + row_height * index
        name = Markup('<tspan class="id">{} </tspan>{}').format(row["id"], row["kind"].replace("_", " "))
        further_style = " further" * row["is_further"]
        name_text = svg.text(LEFT_GUTTER - 10, y + 16, name, "name" + further_style, "end")
        parts.append(svg.link_to_fault(row["id"], name_text))
        applied_ns, healed_ns = row["applied_ns"], row["healed_ns"]
        if applied_ns is not None:
            from_s, until_s = applied_ns / 1e9, (healed_ns or run.ended_ns) / 1e9
            start, end = scale(from_s), scale(until_s)
            time_range = f"{scale.name_moment(from_s)} to {scale.name_moment(until_s) if healed_ns else 'the end'}"
            tooltip = f"{row['id']} {row['kind']} {', '.join(row['boards'])}: {time_range}"
            style = f"bar {fault_css_class(row['kind'])}{further_style}" + (" open-end" if healed_ns is None else "")
            parts.append(svg.link_to_fault(row["id"], svg.rectangle(start, y + 5, end - start, 14, style, tooltip, 2)))
            label = f"{FURTHER_ROUND}: {row['met']}" if row["is_further"] else row["met"]
            parts.append(_draw_bar_label(label, start, max(end, start + 10), y + 16))
        if row["planned_ns"] is not None:
            x = scale(row["planned_ns"] / 1e9)
            parts.append(Markup('<circle cx="{}" cy="{}" r="4" class="planned"/>').format(x, y + 12))
        if row["proven_ns"] is not None and not row["unproven"]:
            x = scale(row["proven_ns"] / 1e9)
            parts.append(Markup('<path d="M{} {}l4 5 -4 5 -4 -5z" class="proven"/>').format(x, y + 7))
        elif row["unproven"]:
            x = scale((applied_ns or row["planned_ns"] or 0) / 1e9)
            parts.append(svg.text(x + 8, y + 16, "not proven", "alarm"))
    title = (
        "Faults over time"
        if len(rows) == len(all_rows)
        else f"The first {len(rows)} of {len(all_rows)} faults over time"
    )
    return svg.chart(bottom + 24, title, parts)


def _draw_violation_markers(
    violation_times: Sequence[tuple[str, float]], scale: AxisScale, zero_s: float, bottom: float
) -> list[Markup]:
    """Draws a labelled line for each check. The labels are stacked, since checks often fail at the same time."""
    parts = []
    for index, (name, at_s) in enumerate(violation_times):
        x, y = scale(at_s + zero_s), 14.0 * (index + 1)
        parts.append(svg.line(x, y - 10, x, bottom, "break"))
        parts.append(svg.point_label(x, y, f"{name} broke", "break", CHART_WIDTH - 12 * CHARACTER_WIDTH, 5))
    return parts


def _draw_bar_label(label: str, start: float, end: float, y: float) -> Markup:
    """Puts a label right of a bar, or left of it, or else on it. On a narrow screen, letters are twice as wide."""
    width = 2 * CHARACTER_WIDTH * len(label)
    if end + 12 + width < CHART_WIDTH - RIGHT_MARGIN:
        return svg.text(end + 12, y, label, "met")
    if start - 8 - width > LEFT_GUTTER:
        return svg.text(start - 8, y, label, "met", "end")
    return svg.text(start + 24, y, label, "met name backed")


# Boards.


def board_lanes_chart(database: RunDatabase, evidence: Sequence[Mapping[str, Any]]) -> Markup | None:
    """One lane per board: boots, votes and decisions, shaded by the faults that affected it. `evidence` is circled."""
    run = database.run
    if not run.boards:
        return None
    scale = run_time_scale(run)
    vote_names = reported_vote_names(database)
    row_height = 30.0 + 6 * max(0, len(vote_names) - 2) if len(run.boards) <= 16 else 15.0
    top = 18.0
    bottom = top + row_height * len(run.boards)
    shades, marks = [], []
    mark_positions = _vote_mark_positions(database, scale)
    for index, board in enumerate(run.boards):
        y = top + row_height * index
        shades.append(draw_lane_shading(run, board, scale, y, row_height))
        marks.append(_draw_board_lane(run, board, vote_names, mark_positions[board], scale, y, row_height))
        for entry in evidence:
            if entry.get("board") == board and evidence_type(entry) is EvidenceType.EVENT:
                x = scale(float(entry["at_s"]) + run.zero_ns / 1e9)
                title = f"{board} {entry['step']}, boot {entry['boot']}, event {entry['sequence']}"
                ring_template = '<circle cx="{}" cy="{}" r="{}" class="ring"><title>{}</title></circle>'
                marks.append(Markup(ring_template).format(x, y + row_height / 2, row_height * 0.42, title))
    parts = [*shades, svg.time_axis(scale, top, bottom), draw_fault_names(run, scale, top - 4), *marks]
    return svg.chart(bottom + 24, "One lane per board: boots, votes and decisions over time", parts)


def reported_vote_names(database: RunDatabase) -> list[str]:
    """The names of the votes that boards reported, in the order in which they are cast."""
    step_names = [step for (step,) in database.fetch_rows("SELECT DISTINCT step FROM votes") if step is not None]
    event_kinds = {event for (event,) in database.fetch_rows("SELECT DISTINCT kind FROM votes")}
    steps = [step for event, step in database.steps.items() if event in event_kinds]
    return ordered_vote_names(steps, (step for step in step_names if step not in (PROPOSAL, DECISION)))


def vote_css_class(vote_names: Sequence[str], index: int) -> str:
    """Votes alternate between light and dark; if there is only one kind, it is dark."""
    return f"vote vote-{index if len(vote_names) > 1 else 1}"


def _vote_mark_positions(database: RunDatabase, scale: AxisScale) -> dict[str, dict[str, list[float]]]:
    """Board -> kind -> x positions of marks, at most one per half pixel, since more would not be visible."""
    column_ns = max(1, round(scale.shown_span * 1e9 / (2 * CHART_WIDTH)))
    positions: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for board, kind, column in database.fetch_rows(VOTE_COLUMNS_QUERY, column_ns):
        positions[board][kind].append(scale(column * column_ns / 1e9))
    return positions


def draw_lane_shading(run: Run, board: str, scale: AxisScale, y: float, row_height: float) -> Markup:
    parts = []
    for outage in _list_outages_in_view(run, scale):
        if board in outage.boards or outage.kind in BROKER_KINDS:
            start, end = scale(run.date_beginning(outage).at_ns / 1e9), scale(_outage_end_ns(run, outage, board) / 1e9)
            title, style = _name_outage(run, outage), _choose_shade_style(run, outage)
            shade = svg.rectangle(start, y + 1, end - start, row_height - 2, style, title)
            parts.append(svg.link_to_fault(outage.fault, shade))
    return Markup("").join(parts)


def _outage_end_ns(run: Run, outage: Outage, board: str) -> int:
    """When the fault was over for this board."""
    until_ns = run.date_end(outage).at_ns
    if outage.kind not in POWER_OFF_KINDS or outage.kind in FLICKER_KINDS:
        return until_ns
    return run.back_ns(board, outage.from_ns, until_ns)


def _draw_board_lane(
    run: Run,
    board: str,
    vote_names: Sequence[str],
    mark_positions: Mapping[str, list[float]],
    scale: AxisScale,
    y: float,
    row_height: float,
) -> Markup:
    middle_y = y + row_height / 2
    band_height = row_height * VOTE_BAND_FRACTION / max(2, len(vote_names))
    is_compact = row_height < 20
    parts = [
        svg.line(LEFT_GUTTER, y + row_height, CHART_WIDTH - RIGHT_MARGIN, y + row_height, "rule"),
        svg.text(LEFT_GUTTER - 10, middle_y + 4, board, "name small" if is_compact else "name", "end"),
        *(
            svg.vertical_marks(
                mark_positions.get(name, ()),
                y + row_height * 0.14 + band_height * index,
                band_height * 0.88,
                vote_css_class(vote_names, index),
            )
            for index, name in enumerate(vote_names)
        ),
        svg.dot_row(
            mark_positions.get("caught_up", ()), y + row_height * 0.77, 1.5 if is_compact else 2.2, "decision late"
        ),
        svg.dot_row(mark_positions.get(DECISION, ()), y + row_height * 0.77, 1.5 if is_compact else 2.2, "decision"),
    ]
    boot_times_ns = [boot.start.received_ns for boot in run.boots.get(board, ()) if boot.start is not None]
    for x in sorted({round(scale(at_ns / 1e9)) for at_ns in boot_times_ns}):
        parts.append(Markup('<path d="M{} {}v{}" class="boot"/>').format(x, y + 3, row_height - 6))
        parts.append(Markup('<path d="M{} {}l6 3.5 -6 3.5z" class="boot flag"/>').format(x, y + 3))
    return Markup("").join(parts)
