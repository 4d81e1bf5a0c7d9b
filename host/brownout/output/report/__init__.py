"""Writes a run's report: one `report.html` that opens offline, verdict and evidence first.

Reads a run's folder and its verdict, and runs the checks only if there is no verdict yet. The page embeds everything it
needs (drawings, events, style, scripts), fetches nothing, and has tables with the data that its drawings show.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from ...checkers.analysis.service.latency import VOTE_DELAY_NAMES
from ...history.folder import REPORT, read_manifest_and_plan
from ...history.gc_tuning import disable_gc
from ...history.verdict import VerdictDocument
from ...measuring.comparing.stored_metrics import keep_run_metrics
from ...measuring.metrics import energy
from ...measuring.metrics.run_database import RunDatabase
from ...measuring.metrics.run_metrics import compute_samples_and_analysis
from ...protocols.registry import filter_protocols
from ...subject_table import find_subject
from ...util.atomic_write import write_text
from ...verdicts import build_metrics, load_verdict
from ...verdicts.streaming.stored import is_long_run, load_current_verdict
from ..report_part import ReportPart
from ..story import tell_story
from . import convergence, curves, diagram, long_run, page, rate_chart, timelines, transcript
from .fault_csv import write_fault_csv
from .templates import TEMPLATE_FOLDER

__all__ = ["write_report"]


@disable_gc()
def write_report(folder: Path) -> Path:
    """Writes `report.html` to the folder of a complete or interrupted run, and returns its path."""
    path = folder / REPORT
    if is_long_run(folder):
        write_text(path, long_run.render_long_run_report(folder, load_current_verdict(folder)))
        return path
    verdict = load_verdict(folder)
    _manifest, plan = read_manifest_and_plan(folder)
    if (own_page := ReportPart.of(find_subject(plan)).render_report(folder, verdict)) is not None:
        write_text(path, own_page)
        return path
    with RunDatabase(folder) as database:
        write_text(path, _render_run_report(database, verdict, folder))
    return path


def _render_run_report(database: RunDatabase, verdict: VerdictDocument, folder: Path) -> str:
    run, figures = database.run, database.figures
    verdict = {**verdict, "metrics": build_metrics(figures)}  # those of an earlier release may be wrong
    checks, story = page.check_table_rows(verdict, run.history), tell_story(verdict, run.history, folder)
    evidence = page.failed_check_evidence(checks)
    metric_samples, analysis = compute_samples_and_analysis(database)
    write_fault_csv(folder, run, analysis["faults"])
    if run.finished:
        keep_run_metrics(folder, figures, analysis["traffic"], verdict["metrics"].get("costs"))
    latencies, delays = curves.latency_samples(figures), curves.message_delay_samples(metric_samples)
    violation_times = page.first_violation_times(checks)
    charts = {
        "operations": rate_chart.operations_chart(run),
        "waits": timelines.latency_chart(run),
        "faults": timelines.faults_chart(run, violation_times),
        "lanes": timelines.board_lanes_chart(
            database, [step.entry for step in story.steps if step.is_offence] if story else []
        ),
        "current": curves.electric_current_chart(run, energy.read_power_samples(database)),
        "convergence": curves.convergence_chart(figures),
        "lag": convergence.lag_chart(figures.run),
        "rounds": curves.gossip_rounds_chart(analysis["rumours"]),
        "latency": curves.cdf_chart(latencies, "Cumulative distribution of decision and operation latencies"),
        "delays": curves.cdf_chart(delays, "Cumulative distribution of message delays"),
        "detection": curves.failure_detection_chart(
            metric_samples["first_suspicion_ms"], analysis["detection"]["expected_ms"]
        ),
        "traffic": curves.traffic_chart(analysis["traffic"]),
    }
    if not run.history.events:
        charts = dict.fromkeys(charts)
    diagram_data = {
        **diagram.build_diagram_data(database, evidence, proof=story.proof if story else ()),
        "transcript": transcript.build_transcript_data(folder, run, verdict),
    }
    boards = page.board_rows(database)
    decided_height_count = database.fetch_rows("SELECT count(DISTINCT height) FROM votes WHERE step = 'decision'")[0][0]
    metrics = verdict.get("metrics", {})
    return page.render_run_page(
        TEMPLATE_FOLDER / "page.html",
        run,
        folder,
        verdict,
        checks,
        decided_height_count,
        metrics["faults"],
        diagram=_diagram_context(diagram_data),
        stopped=page.describe_early_stop(run),
        facts=page.run_metadata(run),
        boards=boards,
        protocols=run.protocols,
        suspects=bool(filter_protocols(lambda row: row.acts_as == "membership", run.protocols)),
        votes=timelines.reported_vote_names(database),
        vote_style=timelines.vote_css_class,
        decides=any(row["decisions"] for row in boards),
        learns=bool(database.fetch_rows("SELECT 1 FROM votes WHERE caught_up LIMIT 1")),
        gateway=page.gateway_command_summary(run),
        suspicions=page.sample_rows(figures, ["first_suspicion_ms"]),
        vote_delays=page.sample_rows(figures, VOTE_DELAY_NAMES),
        spreads=page.gossip_spread_rows(verdict),
        latencies=page.latency_rows(verdict),
        anomalies=metrics.get("anomalies", {}),
        failover=metrics.get("failover", {}),
        reroutes=metrics.get("reroutes", {}),
        measured=analysis,
        convergence=convergence.describe_convergence(figures.overall),
        kind_spreads=convergence.describe_kind_spreads(metrics),
        kind_table=convergence.fault_kind_table(analysis["faults"]),
        fault_table=convergence.fault_table(analysis["faults"]),
        period_table=convergence.period_table(figures.overall, analysis["faults"]),
        marks_note=convergence.MARKS_NOTE,
        lag_legend=[(style, name) for style, name, _ in convergence.lag_lines(figures.run)],
        legend=curves.legend_entries(latencies),
        delay_legend=curves.legend_entries(delays),
        operations=page.operation_outcome_rows(run),
        counters=page.board_counter_rows(folder),
        drawings=charts,
        **long_run.build_long_run_context(folder, run, verdict, story),
    )


def _diagram_context(diagram_data: dict[str, Any]) -> dict[str, Any]:
    """Returns the diagram's packed data, and the details about it that the page's text needs."""
    transcript_data = diagram_data["transcript"]
    groups = [name for name in (*diagram.EVENT_GROUPS, "other") if name in diagram_data["groups"]]
    return {
        "packed": diagram.pack_for_embedding(diagram_data),
        "one_in": diagram_data["one_in"],
        "count": diagram_data["count"],
        "proofs": len(diagram_data["evidence"]),
        "groups": list(dict.fromkeys(["messages", "clients", "steps", *groups])) if transcript_data else groups,
        "lines": transcript_data
        and {
            "shown": len(transcript_data["rows"]),
            "count": transcript_data["count"],
            "fails": transcript_data["failing"] >= 0,
        },
    }
