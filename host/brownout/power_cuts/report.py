"""Writes and reads the run folder of a search: result.json, report.html and junit.xml. Must not judge."""

from __future__ import annotations

import json
import textwrap
from dataclasses import asdict, fields
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote

from ..errors import UsageError
from ..history.folder import MANIFEST, REPORT
from ..history.integrity import read_json_object
from ..output.report.formats import format_junit_suite, report_to_github
from ..output.report.templates import create_environment
from ..util.atomic_write import write_text
from ..util.plurals import inflect
from .chart import STYLE_LABELS, draw_operations, operation_style
from .result import (
    DamagingCut,
    OperationCoverage,
    PowerCutResult,
    describe_mildest_cut,
    describe_sampling,
    first_cut_per_damage_kind,
    format_stack,
)
from .target import ERASE

RESULT_FILE, JUNIT_FILE = "result.json", "junit.xml"
MAX_TABLE_ROWS = 1000

Record = TypeVar("Record", PowerCutResult, DamagingCut, OperationCoverage)


def write_run_folder(result: PowerCutResult, folder: Path, command: str) -> Path:
    """Returns the path of the HTML report. command: repeats the search."""
    folder.mkdir(parents=True, exist_ok=True)
    document = {"verdict": result.verdict, "command": command, **asdict(result)}
    write_text(folder / RESULT_FILE, json.dumps(document, indent=1) + "\n")
    write_junit(result, folder / JUNIT_FILE, command)
    write_text(folder / REPORT, _render_page(result, folder, command))
    return folder / REPORT


def is_search_folder(folder: Path) -> bool:
    return (folder / RESULT_FILE).is_file() and not (folder / MANIFEST).exists()


def read_run_folder(folder: Path) -> tuple[PowerCutResult, str]:
    """Returns the result, and the command that repeats the search."""
    document = read_json_object(folder, RESULT_FILE)
    try:
        result = _build_from_json(PowerCutResult, document)
        result.broken = [_build_from_json(DamagingCut, entry) for entry in document["broken"]]
        result.timeline = [_build_from_json(OperationCoverage, entry) for entry in document["timeline"]]
        return result, document["command"]
    except (KeyError, TypeError):
        raise UsageError(f"{folder / RESULT_FILE} is not the result of `brownout power-cuts`") from None


def _build_from_json(kind: type[Record], document: dict[str, Any]) -> Record:
    return kind(**{field.name: document[field.name] for field in fields(kind) if field.name in document})


def render_search_report(folder: Path, format_name: str) -> str:
    """For `brownout report`: returns the text in that format. For html, writes the page and returns its path."""
    result, command = read_run_folder(folder)
    if format_name == "html":
        write_text(folder / REPORT, _render_page(result, folder, command))
        return str(folder / REPORT)
    if format_name == "junit":
        return _format_junit(result, command)
    if format_name == "json":
        return json.dumps(read_json_object(folder, RESULT_FILE), indent=1)
    check = _describe_check(result, command)
    if format_name == "github":
        verdict = {"verdict": result.verdict, "campaign": "power-cuts", "checks": [check]}
        return report_to_github(folder, verdict, {"report": str((folder / REPORT).absolute()), "again": command})
    paragraphs = (textwrap.indent(text, "    ") for text in (check["detail"], *check["evidence"], command))
    return "\n\n".join([f"# {folder.resolve().name}: {result.verdict}", *paragraphs])


def write_junit(result: PowerCutResult, path: Path, command: str) -> None:
    write_text(path, _format_junit(result, command) + "\n")


def _format_junit(result: PowerCutResult, command: str) -> str:
    properties = {"states": str(result.states), "states_tried": str(result.states_tried)}
    checks = [_describe_check(result, command)]
    return format_junit_suite(["power-cuts"], checks, result.seconds, {"again": command}, properties)


def _describe_check(result: PowerCutResult, command: str) -> dict[str, Any]:
    """The search as one check. It is named after the command, so that CI tells several searches apart."""
    evidence = [
        _format_evidence(result, cut, count, command) for cut, count in first_cut_per_damage_kind(result.broken)
    ]
    return {
        "name": command,
        "verdict": result.verdict,
        "detail": describe_result(result),
        "evidence": evidence + result.unsure,
    }


