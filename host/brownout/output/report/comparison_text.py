"""Says in words and in one table what a comparison has found, for the page and for the terminal.

Must not compute statistics.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ...checkers.analysis.run.own_metrics import HIGHER
from ...measuring.comparing import limits
from ...measuring.comparing.families import order_families, order_in_family
from ...measuring.comparing.findings import (
    BETTER,
    Effort,
    Finding,
    classify_row,
    estimate_effort,
    find_striking_row,
    list_findings,
    list_undecided,
    pick_family_rows,
)
from ...measuring.comparing.limits import Row
from ...measuring.metrics.metric_table import FAULT, RUN, STRETCH, find_metric
from ...util.plurals import format_count, join_names
from .convergence import NO_VALUE, Table, format_number, format_time, mark_figure
from .cost_text import format_bytes

HEADER = ("metric", "baseline", "candidate", "change", "95 % interval", "samples", "result")
SAMPLE_NOUNS = {RUN: "run", FAULT: "fault", STRETCH: "interval"}
UNDECIDED, IN_DOUBT = "undecided", "in doubt"
STYLES = {limits.WORSE: "invalid", BETTER: "valid"}  # a line has the colour of one of the verdicts
DOUBT_REMARKS = {
    limits.MORE_CASES: "far more cases in the candidate",
    limits.UNFINISHED: "often unfinished in the candidate",
    limits.NOT_MEASURED: "not measured in the candidate",
}
DIRECTIONS = {HIGHER: "higher is better"}
MAX_NAMED = 4
MAX_MEDIAN_GAP = 0.1  # of a value; a median that lies further from it is shown too
NIGHTS_NOTE = "the 95 % intervals cover the scatter within these runs, and not what differs from run to run"
Comparison = Mapping[str, Any]


class AnswerLine(NamedTuple):
    """One of the lines with which a comparison begins, in the terminal and on its page.

    label: its first word or two, such as `worse`. style: the verdict whose colour it has, if any.
    """

    label: str
    text: str
    style: str = ""


# Names and values.


def _list_place(comparison: Comparison, row: Row) -> list[str]:
    """The row's cell and its group, if there are several."""
    return list(filter(None, [row["cell"], row["group"] * (len(comparison["groups"]) > 2)]))


def _add_details(name: str, details: Sequence[str]) -> str:
    return f"{name} ({', '.join(details)})" if details else name


def name_row(comparison: Comparison, row: Row) -> str:
    """For programs: `store_catch_up_after_cut_ms`."""
    return _add_details(row["metric"], _list_place(comparison, row))


def name_row_in_words(comparison: Comparison, row: Row) -> str:
    """For people: `catch-up of the store after a power cut`."""
    is_calm = row["over"] == STRETCH and find_unit(row) == "ms"
    return _add_details(row["words"] + " between faults" * is_calm, _list_place(comparison, row))


def name_family(comparison: Comparison, row: Row) -> str:
    return _add_details(row["family"], [row["group"]] * (len(comparison["groups"]) > 2))


def name_families(comparison: Comparison, rows: Sequence[Row]) -> str:
    """Those of these rows. The first also names its metric: `wear (flash erases of the busiest board) and memory`."""
    first, *others = pick_family_rows(rows)
    if first["words"].startswith(first["family"]):  # as in `downtime during a fault`, or a metric of a user's check
        name = name_row_in_words(comparison, first)
    else:
        name = _add_details(first["family"], [first["words"], *_list_place(comparison, first)])
    return name_some([name, *(name_family(comparison, row) for row in others)])


def name_some(names: Sequence[str]) -> str:
    if len(names) > MAX_NAMED + 1:
        names = [*names[:MAX_NAMED], f"{len(names) - MAX_NAMED} more"]
    return join_names(names)


def find_unit(row: Row) -> str:
    metric = find_metric(row["metric"])
    return str(row["unit"] or (metric.unit if metric else ""))


def _find_separate_unit(row: Row) -> str:
    """Times, sizes and shares are written with their units. Any other unit is named once for both sides."""
    return "" if find_unit(row) in ("ms", "bytes") else find_unit(row)


def format_side(row: Row, side: str, statistic: str = "typical") -> str:
    """The value of the baseline or of the candidate, as the report of a run writes such a value."""
    if not (marks := row[side]):
        return NO_VALUE
    value, unit, sign = abs(marks[statistic]), find_unit(row), "-" * (marks[statistic] < 0)
    if unit == "ms":
        return sign + format_time({**marks, "ms": value})
    if not unit and row["metric"].endswith(("_share", "residue")):
        return mark_figure(f"{sign}{format_number(100 * value, 3)} %", marks)
    return mark_figure(sign + (format_bytes(value) if unit == "bytes" else format_number(value)), marks)


def format_sides(row: Row) -> str:
    return f"from {format_side(row, 'before')} to {format_side(row, 'after')} {_find_separate_unit(row)}".rstrip()


