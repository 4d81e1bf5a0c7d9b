"""Shrinks a restated script, which at first stops nearly every message and waits for all the others."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import accumulate, combinations, pairwise

from ...config.campaign.board_settings import BOUND_KEYS
from ...config.campaign.file import Campaign, CheckLimits, FaultSpec
from ...config.campaign.fit import TIME_KEYS
from ...config.campaign.steps import list_step_times, move_steps
from ...config.campaign.waits import Wait
from ...config.campaign.workload import WorkloadPlan
from ...util.ddmin import minimal_failing_subset
from ..shrinker import CampaignShrinker, campaign_size
from .model_oracle import ModelOracle
from .restate import STEP_S

FILTER_KEYS = ("kinds", "from", "to")
MAX_MERGED_FAULTS = 10  # with more, trying each pair would take too long
MAX_LISTED_KINDS = 2  # a fault that lists more is worth the tries that shorten its list
PAUSES_S = (2.0, 8.0)
WAIT_MARGIN = 2  # a wait gets at least this many times as long as it has ever taken


class ScriptShrinker(CampaignShrinker):
    oracle: ModelOracle

    def run(self) -> None:
        self._stage("waits", self._remove_waits_in_vain)
        self._stage("faults", self._remove_idle_faults)
        previous_size = None
        while (size := campaign_size(self.campaign)) != previous_size and not self.oracle.is_out_of_time:
            previous_size = size
            self._stage("operations", self._remove_operations)
            self._stage("waits", self._remove_waits)
            self._stage("faults", self._remove_faults)
            self._stage("simpler faults", self._merge_faults)
        self._stage("boards", self._remove_boards)
        self._stage("repeated requests", self._remove_repeated_requests)
        self._stage("time", self._shorten_pauses)
        self._stage("simpler faults", self._shorten_lists_of_kinds)
        self._stage("timings", self._restore_defaults)
        # A pause that is needed may still be too long, above all if the boards have got their own times back.
        for short_s in PAUSES_S[::-1]:
            self._stage("time", partial(self._shorten_pauses, short_s))

    def _list_waited_times_s(self, wait: Wait) -> list[float | None]:
        """How long the wait took with each of the oracle's seeds; None if it was in vain."""
        runs = (self.oracle.run_seed(self.campaign, seed) for seed in self.oracle.seeds)
        return [
            record["waited_s"] if record["is_met"] else None
            for run in runs
            for record in run.waits
            if (record["at_s"], record["what"]) == (wait.at_s, wait.describe())
        ]

    def _remove_waits_in_vain(self) -> None:
        waits = tuple(wait for wait in self.campaign.waits if None not in self._list_waited_times_s(wait))
        self._accept_candidate_if_failing(replace(self.campaign, waits=waits))

    def _remove_idle_faults(self) -> None:
        """Many faults guard against messages that never come. One try removes them all."""
        runs = [self.oracle.run_seed(self.campaign, seed) for seed in self.oracle.seeds]
        faults = enumerate(sorted(self.campaign.faults, key=lambda fault: fault.at_s))
        acting = tuple(fault for index, fault in faults if any(index not in run.idle_faults for run in runs))
        self._accept_candidate_if_failing(replace(self.campaign, faults=acting))

    def _merge_faults(self) -> None:
        """Replaces two faults by one that covers both, for as long as that works."""
        while len(self.campaign.faults) <= MAX_MERGED_FAULTS:
            if not any(map(self._accept_candidate_if_failing, _iter_merged_variants(self.campaign))):
                return

    def _shorten_lists_of_kinds(self) -> None:
        for index, fault in enumerate(self.campaign.faults):

            def accept_kinds(kinds: list[str], index: int = index, fault: FaultSpec = fault) -> bool:
                """Without any, the fault acts on all kinds, which is shorter still."""
                parameters = {**fault.parameters, "kinds": tuple(kinds)}
                faults = list(self.campaign.faults)
                faults[index] = replace(
                    fault, parameters={key: value for key, value in parameters.items() if value != ()}
                )
                return self._accept_candidate_if_failing(replace(self.campaign, faults=tuple(faults)))

            if len(fault.parameters.get("kinds", ())) > MAX_LISTED_KINDS:
                minimal_failing_subset(fault.parameters["kinds"], accept_kinds, self._should_stop)

    def _shorten_pauses(self, short_s: float = 5 * STEP_S) -> None:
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
        """Short limits also make the run of mended code short, since that may wait in vain."""

        def is_quick(wait: Wait) -> bool:
            times_s = self._list_waited_times_s(wait)
            return all(time_s is not None and WAIT_MARGIN * time_s <= Wait.within_s for time_s in times_s)

        waits = (replace(wait, within_s=Wait.within_s) if is_quick(wait) else wait for wait in self.campaign.waits)
        self._accept_candidate_if_failing(replace(self.campaign, waits=tuple(waits)))
        if self.campaign.checks.progress_within_s <= CheckLimits.progress_within_s:
            workload = replace(self.campaign.workload, operation_timeout_s=WorkloadPlan.operation_timeout_s)
            self._accept_candidate_if_failing(replace(self.campaign, workload=workload))
        # The boards' times depend on each other, so they go together or not at all.
        for names in (TIME_KEYS, BOUND_KEYS, ["seed"]):
            timing = {name: value for name, value in self.campaign.timing.items() if name not in names}
            self._accept_candidate_if_failing(replace(self.campaign, timing=timing))


def _iter_merged_variants(campaign: Campaign) -> Iterator[Campaign]:
    """Only faults that differ in one respect are merged, their time counting as one."""
    for first, second in combinations(campaign.faults, 2):
        parameter_names = {*first.parameters, *second.parameters}
        if first.kind != second.kind or first.kind not in ("drop", "hold") or parameter_names - set(FILTER_KEYS):
            continue
        at_s, end_s = min(first.at_s, second.at_s), max(first.at_s + first.for_s, second.at_s + second.for_s)
        is_apart = end_s - at_s > first.for_s + second.for_s + STEP_S / 2
        different_ends = sum(first.parameters.get(key) != second.parameters.get(key) for key in ("from", "to"))
        if is_apart + different_ends > 1:
            continue
        shared_keys = [key for key in FILTER_KEYS if key in first.parameters and key in second.parameters]
        parameters = {key: tuple(sorted({*first.parameters[key], *second.parameters[key]})) for key in shared_keys}
        merged = replace(first, at_s=at_s, for_s=round(end_s - at_s, 3), parameters=parameters)
        faults = (merged if fault is first else fault for fault in campaign.faults if fault is not second)
        yield replace(campaign, faults=tuple(faults))