def describe_result(result: PowerCutResult) -> str:
    """One sentence: the first finding, or else why the search is incomplete, and how much was tried."""
    coverage = (
        f"{result.states_tried:,} of {result.states:,} {inflect(result.states, 'state was', 'states were')} tried"
    )
    if result.broken:
        return f"{result.broken[0].what}: {result.broken[0].detail}; {coverage}"
    return (
        f"{result.unsure[0]}; {coverage}"
        if result.unsure
        else f"it survives every cut; {coverage}; {describe_sampling(result)}"
    )


def command_for_cut(cut: DamagingCut, command: str) -> str:
    return f"{command} --cut {cut.cut}" if cut.cut else command


def _cut_facts(result: PowerCutResult, cut: DamagingCut, count: int) -> list[tuple[str, str]]:
    if not cut.cut:
        return [("Cut", "none; it already fails after an ordinary restart")]
    facts = [
        ("Cut", f"power fails in the {cut.told}, at {cut.at_s:.3f} s"),
        ("Mildest cut", describe_mildest_cut(cut, result)),
        ("Cause", cut.cause),
        ("Written by", format_stack(cut.stack, cut.stack_hint)),
        ("Last report", cut.heard),
        ("States", f"{count:,} fail for this reason" if count > 1 else ""),
    ]
    return [(name, text) for name, text in facts if text]


def _format_evidence(result: PowerCutResult, cut: DamagingCut, count: int, command: str) -> str:
    facts = [
        *_cut_facts(result, cut, count),
        *(("Before", line) for line in cut.lines_before),
        *(("After", line) for line in cut.lines_after),
        ("Saved as", cut.saved_as),
        ("Repeat", command_for_cut(cut, command)),
    ]
    return "\n".join([f"{cut.what}: {cut.detail}", *(f"  {name}: {text}" for name, text in facts if text)])


def _render_page(result: PowerCutResult, folder: Path, command: str) -> str:
    groups = first_cut_per_damage_kind(result.broken)
    links: dict[int, tuple[str, str]] = {}
    for number, (cut, _) in enumerate(groups, 1):
        if cut.cut:  # of two cuts in a row, the first is the one in the timeline
            links.setdefault(int(cut.cut.partition(".")[0]), (f"finding-{number}", f"{cut.what}: {cut.detail}"))
    is_complete = result.states_tried >= result.states
    styles = {operation_style(operation, is_complete=is_complete) for operation in result.timeline}
    rows = sorted(result.timeline, key=lambda operation: not operation.broken)[:MAX_TABLE_ROWS]
    return (
        create_environment()
        .get_template("power_cuts.html")
        .render(
            result=result,
            command=command,
            summary=describe_result(result),
            metrics=_headline_metrics(result),
            chart=draw_operations(result.timeline, links, is_complete=is_complete) if result.timeline else None,
            legend=[(style, label) for style, label in STYLE_LABELS.items() if style in styles],
            findings=[_finding_context(result, cut, count, folder, command) for cut, count in groups],
            rows=sorted(rows, key=lambda operation: operation.number),
        )
    )


def _headline_metrics(result: PowerCutResult) -> list[tuple[str, str, str]]:
    """Returns (value, label, style) for each figure at the top of the page."""
    erase_count = sum(operation.kind == ERASE for operation in result.timeline)
    return [
        (
            f"{result.states_tried:,}",
            f"of {result.states:,} states tried",
            "warn" * (result.states_tried < result.states),
        ),
        (f"{len(result.broken):,}", "left something broken", "alarm" * bool(result.broken)),
        (f"{len(result.timeline):,}", "operations recorded", ""),
        *([(f"{erase_count:,}", "of them erases", "warn" * (not erase_count))] if result.storage == "flash" else []),
        (f"{result.promises:,}", "values acknowledged in the first start", ""),
        (f"{result.seconds:.1f} s", "of searching", ""),
    ]


def _finding_context(
    result: PowerCutResult, cut: DamagingCut, count: int, folder: Path, command: str
) -> dict[str, Any]:
    """The link to the saved state is relative, so that it works in a copy of the folder."""
    saved_path, folder = Path(cut.saved_as).absolute(), folder.absolute()
    is_in_folder = bool(cut.saved_as) and saved_path.is_relative_to(folder)
    return {
        "cut": cut,
        "facts": _cut_facts(result, cut, count),
        "command": command_for_cut(cut, command),
        "link": quote(saved_path.relative_to(folder).as_posix()) if is_in_folder else "",
    }
