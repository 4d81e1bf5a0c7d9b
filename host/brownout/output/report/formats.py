"""Formats a run's results as JSON, Markdown, JUnit XML or for GitHub. Runs the checks only if there is no verdict."""

from __future__ import annotations

import json
import os
import re
import xml.etree.ElementTree as ElementTree
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ...config.campaign.record_size import fits_in_memory
from ...execution.recording import rerun_command
from ...history.documents import read_manifest
from ...history.failed_test import read_failed_test
from ...history.folder import REPORT, count_events
from ...history.runs import describe_first_finding
from ...history.types import NOT_TESTED, check_status
from ...history.verdict import LEFT_STEPS_KEY, OutageRow, VerdictDocument
from ...measuring.metrics.run_database import RunDatabase
from ...measuring.metrics.run_metrics import analyse_run, outline_analysis
from ...verdicts import build_metrics, load_verdict
from ...verdicts.streaming.stored import is_long_run, load_current_verdict
from ..story import Story, read_story
from . import convergence, evidence
from .cost_text import describe_degradations, describe_spending
from .mishaps import describe_judged_share, mishap_table
from .outage_rows import fold_repeated_details
from .page import MAX_EVIDENCE_ROWS
from .time_format import format_back_after

# The columns of Markdown tables, as key -> header. The first two are for runs with sites.
BROKER_FAULT_COLUMNS = {
    "fault": "Fault",
    "kind": "Kind",
    "where": "Where",
    "lasted_ms": "Lasted",
    "rerouted": "Boards rerouted",
    "longest_gap_ms": "Their longest gap",
    "decision_gap_ms": "Longest without a decision",
    "answer_gap_ms": "Longest without an answer",
}
ROUTE_CHANGE_COLUMNS = {
    "board": "Board",
    "at_s": "At",
    "from": "From",
    "to": "To",
    "gap_ms": "Gap reported by the board",
    "fault": "Fault",
    "heard_ms": "From the fault",
}
ANOMALY_COLUMNS = {"kind": "Anomaly", "board": "Board", "at_s": "At", "detail": "What"}
EVIDENCE_KEYS = ("who", "what", "at", "where", "rest")
EVIDENCE_HEADER = ("Board", "Step", "At", "In the record", "Details")
MAX_SUMMARY_LINES = 40  # in GitHub's job summary: one screen
MAX_NOTES = 5  # in that summary
MAX_FINDING_LENGTH = 300  # in that summary
ANNOTATION_LEVELS = {"invalid": "error", "unknown": "warning"}
# Markdown leaves an underscore within a word alone. The last alternatives would make a link of an address.
MARKDOWN_SYNTAX_PATTERN = re.compile(r"[\\`*\[\]<|~$]|&(?=#?\w+;)|(?<![^\W_])_|_(?![^\W_])|:(?=//)|(?<=www)\.|@")
TitledTable = tuple[str, Sequence[str], Sequence[Sequence[Any]]]  # title, header, rows


def render_report(run_folder: Path, format_name: str) -> str:
    """Returns the text of a run's report. format_name: json, md, junit or github."""
    if is_long_run(run_folder) and (format_name == "github" or not fits_in_memory(count_events(run_folder))):
        verdict = load_current_verdict(run_folder)
        analysis = outline_analysis(verdict)
    else:
        verdict = load_verdict(run_folder)
        with RunDatabase(run_folder) as database:
            analysis = analyse_run(database)
            verdict = {**verdict, "metrics": build_metrics(database.figures)}  # an earlier release's may be wrong
    if format_name == "junit":
        return _render_junit(run_folder, verdict, analysis)
    if format_name == "github":
        return report_to_github(run_folder, verdict, report_path_and_rerun_command(run_folder))
    if format_name == "json":
        return json.dumps({**verdict, "analysis": analysis}, indent=1, ensure_ascii=False, allow_nan=False)
    return _render_markdown(run_folder, verdict, analysis)


def _render_junit(run_folder: Path, verdict: VerdictDocument, analysis: dict[str, Any]) -> str:
    """Makes checks test cases and medians properties.

    GitLab and Jenkins identify a test by its names, and drop duplicates. So the names are stable from run to run, and
    differ between campaigns, rigs and seeds.
    """
    manifest = read_manifest(run_folder)
    findings = [describe_first_finding(verdict)] if verdict["verdict"] != "valid" else []
    return format_junit_suite(
        [str(manifest.get(key, "")).replace(".", "_") for key in ("campaign", "rig", "seed")],
        [*verdict["checks"], *map(_outage_as_check, verdict.get("outages", ()))],
        (manifest.get("ended_ns") or 0) / 1e9,
        report_path_and_rerun_command(run_folder),
        {name: f"{statistics['median']:g}" for name, statistics in analysis["metrics"].items() if statistics},
        started_utc=manifest.get("started_utc") or "",
        output="\n".join([*findings, *verdict.get("notes", ())]) or None,
    )


