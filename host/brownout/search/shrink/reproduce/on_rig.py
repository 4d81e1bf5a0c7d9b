"""Shrinks a failure by whole runs on a rig, for what the simulator cannot show: faults of hardware, and servers.

A run takes seconds or minutes, and may pass by chance. So only faults and requests are removed, one failing run is
enough to accept a candidate, and a run that passes refutes nothing for good. The runner keeps to a bench's budgets, and
heals the rig after Ctrl-C.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.steps import list_busy_spans, retime_events
from ....errors import RigError
from ....util.ddmin import minimal_failing_subset
from ..failure_oracle import FailureOracle
from ..shrinker import READABLE_FAULT_COUNT, CampaignShrinker, campaign_size
from ..windows import FIRST_WIDTH_S, Window, cut_window

WIDENING = 8  # each further stretch before the violation has this many times as many faults
MAX_FIRST_TRIES = 6  # a failure that comes in half of the runs is missed by so many in one case of 64
MAX_PASSES = 3  # how often the same halves are tried, before smaller parts are removed
ENOUGH_RUNS = 30  # once the campaign is short enough to read, shrinking stays within this many runs
MEASURING_RUNS = 3
TAIL_S = 1.0  # after the violation
MAX_SCRIPT_S = 600.0  # a longer stretch keeps its random load, so that the time between its faults can be left out


@dataclass
class RigOracle(FailureOracle):
    """run_campaign: runs it once on `rig`, and returns the checks that it has violated."""

    run_campaign: Callable[[Campaign], Sequence[str]] = field(kw_only=True)
    rig_error: RigError | None = None  # it has ended the shrinking, as a spent budget does
    _results: dict[str, list[bool]] = field(default_factory=lambda: defaultdict(list))
    _overhead_s: float = 0.0  # how much longer the last run took than its campaign
    _lacks_time: bool = False

    @property
    def is_out_of_time(self) -> bool:
        return self._lacks_time or self.rig_error is not None or super().is_out_of_time

    def still_violates(self, campaign: Campaign) -> bool:
        if any(self._results[repr(campaign)]) or self.run_once(campaign):
            self.record_smallest(campaign)
            return True
        return False

    def run_once(self, campaign: Campaign) -> bool | None:
        """None if there was no run. One that would outlast the time limit is not begun."""
        started_s = time.monotonic()
        if self.deadline_s is not None and started_s + campaign.duration_s + self._overhead_s > self.deadline_s:
            self._lacks_time = True
        if self.is_out_of_time:
            return None
        self.on_simulation(self.simulation_count + 1)
        try:
            fails = self.check in self.run_campaign(campaign)
        except RigError as error:
            self.rig_error = error
            return None
        self.simulation_count += 1
        self._overhead_s = max(0.0, time.monotonic() - started_s - campaign.duration_s)
        self._results[repr(campaign)].append(fails)
        return fails

    def list_results(self, campaign: Campaign) -> list[bool]:
        """For each run of this campaign so far, whether it failed."""
        return list(self._results[repr(campaign)])


class RigShrinker(CampaignShrinker):
    oracle: RigOracle
    _keeps_requests = False  # a failure that needs chance would come less often with fewer of the run's requests

    def find_failing_stretch(self, violation_s: float | None) -> bool:
        """Tries the last few faults before the violation, then more, and the whole campaign last."""
        stretches = list(_iter_stretches(self.campaign, violation_s))
        for candidate in [*stretches, *stretches[:1], *[self.campaign] * MAX_FIRST_TRIES]:
            self._progress("reproducing the violation", campaign_size(candidate))
            if self.oracle.still_violates(candidate):
                self.campaign = candidate
                return True
        return False

    def find_failing_script(self, scripts: Iterable[Campaign]) -> bool:
        """Tries campaigns that list the run's requests, each twice, since a run may pass by chance."""
        for candidate in scripts:
            self._progress("reproducing the violation", campaign_size(candidate))
            if self.oracle.still_violates(candidate) or self.oracle.still_violates(candidate):
                self.campaign, self._keeps_requests = candidate, True
                return True
        return False

    def run(self) -> None:
        self._stage("faults", lambda: self._remove_faults_by(keep_faults_in_less_time))
        if len(self.campaign.faults) > READABLE_FAULT_COUNT:  # the failure may need the time that the others took
            self._stage("faults", lambda: self._remove_faults_by(_keep_faults))
        if not self._keeps_requests:
            self._stage("operations", self._remove_operations)
        self._stage("inputs", self._remove_inputs)
        self._progress("how often it fails", campaign_size(self.campaign))
        for _run in range(MEASURING_RUNS):
            self.oracle.run_once(self.campaign)

    def _should_stop(self) -> bool:
        is_readable = len((self.oracle.smallest or self.campaign).faults) <= READABLE_FAULT_COUNT
        has_enough_runs = self.oracle.simulation_count >= ENOUGH_RUNS - MEASURING_RUNS
        return self.oracle.is_out_of_time or (is_readable and has_enough_runs)

    def _remove_faults_by(self, keep_faults: Callable[[Campaign, Sequence[FaultSpec]], Campaign]) -> None:
        campaign = self.campaign

        def fails(faults: list[FaultSpec]) -> bool:
            self._progress("faults", campaign_size(self.campaign))
            return self._accept_candidate_if_failing(keep_faults(campaign, faults))

        minimal_failing_subset(campaign.faults, fails, self._should_stop, passes=MAX_PASSES)


def iter_scripts(listed: Campaign, violation_s: float | None) -> Iterator[Campaign]:
    """Stretches of a campaign that lists its requests. They end soon after the violation, and begin ever earlier."""
    until_s = listed.duration_s if violation_s is None else min(listed.duration_s, max(0.0, violation_s) + TAIL_S)
    width_s = FIRST_WIDTH_S
    while width_s <= MAX_SCRIPT_S:
        from_s = until_s - width_s if until_s > 1.5 * width_s else 0.0
        if (script := cut_window(listed, Window(from_s, until_s))) is not None:
            yield script
        if not from_s:
            return
        width_s *= WIDENING


def _iter_stretches(campaign: Campaign, violation_s: float | None) -> Iterator[Campaign]:
    """Ever more of the faults that began before the violation, but never all of the campaign's."""
    earlier_faults = [fault for fault in campaign.faults if violation_s is None or fault.at_s <= violation_s]
    fault_count = READABLE_FAULT_COUNT
    while fault_count < len(earlier_faults):
        yield keep_faults_in_less_time(campaign, earlier_faults[-fault_count:])
        fault_count *= WIDENING
    if len(earlier_faults) < len(campaign.faults):
        yield keep_faults_in_less_time(campaign, earlier_faults)


def _keep_faults(campaign: Campaign, faults: Sequence[FaultSpec]) -> Campaign:
    return replace(campaign, faults=tuple(faults))


def keep_faults_in_less_time(campaign: Campaign, faults: Sequence[FaultSpec]) -> Campaign:
    """Removes the other faults, each with the time until the next one, unless anything else happens in that time."""
    busy_spans_s = list_busy_spans(_keep_faults(campaign, faults))
    free_spans_s = [
        (from_s, until_s)
        for from_s, until_s in pairwise(sorted(fault.at_s for fault in campaign.faults))
        if not any(start_s < until_s and end_s >= from_s for start_s, end_s in busy_spans_s)
    ]

    def new_time(at_s: float) -> float:
        return round(at_s - sum(until_s - from_s for from_s, until_s in free_spans_s if until_s <= at_s), 3)

    return retime_events(_keep_faults(campaign, faults), new_time(campaign.duration_s), new_time)
