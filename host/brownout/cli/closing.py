"""Prints the end of a run: why it has its verdict, the verdict, and what to type next.

On a terminal this fits one screen, unless a shrunk story is longer: the first violation is told in full, and the other
checks are folded into a line.
Scripts read the output of a pipe or of --plain, so there each check keeps a line of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from ..history.failed_test import TEST_FAILED, read_failed_test
from ..history.search_record import SEARCH_CHECK
from ..history.verdict import LEFT_STEPS_KEY, CheckDocument, VerdictDocument
from ..util.plurals import format_count, join_names
from .printing import rich_console, styled_text
from .runs import VERDICT_COLOURS
from .screen import (
    LABEL_WIDTH,
    SCREEN_LINES,
    Layout,
    Line,
    create_layout,
    is_screen_folded,
    print_lines,
    wants_all_checks,
)

if TYPE_CHECKING:
    from ..output.story import Story
    from ..output.story.clock import RunClock
    from ..output.story.steps import Step

MAX_HEADLINE_LINES, MAX_STEP_LINES, MAX_OMISSION_LINES = 5, 3, 2
MAX_FULL_STEPS = 2  # so many of the traced steps before the offence are never cut to one line
MAX_EVIDENCE_LINES = 5  # of a check that is listed in full; the report has all of them
MAX_PASS_LINES = 15  # of a valid run in a terminal, unless its table alone needs more
MAX_ANOMALIES_SHOWN = 5
MAX_UNKNOWNS_SHOWN = 3
MAX_IDLE_CHECKS_NAMED = 4
OFFENCE_MARK = ">"


def print_verdict(document: VerdictDocument, folder: Path | None = None, notes: Sequence[str] = ()) -> None:
    """folder: the run's, for the faults of its story and for the commands. notes: lines that follow the verdict."""
    from ..output.story import read_story
    from .closing_figures import FULL, PLAIN, describe_figures

    layout, story = create_layout(), read_story(document, folder)
    notes = [*document.get("notes", ()), *notes]
    if folder is not None and (failed_test := read_failed_test(folder)):
        notes.append(f"{TEST_FAILED}, whatever the checks say: {failed_test.summary}")
    if is_screen_folded():
        print_lines(_fold_screen(document, story, layout, folder, notes))
        return

    ending = _describe_verdict(document, story, layout, is_folded=False)
    for note in notes:
        ending += layout.wrap("", note)
    ending += _list_next_steps(folder, story, layout) if folder else ()
    if story is not None:
        print_lines(_tell_story(story, layout, SCREEN_LINES - len(ending)))
    _print_each_check(document, story)
    print_lines(describe_figures(document, layout, _read_clock(folder), FULL if wants_all_checks() else PLAIN))
    _print_outage_results(document)
    print_lines(ending)


def _read_clock(folder: Path | None) -> RunClock:
    """The one by which the run's report names moments."""
    from ..history.documents import read_manifest, read_plan
    from ..history.integrity import PLAN
    from ..output.story.clock import RunClock

    if folder is None or not (folder / PLAN).exists():
        return RunClock()
    return RunClock.for_run(read_manifest(folder), read_plan(folder))


def _fold_screen(
    document: VerdictDocument, story: Story | None, layout: Layout, folder: Path | None, notes: Sequence[str]
) -> list[Line]:
    """What happened, why, and what to do next."""
    from ..output.story.commands import move_remedy_to_advice
    from .closing_figures import FOLDED, describe_figures
    from .outage_summary import find_told_row, summarise_outages

    rows = document.get("outages", [])
    told_row = find_told_row(rows, story.outage) if story else None
    ending = summarise_outages(rows, story, layout)
    ending += _fold_checks(document, story, layout)
    ending += _describe_verdict(document, story, layout, is_folded=True)
    if story is not None and rows:
        # An outage test's notes say what it could not test, which can wait until its violations are mended.
        notes = [note for note in notes if note not in document.get("notes", ())]
    for note in notes:
        ending += layout.label("note", note)
    if folder is not None:
        story = move_remedy_to_advice(story, told_row.get("remedy", "") if told_row else "") if story else None
        ending += _list_next_steps(folder, story, layout)

    # The story gets the lines that everything after it leaves free.
    if story is not None:
        return _tell_story(story, layout, SCREEN_LINES - len(ending)) + ending
    if document["verdict"] == "valid":
        if rows:  # they give the time to recover, with the time to connect, which that check's own metric leaves out
            document = document | {"checks": [check for check in document["checks"] if check["name"] != "comes back"]}
        return describe_figures(document, layout, _read_clock(folder), FOLDED, MAX_PASS_LINES - len(ending)) + ending
    return _explain_unknown(document, layout) + ending