def has_percentage(row: Row) -> bool:
    """The ratio of a bound to anything says nothing, and neither does that of a value that may as well be zero."""
    if row["percent"] is None:
        return False
    return not any(side["more_than"] or side.get("at_most") for side in (row["before"], row["after"]))


def _format_percentages(row: Row, *keys: str, separator: str = " .. ") -> str:
    if row[keys[0]] is None or not has_percentage(row):
        return NO_VALUE
    percents = [round(100 * row[key] / abs(row["before"]["typical"])) for key in keys]
    return separator.join(f"{percent:+,}" if percent else "0" for percent in percents) + " %"


def _count_samples(row: Row) -> str:
    old_count, new_count = (len(row["values"][side]) for side in ("before", "after"))
    counts = str(old_count) if old_count == new_count else f"{old_count} and {new_count}"
    return f"{counts} {SAMPLE_NOUNS[row['over']]}" + ("" if counts == "1" else "s")


def _has_other_medians(row: Row) -> bool:
    """Whether the table of a study shows clearly other values for these runs."""
    sides = (row["before"], row["after"]) if row["over"] == RUN else ()
    return any(abs(side["median"] - side["typical"]) > MAX_MEDIAN_GAP * abs(side["typical"]) for side in sides)


def describe_change(comparison: Comparison, row: Row) -> str:
    """`catch-up of the store after a power cut, from 200 ms to 1.80 s (+800 %, 95 % interval +610 to +990 %)`."""
    details = []
    if has_percentage(row):
        details.append(_format_percentages(row, "shift"))
    if has_percentage(row) and row["low"] is not None:
        details.append(f"95 % interval {_format_percentages(row, 'low', 'high', separator=' to ')}")
    if _has_other_medians(row):
        details.append(f"medians {format_side(row, 'before', 'median')} and {format_side(row, 'after', 'median')}")
    return _add_details(f"{name_row_in_words(comparison, row)}, {format_sides(row)}", details)


# The answer.


def list_answer_lines(comparison: Comparison) -> list[AnswerLine]:
    """A changed verdict, the sides and what differs between them, what clearly changed, and what could not be told."""
    findings = list_findings(comparison["metrics"])
    undecided = list_undecided(comparison["metrics"], bool(comparison["differences"]))
    lines = _describe_changed_verdicts(comparison)
    for index, name in enumerate(comparison["groups"]):
        lines.append(AnswerLine("candidate" if index else "baseline", f"{name} ({_count_verdicts(comparison, name)})"))
    lines += [AnswerLine("differs", f"{entry['aspect']}: {entry['detail']}") for entry in comparison["differences"]]
    lines += [AnswerLine(one.sort, _describe_finding(comparison, one), STYLES.get(one.sort, "")) for one in findings]
    if undecided:
        is_grave = any(row["doubt"] for row in undecided)
        lines.append(AnswerLine(UNDECIDED, _describe_undecided(comparison, undecided), "unknown" * is_grave))
    told_rows = [*undecided, *(finding.row for finding in findings)]
    return lines + _describe_rest(comparison, {name_family(comparison, row) for row in told_rows})


def _count_verdicts(comparison: Comparison, group: str) -> str:
    """`1 run, valid`, `10 runs, all valid` or `10 runs, 7 invalid and 3 valid`."""
    counts = {"not judged" if verdict == "none" else verdict: n for verdict, n in comparison["verdicts"][group].items()}
    run_count = comparison["groups"][group]
    if len(counts) == 1:
        return f"{format_count(run_count, 'run')}, {'all ' * (run_count > 1)}{next(iter(counts))}"
    return f"{run_count} runs, {join_names([f'{count} {verdict}' for verdict, count in counts.items()])}"


def _describe_changed_verdicts(comparison: Comparison) -> list[AnswerLine]:
    """A line for each candidate in which another share of the runs is invalid, or else unknown."""
    baseline, *candidates = comparison["groups"]
    lines = []
    for candidate in candidates:
        for verdict in ("invalid", "unknown"):
            (old, old_total), (new, new_total) = (
                (comparison["verdicts"][name].get(verdict, 0), comparison["groups"][name])
                for name in (baseline, candidate)
            )
            if old * new_total == new * old_total:
                continue
            text = (
                f"{new} of {new_total} runs of {candidate} are {verdict}, against {old} of {old_total} in the baseline"
            )
            if old_total == new_total == 1:
                old_text, new_text = (
                    _count_verdicts(comparison, name).split(", ")[1] for name in (baseline, candidate)
                )
                text = f"{candidate} is {new_text}, and the baseline {old_text}"
            lines.append(AnswerLine("verdict", text, verdict if new * old_total > old * new_total else "valid"))
            break
    return lines


