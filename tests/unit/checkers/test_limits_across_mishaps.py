"""The limits of the built-in protocols go on after a mishap, and do not count its time."""

from functools import cache

import pytest
from brownout.checkers import gossip, membership
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.evidence import Findings
from brownout.history.types import Verdict
from history_builder import HistoryBuilder
from simulated_mishaps import add_standstills
from timed_harms import DEAFNESS, OTHER_DOWN, TimedCase, run_timed_case


def repeat_standstills(history, for_s):
    """One every 5 s, so that no undisturbed time is as long as a limit."""
    return Run(add_standstills(history, *((at_s, at_s + for_s) for at_s in range(3, 40, 5))))


@cache
def record_deaf_board():
    return run_timed_case(TimedCase("gossip", "", DEAFNESS, OTHER_DOWN)).history


@pytest.mark.rest
@pytest.mark.parametrize(("for_s", "is_found"), [(0.5, True), (4.5, False)])
def test_deaf_board_is_found_across_mishaps(for_s, is_found):
    run, findings = repeat_standstills(record_deaf_board(), for_s), Findings("gossip")
    gossip._check_boards_listen(run, findings, run.store)
    assert bool(findings.invalid) == is_found


def start_membership():
    builder = HistoryBuilder(3)
    builder.manifest |= {"protocols": ["membership"], "examination": {}}
    builder.boot()
    builder.advance_time(1)
    return builder


@pytest.mark.parametrize(("for_s", "verdict"), [(0.5, Verdict.UNKNOWN), (4.5, Verdict.VALID)])
def test_live_board_that_is_kept_dead_across_mishaps_does_not_pass(for_s, verdict):
    builder = start_membership()
    for state, lasts_s in ((1, 1.0), (2, 38), (0, 1)):
        builder.emit("b1", "member", board=3, state=state, incarnation=1 + (not state))
        builder.advance_time(lasts_s)
    assert membership.check(repeat_standstills(builder.history(), for_s)).verdict is verdict


@pytest.mark.parametrize("detected_after_s", [30, 39])
@pytest.mark.parametrize(("for_s", "is_late"), [(4.4, True), (4.95, False)])
def test_absent_board_must_be_detected_across_mishaps(detected_after_s, for_s, is_late):
    """The board is off for 35 s, and the limits are 1.1 s and 2.2 s."""
    builder = start_membership()
    for stage in ("applied", "proven"):
        builder.record_fault("f01", "cut", stage, "b3")
    builder.advance_time(min(35, detected_after_s))
    for state in (1, 2) if detected_after_s < 35 else ():
        for observer in ("b1", "b2"):
            builder.emit(observer, "member", board=3, state=state, incarnation=1)
        builder.advance_time(1.0 if state == 1 else 4.0)
    builder.boot("b3")
    builder.record_fault("f01", "cut", "healed", "b3")
    for observer in ("b1", "b2"):
        builder.emit(observer, "member", board=3, state=0, incarnation=2)
    spans_s = [(at_s + 0.5, at_s + 0.5 + for_s) for at_s in range(1, 40, 5)]
    check = membership.check(Run(add_standstills(builder.history(), *spans_s)))
    assert (check.verdict is Verdict.INVALID) == is_late, check.detail
