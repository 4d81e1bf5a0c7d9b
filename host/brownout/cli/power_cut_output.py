"""Prints the result of `brownout power-cuts`: each kind of finding with its evidence, then the counts."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

from rich.text import Text

from ..power_cuts.result import (
    DamagingCut,
    PowerCutResult,
    describe_mildest_cut,
    describe_sampling,
    first_cut_per_damage_kind,
    format_stack,
)
from ..power_cuts.target import ENDING_KINDS, ERASE, FLASH, FORGOTTEN, WRITE
from ..util.plurals import inflect
from .printing import rich_console, styled_text

LABEL_WIDTH = 9
SHOWN_LINE_COUNT = 3
MAX_LINE_LENGTH = 200
VERDICT_COLORS = {"valid": "green", "invalid": "red", "unknown": "yellow"}


def print_search_result(
    result: PowerCutResult, rerun_command: str, report_path: Path | None, *, shows_output: bool
) -> None:
    """shows_output: a single cut was made, and all that the program printed after it comes first."""
    if shows_output:
        rich_console().print(result.text, highlight=False, markup=False)
    for cut, count in first_cut_per_damage_kind(result.broken):
        _print_line("invalid", f"{cut.what}: {cut.detail}")
        for line in _describe_evidence(cut, count, result, rerun_command, shows_lines_after=not shows_output):
            _print_line("", line)
    if result.storage != FLASH and result.broken and all(cut.what == FORGOTTEN and cut.cut for cut in result.broken):
        _print_line("note", "no older data is destroyed; if the program is designed to forget, add --may-forget")
    for reason in result.unsure:
        _print_line("unknown", reason)
    if result.verdict == "unknown" and result.ended == "all":
        _print_line("", "its last lines:" if result.said else "it printed nothing")
        for line in result.said:
            _print_line("", f"  {line}")
    for note in result.notes:
        _print_line("note", note)
    if report_path is not None:
        _print_line("report", str(report_path))
    if result.verdict == "valid":
        count = result.run_on_cuts
        run_on_text = f"; from {count:,} of them it also ran through its next erase or compaction" if count else ""
        _print_line("valid", f"it survives each of these states{run_on_text}")
    _print_line(result.verdict.upper(), _describe_coverage(result))


def _print_line(label: str, text: str) -> None:
    color = VERDICT_COLORS.get(label.lower(), "dim")
    padding = Text(" " * (LABEL_WIDTH - len(label)))
    rich_console().print(Text.assemble(styled_text(label, color), padding, styled_text(text, "")), highlight=False)


def _describe_evidence(
    cut: DamagingCut, count: int, result: PowerCutResult, rerun_command: str, *, shows_lines_after: bool
) -> list[str]:
    if not cut.cut:
        output = [f"its last lines are {_quote_lines(cut.lines_after[-SHOWN_LINE_COUNT:])}"] if cut.lines_after else []
        return [f"{cut.told}: it already fails after an ordinary restart", *output]
    last_line_text = f", after {_quote_lines(cut.lines_before[-1:])}" if cut.lines_before else ""
    lines = [f"power fails in the {cut.told}, at {cut.at_s:.3f} s{last_line_text}"]
    if mildest_text := describe_mildest_cut(cut, result):
        lines.append(f"mildest cut: {mildest_text}")
    if cut.cause:
        lines.append(f"cause: {cut.cause}")
    if cut.stack:
        lines.append(f"written by {format_stack(cut.stack, cut.stack_hint)}")
    if shows_lines_after and cut.lines_after:
        has_last_words = cut.what in ENDING_KINDS and len(cut.lines_after) > SHOWN_LINE_COUNT
        last_text = f", and finally {_quote_lines(cut.lines_after[-1:])}" if has_last_words else ""
        lines.append(f"then it prints {_quote_lines(cut.lines_after[:SHOWN_LINE_COUNT])}{last_text}")
    rerun_label = f"{count:,} states fail for this reason; repeat one" if count > 1 else "repeat it"
    lines.append(f"{rerun_label}: {rerun_command} --cut {cut.cut}")
    if cut.saved_as:
        lines.append(f"that {result.storage} is saved as {cut.saved_as}")
    return lines


def _quote_lines(lines: tuple[str, ...]) -> str:
    return ", ".join(f"`{line[:MAX_LINE_LENGTH]}`" for line in lines)


def _describe_coverage(result: PowerCutResult) -> str:
    counts = Counter({WRITE: 0, ERASE: 0} if result.storage == FLASH else {WRITE: 0})
    counts.update(operation.kind for operation in result.timeline)
    parts = [f"{count:,} {inflect(count, kind)}" for kind, count in counts.items()]
    operations_text = f"{', '.join(parts[:-1])} and {parts[-1]}" if len(parts) > 1 else parts[0]
    seconds_text = f"{result.seconds:.{1 if result.seconds < 10 else 0}f} s"
    sampling_text = f" ({describe_sampling(result)})" if result.states else ""
    return (
        f"{result.states_tried:,} of {result.states:,} {inflect(result.states, 'state')},"
        f" from {operations_text}{sampling_text}, in {seconds_text}"
    )
