"""What stands around the boards: a broker, host or lab that fails is named, and no board is accused of it.

The rule for every run: more load, or less evidence, never makes a verdict better, and never accuses anybody.
"""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import pytest
from brownout.checkers import judge
from brownout.history import folder
from brownout.history.types import Gap, History
from history_builder import SECOND, healthy
from thorough import many

RELEASED = Path(__file__).resolve().parents[2] / "released" / "data"
STORED = ("run-tally-1", "run-blackout-4", "732726a/run-outage-1")  # simulated; virtual boards; other firmware


def said(history: History, check: str) -> tuple[str, str]:
    """The verdict and the words of one check."""
    return next((row["verdict"], row["detail"]) for row in judge(history)["checks"] if row["name"] == check)


@pytest.mark.parametrize(
    ("what", "how"), [("broker", "gone"), ("host", "at a standstill"), ("machine", "asleep for 20 s")]
)
def test_a_trouble_that_no_fault_explains_is_named_and_accuses_nobody(what: str, how: str) -> None:
    trouble = {"what": what, "how": how, "from_ns": 90 * SECOND, "until_ns": 95 * SECOND}
    history = healthy().history(surroundings=[trouble])
    verdict, detail = said(history, "faults")
    assert (verdict, judge(history)["verdict"]) == ("unknown", "unknown")
    assert f"the {what} was {how} from 90.0 s to 95.0 s" in detail


def test_a_lab_or_a_board_that_somebody_suspended_is_named() -> None:
    stood = {"spells": [], "standstills": [["lab", 90 * SECOND, 95 * SECOND], ["b2", 91 * SECOND, 99 * SECOND]]}
    verdict, detail = said(healthy().history(processor=stood), "faults")
    assert (verdict, "the lab was at a standstill from 90.0 s to 95.0 s" in detail) == ("unknown", True)


def test_a_recorder_that_ended_is_told_and_costs_no_verdict() -> None:
    gone = {"what": "recorder", "how": "gone", "from_ns": 90 * SECOND, "until_ns": 95 * SECOND}
    verdict, detail = said(healthy().history(surroundings=[gone]), "faults")
    assert (verdict, "so a replay ends there" in detail) == ("valid", True)


def test_the_reason_of_an_unproven_fault_is_told_also_where_it_is_a_text_of_one_board() -> None:
    world = healthy()
    world.fault("f02", "cut", "applied", "b2")
    world.fault("f02", "cut", "unproven", "b2", b2="no boot event within 10 s of power on")
    assert "could not be proven: b2: no boot event within 10 s" in said(world.history(), "faults")[1]


def test_a_planned_fault_explains_that_the_broker_was_gone() -> None:
    world = healthy()
    for stage in ("applied", "proven", "healed"):
        world.fault("f02", "broker_kill", stage)
    at_ns = world.now_ns
    gone = {"what": "broker", "how": "gone", "from_ns": at_ns - SECOND, "until_ns": at_ns + SECOND}
    assert "broker was gone" not in said(world.history(surroundings=[gone]), "faults")[1]


@cache
def stored(name: str) -> History:
    """A run of a released version, without a check of its author's, who may accuse whom they like."""
    with TemporaryDirectory() as place:
        subprocess.run(["tar", "-xzf", RELEASED / f"{name}.tar.gz"], cwd=place, check=True)
        history = folder.load(Path(place) / name.rpartition("/")[2].removeprefix("run-"))
    return replace(history, plan={key: value for key, value in history.plan.items() if key != "checker"})


def spell(history: History, random: Random) -> tuple[int, int]:
    ended_ns = int(history.manifest["ended_ns"])
    from_ns = random.randrange(ended_ns)
    return from_ns, min(ended_ns, from_ns + random.choice((SECOND // 2, 3 * SECOND, 20 * SECOND)))


def busy(history: History, random: Random) -> History:
    spells = [[*spell(history, random), 80] for _ in range(random.randint(1, 5))]
    return replace(history, manifest={**history.manifest, "processor": {"bound_percent": 50, "spells": sorted(spells)}})


def late(history: History, random: Random) -> History:
    lag = {"worst_ms": 4000.0, "bound_ms": 2000, "late_ns": [spell(history, random)]}
    return replace(history, manifest={**history.manifest, "host_lag": lag})


def broker_gone(history: History, random: Random) -> History:
    from_ns, until_ns = spell(history, random)
    gone = {"what": "broker", "how": "gone", "from_ns": from_ns, "until_ns": until_ns}
    return replace(history, manifest={**history.manifest, "surroundings": [gone]})


def without_some(history: History, random: Random) -> History:
    """A few events, or all that one board told in a while, never arrived, and the host knows by their numbers."""
    from_ns, until_ns = spell(history, random)
    board = random.choice(history.events).board
    chosen = {id(event) for event in random.sample(history.events, 3)}
    is_block = random.random() < 0.5
    last = {(event.board, event.boot): event.sequence for event in history.events}
    gone = [
        event
        for event in history.events
        if event.sequence < last[event.board, event.boot]
        and (event.board == board and from_ns <= event.received_ns <= until_ns if is_block else id(event) in chosen)
    ]
    lost = {id(event) for event in gone}
    gaps = [Gap(one.board, one.boot, one.sequence, one.sequence, "lost on the way by mqtt") for one in gone]
    kept = [event for event in history.events if id(event) not in lost]
    return replace(history, events=kept, gaps=[*history.gaps, *gaps])


# What other firmware shows has no numbers, so nothing can be missing between them.
WORSE = [(name, worse) for worse in (busy, late, broker_gone) for name in STORED]
WORSE += [(name, without_some) for name in STORED[:2]]


@pytest.mark.parametrize(("name", "worse"), WORSE)
def test_more_load_or_less_evidence_accuses_nobody(name: str, worse: Callable[[History, Random], History]) -> None:
    history = stored(name)
    assert judge(history)["verdict"] == "valid"
    for seed in range(many(3, 100)):
        document = judge(worse(history, Random(seed)))
        assert document["verdict"] != "invalid", (seed, document["first"])


@pytest.mark.parametrize(("name", "worse"), WORSE)
def test_more_load_or_less_evidence_makes_no_broken_run_valid(
    name: str, worse: Callable[[History, Random], History]
) -> None:
    """The run has a broken promise, or a hole, that stays wherever else something is missing."""
    history = stored(name)
    hole = {"reason": "interrupted", "finished": False}
    for seed in range(many(2, 50)):
        document = judge(worse(replace(history, manifest={**history.manifest, **hole}), Random(seed)))
        assert document["verdict"] != "valid", seed