def _describe_finding(comparison: Comparison, finding: Finding) -> str:
    family, change = finding.row["family"], describe_change(comparison, finding.row)
    others = [
        row["cell"] if row["metric"] == finding.row["metric"] else name_row_in_words(comparison, row)
        for row in finding.other_rows
    ]
    text = change if change.startswith(family) else f"{family}: {change}"
    return f"{text}; also {name_some(others)}" if others else text


def _describe_undecided(comparison: Comparison, rows: Sequence[Row]) -> str:
    """Names only the families that matter most: that of a striking change, or else those in doubt, or else all."""
    striking_row = find_striking_row(comparison["metrics"], bool(comparison["differences"]))
    named_rows = [striking_row] if striking_row else [row for row in rows if row["doubt"]] or rows
    names = name_some([_name_undecided(comparison, row) for row in named_rows])
    if striking_row:
        parts = [_describe_striking_row(comparison, striking_row)]
    elif named_rows[0]["doubt"]:
        parts = [f"{names} {'is' if len(named_rows) == 1 else 'are'} {IN_DOUBT}"]
    else:
        parts = [f"{names} may or may not be within {comparison['limit_percent']:g} %"]
    if effort := estimate_effort(comparison, named_rows):
        parts.append(_describe_effort(comparison, effort))
    if other_count := len(rows) - len(named_rows):
        parts.append(f"{format_count(other_count, 'other family is', 'other families are')} undecided too")
    return "; ".join(parts)


def _describe_striking_row(comparison: Comparison, row: Row) -> str:
    direction = limits.WORSE if limits.find_worsening(row) > 0 else BETTER
    change = f"{name_row_in_words(comparison, row)}, {format_sides(row)} in {_count_samples(row)}"
    return f"{name_family(comparison, row)} seems {direction}: {change}"


def _describe_effort(comparison: Comparison, effort: Effort) -> str:
    amount = format_count(effort.run_count or effort.minutes, "more run" if effort.run_count else "more minute")
    family = name_family(comparison, effort.row)
    return f"{'at least' if effort.is_minimum else 'about'} {amount} on each side would decide {family}"


def _name_undecided(comparison: Comparison, row: Row) -> str:
    remark = DOUBT_REMARKS.get(row["doubt"], "")
    if row["shift"] is None:
        remark = remark or f"measured only in the {'baseline' if row['before'] else 'candidate'}"
    elif row["doubt"] == limits.LOOKS_WORSE and limits.is_within_error(row):
        remark = "the change is inside the error of its measurement"
    elif row["doubt"] == limits.LOOKS_WORSE and limits.is_cut_short(row, "before"):
        remark = "often unfinished in the baseline"
    return _add_details(name_family(comparison, row), [remark] * bool(remark))


def _describe_rest(comparison: Comparison, told_families: set[str]) -> list[AnswerLine]:
    rows = comparison["metrics"]
    if rows and all(limits.is_unchanged(row) and not row["doubt"] for row in rows):
        return [AnswerLine("the same", "every metric has the same values in the candidate as in the baseline")]
    names = {name_family(comparison, row) for row in rows if row["result"] == limits.NO_WORSE} - told_families
    return [AnswerLine(limits.NO_WORSE, join_names(sorted(names)))] if names else []


def list_method_lines(comparison: Comparison) -> list[str]:
    """How the runs were compared."""
    if comparison["nights"]:
        average = "a value is an average over faults or intervals that damps outliers, and not a median"
        pairing, notes = "the same faults are paired", [NIGHTS_NOTE]
    else:
        average = "a value is an average over the runs that damps outliers, whereas a study shows their median"
        pairing, notes = "runs with equal seeds are paired", []
    is_paired = any(row["paired"] for row in comparison["metrics"])
    return [f"{average}; {pairing}" if is_paired else average, *notes]


# The table.


def name_result(row: Row) -> str:
    if not row["better"]:
        return "not judged"
    if row["doubt"]:
        return IN_DOUBT
    return classify_row(row) or (limits.NO_WORSE if row["result"] == limits.NO_WORSE else UNDECIDED)


def list_distinct_rows(comparison: Comparison) -> list[Row]:
    """Family by family, and without those that only repeat the samples of another."""
    rows = [row for row in comparison["metrics"] if not row["same_as"]]
    return sorted(rows, key=lambda row: (order_families(row["family"]), row["family"], order_in_family(row)))


def tabulate(comparison: Comparison, rows: Sequence[Row], *, has_keys: bool = False) -> Table:
    """has_keys: the rows are named as `--metric` takes them, and not in words."""
    name = name_row if has_keys else name_row_in_words
    texts = [
        [
            ", ".join(filter(None, [name(comparison, row), _find_separate_unit(row), DIRECTIONS.get(row["better"])])),
            format_side(row, "before"),
            format_side(row, "after"),
            _format_percentages(row, "shift"),
            _format_percentages(row, "low", "high"),
            _count_samples(row),
            name_result(row),
        ]
        for row in rows
    ]
    return Table(list(HEADER), texts)
