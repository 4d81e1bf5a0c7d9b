"""Measures how long boards take to catch up after a fault, by default and with timers alone. Times are simulated.

With timers alone, `catch_up_early` and `notice_absence` are 0.
The runs have the load of the campaign `soak`, and every heal is quiet. A fault counts only if it left a board behind.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ... import load_campaign, load_rig, plan, simulate
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.distribution import percentile
from ...config.campaign.file import Campaign, parse_campaign
from ...config.rig.sim_timing import SimSettings
from ...errors import RigError
from ...history.types import History
from ...util.toml_reader import TomlTable
from .measurements import Measurement
from .workbench import Workbench

SEEDS = range(1, 7)
FAULTS_PER_RUN = 8
FAULT_PERIOD_S = 18.0
FAULT_LENGTHS_S = (2.0, 5.0, 8.0, 12.0)  # they span those of `soak`
UPDATES_PER_PAGE = {"store": 4, "log": 8}  # in a `repair` and in an `entries` message
ARRIVAL_EVENTS = {"store": "merged", "log": "decided"}


@dataclass(frozen=True)
class Case:
    """A kind of fault. target: the most that its catch-up may take, as a share of that with timers alone.

    targeted_parts: those that have this target.
    """

    name: str
    fault: Mapping[str, Any]
    target: float
    sim: Mapping[str, float] = field(default_factory=dict)
    targeted_parts: tuple[str, ...] = ("store", "log")


CASES = (
    Case("a power cut", {"kind": "cut", "select": "one"}, 0.2),
    Case("a power cut and a join of 3 s", {"kind": "cut", "select": "one"}, 0.2, {"connect_ms": 3000.0}),
    # A fifth of the log's time would be less than half a tick, which is the mean wait for the ping that finds the heal.
    Case("an isolation", {"kind": "isolate", "select": "one"}, 0.2, targeted_parts=("store",)),
    Case("a split", {"kind": "split", "shape": "majority-minority"}, 0.5),
)


@dataclass(frozen=True)
class CatchUp:
    """One catch-up of the store or the log. missed_count: the updates that the board furthest behind had to get."""

    part: str
    took_ms: float
    missed_count: int

    def least_ms(self, sim: SimSettings) -> float:
        """The time of one round trip and one write to the flash for each page of what was missed."""
        one_way_ms = sum(sim.latency_ms) + sim.work_ms  # two hops of the mean latency
        return math.ceil(self.missed_count / UPDATES_PER_PAGE[self.part]) * (2 * one_way_ms + sim.program_ms)


def measure(workbench: Workbench) -> list[Measurement]:
    workbench.progress("simulated catch-ups", 0, 1)
    return [measurement for case in CASES for measurement in measure_case(case, SEEDS)]


def measure_case(case: Case, seeds: Iterable[int]) -> list[Measurement]:
    """Returns a row for the store and one for the log. Each compares the two settings, and notes the limit."""
    rig = load_rig("sim")
    by_setting: dict[int, list[CatchUp]] = {0: [], 1: []}
    for seed in seeds:
        for is_early, catch_ups in by_setting.items():
            run = simulate(plan(make_campaign(case, is_early), rig, seed), rig, traced=False)
            if run.verdict != "valid":
                raise RigError(f"the run with {case.name} is {run.verdict} for seed {seed}")
            catch_ups += iter_catch_ups(run.history)
    return [_compare_settings(case, part, by_setting[0], by_setting[1]) for part in UPDATES_PER_PAGE]


def make_campaign(case: Case, is_early: int, fault_count: int = FAULTS_PER_RUN) -> Campaign:
    faults = []
    for number in range(fault_count):
        for_s = FAULT_LENGTHS_S[number % len(FAULT_LENGTHS_S)]
        faults.append({**case.fault, "at_s": 2.0 + number * FAULT_PERIOD_S, "for_s": for_s, "jitter_s": 0.5})
    soak = load_campaign("soak")
    document = {
        "campaign": {"name": "catch-up", "duration_s": 2.0 + fault_count * FAULT_PERIOD_S, "voters": soak.voters},
        "timing": {"catch_up_early": is_early, "notice_absence": is_early},
        "sim": dict(case.sim),
        "fault": faults,
    }
    return replace(
        parse_campaign(TomlTable(document, "bench")),
        workload=replace(soak.workload, quiet_heals=1.0, further_round=False),
    )


def iter_catch_ups(history: History) -> Iterator[CatchUp]:
    """The run's catch-ups, as its report has them, without those in which no board got anything."""
    run = Run(history)
    for fault in run.outages:
        recovery = run.timeline.date_recovery(fault)
        for part, meter in (("store", run.store), ("log", run.log)):
            if meter is None:
                continue
            took_ms = meter.measure_catch_up(recovery).ms
            until_ns = recovery.at_ns + math.ceil(took_ms + 1) * 1_000_000
            arrivals: Counter[str] = Counter()
            for event in run.of(ARRIVAL_EVENTS[part]):
                if recovery.at_ns <= run.times.happened_ns(event) <= until_ns:
                    arrivals[event.board] += 1
            if took_ms > 0 and arrivals:
                yield CatchUp(part, took_ms, max(arrivals.values()))


def _compare_settings(case: Case, part: str, with_timers: list[CatchUp], early: list[CatchUp]) -> Measurement:
    old_ms = sorted(catch_up.took_ms for catch_up in with_timers if catch_up.part == part)
    new_ms = sorted(catch_up.took_ms for catch_up in early if catch_up.part == part)
    least_ms = sorted(catch_up.least_ms(SimSettings()) for catch_up in early if catch_up.part == part)
    note = (
        f"round trips and flash writes allow {percentile(least_ms, 50):.1f} ms;"
        f" 90th percentile {percentile(new_ms, 90):.0f} ms, with timers alone {percentile(old_ms, 90):.0f} ms"
    )
    name = f"catch-up of the {part} after {case.name}"
    target = case.target if part in case.targeted_parts else None
    return Measurement.from_values(name, new_ms, "ms", target, ("with timers alone", old_ms), note=note)
