"""An overnight swarm search: tries seed after seed of all bundled campaigns that must be valid, until time is up.

    python tools/night.py [--hours 8] [--seeds 1000000] [--first 1] [--slice 250] [--jobs 2] [--only demo ..]
                          [--json FILE]

Campaigns take turns with slices of seeds, so that even a short night covers them evenly. Prints a line for each slice,
the command that replays each violation, and the totals at the end or on Ctrl-C. Firmware crashes and errors in Brownout
itself count as violations too. Exits with 1 if there are any. It must leave verdicts to the checkers.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from brownout.config.campaign.file import load_campaign
from brownout.config.rig.file import load_rig
from brownout.search.explore import explore_seeds
from brownout.search.seed_results import ExplorationResult
from brownout.util import resources
from brownout.util.plurals import format_count

CRASH_CHECKS = {"crashes", "error"}


@dataclass
class NightTotals:
    """The counts so far."""

    seed_counts: Counter[str] = field(default_factory=Counter)  # by campaign
    unknown_counts: Counter[str] = field(default_factory=Counter)  # by check
    violations: list[dict[str, Any]] = field(default_factory=list)
    processor_s: float = 0.0

    def add_exploration_result(self, campaign_name: str, result: ExplorationResult) -> None:
        self.seed_counts[campaign_name] += result.tried
        self.unknown_counts.update(result.checks_unknown)
        self.processor_s += result.processor_seconds
        for trial in (*result.violations, *result.errors):
            violated = list(trial.violated) or ["error"]
            self.violations.append(
                {"campaign": campaign_name, "seed": trial.seed, "violated": violated, "detail": trial.detail}
            )
            print(f"  {', '.join(violated)}: {trial.detail}", flush=True)
            print(f"  replay it: brownout explore {campaign_name} --seed {trial.seed}", flush=True)

    def to_json(self, seconds: float) -> dict[str, Any]:
        return {
            "seeds": self.seed_counts.total(),
            "violations": len(self.violations),
            "crashes": sum(not CRASH_CHECKS.isdisjoint(entry["violated"]) for entry in self.violations),
            "seconds": round(seconds, 1),
            "processor_seconds": round(self.processor_s, 1),
            "by_campaign": dict(self.seed_counts),
            "checks_unknown": dict(self.unknown_counts),
            "found": self.violations,
        }


def search_until_deadline(totals: NightTotals, arguments: argparse.Namespace, deadline_s: float) -> bool:
    """Tries seeds until time is up. Returns False if interrupted."""
    rig = load_rig("sim")
    last_seed = arguments.first + arguments.seeds - 1
    for first_seed in range(arguments.first, last_seed + 1, arguments.slice):
        for name in arguments.only:
            remaining_s = deadline_s - time.monotonic()
            if remaining_s <= 0:
                return True
            seeds = range(first_seed, min(first_seed + arguments.slice - 1, last_seed) + 1)
            campaign = load_campaign(name)
            result = explore_seeds(
                campaign, seeds, rig, jobs=arguments.jobs, time_limit_s=remaining_s, stop_at_first=False
            )
            print(
                f"{name:16} seeds {seeds.start}..{seeds.start + result.tried - 1}:"
                f" {format_count(len(result.violations), 'violation')}, {result.seconds:.0f} s",
                flush=True,
            )
            totals.add_exploration_result(name, result)
            if result.ended == "interrupted":
                return False
    return True


def main() -> int:
    bundled = list(resources.bundled_campaigns())
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hours", type=float, default=8.0, help="no seed begins later than that")
    parser.add_argument("--seeds", type=int, default=1_000_000, help="the most that one campaign gets")
    parser.add_argument("--first", type=int, default=1, help="the first seed; another night may begin where one ended")
    parser.add_argument("--slice", type=int, default=250, help="seeds of one campaign before it is the next one's turn")
    parser.add_argument("--jobs", type=int, help="processes; all cores if left out")
    valid_campaigns = [name for name in bundled if not load_campaign(name).expects]
    parser.add_argument("--only", nargs="+", choices=bundled, default=valid_campaigns)
    parser.add_argument("--json", type=Path, help="write the counts there too")
    arguments = parser.parse_args()
    started_s = time.monotonic()
    totals = NightTotals()
    ran_to_end = search_until_deadline(totals, arguments, started_s + 3600 * arguments.hours)
    counts = totals.to_json(time.monotonic() - started_s)
    print(
        f"{format_count(counts['seeds'], 'seed')} of {format_count(len(totals.seed_counts), 'campaign')}"
        f" in {counts['seconds']:.0f} s: {format_count(counts['violations'], 'violation')},"
        f" {counts['crashes']} by a crash"
        + "".join(f"; {check} unknown in {count}" for check, count in sorted(totals.unknown_counts.items()))
    )
    if arguments.json:
        arguments.json.write_text(json.dumps(counts, indent=1), encoding="utf-8")
    if not ran_to_end:
        return 130
    return 1 if totals.violations else 0


if __name__ == "__main__":
    sys.exit(main())