def _outage_as_check(row: OutageRow) -> dict[str, Any]:
    is_tried = row["result"] in ("valid", "invalid", "unknown")
    return {
        "name": f"outage: {row['outage']}",
        "verdict": row["result"] if is_tried else "valid",
        "tested": is_tried,
        "detail": "; ".join(
            filter(None, (format_back_after(row) and f"back after: {format_back_after(row)}", row["detail"]))
        ),
        "evidence": [],
    }


def format_junit_suite(
    identity: Sequence[str],
    checks: Sequence[Mapping[str, Any]],
    duration_s: float,
    footer: Mapping[str, str],
    metrics: Mapping[str, str],
    *,
    started_utc: str = "",
    output: str | None = None,
) -> str:
    """Returns a suite with a test case for each check. An unknown check is an error, so it cannot look like a pass.

    identity: the parts of the class name; the first also names the suite. footer: ends the text of each failure.
    """
    suite = ElementTree.Element("testsuite", name=f"brownout {identity[0]}", tests=str(len(checks)))
    for name, status in (("failures", "invalid"), ("errors", "unknown"), ("skipped", NOT_TESTED)):
        suite.set(name, str(sum(check_status(check) == status for check in checks)))
    suite.set("time", f"{duration_s:.3f}")
    if started_utc:
        suite.set("timestamp", started_utc.removesuffix("Z"))
    properties = ElementTree.SubElement(suite, "properties")
    for name, value in (*footer.items(), *metrics.items()):
        ElementTree.SubElement(properties, "property", name=name, value=_sanitize_for_xml(value))
    for check in checks:
        attributes = {"classname": ".".join(["brownout", *identity]), "name": _sanitize_for_xml(check["name"])}
        case = ElementTree.SubElement(suite, "testcase", attributes, time="0")
        if check_status(check) == NOT_TESTED:
            ElementTree.SubElement(case, "skipped", message=_sanitize_for_xml(f"{NOT_TESTED}: {check['detail']}"))
        elif check["verdict"] == "valid" and (left := check.get("metrics", {}).get(LEFT_STEPS_KEY)):
            warning = f"warning: {left['detail']}; {left['remedy']}"
            ElementTree.SubElement(case, "system-out").text = _sanitize_for_xml(warning)
        elif check["verdict"] != "valid":
            element_name = "failure" if check["verdict"] == "invalid" else "error"
            failure = ElementTree.SubElement(
                case, element_name, message=_sanitize_for_xml(check["detail"]), type=check["verdict"]
            )
            evidence_lines = [evidence.format_evidence_line(entry) for entry in check["evidence"][:MAX_EVIDENCE_ROWS]]
            if left := check.get("metrics", {}).get(LEFT_STEPS_KEY):
                evidence_lines.append(f"to do: {left['remedy']}")
            footer_lines = [f"{name}: {value}" for name, value in footer.items()]
            failure.text = _sanitize_for_xml("\n".join([*evidence_lines, *footer_lines]))
    if output is not None:
        ElementTree.SubElement(suite, "system-out").text = _sanitize_for_xml(output)
    ElementTree.indent(suite)
    return '<?xml version="1.0" encoding="UTF-8"?>\n' + ElementTree.tostring(suite, encoding="unicode")


def report_path_and_rerun_command(run_folder: Path) -> dict[str, str]:
    """Returns the report's path and the command that repeats the run."""
    command = rerun_command.command_for_run(run_folder)
    return {"report": str((run_folder / REPORT).absolute()), **({} if command is None else {"again": command})}


def _sanitize_for_xml(text: str) -> str:
    """Replaces the characters that XML 1.0 does not allow."""
    return "".join(
        character if character in "\t\n" or (character >= " " and character not in "\ufffe\uffff") else "?"
        for character in text
    )


