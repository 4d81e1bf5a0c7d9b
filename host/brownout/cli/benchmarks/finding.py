"""Measures the search: how many published bugs it finds within 20 CPU seconds each, and what a find costs.

Each bug is planted in a protocol such as a user would write, and searched with that protocol's ordinary campaign: first
with a check of its events only, and then with its invariants too. Its cost is the median of five trials.
"""

from __future__ import annotations

import itertools
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path

from ... import load_rig, read_campaign
from ...errors import RigError
from ...search.custom_protocols import forget_trials
from ...search.one_seed import try_seed
from ...subjects.protocols.published_bugs import CAMPAIGN_FILE, PublishedBug, list_published_bugs, write_protocol
from ...util.processor_time import read_processor_s
from .measurements import Measurement
from .workbench import Workbench

LIMIT_S = 20.0
FIRST_SEEDS = (1, 1001, 2001, 3001, 4001)  # of the trials
TARGET_PERCENT, TARGET_MEDIAN_S = 95.0, 1.5


def measure(
    workbench: Workbench,
    bugs: Sequence[PublishedBug] = (),
    limit_s: float = LIMIT_S,
    first_seeds: Sequence[int] = FIRST_SEEDS,
) -> list[Measurement]:
    """bugs: by default, all."""
    measurements = []
    for has_invariants, label in ((False, "without invariants"), (True, "with invariants")):
        costs_s = {}
        for bug in bugs or list_published_bugs():
            workbench.progress(f"{bug.protocol}, {bug.name}, {label}", 0, 1)
            folder = workbench.folder / label / bug.name
            write_protocol(bug, folder, has_invariants=has_invariants)
            cost_s = _measure_median_cost(folder / CAMPAIGN_FILE, first_seeds, limit_s)
            costs_s[bug.name] = cost_s if cost_s <= limit_s else None
        measurements += summarise_finds(costs_s, limit_s, label)
    return measurements


def _measure_median_cost(campaign_file: Path, first_seeds: Sequence[int], limit_s: float) -> float:
    """A trial ends once it has cost more than the median can be. If most have missed, the others are left out."""
    costs_s: list[float] = []
    middle = len(first_seeds) // 2
    for count, first_seed in enumerate(first_seeds, 1):
        costs_s.append(measure_cost_of_find(campaign_file, first_seed, limit_s))
        costs_s.sort()
        if count > middle:
            limit_s = min(limit_s, costs_s[middle])
        if sum(cost_s > limit_s for cost_s in costs_s) > middle:
            break
    return costs_s[middle]


def measure_cost_of_find(campaign_file: Path, first_seed: int, limit_s: float) -> float:
    """The CPU seconds until the first violation, or until the search has passed the limit."""
    forget_trials()
    campaign, rig, started_s = read_campaign(campaign_file), load_rig("sim"), read_processor_s()
    for seed in itertools.count(first_seed):
        result = try_seed(campaign, rig, seed)
        if result.verdict == "error":
            raise RigError(f"seed {seed} of {campaign_file}: {result.detail}")
        cost_s = read_processor_s() - started_s
        if cost_s > limit_s or result.is_violation:
            break
    return cost_s


def summarise_finds(costs_s: Mapping[str, float | None], limit_s: float, label: str) -> list[Measurement]:
    """costs_s: by bug; None for one that was missed. A miss counts as dearer than any find in the median."""
    missed = [name for name, cost_s in costs_s.items() if cost_s is None]
    found_count = len(costs_s) - len(missed)
    median_s = statistics.median(float("inf") if cost_s is None else cost_s for cost_s in costs_s.values())
    is_median_known = median_s <= limit_s
    return [
        Measurement.from_values(
            f"published bugs found within {limit_s:g} CPU seconds each, {label}",
            100 * found_count / len(costs_s),
            "%",
            TARGET_PERCENT,
            at_least=True,
            samples=len(costs_s),
            note=f"{found_count} of {len(costs_s)}" + (f"; missed: {', '.join(missed)}" if missed else ""),
        ),
        Measurement.from_values(
            f"CPU time to find one, {label}",
            median_s if is_median_known else None,
            "s",
            TARGET_MEDIAN_S,
            samples=len(costs_s),
            note="" if is_median_known else "half of them or more were missed",
        ),
    ]
