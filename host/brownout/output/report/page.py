"""Builds the rows and texts of the report's tables. `timelines.py` draws the charts; `page.html` is the layout."""

from __future__ import annotations

import math
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.first_violation import violation_time_s
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.distribution import summarise_durations
from ...execution.recording import rerun_command
from ...history.failed_test import read_failed_test
from ...history.in_progress import is_run_in_progress
from ...history.types import History, check_status
from ...history.verdict import VerdictDocument
from ...measuring.degradation.slow_cases import MAX_FAULTS_IN_ORDER
from ...measuring.metrics.fault_summary import FaultRow
from ...measuring.metrics.figures import RunFigures
from ...measuring.metrics.run_database import RunDatabase
from ...measuring.metrics.tables import BOARD_METRIC_NAMES, board_metrics, count_events_by_board
from ...util.plurals import format_count
from ..report_part import ReportPart
from ..story import Story
from ..story.clock import RunClock
from ..story.commands import advise_on_violation, list_next_commands, suggest_remedy
from ..story.steps import select_steps
from . import convergence, evidence, outage_text, picture, templates, timelines
from .consoles import console_excerpts
from .cost_text import describe_degradations, describe_spending
from .fault_sections import create_fault_linker, list_fault_sections
from .mishaps import describe_judged_share, mishap_table
from .narrative import describe_further_round, describe_run

VERDICT_ORDER = {"invalid": 0, "unknown": 1, "valid": 2}
VERDICT_SENTENCES = {
    "valid": "Every check that had something to test passed, and the record is complete.",
    "invalid": "A guarantee was violated.",
    "unknown": "No violation was found, but the record is too incomplete to rule one out.",
}
MOCK_BENCH_SENTENCE = " This bench is a mock, so its metrics are not those of real boards."
# The next height of each boot; the SQL equivalent of `implied_next_height` in checkers/analysis/run/run.py.
NEXT_HEIGHTS_QUERY = """
SELECT board, boot, max(CASE WHEN kind = 'boot' OR kind LIKE '%standing' THEN CAST(fields->>'next_height' AS BIGINT)
    WHEN kind LIKE '%decided' THEN CAST(fields->>'height' AS BIGINT) + 1
    WHEN kind LIKE '%caught_up' THEN CAST(fields->>'next' AS BIGINT)
    ELSE CAST(fields->>'height' AS BIGINT) END)
FROM events WHERE kind IN ('boot', 'prevoted', 'precommitted') OR kind LIKE '%standing' OR kind LIKE '%decided'
    OR kind LIKE '%caught_up' GROUP BY ALL
"""
VOTE_COUNTS_QUERY = """
SELECT board, count(*) FILTER (step NOT IN ('proposal', 'decision')), count(*) FILTER (step = 'decision') FROM votes
GROUP BY board
"""
HASH_PREFIX_LENGTH = 16
MAX_EVIDENCE_ROWS = 24


def render_run_page(
    template: Path,
    run: Run,
    folder: Path,
    verdict: VerdictDocument,
    checks: Sequence[Mapping[str, Any]],
    decided_height_count: int = 0,
    fault_metrics: Sequence[FaultRow] = (),
    **context: Any,
) -> str:
    """Renders a page about one run. context: this template's values, in addition to the common ones."""
    faults = list_fault_sections(run, fault_metrics)
    clock = RunClock.for_run(run.history.manifest, run.history.plan)
    environment = templates.create_environment([template.parent, templates.TEMPLATE_FOLDER])
    environment.filters |= {
        "seconds": lambda at_ns: "–" if at_ns is None else clock.format(run.since_s(at_ns), 2),
        "moment": clock.format,
        "remedy": suggest_remedy,
        "advice": advise_on_violation,
        "restate_moments": clock.restate_moments,
        "link_faults": create_fault_linker(fault["id"] for fault in faults),
        "brief": format_value_briefly,
        "statistic": convergence.format_statistic,
    }
    costs = verdict.get("metrics", {}).get("costs")
    summary = describe_verdict(verdict, run.manifest.expects, faults)
    return environment.get_template(template.name).render(
        folder=shlex.quote(str(folder.absolute())),  # absolute, since the reader's working directory is unknown
        again=rerun_command.command_for_run(folder),
        manifest=run.history.manifest,
        failed_test=read_failed_test(folder),
        verdict=verdict,
        checks=checks,
        outage_sentences=map(clock.restate_moments, outage_text.list_outage_sentences(verdict.get("metrics", {}))),
        further_round=describe_further_round(faults),
        decay_remarks=describe_degradations(verdict),
        spending=describe_spending(costs),
        summary=summary + MOCK_BENCH_SENTENCE * run.manifest.is_mock_bench,
        story=describe_run(run, faults, decided_height_count, verdict.get("coverage", {})),
        consoles=console_excerpts(run, failed_check_evidence(checks), folder),
        judged_text=describe_judged_share(verdict),
        mishap_table=mishap_table(verdict),
        subject_sections=ReportPart.of(run.subject).list_report_sections(run),
        faults=faults,
        clock=clock,
        shades={timelines.fault_css_class(fault["kind"]) for fault in faults},
        **context,
    )