def _render_markdown(run_folder: Path, verdict: VerdictDocument, analysis: dict[str, Any]) -> str:
    parts = [f"# {_markdown_cell(run_folder.resolve().name)}: {verdict['verdict']}"]
    if (failed_test := read_failed_test(run_folder)) is not None:
        parts.append(f"**Test failed.** {_markdown_cell(failed_test.summary)}")
    parts += map(_markdown_cell, verdict.get("notes", ()))
    if (story := read_story(verdict, run_folder)) is not None:
        parts += _markdown_story(story)
    if costs := verdict["metrics"].get("costs"):
        parts += map(_markdown_cell, describe_degradations(verdict))
        parts += [f"Spent: {_markdown_cell(spent_text)}."] if (spent_text := describe_spending(costs)) else []
    if judged_text := describe_judged_share(verdict):
        parts.append(f"Judged: {_markdown_cell(judged_text)}.")
    failed_checks = [check for check in verdict["checks"] if check["verdict"] != "valid"]
    for check in failed_checks:
        entries = check["evidence"]
        parts.append(f"**{_markdown_cell(check['name'])}: {check['verdict']}.** {_markdown_cell(check['detail'])}")
        table_rows = [
            [evidence.evidence_table_row(entry)[key] for key in EVIDENCE_KEYS] for entry in entries[:MAX_EVIDENCE_ROWS]
        ]
        parts.append(_markdown_table(EVIDENCE_HEADER, table_rows) if table_rows else "No evidence was recorded.")
        if len(entries) > MAX_EVIDENCE_ROWS:
            parts.append(f"And {len(entries) - MAX_EVIDENCE_ROWS} more in verdict.json.")
    if (command := rerun_command.command_for_run(run_folder)) is not None:
        parts.append(f"Repeat the same faults: {_markdown_code_span(command)}")
    parts += _markdown_sections(_verdict_tables(verdict))
    figure_sections = _markdown_sections(_figure_tables(verdict, analysis))
    parts += figure_sections
    if any(re.search(r"[>≤?]", section) for section in figure_sections):
        parts.append(f"In these tables, {convergence.MARKS_NOTE}")
    parts += _markdown_sections(_incident_tables(verdict))
    parts.append(f"The charts and the other metrics are in {REPORT}, and in `brownout report --format json`.")
    return "\n\n".join(parts)


def _markdown_story(story: Story) -> list[str]:
    lines = []
    for number, step in enumerate(story.steps, start=1):
        time_text = "" if step.shown_s is None else story.clock.format(step.shown_s)
        text = _markdown_cell(" ".join([time_text, *step.boards, step.text]))
        lines.append(f"{number}. **{text}**" if step.is_offence else f"{number}. {text}")
    headline = f"First violation, of {_markdown_cell(story.check)}: {_markdown_cell(story.headline)}."
    headline += f" Its kind: {_markdown_cell(story.title)}." if story.title else ""
    return [headline, "\n".join(lines)] if lines else [headline]


def _verdict_tables(verdict: VerdictDocument) -> list[TitledTable]:
    """Like the two functions below, this also returns the tables that are empty."""
    checks = [(check["name"], check_status(check), check["detail"]) for check in verdict["checks"]]
    outages = [
        (row["outage"], row["result"], format_back_after(row), row["detail"])
        for row in fold_repeated_details(verdict.get("outages", ()))
    ]
    return [
        ("Kinds of outage", ("Outage", "Result", "Back after", "Detail"), outages),
        ("Infrastructure failures", *mishap_table(verdict)),
        ("Checks", ("Check", "Verdict", "Detail"), sorted(checks, key=lambda check: check[1] == NOT_TESTED)),
    ]


def _figure_tables(verdict: VerdictDocument, analysis: dict[str, Any]) -> list[TitledTable]:
    faults = analysis["faults"]
    names, rows = convergence.period_table(verdict["metrics"]["overall"], ())
    whole_run = list(zip(names[1:], rows[0][1:], strict=True)) if rows else []
    medians = [
        (
            convergence.name_figure(name),
            convergence.format_time({**statistics, "ms": statistics["median"]}),
            statistics["count"],
        )
        for name, statistics in analysis["metrics"].items()
        if statistics and name.endswith("_ms")
    ]
    return [
        ("Convergence after each kind of fault", *convergence.fault_kind_table(faults)),
        ("Convergence after each fault", *convergence.fault_table(faults, convergence.TERMINAL_COLUMNS)),
        ("Metrics of the whole run", ("Metric", "Value"), whole_run),
        ("Median times", ("Metric", "Median", "Count"), medians),
    ]


def _incident_tables(verdict: VerdictDocument) -> list[TitledTable]:
    reroutes = verdict["metrics"].get("reroutes", {})
    return [
        _select_columns("Faults of brokers and bridges", BROKER_FAULT_COLUMNS, reroutes.get("outages")),
        _select_columns("Changes of route", ROUTE_CHANGE_COLUMNS, reroutes.get("changes")),
        _select_columns("Anomalies", ANOMALY_COLUMNS, verdict["metrics"].get("anomalies", {}).get("found")),
    ]


