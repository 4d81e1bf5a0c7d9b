"""Tells of a cost that decays while the run goes on, and withdraws that if it does not last. Gives no verdicts."""

from __future__ import annotations

from typing import Any

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.rank_test import MAX_CHANCE
from ...measuring.degradation.cost_series import list_cost_series
from ...measuring.degradation.cost_table import gather_costs
from ...measuring.degradation.costs import is_followed, list_decays

MIN_PAUSE_S, LOOK_COUNT = 30.0, 60  # between two tests, and in a whole run
# A night is tested many times before its end, and each time is a further chance of a false alarm.
# So all of them together get only a quarter of the chance that the test at its end has.
MAX_CHANCE_PER_LOOK = MAX_CHANCE / 4 / LOOK_COUNT


class DecayNews:
    def __init__(self) -> None:
        self._next_look_s = 2 * MIN_PAUSE_S
        self._reported_figures: set[str] = set()

    def report(self, run: Run) -> list[dict[str, Any]]:
        """Adds the run's piece to the costs. Call it once for each piece whose totals are carried on."""
        if not is_followed(run):
            return []
        table, at_s = gather_costs(run), run.since_s(run.piece.until_ns)
        if at_s < self._next_look_s:
            return []
        self._next_look_s = at_s + max(MIN_PAUSE_S, run.plan.duration_s / LOOK_COUNT)
        all_series = list_cost_series(table)
        decays = list_decays(run, table, all_series, MAX_CHANCE_PER_LOOK)
        new_decays = [decay for decay in decays if decay["figure"] not in self._reported_figures]

        # An alarm stands for as long as the test at the run's end would raise it.
        standing = list_decays(run, table, all_series) if self._reported_figures else []
        withdrawn = sorted(self._reported_figures - {decay["figure"] for decay in standing})
        self._reported_figures.update(decay["figure"] for decay in new_decays)
        self._reported_figures.difference_update(withdrawn)
        news = {"type": "decay", "at_s": round(at_s, 3), "decays": new_decays, "withdrawn": withdrawn}
        return [news] if new_decays or withdrawn else []
