"""Clocks of boards and intervals of figures, against what is known to be true."""

from __future__ import annotations

import json
import random
from pathlib import Path
from random import Random

import pytest
from brownout.checkers.analysis.stats.confidence import median_interval
from brownout.checkers.analysis.timeline.clocks import EventTimeBounds
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.execution.session import RunSession
from brownout.history.types import BOOT_TIMES_KEY, BoardEvent, History, Operation, Outcome
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.measuring.metrics.run_database import RunDatabase
from eventful_runs import write_run_folder
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

RIG = load_rig("sim")
NS_PER_MS = 1_000_000


def simulate_and_save(base: Path, name: str) -> tuple[Path, SimTestbed]:
    """A run's folder without the true times of its boots, which are then estimated; and its testbed."""
    run_plan = plan(load_campaign(name), RIG, 1)
    testbed = SimTestbed(run_plan, RIG)
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, RIG, record, testbed).run()
    history = record.history()
    del history.manifest[BOOT_TIMES_KEY]
    return write_run_folder(history, base), testbed


def test_simulated_clock_offset_is_within_bound(tmp_path: Path) -> None:
    folder, testbed = simulate_and_save(tmp_path, "broker-loss")
    with RunDatabase(folder) as database:
        windows = [window for window in database.clocks if window.bound_ns is not None]
        last_boots = {
            name: max(window.boot for window in database.clocks if window.board == name)
            for name in testbed.world.boards
        }
    checked_count = within_bound_count = 0
    for window in windows:
        if window.boot != last_boots[window.board]:
            continue  # the testbed knows when the last boot of a board began
        boot_ns = testbed.world.boards[window.board]._clock_origin_ns
        checked_count += 1
        # A count of milliseconds stands for any instant within one: both ends of it are to be inside.
        within_bound_count += all(
            abs(window.base_ns - at_ns) <= (window.bound_ns or 0) for at_ns in (boot_ns, boot_ns + NS_PER_MS)
        )
    assert checked_count >= 10
    assert within_bound_count >= 0.99 * checked_count
    assert {window.board for window in windows} == set(testbed.world.boards)


def make_drifting_clock_history(
    rng: random.Random, board_count: int, jump_ms: int = 0, drift: float = 0.0
) -> tuple[History, dict[tuple[str, int], int]]:
    """Boards whose crystals are off by up to 50 parts in a million, and messages that take as long as they like.

    Also the true instant of each event, by board and sequence.
    """
    events, operations, true_times_ns = [], [], {}
    for board in range(1, board_count + 1):
        boot_ns = rng.randrange(10**9)
        rate = 1 + rng.uniform(-50e-6, 50e-6)
        at_ns = boot_ns
        for sequence in range(1, 120):
            at_ns += rng.randrange(50 * NS_PER_MS, 500 * NS_PER_MS)
            # from the 9th second to the 18th
            drift_ms = drift * (min(max(at_ns - boot_ns, 9e9), 18e9) - 9e9) / NS_PER_MS
            counted_ms = int((at_ns - boot_ns) * rate / NS_PER_MS + drift_ms) + (jump_ms if sequence > 60 else 0)
            sent_ns = at_ns - int(rng.expovariate(1 / (8 * NS_PER_MS))) - 1
            received_ns = at_ns + int(rng.expovariate(1 / (3 * NS_PER_MS))) + 1
            operation = Operation(1, board, sequence, "put", "k", "v", None, f"b{board}", sent_ns)
            operation.finished_ns, operation.outcome = received_ns, Outcome.OK
            operations.append(operation)
            fields = {"client": board, "request": sequence}
            events.append(BoardEvent(f"b{board}", 1, sequence, counted_ms, 0, "submitted", fields, received_ns, "mqtt"))
            true_times_ns[(f"b{board}", sequence)] = at_ns
    manifest = {
        "campaign": "clocks",
        "seed": 1,
        "roster": [[number, f"b{number}", 1] for number in range(1, board_count + 1)],
    }
    return History(operations, events, [], [], manifest, {"faults": []}), true_times_ns


@pytest.mark.parametrize(
    ("jump_ms", "drift"), quick_or_long([(0, 0.0), (700, -0.3)], [(0, 0.0), (700, 0.0), (0, 0.2), (700, -0.3)])
)
def test_event_times_stay_bounded_despite_clock_drift(tmp_path: Path, jump_ms: int, drift: float) -> None:
    history, true_times_ns = make_drifting_clock_history(random.Random(7), 8, jump_ms, drift)
    with RunDatabase(write_run_folder(history, tmp_path)) as database:
        windows = {(window.board, window.from_ms): window for window in database.clocks}
        window_widths_ms = {
            board: min(window.until_ms - window.from_ms for window in database.clocks if window.board == board)
            for board, _ in windows
        }
        rows = database.fetch_rows("SELECT board, sequence, now_ms, at_ns FROM timed")
    within_bound_count = narrow_bound_count = 0
    for board, sequence, now_ms, at_ns in rows:
        window = windows[(board, now_ms // window_widths_ms[board] * window_widths_ms[board])]
        assert window.bound_ns is not None
        within_bound_count += abs(at_ns - true_times_ns[(board, sequence)]) <= window.bound_ns
        narrow_bound_count += window.bound_ns <= 10 * NS_PER_MS
    assert within_bound_count >= 0.99 * len(rows)
    if not jump_ms and not drift:
        assert narrow_bound_count >= 0.99 * len(rows)  # a bound that is wide enough for anything would say nothing


def test_median_interval_needs_enough_values() -> None:
    assert median_interval([]) is None
    single_value = median_interval([4.0])
    assert single_value is not None
    assert json.dumps(single_value.to_json()) == '{"median": 4.0, "low": null, "high": null, "count": 1}'


@pytest.mark.parametrize("seed", range(10))
def test_bounds_hold_while_a_busy_host_receives_late(seed):
    """Commands and events take up to a second, and how long changes every few seconds."""
    rng, began_ns, events, send_times = Random(seed), 40 * 10**9, [], {}
    least_delays_ns = [rng.choice((10**7, 10**8, 5 * 10**8)) for _ in range(10)]
    for number, now_ms in enumerate(range(0, 70_000, 250)):
        at_ns, delay_ns = began_ns + now_ms * 10**6, least_delays_ns[now_ms // 7000]
        send_times[1000, number] = at_ns - rng.randint(delay_ns, 2 * delay_ns)
        fields, received_ns = {"client": 1000, "request": number}, at_ns + rng.randint(delay_ns, 2 * delay_ns)
        events.append(BoardEvent("b1", 1, number + 1, now_ms, 0, "submitted", fields, received_ns, "serial"))
    bounds = EventTimeBounds(send_times, trust_clocks=True).iter_bounds(events, events)
    for event, (earliest_ns, latest_ns) in zip(events, bounds, strict=True):
        assert 0 < earliest_ns <= began_ns + event.now_ms * 10**6 <= latest_ns