# The story.


def print_story(story: Story, max_lines: int) -> None:
    print_lines(_tell_story(story, create_layout(), max_lines))


def _tell_story(story: Story, layout: Layout, max_lines: int) -> list[Line]:
    from ..output.story.steps import rank_steps, select_steps

    headline = layout.wrap("", story.title.capitalize(), "bold red", 1) if story.title else []
    headline += layout.wrap("", f"{story.check}: {story.headline}", "bold", MAX_HEADLINE_LINES)
    headline += layout.wrap("", story.heading, "yellow", MAX_OMISSION_LINES) if story.heading else []
    if story.is_shrunk:  # each of its steps is needed, and so is each of their words
        return [*headline, *_list_steps(story, story.steps, layout, ())]
    # Before a step is left out, the lesser ones on the way to the offence are cut to one line.
    ranked = [story.steps[index] for index in rank_steps(story.steps)]
    leading = [step for step in ranked if step.distance and step.cause][:MAX_FULL_STEPS]
    lesser = [step for step in story.steps if step.distance and step not in leading]
    for count in range(min(len(story.steps), max_lines), 0, -1):
        steps = select_steps(story.steps, count)
        omission = _describe_omitted_steps(story, steps, layout)
        # If even the leading steps do not fit, a setback keeps its words, or else the step that shows a fault.
        is_crowded = any(step is ranked[count - 1] for step in leading[1:])
        weakest = sorted(leading, key=lambda step: (not step.is_setback, step.fault is None))[1:]
        for brief_steps in ([], lesser, [*lesser, *weakest]) if is_crowded else ([], lesser):
            lines = [*headline, *_list_steps(story, steps, layout, brief_steps), *omission]
            if len(lines) <= max_lines or count <= 2:
                return lines
    return headline


def _describe_omitted_steps(story: Story, shown: Sequence[Step], layout: Layout) -> list[Line]:
    """`and 5 more steps, in the report: split f01 f04, reset f02`."""
    from ..output.story.causes import list_ids_by_kind

    omitted = sorted((step for step in story.steps if step not in shown), key=lambda step: step.is_aside)
    shown_faults = [step.fault for step in shown]
    faults_text = list_ids_by_kind([step.fault for step in omitted if step.fault and step.fault not in shown_faults])
    text = ": ".join(filter(None, (f"and {format_count(len(omitted), 'more step')}, in the report", faults_text)))
    return layout.wrap("  ", text, "dim", MAX_OMISSION_LINES) if omitted else []


def _list_steps(story: Story, steps: Sequence[Step], layout: Layout, brief_steps: Sequence[Step]) -> list[Line]:
    times = ["" if step.shown_s is None else story.clock.format(step.shown_s) for step in steps]
    actors = [" ".join(step.boards) if len(step.boards) <= 5 else f"{len(step.boards)} boards" for step in steps]
    time_width = max(map(len, times))
    # A list of boards would push all other lines to the right, so only single names make a column.
    actor_width = max((len(actor) for actor in actors if " " not in actor), default=0)
    lines: list[Line] = []
    for step, time, actor in zip(steps, times, actors, strict=True):
        mark, style = (OFFENCE_MARK, "red") if step.is_offence else (" ", "yellow" if step.fault else "")
        column, text = ("", f"{actor} {step.text}") if " " in actor else (actor, step.text)
        head = f"{mark} " + "".join(f"{cell}  " for cell in (time.rjust(time_width), column.ljust(actor_width)) if cell)
        if column and step in brief_steps:
            lines += layout.wrap(head, step.brief or text, style, 1)
        elif story.is_shrunk:
            lines += layout.wrap(head, text, style)
        else:
            lines += _wrap_unlike(lines, layout, head, text, style)
    return lines


def _wrap_unlike(earlier: Sequence[Line], layout: Layout, head: str, text: str, style: str) -> list[Line]:
    """Similar steps can end in the same words. Such a step is broken earlier, so that no line seems to be repeated."""
    lines = layout.wrap(head, text, style, MAX_STEP_LINES)
    is_repeated = any(line == other for line, _ in lines[1:] for other, _ in earlier)
    if is_repeated and layout.width is not None and layout.width > len(head) + 2 * LABEL_WIDTH:
        return _wrap_unlike(earlier, Layout(layout.width - LABEL_WIDTH), head, text, style)
    return lines