def build_story_context(story: Story | None, folder: Path) -> dict[str, Any] | None:
    """For the macro `first_violation` of story.html."""
    if story is None:
        return None
    folder = folder / story.subfolder
    has_many_faults = story.has_all_faults or any(step.is_aside for step in story.steps)
    steps = select_steps(story.steps, picture.MAX_CAUSAL_STEPS if has_many_faults else picture.MAX_STEPS)
    if story.is_shrunk:  # each of them is needed
        steps = list(story.steps)
    place = "left out" if story.has_all_faults else "in the evidence"
    legend = [f"{format_count(len(story.steps) - len(steps), 'more step is', 'more steps are')} {place}"] * (
        len(steps) < len(story.steps)
    )
    legend += [", ".join(f"{name} is {value}" for value, name in story.names.hashes.items())] * bool(story.names.hashes)
    legend += ["T1, T2 and so on are logical stamps, the oldest first"] * bool(story.names.stamps)
    commands = list_next_commands(story, folder.absolute())
    if again := rerun_command.command_for_run(folder, outage=story.outage):
        commands["run again"] = again
    return {
        "story": story,
        "steps": steps,
        "picture": picture.draw_story(story, steps),
        "legend": "".join(f"{sentence}. " for sentence in legend).strip(),
        "commands": commands,
    }


def failed_check_evidence(checks: Sequence[Mapping[str, Any]]) -> list[Any]:
    """The evidence of all checks that are not valid."""
    return [entry for check in checks if check["verdict"] != "valid" for entry in check["evidence"]]


