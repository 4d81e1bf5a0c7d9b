"""Gives the result of `brownout compare --fail-above`: its exit code, its last line, and what it leaves out."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ..history.failed_test import TEST_FAILED
from ..measuring.comparing import limits
from ..measuring.comparing.findings import list_undecided
from ..measuring.comparing.run_setups import select_unlike
from ..output.report.comparison_text import name_families
from ..util.plurals import join_names

DOUBT_PHRASES = {
    limits.LOOKS_WORSE: "{names} came out more than {limit} worse, with too little data to put that down to luck",
    limits.MORE_CASES: "the candidate has many cases of {names}, and the baseline too few to compare",
    limits.UNFINISHED: "{names} often did not finish in the candidate, and so may have risen by more than is shown",
    limits.NOT_MEASURED: "the candidate did not measure {names}",
    limits.MAY_HAVE_DOUBLED: "too little was measured to rule out a doubling of {names}",
}


class GateResult(NamedTuple):
    """The result of `--fail-above`.

    regressions: the rows that are worse than the limit. caveats: what the result rests on, or leaves out.
    """

    exit_code: int
    line: str
    regressions: Sequence[Mapping[str, Any]] = ()
    caveats: Sequence[str] = ()


def judge_comparison(document: Mapping[str, Any]) -> GateResult:
    # Between nights that were measured in different ways, no change can be put down to the firmware.
    unlike = select_unlike(document["differences"]) if document["nights"] else []
    regressions = [] if unlike else [row for row in document["metrics"] if row["result"] == limits.WORSE]
    limit_text = f"{document['limit_percent']:g} %"
    if failing_groups := _find_groups_with_more(document, "invalid"):
        exit_code, line = 1, f"REGRESSION: a larger share of the runs is invalid in {', '.join(failing_groups)}"
    elif failing_groups := _find_groups_with_more(document, TEST_FAILED):
        exit_code, line = 1, f"REGRESSION: a larger share of the tests has failed in {', '.join(failing_groups)}"
    elif regressions:
        exit_code, line = 1, f"REGRESSION above {limit_text}: {name_families(document, regressions)}"
        if list_undecided(document["metrics"], bool(document["differences"])):
            line += "; no other family is clearly beyond that limit"
    elif unlike:
        aspects = join_names([difference["aspect"] for difference in unlike])
        return GateResult(3, f"UNKNOWN: these runs were not measured alike; they differ in their {aspects}")
    elif reason := _explain_unknown(document):
        exit_code, line = 3, f"UNKNOWN: {reason}"
    else:
        exit_code, line = 0, f"no significant regression above {limit_text}"
    return GateResult(exit_code, line, regressions, _list_caveats(document, exit_code))


def _explain_unknown(document: Mapping[str, Any]) -> str | None:
    """The gravest reason why a comparison without a regression cannot pass; None if it can."""
    if not document["are_heals_alike"]:
        return "only some of these runs had quiet heals, so their recoveries cannot be compared; repeat the others"
    if not document["metrics"]:
        return "these runs have no metrics"
    return _explain_doubts(document) or _explain_verdicts(document) or _explain_lack_of_samples(document)


def _explain_doubts(document: Mapping[str, Any]) -> str | None:
    doubt = document["metrics"][0]["doubt"]  # the worst row comes first
    if not doubt:
        return None
    doubted_rows = [row for row in document["metrics"] if row["doubt"] == doubt]
    names, limit_text = name_families(document, doubted_rows), f"{document['limit_percent']:g} %"
    reason = DOUBT_PHRASES[doubt].format(names=names, limit=limit_text)

    # The reader wonders why the other families that could not be told do not stand in the way.
    named = {(row["group"], row["family"]) for row in doubted_rows}
    others = [row for row in list_undecided(document["metrics"], False) if (row["group"], row["family"]) not in named]
    if others and not any(row["doubt"] for row in others):
        reason += "; the other undecided families only scatter, which blocks no pass"
    return reason


def _explain_verdicts(document: Mapping[str, Any]) -> str | None:
    if document["nights"]:
        for group, counts in document["verdicts"].items():
            other_verdicts = [verdict for verdict in counts if verdict != "valid"]
            if other_verdicts:
                states = {"none": "has no verdict", TEST_FAILED: "belongs to a failed test"}
                state = states.get(other_verdicts[0], f"is {other_verdicts[0]}")
                return f"a run of {group} {state}, and so few runs pass only if all are valid"
    unjudged_groups = _find_groups_with_more(document, "unknown")
    if unjudged_groups:
        return f"a larger share of the runs is unknown in {', '.join(unjudged_groups)}"
    return None


def _explain_lack_of_samples(document: Mapping[str, Any]) -> str | None:
    """A candidate of which nothing could be tested passes only if it repeats the baseline."""
    _baseline, *candidates = document["groups"]
    for candidate in candidates:
        rows = [row for row in document["metrics"] if row["group"] == candidate and row["shift"] is not None]
        is_tested = any(row["low"] is not None for row in rows)
        is_repetition = bool(rows) and all(row["paired"] and not row["shift"] for row in rows)
        if not is_tested and not is_repetition:
            return str(document["too_few"] or f"too few runs of {candidate} have these metrics")
    return None


def _list_caveats(document: Mapping[str, Any], exit_code: int) -> list[str]:
    rows_by_caveat: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for row in document["metrics"]:
        if not row["better"]:
            rows_by_caveat["not judged, since the check does not say which way is `better`"].append(row)
        elif not exit_code and _is_marked(row) and not limits.is_unchanged(row):
            rows_by_caveat["a regression could hide in these, which are uncertain or only bounds"].append(row)
    return [f"{caveat}: {name_families(document, rows)}" for caveat, rows in rows_by_caveat.items()]


def _is_marked(row: Mapping[str, Any]) -> bool:
    sides = filter(None, (row["before"], row["after"]))
    return any(side.get(mark) for side in sides for mark in ("more_than", "uncertain", "at_most"))


def _find_groups_with_more(document: Mapping[str, Any], verdict: str) -> list[str]:
    """The groups in which a larger share of the runs has this verdict than in the first group."""
    shares = {name: counts.get(verdict, 0) / sum(counts.values()) for name, counts in document["verdicts"].items()}
    return [name for name, share in shares.items() if share > next(iter(shares.values()))]