def _select_columns(title: str, columns: Mapping[str, str], rows: Iterable[dict[str, Any]] | None) -> TitledTable:
    return title, list(columns.values()), [[_add_unit(key, row[key]) for key in columns] for row in rows or ()]


def _add_unit(key: str, value: Any) -> Any:
    if value is None or not key.endswith(("_ms", "_s")):
        return value
    return convergence.format_ms(value) if key.endswith("_ms") else f"{value:.3f} s"


def _markdown_sections(tables: Iterable[TitledTable]) -> list[str]:
    return [f"## {title}\n\n{_markdown_table(header, rows)}" for title, header, rows in tables if rows]


def _markdown_table(header: Sequence[str], rows: Iterable[Sequence[Any]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(_markdown_cell(value) for value in line)} |" for line in lines)


def _markdown_cell(value: Any) -> str:
    """One line in which Markdown shows no tag, link, image, emphasis or code: users' text stays text."""
    return "" if value is None else MARKDOWN_SYNTAX_PATTERN.sub(r"\\\g<0>", " ".join(str(value).split()))


# For a GitHub Actions job: annotations in its log, and a job summary.


def report_to_github(run_folder: Path, verdict: Mapping[str, Any], footer: Mapping[str, str]) -> str:
    """Returns one annotation per check that is not valid. If GITHUB_STEP_SUMMARY is set, appends the summary to it.

    footer: the summary's closing lines, as returned by `report_path_and_rerun_command`.
    """
    failed_checks = [check for check in verdict["checks"] if check["verdict"] != "valid"]
    if summary_path := os.environ.get("GITHUB_STEP_SUMMARY"):
        with Path(summary_path).open("a", encoding="utf-8") as file:
            file.write("\n".join(_job_summary_lines(run_folder, verdict, failed_checks, footer)) + "\n")
    lines = [
        f"::{ANNOTATION_LEVELS[check['verdict']]}"
        f" title={_escape_workflow_command(check['name'], ':,')}::{_escape_workflow_command(check['detail'])}"
        for check in failed_checks
    ]
    return "\n".join(
        [*lines, f"{verdict['verdict']}: {len(failed_checks)} of {len(verdict['checks'])} checks are not valid"]
    )


def _job_summary_lines(
    run_folder: Path, verdict: Mapping[str, Any], failed_checks: Sequence[Mapping[str, Any]], footer: Mapping[str, str]
) -> list[str]:
    name = _markdown_code_span(verdict.get("campaign") or run_folder.resolve().name, MAX_FINDING_LENGTH)
    seed_text = f", seed {verdict['seed']}" if "seed" in verdict else ""
    lines = [f"### {name}{seed_text}: {verdict['verdict']}", ""]
    lines += [f"{_markdown_code_span(note, MAX_FINDING_LENGTH)}  " for note in verdict.get("notes", ())[:MAX_NOTES]]
    footer_lines = [f"{name}: {_markdown_code_span(value)}  " for name, value in footer.items()]
    if not failed_checks:
        return lines + footer_lines
    lines += [
        _markdown_code_span(describe_first_finding(verdict), MAX_FINDING_LENGTH),
        "",
        "| check | verdict | what was found |",
        "|---|---|---|",
    ]
    cells = [
        (
            _markdown_code_span(check["name"], MAX_FINDING_LENGTH),
            check["verdict"],
            _markdown_code_span(check["detail"], MAX_FINDING_LENGTH),
        )
        for check in failed_checks
    ]
    rows = [f"| {' | '.join(map(_escape_table_pipes, row))} |" for row in cells]
    return lines + rows[: MAX_SUMMARY_LINES - len(lines) - len(footer_lines) - 1] + ["", *footer_lines]


def _escape_table_pipes(cell: str) -> str:
    return cell.replace("|", "\\|")


def _markdown_code_span(value: Any, max_length: int | None = None) -> str:
    """Returns one line of text as a code span, in which Markdown shows no links, images, mentions or HTML."""
    text = " ".join(str(value or "").splitlines()).strip()[:max_length]
    fence = "`" * (1 + max(map(len, re.findall("`+", text)), default=0))
    padding = " " * ("`" in text)
    return f"{fence}{padding}{text}{padding}{fence}" if text else ""


def _escape_workflow_command(text: str, extra_characters: str = "") -> str:
    """Escapes text for a workflow command, so that it can end neither the line nor a property."""
    for character in "%\r\n" + extra_characters:
        text = text.replace(character, f"%{ord(character):02X}")
    return text