def format_value_briefly(value: Any) -> str:
    """Formats a value briefly for a table of evidence; None becomes `null`."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, float):
        return f"{value:g}" if abs(value) < 1e15 else str(value)
    if isinstance(value, Mapping):
        return ", ".join(f"{name}: {format_value_briefly(part)}" for name, part in value.items()) or "–"
    if isinstance(value, list | tuple):
        return ", ".join(format_value_briefly(part) for part in value) or "–"
    return str(value)


def describe_verdict(
    verdict: VerdictDocument, expected_failures: Sequence[str] = (), faults: Sequence[Mapping[str, Any]] = ()
) -> str:
    """The verdict as a sentence. faults: the result of `timelines.fault_rows`."""
    sentence = VERDICT_SENTENCES.get(str(verdict.get("verdict")), "")
    if verdict.get("verdict") == "valid" and describe_judged_share(verdict):
        sentence = "Every check that had something to test passed, in the part of the run that could be judged."
    not_valid = [check for check in verdict.get("checks", ()) if check["verdict"] != "valid"]
    if [check["name"] for check in not_valid] == ["faults"]:
        proven_count, planned_count = (not_valid[0].get("metrics", {}).get(name, 0) for name in ("proven", "planned"))
        further_faults = [fault for fault in faults if fault["is_further"]]
        planned_count -= len(further_faults)
        proven_count -= sum(not fault["unproven"] for fault in further_faults)
        if MAX_FAULTS_IN_ORDER < proven_count < planned_count:
            sentence = (
                f"Every check of the boards passed, but only {proven_count} of {planned_count} faults are proven."
            )
    if "micropython" in verdict:
        sentence += f" The boards imitated MicroPython {verdict['micropython']}."
    if not expected_failures:
        return sentence
    failed_names = {check["name"] for check in verdict.get("checks", ()) if check["verdict"] == "invalid"}
    outcome = "which happened" if set(expected_failures) <= failed_names else "which did not happen"
    return (
        f"{sentence} This campaign exceeds the protocol's limits and expects {', '.join(expected_failures)} to fail,"
        f" {outcome}."
    )


def describe_early_stop(run: Run) -> str:
    """Says how far a run got before it was stopped; empty if it finished."""
    if run.finished:
        return ""
    planned_s = run.plan.duration_s
    if run.never_began:
        return "The campaign never started, so there is nothing to show or check."
    if is_run_in_progress(run.history.manifest):
        return f"The run is still going; this page has the first {run.moment(run.ended_ns, 0)} of {planned_s:g} s."
    return f"It ended after {max(0.0, run.since_s(run.ended_ns)):.1f} of {planned_s:g} s; the rest did not run."


def first_violation_times(checks: Sequence[Mapping[str, Any]]) -> list[tuple[str, float]]:
    """Returns (check, campaign time in seconds) for the first violation of each check."""
    violated = sorted((check for check in checks if check["verdict"] == "invalid"), key=violation_time_s)
    return [(check["name"], violation_time_s(check)) for check in violated if violation_time_s(check) < math.inf]


def check_table_rows(verdict: VerdictDocument, history: History | None = None) -> list[dict[str, Any]]:
    """Returns the checks, worst verdict first and then by time of violation, with their evidence formatted.

    history: has the names of the boards, and the clock.
    """
    board_names = history.board_names() if history else {}
    clock = RunClock.for_run(history.manifest, history.plan) if history else RunClock()
    rows = []
    for check in verdict.get("checks", ()):
        entries = list(check.get("evidence", ()))
        rows.append(
            {
                **check,
                "detail": clock.restate_moments(str(check["detail"])),
                "status": check_status(check),
                "evidence": entries,
                "shown": [
                    evidence.evidence_table_row(entry, board_names, clock) for entry in entries[:MAX_EVIDENCE_ROWS]
                ],
                "more": max(0, len(entries) - MAX_EVIDENCE_ROWS),
            }
        )
    return sorted(rows, key=lambda row: (VERDICT_ORDER.get(row["status"], 3), violation_time_s(row)))


def run_metadata(run: Run) -> list[tuple[str, str]]:
    """The metadata that identifies the run."""
    manifest = run.manifest
    broker = manifest.broker
    gateway_metadata = manifest.gateway
    duration = run.moment(run.ended_ns)
    if run.outages:
        clock = RunClock.for_run(run.history.manifest, run.history.plan)
        duration += f", last fault healed at {clock.format(run.since_s(run.timeline.last_recovery.at_ns), 1)}"
    rows = [
        ("Campaign", manifest.campaign),
        ("Seed", manifest.seed),
        ("Kind of rig", "mock bench: its boards are virtual" if manifest.is_mock_bench else manifest.rung),
        ("Rig", manifest.rig),
        ("Pace", _describe_sim_pace(manifest.sim) if manifest.rung == "sim" and manifest.sim else ""),
        ("Started", manifest.started_utc),
        ("Duration", duration),
        ("Time 0", _describe_time_zero(run)),
        (
            "Boards",
            f"{format_count(len(run.voters), 'voter')}, {format_count(len(run.boards) - len(run.voters), 'learner')}",
        ),
        ("Broker", " ".join(str(part) for part in (broker.get("kind"), broker.get("version")) if part)),
        ("Gateway", _describe_gateway_transport(gateway_metadata.get("transport"))),
        ("Brownout", manifest.brownout_version),
    ]
    return [(name, str(value)) for name, value in rows if value not in (None, "")]


def _describe_sim_pace(sim: Mapping[str, Any]) -> str:
    times = f"boards boot in {sim['boot_ms'] / 1000:g} s and join in {sim['connect_ms'] / 1000:g} s"
    board = sim.get("pace_of")
    return f"{board}: {times}" if board else f"{times}; `pace_of` in [sim] selects the times of a real board"


def _describe_time_zero(run: Run) -> str:
    """Says how the record's times differ from the page's, if they do."""
    if run.zero_ns < 5_000_000:
        return ""
    return (
        "when the boards were up and the campaign began; timestamps in the run's files count nanoseconds from"
        f" {run.zero_ns / 1e9:.3f} s earlier"
    )


def _describe_gateway_transport(transport: Any) -> str:
    if transport == "ssh":
        return "Fabric, over SSH"
    return "invoke, on this machine" if transport == "local" else str(transport or "")


def board_rows(database: RunDatabase) -> list[dict[str, Any]]:
    """One row per board: what its last boot event reported, next to what was flashed."""
    run = database.run
    next_heights = {(board, boot): height for board, boot, height in database.fetch_rows(NEXT_HEIGHTS_QUERY)}
    vote_counts = {board: counts for board, *counts in database.fetch_rows(VOTE_COUNTS_QUERY)}
    manifest_entries = {entry["name"]: entry for entry in run.manifest.boards if "name" in entry}
    flashed_hashes = run.manifest.firmware_flashed.get("files") or {}
    flashed_hashes_by_board = run.manifest.firmware_flashed.get("boards") or {}  # only those that got other files
    rows = []
    for name in run.boards:
        boots = run.boots.get(name, [])
        boot_event = next((boot.start for boot in reversed(boots) if boot.start is not None), None)
        entry = manifest_entries.get(name, {})
        reported_hashes = dict(entry.get("files") or {})
        for boot in boots:
            reported_hashes.update(
                {event.fields["name"]: event.fields["hash"] for event in boot.events if event.kind == "file"}
            )
        rows.append(
            {
                "name": name,
                "role": f"voter, weight {run.weights[name]}" if run.weights[name] else "learner",
                "mesh": entry.get("mesh", ""),
                "implementation": boot_event.fields["implementation"]
                if boot_event
                else entry.get("implementation", "–"),
                "version": boot_event.fields["version"] if boot_event else entry.get("version", "–"),
                "firmware": (boot_event.fields["firmware"] if boot_event else entry.get("firmware")) or "–",
                "files": _describe_file_match(reported_hashes, flashed_hashes_by_board.get(name) or flashed_hashes),
                "boots": len(boots),
                "next_height": next_heights.get((name, boots[-1].number), 0) if boots else 0,
                "votes": vote_counts.get(name, (0, 0))[0],
                "decisions": vote_counts.get(name, (0, 0))[1],
                "live": not run.is_dark_at_end(name) and bool(boots),
            }
        )
    return rows


def _describe_file_match(reported: Mapping[str, Any], flashed: Mapping[str, Any]) -> str:
    """Says whether the files that the board reports match those that were flashed."""
    if not reported:
        return "not reported"
    if not flashed:
        return format_count(len(reported), "file")
    matching = [
        name
        for name, value in flashed.items()
        if str(reported.get(name, ""))[:HASH_PREFIX_LENGTH] == str(value)[:HASH_PREFIX_LENGTH]
    ]
    if len(matching) == len(flashed):
        return f"all {len(flashed)} as flashed"
    return f"{len(matching)} of {len(flashed)} as flashed"


def gateway_command_summary(run: Run) -> dict[str, Any]:
    """What ran on the gateway: counts by command, and the commands themselves."""
    gateway_metadata = run.manifest.gateway
    rows = []
    counts: Counter[str] = Counter()
    for command in gateway_metadata.get("commands", ()):
        argv = [str(part) for part in command.get("argv", ())]
        short_argv = [Path(argv[0]).name, *argv[1:]] if argv else []
        counts[" ".join(short_argv[1:3] or short_argv)] += 1
        rows.append({"command": " ".join(short_argv), "ms": command.get("ms"), "exit_code": command.get("exit_code")})
    return {
        "transport": _describe_gateway_transport(gateway_metadata.get("transport")),
        "fabric": gateway_metadata.get("transport") == "ssh",
        "counts": counts.most_common(),
        "commands": rows,
    }


def operation_outcome_rows(run: Run) -> list[dict[str, Any]]:
    """Counts the outcomes of each kind of operation."""
    counts_by_operation: dict[str, Counter[str]] = {}
    for operation in run.history.operations:
        outcome = "mismatch" if operation.status == "mismatch" else str(operation.outcome)
        counts_by_operation.setdefault(operation.operation, Counter())[outcome] += 1
    return [
        {
            "name": name,
            "ok": counts["ok"],
            "mismatch": counts["mismatch"],
            "fail": counts["fail"],
            "info": counts["info"],
        }
        for name, counts in sorted(counts_by_operation.items())
    ]


def gossip_spread_rows(verdict: VerdictDocument) -> list[tuple[str, Mapping[str, Any]]]:
    metrics = verdict.get("metrics", {})
    rows = (
        ("half of the boards", metrics.get("gossip_ms_to_half", {})),
        ("90 % of the boards", metrics.get("gossip_ms_to_nine_tenths", {})),
        ("all boards", metrics.get("overall", {}).get("spread_ms", {})),
    )
    return [(name, summary) for name, summary in rows if summary.get("count")]


def sample_rows(figures: RunFigures, names: Sequence[str]) -> list[tuple[str, Mapping[str, Any]]]:
    """(readable name, distribution) for those of these metrics that have values."""
    return [
        (convergence.name_figure(name), summarise_durations(figures.samples[name]))
        for name in names
        if figures.samples[name]
    ]


def latency_rows(verdict: VerdictDocument) -> list[tuple[str, Mapping[str, Any]]]:
    metrics = verdict.get("metrics", {})
    rows = [
        ("proposal to decision, on the proposer's own clock", metrics.get("decision_ms_on_the_proposers_clock", {})),
        ("proposal until all running voters had decided", metrics.get("decision_ms_until_all_voters", {})),
        *((f"client's {name}", statistics) for name, statistics in metrics.get("operation_ms", {}).items()),
        ("until all nodes held a value", metrics.get("nodes", {}).get("stable_latency_ms", {})),
    ]
    return [(name, statistics) for name, statistics in rows if statistics.get("count")]


def board_counter_rows(folder: Path) -> list[dict[str, Any]]:
    """One row per board: its own counters, and the number of its events in the record."""
    counters = board_metrics(folder)
    event_counts: dict[str, int] = {}
    for board, _, count in count_events_by_board(folder):
        event_counts[board] = event_counts.get(board, 0) + count
    empty_counters = dict.fromkeys(BOARD_METRIC_NAMES)
    return [
        {"board": board, "events": event_counts[board], **empty_counters, **counters.get(board, {})}
        for board in event_counts
    ]
