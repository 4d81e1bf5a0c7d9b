"""Shrinks a script of faults that fails on the model of a rig."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import accumulate, pairwise

from ....config.campaign.board_settings import BOUND_KEYS
from ....config.campaign.file import CheckLimits
from ....config.campaign.fit import TIME_KEYS
from ....config.campaign.steps import list_step_times, move_steps
from ....config.campaign.workload import WorkloadPlan
from ....util.ddmin import minimal_failing_subset
from ..shrinker import CampaignShrinker, campaign_size
from .model_oracle import ModelOracle

SHORT_PAUSE_S = 0.5
PAUSES_S = (2.0, 8.0)


class ScriptShrinker(CampaignShrinker):
    oracle: ModelOracle

    def run(self) -> None:
        previous_size = None
        while (size := campaign_size(self.campaign)) != previous_size and not self.oracle.is_out_of_time:
            previous_size = size
            self._stage("operations", self._remove_operations)
            self._stage("waits", self._remove_waits)
            self._stage("faults", self._remove_faults)
        self._stage("boards", self._remove_boards)
        self._stage("repeated requests", self._remove_repeated_requests)
        self._stage("time", self._shorten_pauses)
        self._stage("timings", self._restore_defaults)
        # A pause that is needed may still be too long, above all if the boards have got their own times back.
        for short_s in PAUSES_S[::-1]:
            self._stage("time", partial(self._shorten_pauses, short_s))

    def _shorten_pauses(self, short_s: float = SHORT_PAUSE_S) -> None:
        """Finds the long pauses that the failure needs, and cuts the others short."""
        if any("late_ms" in fault.parameters for fault in self.campaign.faults):
            return  # the copies arrive during the pauses
        campaign, times_s = self.campaign, list_step_times(self.campaign)
        pauses_s = [later_s - earlier_s for earlier_s, later_s in pairwise(times_s)]

        def accept_long_pauses(indexes: list[int]) -> bool:
            new_pauses_s = (pause if index in indexes else min(pause, short_s) for index, pause in enumerate(pauses_s))
            new_times_s = dict(zip(times_s, accumulate(new_pauses_s, initial=0.0), strict=True))
            return self._accept_candidate_if_failing(move_steps(campaign, lambda at_s: new_times_s[round(at_s, 3)]))

        long_indexes = [index for index, pause_s in enumerate(pauses_s) if pause_s > 2 * short_s]
        minimal_failing_subset(long_indexes, accept_long_pauses, self._should_stop)

    def _restore_defaults(self) -> None:
        """Short limits also make the run of fixed code short, since that may wait in vain."""
        if self.campaign.checks.progress_within_s <= CheckLimits.progress_within_s:
            workload = replace(self.campaign.workload, operation_timeout_s=WorkloadPlan.operation_timeout_s)
            self._accept_candidate_if_failing(replace(self.campaign, workload=workload))
        # The boards' times depend on each other, so they go together or not at all.
        for names in (TIME_KEYS, BOUND_KEYS, ["seed"]):
            timing = {name: value for name, value in self.campaign.timing.items() if name not in names}
            self._accept_candidate_if_failing(replace(self.campaign, timing=timing))
