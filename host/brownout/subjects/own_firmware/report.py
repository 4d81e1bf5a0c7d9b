"""The report of a run with the user's own firmware: the faults, how the firmware behaved, and the conclusions.

Like the report of other runs, it reads a run's folder and its verdict. Must not judge.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...config.campaign.planner import Plan
from ...config.rig.file import Rig
from ...history.causes import ToldStep
from ...history.evidence_types import with_types
from ...history.folder import TRIALS_FOLDER, TRIALS_KEY, load_history
from ...history.stored_plan import StoredPlan
from ...history.verdict import CheckDocument, VerdictDocument
from ...output.report import convergence, incidents, page, svg, timelines
from ...output.report.outage_rows import fold_repeated_details
from ...output.report.time_format import format_back_after, format_duration
from ...output.report_part import LiveSection, ReportPart
from ...output.story import tell_story
from ...util.plurals import format_count
from .checks.uptime import POWER, sorted_board_events, under_test_config
from .checks.work_timeline import WorkTimeline, subtract_periods
from .excerpts import BoardOutputExcerpter
from .live_status import FirmwareStatus

FOLDER = Path(__file__).parent
LANE_HEIGHT = 30.0
LONG_RUN_LANE_HEIGHT = 46.0
DEAD_CONNECTION_HEIGHT = 3.0
MAX_FAULT_ROWS = 12  # up to this many faults get a row each
MAX_SHADED_FAULTS = 40  # shading more faults than this would cover the lanes
MAX_EXCERPTS = 50  # per check


class OwnFirmwareReport(ReportPart):
    def render_report(self, folder: Path, verdict: VerdictDocument) -> str | None:
        return render_outage_report(folder, verdict) if "provisions" in verdict else None

    def create_live_section(self, plan: StoredPlan) -> LiveSection:
        return FirmwareStatus(plan)

    def tell_actions(self, plan: Plan, rig: Rig, check: Mapping[str, object], until_s: float) -> list[ToldStep] | None:
        from .story import can_tell_actions, tell_actions  # it needs the simulator, which a report does not

        return tell_actions(plan, rig, until_s) if can_tell_actions(plan, rig, check) else None


SUBJECT = OwnFirmwareReport


def render_outage_report(folder: Path, verdict: VerdictDocument) -> str:
    """Returns the page. verdict: the contents of verdict.json."""
    run = Run(load_history(folder))
    checks = page.check_table_rows(_strip_crash_traces(verdict), run.history)
    outage_rows = fold_repeated_details(verdict.get("outages", ()))
    outages = [{**row, "back_after": format_back_after(row)} for row in outage_rows]
    if TRIALS_KEY in run.history.manifest:
        return page.render_run_page(
            FOLDER / "outage_trials.html",
            run,
            folder,
            verdict,
            checks,
            stopped="",
            outages=outages,
            facts=_run_metadata(run),
        )
    checks_by_name = {check["name"]: check for check in checks}
    groups = _group_findings_by_check(run, checks)
    is_long_run = len(run.outages) > MAX_SHADED_FAULTS
    fault_chart = timelines.faults_chart(run) if len(run.outages) <= MAX_FAULT_ROWS else None
    return page.render_run_page(
        FOLDER / "outage.html",
        run,
        folder,
        verdict,
        checks,
        stopped=_describe_early_stop(run),
        outages=outages,
        trial_kind=under_test_config(run).only,
        is_in_run=under_test_config(run).is_trial and folder.absolute().parent.name == TRIALS_FOLDER,
        bug=page.build_story_context(tell_story(verdict, run.history), folder),
        is_night=is_long_run,
        has_dead_connection=any(WorkTimeline(run, board).dead_connections for board in run.boards),
        bound_s=under_test_config(run).back_within_s,
        strip=incidents.headline_metrics(checks, verdict["metrics"].get("faults", ())),
        groups=groups,
        headlines=[{**check, "detail": _check_headline(check)} for check in checks],
        counted=incidents.format_finding_count,
        lasted=format_duration,
        drawings={
            "faults": fault_chart,
            "lanes": _board_lanes_chart(run, groups, is_long_run),
            "lag": convergence.lag_chart(run),
        },
        **_describe_convergence(run, verdict),
        by_fault=checks_by_name.get("comes back", {}).get("metrics", {}).get("by_fault", {}),
        by_moment=checks_by_name.get("remembers", {}).get("metrics", {}).get("by_moment", ()),
        facts=_run_metadata(run),
    )


def _describe_convergence(run: Run, verdict: VerdictDocument) -> dict[str, Any]:
    """The figures of boards that share a state or serve clients, in the words and the table that all replicas have."""
    metrics = verdict["metrics"]
    columns = ["median spread", "store catch-up"] if run.store is not None else []
    columns += ["log downtime"] if run.subject.has_clients else []
    if not columns or "faults" not in metrics:
        return {"spread": "", "fault_figures": None}
    return {
        "spread": convergence.describe_convergence(metrics["overall"]),
        "fault_figures": convergence.fault_table(metrics["faults"], ("lasted", *columns)),
        "figures_heading": "How soon the boards agree" if run.store is not None else "How long clients waited",
        "marks_note": convergence.MARKS_NOTE,
    }


def _check_headline(check: Mapping[str, Any]) -> str:
    """Describes a check by its earliest finding, to match the list below; the verdict names the first board's."""
    findings = incidents.list_findings(check)
    return (
        f"{findings[0]['detail']} ({incidents.format_finding_count(len(findings))} in total)"
        if len(findings) > 1
        else str(check["detail"])
    )


