"""Checks that fit any protocol, as a check of somebody's own calls them."""

from __future__ import annotations

import random

import pytest
from brownout import Findings, Run, agree, durable, grows, linearizable
from brownout.history.types import Verdict
from history_builder import HistoryBuilder, booted_builder


def build_run_with_leaders(*leader_reports: tuple[str, int, str]) -> HistoryBuilder:
    """Boards that told who leads which term, and a register that was written once and read."""
    builder = booted_builder()
    for board, term, entry in leader_reports:
        builder.emit(board, "led", term=term, entry=entry)
    builder.complete_operation(builder.invoke_operation("put", "k", "x"), "ok", None, None)
    return builder


def custom_protocol_run(builder: HistoryBuilder) -> Run:
    return Run(builder.history(protocols=["own"]))


def test_agree_detects_conflicting_reports() -> None:
    consistent = custom_protocol_run(build_run_with_leaders(("b1", 1, "x"), ("b2", 2, "y"), ("b3", 1, "x")))
    assert agree(consistent, "led", by="term").verdict is Verdict.VALID
    two_leaders = agree(consistent, "led", by="term", on="teller")
    assert (two_leaders.verdict, two_leaders.detail) == (
        Verdict.INVALID,
        "b1 and b3 reported led for term 1 with teller 'b1' and 'b3'",
    )
    assert [entry["board"] for entry in two_leaders.evidence] == ["b1", "b3"]
    two_entries = agree(custom_protocol_run(build_run_with_leaders(("b1", 1, "x"), ("b3", 1, "y"))), "led", by="term")
    assert two_entries.detail == "b1 and b3 reported led for term 1 with entry 'x' and 'y'"
    assert agree(consistent, "lost", by="term").verdict is Verdict.UNKNOWN


def test_unknown_field_error_lists_existing_fields() -> None:
    with pytest.raises(ValueError, match="led has no field 'trem'; it has term, entry, and teller"):
        agree(custom_protocol_run(build_run_with_leaders(("b1", 1, "x"))), "led", by="trem")


def test_grows_detects_decreasing_field() -> None:
    assert (
        grows(
            custom_protocol_run(build_run_with_leaders(("b1", 2, "x"), ("b2", 1, "x"), ("b1", 2, "x"))), "led", "term"
        ).verdict
        is Verdict.VALID
    )
    decreasing = grows(custom_protocol_run(build_run_with_leaders(("b1", 2, "x"), ("b1", 1, "x"))), "led", "term")
    assert (decreasing.verdict, decreasing.detail) == (Verdict.INVALID, "b1 went back from term 2 to 1 in led")
    assert (
        grows(
            custom_protocol_run(build_run_with_leaders(("b1", 2, "x"), ("b1", 1, "y"))), "led", "term", by="entry"
        ).verdict
        is Verdict.VALID
    )


def test_findings_can_merge_other_checks() -> None:
    builder = build_run_with_leaders(("b1", 1, "x"))
    builder.complete_operation(builder.invoke_operation("get", "k"), "ok", None, None)
    run = custom_protocol_run(builder)
    findings = Findings("mine")
    findings.add(agree(run, "led", by="term"))
    assert findings.check("fine").verdict is Verdict.VALID
    findings.add(linearizable(run), durable(run))
    check = findings.check("fine")
    assert check.verdict is Verdict.INVALID
    assert (
        check.detail == "key 'k' is not linearizable: no order explains the empty answer that client 1000 got from b1"
        " (and 1 more finding)"
    )


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(20))
def test_merged_checks_have_the_count_and_first_finding_of_a_single_one(seed):
    rng = random.Random(seed)
    merged, single = Findings("merged"), Findings("single")
    for part_index in range(rng.randint(1, 4)):
        part = Findings("part")
        for index in range(rng.choice([0, 1, 2, 22, 1001])):
            evidence = [{"at_s": rng.uniform(1, 9)} for _ in range(rng.randint(0, 3))]
            part.wrong(f"finding {part_index}.{index}", *evidence)
            single.wrong(f"finding {part_index}.{index}", *evidence)
        merged.add(part.check("fine"))
    actual, expected = merged.check("fine"), single.check("fine")
    assert (actual.detail, actual.first) == (expected.detail, expected.first)
