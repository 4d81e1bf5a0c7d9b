"""Checks that fit any protocol, as a check of somebody's own calls them."""

from __future__ import annotations

import pytest
from brownout import Findings, Run, agree, durable, grows, linearizable
from brownout.history.types import Verdict
from history_builder import World, booted


def world(*told: tuple[str, int, str]) -> World:
    """Boards that told who leads which term, and a register that was written once and read."""
    world = booted()
    for board, term, entry in told:
        world.tell(board, "led", term=term, entry=entry)
    world.answer(world.ask("put", "k", "x"), "ok", None, None)
    return world


def run_of(world: World) -> Run:
    return Run(world.history(protocols=["own"]))


def test_what_boards_tell_of_one_thing_is_the_same() -> None:
    sound = run_of(world(("b1", 1, "x"), ("b2", 2, "y"), ("b3", 1, "x")))
    assert agree(sound, "led", by="term").verdict is Verdict.VALID
    two = agree(sound, "led", by="term", on="teller")
    assert (two.verdict, two.detail) == (Verdict.INVALID, "b1 and b3 reported led for term 1 with teller 'b1' and 'b3'")
    assert [entry["board"] for entry in two.evidence] == ["b1", "b3"]
    other = agree(run_of(world(("b1", 1, "x"), ("b3", 1, "y"))), "led", by="term")
    assert other.detail == "b1 and b3 reported led for term 1 with entry 'x' and 'y'"
    assert agree(sound, "lost", by="term").verdict is Verdict.UNKNOWN


def test_a_field_that_is_not_there_is_named_with_those_that_are() -> None:
    with pytest.raises(ValueError, match="led has no field 'trem'; it has term, entry, and teller"):
        agree(run_of(world(("b1", 1, "x"))), "led", by="trem")


def test_what_a_board_tells_does_not_fall() -> None:
    assert grows(run_of(world(("b1", 2, "x"), ("b2", 1, "x"), ("b1", 2, "x"))), "led", "term").verdict is Verdict.VALID
    falls = grows(run_of(world(("b1", 2, "x"), ("b1", 1, "x"))), "led", "term")
    assert (falls.verdict, falls.detail) == (Verdict.INVALID, "b1 went back from term 2 to 1 in led")
    assert grows(run_of(world(("b1", 2, "x"), ("b1", 1, "y"))), "led", "term", by="entry").verdict is Verdict.VALID


def test_one_check_may_take_over_what_others_found() -> None:
    story = world(("b1", 1, "x"))
    story.answer(story.ask("get", "k"), "ok", None, None)
    run = run_of(story)
    findings = Findings("mine")
    findings.add(agree(run, "led", by="term"))
    assert findings.check("fine").verdict is Verdict.VALID
    findings.add(linearizable(run), durable(run))
    check = findings.check("fine")
    assert check.verdict is Verdict.INVALID
    assert (
        check.detail
        == "key 'k' is not linearizable: no order explains the value None that client 1000 got from b1 (and 1 more)"
    )
