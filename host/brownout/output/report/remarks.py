"""Says in words what stands out among a run's faults, for the page and for the terminal.

Takes the patterns from measuring/degradation/recovery_patterns.py. Must not look for any itself.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ...checkers.analysis.stats.distribution import Duration
from ...measuring.degradation.fault_growth import find_growths
from ...measuring.degradation.fault_series import Case, Series
from ...measuring.degradation.recovery_patterns import (
    BOARD,
    DRIFT,
    STRETCH,
    Outliers,
    Pattern,
    find_median,
    find_median_length_ms,
    find_patterns,
)
from ...measuring.metrics.fault_summary import RECOVERY, RECOVERY_PARTS, FaultRow
from ...util.plurals import join_names
from .convergence import format_ms, format_time
from .recovery_text import name_fault, name_kind

MAX_NAMED_CASES = 3
COUNT_WORDS = {1: "One fault stands", 2: "Two faults stand", 3: "Three faults stand"}
FIGURE_WORDS = {
    "first suspicion": "time until the first suspicion",
    "all suspect": "time until all boards suspect",
    "first cleared": "time until the first suspicion is cleared",
    "all cleared": "time until all suspicions are cleared",
}
FormatMoment = Callable[[float], str]  # takes seconds since the campaign began


def list_remarks(rows: Sequence[FaultRow], format_moment: FormatMoment) -> list[str]:
    """A sentence for each thing that stands out. What several kinds of fault share is said once."""
    patterns, all_outliers = find_patterns(rows)
    clauses_by_claim: dict[str, list[str]] = {}
    for pattern in [*patterns, *find_growths(rows, patterns)]:
        clauses_by_claim.setdefault(_state_claim(pattern), []).append(_give_figures(pattern, format_moment))
    remarks = [f"{claim}: {'; '.join(clauses)}." for claim, clauses in clauses_by_claim.items()]
    return remarks + [_describe_outliers(outliers, format_moment) for outliers in all_outliers]


def _name_figure(series: Series) -> str:
    if series.figure in RECOVERY_PARTS:
        return f"time spent {RECOVERY_PARTS[series.figure]}"
    if series.figure in FIGURE_WORDS:
        return FIGURE_WORDS[series.figure]
    return f"{series.figure} beyond the fault's length" if series.is_beyond_fault else series.figure


def _format(duration: Duration) -> str:
    return format_time(duration.to_json())


def _state_claim(pattern: Pattern) -> str:
    figure, is_growing = _name_figure(pattern.series), find_median(pattern.own).ms > find_median(pattern.others).ms
    if pattern.factor == BOARD and pattern.series.figure in RECOVERY_PARTS:
        return f"{pattern.board} is slow at {RECOVERY_PARTS[pattern.series.figure]}"
    if pattern.factor == BOARD:
        return f"The {figure} is longer if a fault hits {pattern.board}"
    if pattern.factor == DRIFT:
        return f"The {figure} {'grew' if is_growing else 'fell'} from the run's first third to its last"
    if pattern.factor == STRETCH:
        return f"The {figure} was longer in a part of the run"
    return f"The {figure} {'grows' if is_growing else 'falls'} with the fault's length"


def _give_figures(pattern: Pattern, format_moment: FormatMoment) -> str:
    own, others = find_median(pattern.own), find_median(pattern.others)
    own_place, others_place = _name_groups(pattern, format_moment)
    if not pattern.series.kind:
        kinds = sorted({case.row["kind"] for case in pattern.series.cases})
        scope = join_names(list(map(name_kind, kinds))) if len(kinds) <= MAX_NAMED_CASES else "all kinds of fault"
        return f"over {scope}, {own.ms / max(1.0, others.ms):.1f} times as long {own_place} as {others_place}"
    kind = name_kind(pattern.series.kind)
    return f"for {kind}, a median of {_format(own)} {own_place}, against {_format(others)} {others_place}"


def _name_groups(pattern: Pattern, format_moment: FormatMoment) -> tuple[str, str]:
    """Where the pattern's own faults are, and where the others are."""
    if pattern.factor == BOARD:
        return f"with {pattern.board}", "with the other boards"
    if pattern.factor == DRIFT:
        return "at the end", "at first"
    if pattern.factor == STRETCH:
        first_s, last_s = pattern.own[0].row["began_s"], pattern.own[-1].row["released_s"]
        return f"from about {format_moment(first_s)} to {format_moment(last_s)}", "at other times"
    longest_ms, shortest_ms = find_median_length_ms(pattern.own), find_median_length_ms(pattern.others)
    return f"with faults of about {format_ms(longest_ms)}", f"with faults of about {format_ms(shortest_ms)}"


def _describe_outliers(outliers: Outliers, format_moment: FormatMoment) -> str:
    series, count = outliers.series, len(outliers.cases)
    named = [_describe_case(series, case, format_moment) for case in outliers.cases[:MAX_NAMED_CASES]]
    if count > len(named):
        named.append(f"and {count - len(named)} more")
    return (
        f"{COUNT_WORDS.get(count, f'{count} faults stand')} out in the {_name_figure(series)}: {'; '.join(named)}."
        f" No other {name_kind(series.kind)} took more than {format_ms(outliers.next_ms)}."
    )


def _describe_case(series: Series, case: Case, format_moment: FormatMoment) -> str:
    board = case.row[RECOVERY]["board"] if series.figure in RECOVERY_PARTS else None
    text = f"{name_fault(case.row)}, over at {format_moment(case.row['released_s'])}, took {_format(case.duration)}"
    return f"{text} on {board}" if board else text