def _list_unknown_checks(document: VerdictDocument) -> list[CheckDocument]:
    """A run that was cut short leaves many checks open, so the check of the record, which says so, comes first."""
    unknown = (check for check in document["checks"] if check["verdict"] == "unknown")
    return sorted(unknown, key=lambda check: check["name"] != "telemetry")


def _explain_unknown(document: VerdictDocument, layout: Layout) -> list[Line]:
    return [
        line
        for check in _list_unknown_checks(document)[:MAX_UNKNOWNS_SHOWN]
        for line in layout.wrap("", f"{check['name']}: {check['detail']}", "yellow", MAX_HEADLINE_LINES - 1)
    ]


def _fold_checks(document: VerdictDocument, story: Story | None, layout: Layout) -> list[Line]:
    """`later, agreement failed too; 13 other checks hold`."""
    from ..history.types import NOT_TESTED, check_status
    from ..output.check_topics import describe_checks

    names: dict[str, list[str]] = {"valid": [], "unknown": [], NOT_TESTED: []}
    for check in document["checks"]:
        names.setdefault(check_status(check), []).append(check["name"])
    parts = [f"later, {join_names(story.later_checks)} failed too"] if story and story.later_checks else []
    if names["unknown"] and (story or len(names["unknown"]) > MAX_UNKNOWNS_SHOWN):
        parts.append(f"{join_names(names['unknown'])} could not tell")
    count, other = len(names["valid"]), "" if document["verdict"] == "valid" else "other "
    parts.append(format_count(count, f"{other}check holds", f"{other}checks hold"))
    if names[NOT_TESTED]:
        are_counted = story is not None or len(names[NOT_TESTED]) > MAX_IDLE_CHECKS_NAMED
        if are_counted:
            parts.append(f"{len(names[NOT_TESTED])} had nothing to test")
        else:
            parts.append(f"not tested: {describe_checks(names[NOT_TESTED])}")
    if count := document.get("metrics", {}).get("anomalies", {}).get("count"):
        parts.append(format_count(count, "anomaly", "anomalies"))
    if count := sum(check.get("metrics", {}).get("lost_frames", 0) for check in document["checks"]):
        parts.append(f"serial cables lost {format_count(count, 'frame')}")
    return layout.wrap("", f"{'; '.join(parts)} (--all-checks lists them)")


# The verdict, and what to do next.


def _describe_verdict(document: VerdictDocument, story: Story | None, layout: Layout, is_folded: bool) -> list[Line]:
    """The verdict, and what qualifies it."""
    from ..output.report.mishaps import describe_judged_share
    from ..output.story.commands import suggest_remedy

    lines = _state_verdict(document, layout)
    if is_folded and document["verdict"] == "valid":
        lines += _qualify_pass(document["checks"], layout)
    lines += _describe_left_steps(document, layout)
    lines += _describe_costs(document, layout, is_folded)
    if judged_text := describe_judged_share(document):
        lines += layout.label("judged", judged_text, max_lines=2 if is_folded else None)
    if not is_folded:
        lines += _name_first_violation(document, story, layout)
    if document["verdict"] == "unknown" and (unknown := _list_unknown_checks(document)):
        lines += layout.label("to do", suggest_remedy(unknown[0]))
    return lines


def _state_verdict(document: VerdictDocument, layout: Layout) -> list[Line]:
    text = document["verdict"].upper()
    if "campaign" in document:
        text += f" (campaign {document['campaign']}, seed {document['seed']})"
    if "micropython" in document:
        text += f" with MicroPython {document['micropython']}"
    return layout.wrap("", text, f"bold {VERDICT_COLOURS[document['verdict']]}")


def _qualify_pass(checks: Sequence[CheckDocument], layout: Layout) -> list[Line]:
    """How far the search went, and which checks have passed without reaching what the script aims at."""
    lines: list[Line] = []
    for check in checks:
        if check["name"] == SEARCH_CHECK:
            lines += layout.label(SEARCH_CHECK, check["detail"], "" if check["tested"] else "yellow")
        if check.get("metrics", {}).get("unmet_waits"):
            lines += layout.label(check["name"], check["detail"], "yellow", MAX_STEP_LINES)
    return lines


def _describe_left_steps(document: VerdictDocument, layout: Layout) -> list[Line]:
    """The steps that the boards did not follow. An unknown verdict has them as its reason."""
    if document["verdict"] == "unknown":
        return []
    lines: list[Line] = []
    for check in document["checks"]:
        if left := check.get("metrics", {}).get(LEFT_STEPS_KEY):
            lines += layout.label("steps", left["detail"], "yellow")
            if document["verdict"] == "valid":
                lines += layout.label("to do", left["remedy"])
    return lines


