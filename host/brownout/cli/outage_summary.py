"""Folds the results of an outage test into a few lines. Kinds of outage that fail for one cause share a line."""

from __future__ import annotations

from collections.abc import Sequence

from ..history.finding_kinds import FindingKind
from ..history.verdict import OutageRow
from ..output.report.time_format import format_back_after
from ..output.story import Story
from ..util.plurals import format_count
from .runs import VERDICT_COLOURS
from .screen import Layout, Line

MAX_CAUSES_SHOWN = 3
MAX_NAMED_KINDS = 4
MAX_CAUSE_LINES = 3


def find_told_row(rows: Sequence[OutageRow], outage: str) -> OutageRow | None:
    """The row whose failure the story tells. Without trials, that is known only if all rows have one cause."""
    failed = [row for row in rows if row["result"] == "invalid"]
    if outage:
        return next((row for row in failed if row["outage"] == outage), None)
    return failed[0] if len(_group_by_cause(failed)) == 1 else None


def summarise_outages(rows: Sequence[OutageRow], story: Story | None, layout: Layout) -> list[Line]:
    """story: it stands above these lines, and what it says is not repeated."""
    told_row = find_told_row(rows, story.outage) if story else None
    failed = [row for row in rows if row["result"] in ("invalid", "unknown")]
    groups = _group_by_cause(failed)
    groups.sort(key=lambda group: (told_row not in group, group[0]["result"] != "invalid"))
    lines: list[Line] = []
    for group in groups[:MAX_CAUSES_SHOWN]:
        result = group[0]["result"]
        cause = group[0]["detail"]
        if story and told_row and told_row in group:
            cause = _describe_told_row(told_row, story)
        lines += layout.label(result, f"{_name_kinds(group)}: {cause}", VERDICT_COLOURS[result], MAX_CAUSE_LINES)
    if others := [row for group in groups[MAX_CAUSES_SHOWN:] for row in group]:
        lines += layout.label("", f"for other causes, the report has {_name_kinds(others)}", max_lines=1)

    survived = [row for row in rows if row["result"] == "valid"]
    if survived:
        lines += layout.label("valid", _name_kinds(survived) + _describe_slowest(survived))
    if not failed:
        lines += _list_caveats(rows, layout)
    return lines


def _describe_told_row(row: OutageRow, story: Story) -> str:
    """A story tells the first violation. Its row may know more, such as the line of a crash that caused it."""
    if story.later_checks or story.kind is FindingKind.CRASH:
        return row["detail"].replace(f"; {row['remedy']}", "") if row.get("remedy") else row["detail"]
    return "the failure above"


def _group_by_cause(rows: Sequence[OutageRow]) -> list[list[OutageRow]]:
    """A row without a `cause`, as those of earlier releases are, joins only rows with the same words."""
    groups: dict[tuple[str, str], list[OutageRow]] = {}
    for row in rows:
        groups.setdefault((row["result"], row.get("cause") or row["detail"]), []).append(row)
    return list(groups.values())


def _name_kinds(rows: Sequence[OutageRow]) -> str:
    """The names are quoted as for `--outage`, since some of them contain a comma."""
    names = [f"'{row['outage']}'" for row in rows]
    if len(names) <= MAX_NAMED_KINDS:
        return ", ".join(names)
    return f"{', '.join(names[:2])} and {format_count(len(names) - 2, 'more kind')} of outage"


def _describe_slowest(rows: Sequence[OutageRow]) -> str:
    slowest = max(rows, key=lambda row: row["back_after_s"] or 0.0)
    if slowest["back_after_s"] is None:
        return ""
    return f"; longest recovery {format_back_after(slowest)}"


def _list_caveats(rows: Sequence[OutageRow], layout: Layout) -> list[Line]:
    """How far the outages went that the boards have survived, and which were not tried at all."""
    lines: list[Line] = []
    groups = _group_by_cause([row for row in rows if row["result"] == "valid" and row["detail"]])
    for group in groups:
        lines += layout.label("", f"{_name_kinds(group)}: {group[0]['detail']}")
    untried = [row for row in rows if row["result"] != "valid"]
    for group in _group_by_cause(untried):
        lines += layout.label("not tried", f"{_name_kinds(group)}: {group[0]['detail']}", "dim")
    return lines
