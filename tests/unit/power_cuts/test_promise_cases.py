"""One table of consoles that both judges of promises must read alike: that of searches, and that of outage runs."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from brownout.history.absences import HOST_AWAY
from brownout.history.types import BoardEvent
from brownout.power_cuts.command_start import CommandStart
from brownout.power_cuts.dialogue import Dialogue
from brownout.power_cuts.expected_values import ExpectedValues, PromiseIndex
from brownout.power_cuts.judge import RecoveryJudge, RecoveryRules
from brownout.power_cuts.runner import StartMode
from brownout.subjects.own_firmware.checks.promises import compare_stored_values, learn_value_patterns
from model_target import ModelTarget, Step

KEPT, LOST = False, True
COUNTER = "found n 1; saving n 2; promised n 2; saving n 3; promised n 3"
SILENT_COUNTER = "found n 1; promised n 2; promised n 3"
LABEL = "found label hall; saving label porch; promised label porch"

# What was printed before the cut, what would have followed, and what is printed after it.
CASES = {
    "last promise": (COUNTER, "", "found n 3", KEPT),
    "earlier promise": (COUNTER, "", "found n 2", LOST),
    "value of the last boot": (COUNTER, "", "found n 1", LOST),
    "default": (COUNTER, "", "found n 0", LOST),
    "erased cells": (COUNTER, "", "found n 4294967295", LOST),
    "nothing": (COUNTER, "", "ready", LOST),
    "stores anew": (COUNTER, "", "saving n 1; promised n 1", LOST),
    "announced value": (f"{COUNTER}; saving n 4", "promised n 4", "found n 4", KEPT),
    "old value of an announced write": (f"{COUNTER}; saving n 4", "promised n 4", "found n 3", KEPT),
    "older than an announced write": (f"{COUNTER}; saving n 4", "promised n 4", "found n 2", LOST),
    "unannounced next count": (SILENT_COUNTER, "promised n 4", "found n 4", KEPT),
    "unannounced earlier count": (SILENT_COUNTER, "promised n 4", "found n 2", LOST),
    "announced text": (f"{LABEL}; saving label shed", "promised label shed", "found label shed", KEPT),
    "half of a text": (f"{LABEL}; saving label shed", "promised label shed", "found label sh", LOST),
    "earlier text": (LABEL, "", "found label hall", LOST),
    "empty value": (f"{LABEL}; saving label ; promised label ", "", "found label ", KEPT),
    "emptied value": (LABEL, "", "found label ", LOST),
    "both keys": (f"{COUNTER}; {LABEL}", "", "found label porch; found n 3", KEPT),
    "one of two keys": (f"{COUNTER}; {LABEL}", "", "found n 3", LOST),
    "value of the other key": (f"{COUNTER}; {LABEL}", "", "found n 3; found label 3", LOST),
    "reported twice": (COUNTER, "", "found n 3; found n 3", KEPT),
    "reported again after a save": (COUNTER, "", "found n 3; saving n 4; promised n 4; found n 4", KEPT),
}


def is_lost_in_search(before: list[str], later: list[str], after: list[str]) -> bool:
    def program(*_: object) -> Iterator[Step]:
        yield from after

    made, unmade = (
        [report for line in part for report in Dialogue().parse_reports(line, 0)] for part in (before, later)
    )
    index = PromiseIndex(made + unmade, ExpectedValues(), frozenset(report.key for report in made))
    start = CommandStart(ModelTarget(program), Dialogue(), (), 2, StartMode())
    return (
        RecoveryJudge(start, index.expected_after(len(made)), RecoveryRules(5.0)).run(lambda: None).damage is not None
    )


def is_lost_in_outage(before: list[str], after: list[str], why: str = "cut") -> bool:
    steps: list[tuple[str, dict[str, object]]] = []
    for lines in (before, after):
        steps.append(("boot", {}))
        reports = [report for line in lines for report in Dialogue().parse_reports(line, 0)]
        steps += [(kind, {"key": key, "value": value}) for kind, key, value, _ in reports]
        steps += [("works", {}), ("works", {}), ("power", {"there": False, "why": why})]
    events = [
        BoardEvent("b1", 1, number, 0, 0, kind, fields, number * 5 * 10**9, "serial")
        for number, (kind, fields) in enumerate(steps, 1)
    ]
    comparisons = list(compare_stored_values(events, learn_value_patterns([events])))
    assert comparisons or why == HOST_AWAY
    assert not any(comparison.undecided_reason for comparison in comparisons)
    return any(comparison.is_lost for comparison in comparisons)


@pytest.mark.parametrize("name", CASES)
def test_both_judges_agree(name: str) -> None:
    before, later, after = (text.split("; ") for text in CASES[name][:3])
    assert (is_lost_in_search(before, later, after), is_lost_in_outage(before, after)) == (CASES[name][3],) * 2


@pytest.mark.parametrize(("found", "is_lost"), [(3, KEPT), (500, KEPT), (2, LOST), (0, LOST)])
def test_counter_may_only_have_gone_on_while_the_host_was_away(found: int, is_lost: bool) -> None:
    assert is_lost_in_outage(COUNTER.split("; "), [f"found n {found}"], HOST_AWAY) == is_lost