def _name_first_violation(document: VerdictDocument, story: Story | None, layout: Layout) -> list[Line]:
    """The story above says what happened. What the search has found did not happen in this run, and has no time."""
    first = document.get("first")
    if not first or first["check"] == SEARCH_CHECK:
        return []
    text = first["check"]
    if first["at_s"] is not None:
        text += f" at {first['at_s']:.3f} s"
        if story is None or not story.knows_needed_faults:
            text += f", {first['when']}"
    return layout.label("first", text)


def _describe_costs(document: VerdictDocument, layout: Layout, is_folded: bool) -> list[Line]:
    """What has got worse during the run and, unless the screen is folded, what the boards have spent."""
    from ..output.report.cost_text import describe_degradations, describe_spending

    lines: list[Line] = []
    for remark in describe_degradations(document):
        lines += layout.label("observed", remark, "yellow")
    if not is_folded and (spent_text := describe_spending(document.get("metrics", {}).get("costs"))):
        lines += layout.label("spent", spent_text)
    return lines


def _list_next_steps(folder: Path, story: Story | None, layout: Layout) -> list[Line]:
    from ..execution.recording import rerun_command
    from ..history.folder import REPORT
    from ..output.story.commands import advise_on_violation, list_next_commands

    lines = [(f"{'report':{LABEL_WIDTH}}{folder / REPORT}", "")] if (folder / REPORT).exists() else []
    if story is not None and (advice := advise_on_violation(story)):
        lines = layout.label("to do", advice) + lines
    if story is not None and story.is_cut_short:
        lines += layout.label("note", "shrinking this counterexample was cut short; the command `smaller` finishes it")
    folder = folder / story.subfolder if story else folder
    commands = {"run again": rerun_command.command_for_run(folder, relative=True, outage=story.outage if story else "")}
    for label, command in (commands | (list_next_commands(story, folder) if story else {})).items():
        lines += layout.command(label, command) if command else ()
    return lines


# The full list of checks.


def _print_outage_results(document: VerdictDocument) -> None:
    if "outages" in document:
        from .outage_table import print_outage_table

        print_outage_table(document["outages"])
    if "provisions" in document:
        texts = [f"{row['provision']} {'shown' if row['shown'] else 'not shown'}" for row in document["provisions"]]
        rich_console().print(f"EN 303 645  {'   '.join(texts)}        table in report.html")


def _describe_check(check: CheckDocument, document: VerdictDocument, story: Story | None) -> str:
    """The finding of an outage test is long, since it has a cause and a remedy. So only the story tells it."""
    if story is None or "outages" not in document or check["name"] != story.check or not check.get("first"):
        return str(check["detail"])
    return str(check["detail"]).replace(check["first"]["detail"], "see above")


def _print_each_check(document: VerdictDocument, story: Story | None) -> None:
    """A line for each check and each anomaly. An unknown check has its evidence; a violation's is in the story."""
    from ..history.types import NOT_TESTED, check_status
    from ..output.check_topics import LABEL_BY_CHECK
    from ..output.report.evidence import format_evidence_line

    console = rich_console()

    def print_row(status: str, style: str, name: str, text: str) -> None:
        console.print(styled_text(f"{status:10}", style), console.wrap_with_hanging_indent(f"{name:16} {text}", 11, 28))

    for check in sorted(document["checks"], key=lambda check: check_status(check) == NOT_TESTED):
        status, label = check_status(check), LABEL_BY_CHECK.get(check["name"], check["name"])
        print_row(status, VERDICT_COLOURS.get(status, "dim"), label, _describe_check(check, document, story))
        evidence = check["evidence"] if status == "unknown" else []
        for entry in evidence[:MAX_EVIDENCE_LINES]:
            console.print(f"           {console.wrap_with_hanging_indent(format_evidence_line(entry), 11, 13)}")
        if len(evidence) > MAX_EVIDENCE_LINES:
            console.print("           and more, in the report")
    anomalies = document.get("metrics", {}).get("anomalies", {})
    for anomaly in anomalies.get("found", ())[:MAX_ANOMALIES_SHOWN]:
        print_row("anomaly", "yellow", anomaly["board"], f"{anomaly['kind']}: {anomaly['detail']}")
    if (omitted_count := anomalies.get("count", 0) - MAX_ANOMALIES_SHOWN) > 0:
        console.print(f"           and {format_count(omitted_count, 'more anomaly', 'more anomalies')}; see the report")
