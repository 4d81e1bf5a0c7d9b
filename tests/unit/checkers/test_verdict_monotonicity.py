"""More load or less evidence never makes a verdict better, and never accuses a board.

Stored runs of every rung and of every verdict get spells of a busy machine, a late host or a missing broker, or lose
events. A valid run may become unknown and an invalid one unknown; no other change is allowed.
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
from brownout.checkers import overall_verdict, run_checks
from brownout.history import folder
from brownout.history.types import FaultStage, Gap, History
from history_builder import SECOND_NS
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

TEST_DIR = Path(__file__).resolve().parent
RELEASED_DATA_DIR = TEST_DIR.parents[1] / "released" / "data"
ARCHIVES = {
    "sim": RELEASED_DATA_DIR / "run-tally-1.tar.gz",
    "own firmware": RELEASED_DATA_DIR / "732726a" / "run-outage-1.tar.gz",
    "chip": TEST_DIR / "stored" / "run-chip.tar.gz",  # three voters, one of them without power for 6 s
    "virtual": TEST_DIR / "stored" / "run-virtual.tar.gz",  # the same campaign
    "bench": TEST_DIR / "stored" / "run-bench.tar.gz",  # the same campaign on a bench of namespaces
    "hang": TEST_DIR
    / "stored"
    / "run-hang.tar.gz",  # a virtual board stands still for 9 s, and the lab has not noted why
}


@cache
def load_stored_run(name: str) -> History:
    """The run without a check of its author's, which may accuse whom it likes."""
    with TemporaryDirectory() as directory:
        subprocess.run(["tar", "-xzf", ARCHIVES[name]], cwd=directory, check=True)
        history = folder.load_history(next(Path(directory).iterdir()))
    return replace(history, plan={key: value for key, value in history.plan.items() if key != "checker"})


def unchanged_history(history: History) -> History:
    return history


def without_failure_detection(history: History) -> History:
    """Boards that never hold anybody for dead, on a quiet machine."""
    alive = {"state": 0}
    events = [
        replace(event, fields={**event.fields, **alive}) if event.kind == "member" else event
        for event in history.events
    ]
    return replace(history, events=events, manifest={**history.manifest, "processor": {"spells": []}})


def with_impossible_deadlines(history: History) -> History:
    """Bounds that no board can keep."""
    checks = {**history.manifest["checks"], "progress_within_s": 1e-4}
    plan_overrides = (
        {"under_test": {**history.plan["under_test"], "back_within_s": 0.01}} if "under_test" in history.plan else {}
    )
    return replace(history, manifest={**history.manifest, "checks": checks}, plan={**history.plan, **plan_overrides})


def without_first_proof(history: History) -> History:
    """The proof of the first fault is missing."""
    proof = next(record for record in history.faults if record.stage is FaultStage.PROVEN)
    return replace(history, faults=[record for record in history.faults if record is not proof])


def random_interval(history: History, random: Random) -> tuple[int, int]:
    ended_ns = int(history.manifest["ended_ns"])
    from_ns = random.randrange(ended_ns)
    return from_ns, min(ended_ns, from_ns + random.choice((SECOND_NS // 2, 3 * SECOND_NS, 20 * SECOND_NS)))


def with_busy_processor(history: History, random: Random) -> History:
    intervals = [[*random_interval(history, random), 80] for _ in range(random.randint(1, 5))]
    return replace(
        history, manifest={**history.manifest, "processor": {"bound_percent": 50, "spells": sorted(intervals)}}
    )


def with_host_lag(history: History, random: Random) -> History:
    lag = {"worst_ms": 4000.0, "bound_ms": 2000, "late_ns": [random_interval(history, random)]}
    return replace(history, manifest={**history.manifest, "host_lag": lag})


def with_broker_outage(history: History, random: Random) -> History:
    from_ns, until_ns = random_interval(history, random)
    outage = {"what": "broker", "how": "gone", "from_ns": from_ns, "until_ns": until_ns}
    return replace(history, manifest={**history.manifest, "surroundings": [outage]})


def with_lost_events(history: History, random: Random) -> History:
    """A few events, or all that one board told in a while, never arrived, and the host knows by their numbers."""
    from_ns, until_ns = random_interval(history, random)
    board = random.choice(history.events).board
    sampled_ids = {id(event) for event in random.sample(history.events, 3)}
    is_block = random.random() < 0.5
    last_sequences = {(event.board, event.boot): event.sequence for event in history.events}
    lost_events = [
        event
        for event in history.events
        if event.sequence < last_sequences[event.board, event.boot]
        and (
            event.board == board and from_ns <= event.received_ns <= until_ns if is_block else id(event) in sampled_ids
        )
    ]
    lost_ids = {id(event) for event in lost_events}
    gaps = [
        Gap(event.board, event.boot, event.sequence, event.sequence, "lost on the way by mqtt") for event in lost_events
    ]
    remaining = [event for event in history.events if id(event) not in lost_ids]
    return replace(history, events=remaining, gaps=[*history.gaps, *gaps])


VALID_RUNS = [name for name in ARCHIVES if name != "hang"]
CASES = [
    *((name, unchanged_history, "valid") for name in VALID_RUNS),
    *((name, without_first_proof, "unknown") for name in VALID_RUNS),
    ("hang", unchanged_history, "unknown"),
    *((name, with_impossible_deadlines, "invalid") for name in VALID_RUNS),
    *((name, without_failure_detection, "invalid") for name in ("chip", "virtual", "bench")),
]


@pytest.mark.repeats(keep=4)
@pytest.mark.parametrize(("name", "alter", "verdict"), CASES)
def test_degraded_evidence_only_changes_verdict_to_unknown(
    name: str, alter: Callable[[History], History], verdict: str
) -> None:
    history = alter(load_stored_run(name))
    assert overall_verdict(run_checks(history)) == verdict
    degradations: list[Callable[[History, Random], History]] = [with_busy_processor, with_host_lag, with_broker_outage]
    if name != "own firmware":  # what it shows has no numbers, so nobody can know that something is missing
        degradations.append(with_lost_events)
    for seed in range(quick_or_long(3, 30)):
        random = Random(seed)
        for combination in (*([degrade] for degrade in degradations), random.sample(degradations, 2)):
            degraded = history
            for degrade in combination:
                degraded = degrade(degraded, random)
            checks = run_checks(degraded)
            details = [check.detail for check in checks if check.verdict != "valid"]
            assert overall_verdict(checks) in (verdict, "unknown"), (seed, combination, details)