def _describe_early_stop(run: Run) -> str:
    """Says how far a stopped run got, in faults rather than seconds, since faults wait for boards to recover."""
    if (run.finished and not run.manifest.not_begun) or run.never_began:
        return page.describe_early_stop(run)
    return f"It ended after {len(run.outages)} of {format_count(len(run.history.plan['faults']), 'fault')}."


def _strip_crash_traces(verdict: VerdictDocument) -> VerdictDocument:
    """Returns the verdict without the console output around crashes, which the page shows below each finding."""
    checks: list[CheckDocument] = [
        {
            **check,
            "evidence": with_types(
                {key: value for key, value in entry.items() if key != "trace"} for entry in check["evidence"]
            ),
        }
        for check in verdict["checks"]
    ]
    return {**verdict, "checks": checks}


def _group_findings_by_check(run: Run, checks: Sequence[Mapping[str, Any]]) -> dict[str, list[dict[str, Any]]]:
    """Maps each check to its groups of similar findings. Each finding gets an anchor and its board's output."""
    board_output = cache(lambda board: BoardOutputExcerpter(run, board))
    shown_last_lines: set[str] = set()  # last words already shown for an earlier check
    groups = {}
    for check_index, check in enumerate(checks):
        findings = incidents.list_findings(check)
        for index, finding in enumerate(findings):
            finding |= {"id": f"incident-{check_index}-{index}", "rows": [], "last_words": "", "crashed": False}
            if finding["board"] in run.boards and finding["times_s"]:
                finding |= board_output(finding["board"]).excerpt_around(check["name"], finding["times_s"])
        for finding in findings:
            finding["is_told"] = finding["last_words"] in shown_last_lines
        shown_last_lines |= {finding["last_words"] for finding in findings} - {""}
        groups[check["name"]] = incidents.group_similar_findings(findings, run.boards)
        group_leader_ids = {group["findings"][0]["id"] for group in groups[check["name"]][:MAX_EXCERPTS]}
        for finding in findings[MAX_EXCERPTS:]:
            finding["rows"] = finding["rows"] if finding["id"] in group_leader_ids else []
    return groups


def _run_metadata(run: Run) -> list[tuple[str, str]]:
    """The metadata that identifies the run, and the campaign's description of the firmware."""
    firmware_spec = under_test_config(run)
    boards_by_health_check: dict[str, list[str]] = {}
    for board in run.boards:
        kind, text = firmware_spec.health_checks(board)["works"]
        boards_by_health_check.setdefault(f"{kind} {text.replace(board, '{board}')}", []).append(board)
    description = "; ".join(
        health_check if len(boards_by_health_check) == 1 else f"{health_check} ({', '.join(boards)})"
        for health_check, boards in boards_by_health_check.items()
    )
    common_rows = [row for row in page.run_metadata(run) if row[0] != "Boards"]
    return [
        *common_rows,
        ("Boards", ", ".join(run.boards)),
        ("Health signal", f"{description}, at least every {firmware_spec.every_s:g} s"),
        ("Limits", _describe_limits(run)),
        *([("Program", ", ".join(firmware_spec.all_programs))] if firmware_spec.program else []),
    ]


