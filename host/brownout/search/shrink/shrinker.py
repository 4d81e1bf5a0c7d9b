"""The steps by which a failing campaign gets smaller. The oracle says which candidates still fail."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from ...config.campaign.check_table import SAFETY_CHECKS
from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.shared_state import BoardInput
from ...config.campaign.workload import PlannedOperation
from ...util.ddmin import minimal_failing_subset
from .failure_oracle import FailureOracle
from .fault_lengths import has_longer_faults, keep_fault_lengths
from .reductions import (
    hurry_campaign,
    remove_board,
    replace_faults_with_repeats,
    shift_events_earlier,
    shorter_faults,
    simpler_faults,
    stretch_campaign,
    truncate_campaign,
    try_dropping_one_fault,
)

STRETCH_FACTORS = (8.0, 4.0, 2.0)  # factors to try for slowing down the result, for boards slower than the simulator's
MAX_STRETCHED_S = 5.0
MIN_LONG_CAMPAIGN_S = 30.0  # such a campaign is shortened before anything else, since each try takes as long
HURRY_FACTORS = (1 / 16, 1 / 4, 1 / 2)
READABLE_FAULT_COUNT = 3  # this many are easy to read; with more, `try_dropping_one_fault` is tried too
SHORT_LIMIT_S = 1.0


def campaign_size(campaign: Campaign) -> dict[str, int]:
    size = {"boards": campaign.boards, "faults": len(campaign.faults), "operations": len(campaign.workload.operations)}
    size |= {"inputs": len(campaign.under_test.inputs)} if campaign.under_test else {}
    size |= {"steps": len(campaign.steps)} if campaign.steps else {}
    return size | ({"waits": len(campaign.waits)} if campaign.waits else {})


class CampaignShrinker:
    """Tries smaller campaigns, in rounds, until a whole round finds none."""

    def __init__(
        self, oracle: FailureOracle, campaign: Campaign, progress: Callable[[str, dict[str, int]], None]
    ) -> None:
        self.oracle = oracle
        self.campaign = campaign
        self._progress = progress
        self._original = campaign  # no fault may get longer than it is there; it loses the same boards

    def run(self) -> None:
        limits = self.campaign.checks
        self._shorten_long_campaign()
        if self.campaign.faults:
            self._accept_candidate_if_failing(replace_faults_with_repeats(self.campaign))
        previous_repr = None
        while repr(self.campaign) != previous_repr and not self.oracle.is_out_of_time:
            previous_repr = repr(self.campaign)
            for stage, run_stage in (
                ("bounds", self._shorten_check_limits),
                ("time", self._trim_duration),
                # Operations come first: without its faults, a run with many operations may still fail by chance.
                ("operations", self._remove_operations),
                ("repeated requests", self._remove_repeated_requests),
                ("faults", self._remove_faults),
                ("waits", self._remove_waits),
                ("simpler faults", partial(self._replace_each_fault, simpler_faults)),
                ("boards", self._remove_boards),
                ("how long faults last", partial(self._replace_each_fault, shorter_faults)),
                ("timings", self._simplify_settings),
            ):
                self._stage(stage, run_stage)
                self.oracle.increase_required_failures(self.campaign)
            if repr(self.campaign) == previous_repr and len(self.campaign.faults) > READABLE_FAULT_COUNT:
                self._progress("faults at other times", campaign_size(self.campaign))
                self._accept_candidate_if_failing(
                    try_dropping_one_fault(self.campaign, self.oracle.simulate_each_seed, self.oracle.required_failures)
                )
        self._progress("unhurried", campaign_size(self.campaign))
        for factor in STRETCH_FACTORS:
            stretched = stretch_campaign(self.campaign, factor)
            if has_longer_faults(stretched, self._original):
                stretched = keep_fault_lengths(stretched, self.campaign)
            if self.campaign.duration_s * factor <= MAX_STRETCHED_S and self._accept_candidate_if_failing(stretched):
                break
        # With fixed code the result has to be valid. That needs the user's own limits, and requests after the faults.
        self._accept_candidate_if_failing(replace(self.campaign, checks=limits))
        if self.campaign.workload.operations:
            workload = replace(self.campaign.workload, until_served=True)
            self._accept_candidate_if_failing(replace(self.campaign, workload=workload))

    def _stage(self, name: str, run_stage: Callable[[], None]) -> None:
        self._progress(name, campaign_size(self.campaign))
        run_stage()

    def _should_stop(self) -> bool:
        return self.oracle.is_out_of_time

    def _shorten_long_campaign(self) -> None:
        """Takes the steps that make every later try cheaper: fewer faults, and the same events in less time."""
        previous_s = math.inf
        while MIN_LONG_CAMPAIGN_S <= self.campaign.duration_s < previous_s and not self.oracle.is_out_of_time:
            previous_s = self.campaign.duration_s
            for stage, run_stage in (
                ("faults", self._remove_faults),
                ("pace", self._hurry),
                ("time", self._trim_duration),
            ):
                self._stage(stage, run_stage)

    def _hurry(self) -> None:
        for factor in HURRY_FACTORS:
            if self._accept_candidate_if_failing(hurry_campaign(self.campaign, factor)):
                break

    def _accept_candidate_if_failing(self, candidate: Campaign) -> bool:
        if candidate == self.campaign or has_longer_faults(candidate, self._original):
            return False
        if self.oracle.still_violates(candidate):
            self.campaign = candidate
            return True
        return False

    def _remove_faults(self) -> None:
        campaign = self.campaign
        needed_faults = minimal_failing_subset(
            campaign.faults,
            lambda subset: self.oracle.still_violates(replace(campaign, faults=tuple(subset))),
            self._should_stop,
        )
        self._accept_candidate_if_failing(replace(campaign, faults=tuple(needed_faults)))

    def _remove_waits(self) -> None:
        campaign = self.campaign
        minimal_failing_subset(
            campaign.waits,
            lambda subset: self._accept_candidate_if_failing(replace(campaign, waits=tuple(subset))),
            self._should_stop,
        )

    def _remove_inputs(self) -> None:
        """Removes the inputs that boards with their own firmware are given."""
        campaign = self.campaign
        if (under_test := campaign.under_test) is not None:

            def fails(inputs: list[BoardInput]) -> bool:
                candidate = replace(campaign, under_test=replace(under_test, inputs=tuple(inputs)))
                return self._accept_candidate_if_failing(candidate)

            minimal_failing_subset(under_test.inputs, fails, self._should_stop)

    def _replace_each_fault(self, alternatives: Callable[[FaultSpec], Sequence[FaultSpec]]) -> None:
        """Tries to replace each fault with one of its alternatives, the simplest first."""
        for index in range(len(self.campaign.faults)):
            for alternative in alternatives(self.campaign.faults[index]):
                faults = list(self.campaign.faults)
                faults[index] = alternative
                if self._accept_candidate_if_failing(replace(self.campaign, faults=tuple(faults))):
                    break

    def _remove_operations(self) -> None:
        """Removes operations, but keeps at least one: a campaign that lists none generates a random load."""
        for period in self.campaign.workload.loads:
            other_periods = (other for other in self.campaign.workload.loads if other != period)
            workload = self.campaign.workload.with_loads(other_periods, self.campaign.protocols)
            self._accept_candidate_if_failing(replace(self.campaign, workload=workload))
        campaign = self.campaign

        def fails(subset: list[PlannedOperation]) -> bool:
            return bool(subset) and self.oracle.still_violates(campaign.doing(subset))

        needed_operations = minimal_failing_subset(campaign.workload.operations, fails, self._should_stop)
        self._accept_candidate_if_failing(campaign.doing(needed_operations))

    def _remove_repeated_requests(self) -> None:
        """Removes the repetitions of requests."""
        for index, operation in enumerate(self.campaign.workload.operations):
            if operation.again:
                operations = list(self.campaign.workload.operations)
                operations[index] = replace(operation, again={})
                self._accept_candidate_if_failing(self.campaign.doing(operations))

    def _shorten_check_limits(self) -> None:
        """Shortens the checks' time limits, and thus the runs, unless the violated check depends on them."""
        if self.oracle.check in SAFETY_CHECKS:
            limits = replace(self.campaign.checks, progress_within_s=SHORT_LIMIT_S, converge_within_s=SHORT_LIMIT_S)
            self._accept_candidate_if_failing(replace(self.campaign, checks=limits))

    def _trim_duration(self) -> None:
        """Trims the end of the campaign, then the time before its first event."""
        for fraction in (0.3, 0.5, 0.7, 0.85):
            if self._accept_candidate_if_failing(truncate_campaign(self.campaign, fraction * self.campaign.duration_s)):
                break
        if not (self.campaign.faults or self.campaign.workload.operations):
            return
        last_event_s = max(
            [fault.end_s for fault in self.campaign.faults]
            + [operation.at_s for operation in self.campaign.workload.operations]
        )
        self._accept_candidate_if_failing(truncate_campaign(self.campaign, last_event_s + 0.01))
        fault_starts_s = [fault.at_s for fault in self.campaign.faults]
        first_event_s = min(fault_starts_s + [operation.at_s for operation in self.campaign.workload.operations])
        for fraction in (1.0, 0.7, 0.4):
            if first_event_s > 0.05 and self._accept_candidate_if_failing(
                shift_events_earlier(self.campaign, first_event_s * fraction)
            ):
                break

    def _remove_boards(self) -> None:
        for number in range(self.campaign.boards, 0, -1):
            if self.campaign.boards > 1 and (smaller := remove_board(self.campaign, number)) is not None:
                original, self._original = self._original, remove_board(self._original, number) or smaller
                if not self._accept_candidate_if_failing(smaller):
                    self._original = original

    def _simplify_settings(self) -> None:
        if self.campaign.timing and not self._accept_candidate_if_failing(replace(self.campaign, timing={})):
            for name in self.campaign.timing:
                remaining_timing = {key: value for key, value in self.campaign.timing.items() if key != name}
                self._accept_candidate_if_failing(replace(self.campaign, timing=remaining_timing))
        if self.campaign.serial_only:
            self._accept_candidate_if_failing(replace(self.campaign, serial_only=0))
        single_client_operations = [replace(operation, client=1) for operation in self.campaign.workload.operations]
        self._accept_candidate_if_failing(self.campaign.doing(single_client_operations))
