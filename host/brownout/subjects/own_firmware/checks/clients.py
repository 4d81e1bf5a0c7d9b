"""What the shared checks of clients need to know of an application. Gives no verdicts of its own."""

from __future__ import annotations

from dataclasses import replace

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.distribution import duration_percentile
from ....checkers.rule_replay import replace_by_doubt
from ....history.types import Check, Verdict
from ....measuring.metrics.figures import RunFigures

DOWNTIME_KEY = "longest_downtime"  # among the metrics of `liveness`
HELD_DATA_KEY = "held_earlier_data"  # in the manifest
HELD_DATA = "the boards held data before the first write, and the model begins empty"


def doubt_after_earlier_data(run: Run, check: Check) -> Check:
    """Such a run has stopped after its first reads, and the model would object to those."""
    is_of_model = check.name == run.plan.workload.model
    if is_of_model and check.verdict is Verdict.INVALID and run.history.manifest.get(HELD_DATA_KEY):
        return replace_by_doubt(check, HELD_DATA, "erase the application's data on the boards")
    return check


def add_longest_downtime(run: Run, check: Check) -> Check:
    """For the headlines, and for runs that consist of trials."""
    if check.name != "liveness":
        return check
    longest = duration_percentile(RunFigures(run).list_durations("log downtime").values(), 100)
    return check if longest is None else replace(check, metrics={**check.metrics, DOWNTIME_KEY: longest.to_json()})