def _describe_limits(run: Run) -> str:
    """The time to recover begins only after the time to notice a dead connection, so that is named first."""
    firmware_spec, limits = under_test_config(run), []
    if firmware_spec.notice_within_s:
        limits.append(f"{firmware_spec.notice_within_s:g} s to notice a dead connection (notice_within_s)")
    elif any(WorkTimeline(run, board).dead_connections for board in run.boards):
        limits.append("up to two keep-alive periods to notice a dead connection (notice_within_s is not set)")
    limits.append(f"{firmware_spec.back_within_s:g} s to recover")
    limits.append(f"{firmware_spec.attempts_per_s} connection attempts per second")
    return ", ".join(limits)


def _board_lanes_chart(run: Run, groups: Mapping[str, Sequence[Mapping[str, Any]]], is_long_run: bool) -> Markup:
    """Draws a lane per board, with a ring that links to each of its findings."""
    scale = timelines.run_time_scale(run)
    top, lane_height = 6.0, LONG_RUN_LANE_HEIGHT if is_long_run else LANE_HEIGHT
    bottom = top + lane_height * len(run.boards)
    findings = [
        (name, finding)
        for name in groups
        for group in groups[name]
        for finding in group["findings"]
        if finding["times_s"]
    ]
    parts = [svg.time_axis(scale, top, bottom)]
    for index, board in enumerate(run.boards):
        y = top + lane_height * index
        parts += [
            *(_draw_recovery_stems if is_long_run else _draw_board_activity)(run, board, scale, y),
            svg.line(svg.LEFT_GUTTER, y + lane_height, svg.CHART_WIDTH - svg.RIGHT_MARGIN, y + lane_height, "rule"),
            svg.text(svg.LEFT_GUTTER - 10, y + lane_height / 2 + 4, board, "name", "end"),
        ]
        ring_template = Markup(
            '<a href="#{}"><circle cx="{}" cy="{}" r="7" class="ring"><title>{}: {}</title></circle></a>'
        )
        for name, finding in findings:
            if finding["board"] == board:
                x = scale(finding["times_s"][-1] + run.zero_ns / 1e9)
                parts.append(ring_template.format(finding["id"], x, y + lane_height / 2, name, finding["detail"]))
    return svg.chart(bottom + 24, "One lane per board: its outages, and when it worked again", parts, role="group")


def _draw_board_activity(run: Run, board: str, scale: svg.AxisScale, y: float) -> Iterator[Markup]:
    """Draws signs of work and boots, shaded while the board had no power or no network."""
    timeline = WorkTimeline(run, board)
    network_outages = subtract_periods(timeline.network_outages, timeline.dead_connections)
    for periods, words, style, height in (
        (timeline.power_cuts, "without power", "shade power", LANE_HEIGHT - 2),
        (network_outages, "without network", "shade link", LANE_HEIGHT - 2),
        (timeline.dead_connections, "may hold a dead connection", "bar link", DEAD_CONNECTION_HEIGHT),
    ):
        for period in (period for period in periods if period.until_ns > period.from_ns):
            from_s, until_s = period.from_ns / 1e9, period.until_ns / 1e9
            title = f"{board} {words} from {scale.name_moment(from_s)} to {scale.name_moment(until_s)}"
            left_x, top_y = scale(from_s), y + LANE_HEIGHT - 1 - height
            yield svg.rectangle(left_x, top_y, scale(until_s) - left_x, height, style, title)
    working_positions, boot_positions = (
        [scale(event.received_ns / 1e9) for event in sorted_board_events(run, board, kind)]
        for kind in ("works", "boot")
    )
    yield svg.dot_row(working_positions, y + LANE_HEIGHT * 0.6, 2.2, "decision")
    yield svg.vertical_marks(boot_positions, y + 3, LANE_HEIGHT - 6, "boot")


def _draw_recovery_stems(run: Run, board: str, scale: svg.AxisScale, y: float) -> Iterator[Markup]:
    """Draws a stem per outage, whose height is the board's recovery time as a share of the allowed time."""
    recovery_limit_s = under_test_config(run).back_within_s
    stems: dict[str, list[str]] = {"link": [], "power": [], "late": []}
    for recovery in WorkTimeline(run, board).find_recoveries():
        style = "late" if recovery.has_failed else "power" if recovery.cause == POWER else "link"
        if recovery.is_conclusive:
            height = 3 + (LONG_RUN_LANE_HEIGHT - 8) * min(1.0, recovery.duration_s / recovery_limit_s)
            stems[style].append(f"M{scale(recovery.restored_ns / 1e9):g} {y + LONG_RUN_LANE_HEIGHT:g}v-{height:.1f}")
    for style, paths in stems.items():
        if paths:
            yield Markup('<path d="{}" class="stem {}"/>').format("".join(paths), style)
