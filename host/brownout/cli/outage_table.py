"""Prints the result for each kind of outage. The kinds that were not tried share a line."""

from __future__ import annotations

from collections.abc import Sequence

from ..history.verdict import NOT_TRIED, OutageRow
from ..output.report.outage_rows import fold_repeated_details
from ..output.report.time_format import format_back_after
from ..util.columns import pad_columns
from ..util.plurals import join_names
from .printing import rich_console, styled_text
from .runs import VERDICT_COLOURS

DETAIL_INDENT = 4
MAX_NAMED_KINDS = 3


def print_outage_table(rows: Sequence[OutageRow]) -> None:
    console = rich_console()
    lines = [("outage", "result", "back after", "")]
    lines += [
        (row["outage"], row["result"], format_back_after(row), row["detail"])
        for row in fold_repeated_details(rows)
        if row["result"] != NOT_TRIED
    ]
    heads = pad_columns([(f"{outage} ", f"{result} ") for outage, result, _, _ in lines])
    indent = sum(map(len, heads[0])) + 2
    console.print("")
    shown_lines = lines if lines[1:] else []  # a heading alone is not shown
    for (outage_cell, result_cell), (_, result, back_after, detail) in zip(heads, shown_lines, strict=False):
        head = outage_cell, styled_text(result_cell, VERDICT_COLOURS.get(result, "dim"))
        text = f"{back_after:12}  {detail}".rstrip()
        if console.soft_wrap:  # scripts get each row on one line
            console.print(*head, text.strip())
        elif indent + len(text) <= console.width:
            console.print(*head, text)
        else:
            console.print(*head, back_after)
            console.print(" " * DETAIL_INDENT + console.wrap_with_hanging_indent(detail, DETAIL_INDENT, DETAIL_INDENT))
    untried: dict[str, list[str]] = {}  # by the reason
    for row in rows:
        if row["result"] == NOT_TRIED:
            untried.setdefault(row["detail"], []).append(row["outage"])
    for reason, names in untried.items():
        kinds = join_names(names) if len(names) <= MAX_NAMED_KINDS else f"{len(names)} kinds, listed in the report"
        console.print(console.wrap_with_hanging_indent(f"{NOT_TRIED}: {kinds} ({reason})", 0, DETAIL_INDENT))
    console.print("")
