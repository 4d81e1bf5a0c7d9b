"""Decides whether a campaign fails for nearly any seed on the model of a rig."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from ....checkers import is_check_violated
from ....config.campaign.file import Campaign
from ....config.campaign.fit import fit_times_to_pace
from ....config.campaign.planner import plan
from ....config.rig.file import Rig
from ....errors import RigError, UsageError
from ....execution.session import RunSession
from ....labs.simulated.rig_model import RigModel, ScriptOnlySession
from ....labs.simulated.runs import simulate
from ..failure_oracle import UNEXAMINED_CHECKS, FailureOracle, ShrinkTimeLimitError

PLAIN_SIMULATOR = 0  # this seed is simulated with the simulator's own times, as `--rig sim` has them


@dataclass
class ModelOracle(FailureOracle):
    """A candidate has to fail with all of `seeds`. `rig` is the simulator's, and `model` has the times of `target`.

    stops_after_script: the violation needs nothing of a run's ending, so tries leave that out.
    """

    target: Rig = field(kw_only=True)
    model: RigModel = field(kw_only=True)
    stops_after_script: bool = False
    accepted: list[Campaign] = field(default_factory=list)  # each smaller than the one before
    _runs: dict[tuple[int, int, bool], bool] = field(default_factory=dict)

    def still_violates(self, campaign: Campaign) -> bool:
        for seed in self.seeds:
            if not self.fails_on_model(campaign, seed):
                # A seed that has refuted one candidate is likely to refute the next, so it is tried first.
                self.seeds = [seed, *(other for other in self.seeds if other != seed)]
                return False
        if campaign not in self.accepted[-1:]:
            self.accepted.append(campaign)
        return True

    def list_passing_seeds(self, campaign: Campaign, seeds: Iterable[int], most: int) -> list[int]:
        """The seeds with which the campaign does not fail. Stops once it has more than `most`."""
        passing_seeds = []
        for seed in seeds:
            if not self.fails_on_model(campaign, seed):
                passing_seeds.append(seed)
                if len(passing_seeds) > most:
                    break
        return passing_seeds

    def fails_on_model(self, campaign: Campaign, seed: int) -> bool:
        """After the time limit, only what has been seen to fail before still fails."""
        key = hash(repr((campaign, self.model))), seed, self.stops_after_script
        if key not in self._runs and not self.is_out_of_time:
            try:
                self._runs[key] = self._simulate(campaign, seed)
            except (RigError, UsageError):
                self._runs[key] = False
            except ShrinkTimeLimitError:
                return False
        return self._runs.get(key, False)

    def _simulate(self, campaign: Campaign, seed: int) -> bool:
        self.simulation_count += 1
        self.on_simulation(self.simulation_count)
        run_plan = plan(fit_times_to_pace(campaign, self.target, []), self.rig, seed)
        is_examined = self.needs_examination and self.check not in UNEXAMINED_CHECKS
        options: dict[str, Any] = {"checked": False, "examined": is_examined, "progress": self.abort_at_time_limit}
        if seed == PLAIN_SIMULATOR:
            session = ScriptOnlySession if self.stops_after_script else RunSession
            simulated = simulate(run_plan, self.rig, traced=False, course=session, **options)
        else:
            simulated = self.model.simulate(run_plan, self.rig, stops_after_script=self.stops_after_script, **options)
        self.call_count += simulated.calls
        return is_check_violated(simulated.history, self.check)
