"""Gives the result of `brownout compare --fail-above`: its exit code, its last line, and what it leaves out."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ..measuring.comparing.compare import explain_doubt, explain_inconclusive, find_regressions, is_worse, read_sides
from ..measuring.comparing.compare_nights import find_sample_key
from ..measuring.comparing.night_limits import (
    CANNOT_BE_TOLD,
    LOOKS_WORSE,
    NOT_MEASURED,
    TOO_FEW,
    hold_against_limit,
    list_doubts,
)
from ..measuring.comparing.run_setups import select_unlike
from ..measuring.degradation.costs import BOARD_METRICS
from ..output.report.comparison_text import STRETCH_FIGURE_WORDS, name_row, name_row_in_words
from ..output.report.cost_text import format_roughly
from ..util.plurals import join_names

MAX_NAMED_ROWS, MAX_NAMED_DOUBTS = 6, 3
DOUBT_PHRASES = {
    LOOKS_WORSE: "these look worse than the limit, but could be chance",
    NOT_MEASURED: "these were not measured in both nights",
    TOO_FEW: "too little was measured to rule out that these have doubled",
}


class GateResult(NamedTuple):
    """The result of `--fail-above`.

    regressions: the rows that are worse than the limit. caveats: what the result rests on, or leaves out.
    """

    exit_code: int
    line: str
    regressions: Sequence[Mapping[str, Any]] = ()
    caveats: Sequence[str] = ()


def judge_comparison(document: Mapping[str, Any], above_percent: float, asked_names: Sequence[str] = ()) -> GateResult:
    """asked_names: the metrics that the user has chosen."""
    # Between nights that were measured in different ways, no change can be put down to the firmware.
    unlike = select_unlike(document["differences"]) if document["nights"] else []
    regressions = [] if unlike else find_regressions(document, above_percent)
    if regressions:
        names = ", ".join(name_row(document, row) for row in regressions)
        exit_code, line = 1, f"REGRESSION above {above_percent:g} %: {names}"
    elif failing_groups := _find_groups_with_more(document, "invalid"):
        exit_code, line = 1, f"REGRESSION: a larger share of the runs is invalid in {', '.join(failing_groups)}"
    elif unlike:
        aspects = join_names([difference["aspect"] for difference in unlike])
        return GateResult(3, f"UNKNOWN: these nights were not measured alike; they differ in their {aspects}")
    elif reason := _explain_unknown(document, above_percent, asked_names):
        exit_code, line = 3, f"UNKNOWN: {reason}"
    else:
        exit_code, line = 0, f"no significant regression above {above_percent:g} %"
    caveats = _list_caveats(document, above_percent, regressions)
    if document["nights"] and not asked_names:
        caveats += _list_omissions(document)
    return GateResult(exit_code, line, regressions, caveats)


def _explain_unknown(document: Mapping[str, Any], above_percent: float, asked_names: Sequence[str]) -> str | None:
    if document["nights"]:
        for group, counts in document["verdicts"].items():
            if verdicts := [verdict for verdict in counts if verdict != "valid"]:
                verdict = "has no verdict" if verdicts[0] == "none" else f"is {verdicts[0]}"
                return f"a night of {group} {verdict}, and only valid nights can pass"
        return _explain_doubts(document, above_percent) or explain_inconclusive(document, asked_names)
    if reason := explain_inconclusive(document, asked_names):
        return reason
    unjudged_groups = _find_groups_with_more(document, "unknown")
    return f"a larger share of the runs is unknown in {', '.join(unjudged_groups)}" if unjudged_groups else None


def _explain_doubts(document: Mapping[str, Any], above_percent: float) -> str | None:
    """The gravest sort of doubt with its figures, and how long the nights would have to be to settle all doubts."""
    if not (doubts := list_doubts(document, above_percent)):
        return None
    names = [name_row_in_words(document, doubt.row) for doubt in doubts if doubt.reason == doubts[0].reason]
    text = f"{DOUBT_PHRASES[doubts[0].reason]}: {_list_some(names, MAX_NAMED_DOUBTS)}"
    growths = [doubt.growth for doubt in doubts if doubt.growth]
    if growths and (length_s := document["nights"]["length_s"]):
        return f"{text}; nights of about {format_roughly(max(growths) * length_s)} would tell"
    if doubts[0].reason == NOT_MEASURED:
        return f"{text}; they need calm time between the faults, and `brownout check` adds them to an older night"
    return f"{text}; six nights on each side would tell"


def _list_some(names: Sequence[str], max_count: int) -> str:
    return ", ".join(names[:max_count]) + (f" and {len(names) - max_count} more" if len(names) > max_count else "")


def _list_caveats(
    document: Mapping[str, Any], above_percent: float, regressions: Sequence[Mapping[str, Any]]
) -> list[str]:
    rows_by_caveat: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for row in regressions:
        if doubt := explain_doubt(row):
            rows_by_caveat[f"these regressions rest on a metric that is {doubt}"].append(row)
    for row in document["metrics"]:
        if not row["better"]:
            rows_by_caveat["not judged, since the check does not say which way is `better`"].append(row)
        elif row["within_error"] and is_worse(row, above_percent):
            rows_by_caveat["these got worse, but by less than the errors of their measurements"].append(row)
        elif document["nights"] and not find_sample_key(row):
            continue  # `_list_omissions` covers these
        elif document["nights"] and hold_against_limit(row, above_percent) == CANNOT_BE_TOLD:
            rows_by_caveat[f"it cannot be told whether these are within {above_percent:g} %"].append(row)
        elif not regressions and is_marked(row):
            rows_by_caveat["a regression could hide in these, which are uncertain or only bounds"].append(row)
    name = name_row_in_words if document["nights"] else name_row
    return [
        f"{caveat}: {_list_some([name(document, row) for row in rows], MAX_NAMED_ROWS)}"
        for caveat, rows in rows_by_caveat.items()
    ]


def _list_omissions(document: Mapping[str, Any]) -> list[str]:
    """What no comparison of these two nights covers."""
    omissions = ["not tested, since a night has only one value of each: extremes, totals, and a check's metrics"]
    compared = {row["metric"] for row in document["metrics"] if find_sample_key(row)}
    if missing := [
        STRETCH_FIGURE_WORDS[name] for name in ("spread_ms", *BOARD_METRICS.values()) if name not in compared
    ]:
        omissions.append(f"not measured in either night: {', '.join(missing)}")
    return omissions


def is_marked(row: Mapping[str, Any]) -> bool:
    sides = filter(None, read_sides(row))
    return any(side.get(mark) for side in sides for mark in ("more_than", "uncertain", "at_most"))


def _find_groups_with_more(document: Mapping[str, Any], verdict: str) -> list[str]:
    """The groups in which a larger share of the runs has this verdict than in the first group."""
    shares = {name: counts.get(verdict, 0) / sum(counts.values()) for name, counts in document["verdicts"].items()}
    return [name for name, share in shares.items() if share > next(iter(shares.values()))]
