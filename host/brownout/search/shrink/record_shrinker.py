"""Shrinks a campaign whose [chance] fixes all that is random, so that one simulation tells whether a candidate fails.

Such a campaign is the exact record of a run. Taking anything out of it shifts the boards' random timeouts, and with
them who leads when. So a fault may be needed only by luck, and the last step tries other luck without it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from random import Random

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.ineffective import list_unread_settings
from .reductions import find_effect_time_s, shorter_faults, simpler_faults, truncate_campaign
from .shrinker import CampaignShrinker, campaign_size

END_PRECISION_S = 0.02
# The work that the search for other luck may take, in calls of the simulator: about 20 s of a processor for each step
# that it gains, and a minute in all. Counting calls instead of time gives the same result on every machine.
LUCK_STEP_CALLS, LUCK_CALLS = 250_000, 700_000
FEW_FAULTS = 4  # no luck is needed to make a campaign with so few readable


class RecordShrinker(CampaignShrinker):
    def run(self) -> None:
        self._luck_calls = 0
        self._stage("timings", self._remove_idle_settings)
        self._stage("time", self._cut_off_end)
        self._stage("kinds of fault", self._remove_kinds_of_fault)
        self._stage("noise", self._remove_noise)
        self._remove_events()
        while len(self.campaign.faults) > FEW_FAULTS and self._try_other_luck():
            self._remove_events()
        self._stage("boards", self._remove_boards)
        self._stage("simpler faults", partial(self._replace_each_fault, simpler_faults))
        self._stage("how long faults last", partial(self._replace_each_fault, shorter_faults))
        self._remove_events()
        self._stage("timings", self._simplify_settings)

    def _remove_idle_settings(self) -> None:
        """A search also sets keys that these boards never read. They go first, so that no result draws a warning."""
        campaign, workload = self.campaign, self.campaign.workload
        unread_names = {*list_unread_settings(campaign)} - {"seed"}
        timing = {name: value for name, value in campaign.timing.items() if name not in unread_names}
        if not (workload.mix or workload.operations):
            workload = replace(workload, operations_per_s=0.0)
        self._accept_candidate_if_failing(replace(campaign, timing=timing, workload=workload))

    def _remove_events(self) -> None:
        previous_size = None
        while (size := campaign_size(self.campaign)) != previous_size and not self.oracle.is_out_of_time:
            previous_size = size
            self._stage("faults", self._remove_faults)
            self._stage("waits", self._remove_waits)
            self._stage("time", self._cut_off_end)
            self._stage("operations", self._remove_operations)
            self._stage("repeated requests", self._remove_repeated_requests)

    def _cut_off_end(self) -> None:
        """Finds the earliest end by bisection. What comes before an end is the same run, so luck plays no part."""
        passing_s, failing_s = 0.0, self.campaign.duration_s
        while failing_s - passing_s > END_PRECISION_S and not self.oracle.is_out_of_time:
            middle_s = (passing_s + failing_s) / 2
            if self._accept_candidate_if_failing(truncate_campaign(self.campaign, middle_s)):
                failing_s = middle_s
            else:
                passing_s = middle_s

    def _remove_kinds_of_fault(self) -> None:
        """Most bugs need only a few of the adversary's means, and one try rules out each of the others."""
        self._accept_candidate_if_failing(
            self.campaign.doing(replace(entry, again={}) for entry in self.campaign.workload.operations)
        )
        for sort in sorted({_describe_sort(fault) for fault in self.campaign.faults}):
            faults = tuple(fault for fault in self.campaign.faults if _describe_sort(fault) != sort)
            self._accept_candidate_if_failing(replace(self.campaign, faults=faults))

    def _remove_noise(self) -> None:
        for name in [name for name in self.campaign.chance if name.endswith("_percent") or name == "lasting"]:
            chance = {key: value for key, value in self.campaign.chance.items() if key != name}
            self._accept_candidate_if_failing(replace(self.campaign, chance=chance))

    def _try_other_luck(self) -> bool:
        """Looks for a version with fewer faults that fails with other random timeouts. Returns whether it found one."""
        self._progress("faults, with other timeouts", campaign_size(self.campaign))
        first_call_count = self.oracle.call_count
        allowed_calls = min(LUCK_STEP_CALLS, LUCK_CALLS - self._luck_calls)
        is_found = False
        for candidate in _iter_variants_with_fewer_faults(self.campaign):
            if is_found or self.oracle.is_out_of_time or self.oracle.call_count - first_call_count >= allowed_calls:
                break
            is_found = self._accept_candidate_if_failing(candidate)
        self._luck_calls += self.oracle.call_count - first_call_count
        return is_found


def _describe_sort(fault: FaultSpec) -> str:
    filters = (fault.parameters.get(name) for name in ("kinds", "body"))
    return repr((fault.kind, "late_ms" in fault.parameters, *filters))


def _iter_variants_with_fewer_faults(campaign: Campaign) -> Iterator[Campaign]:
    random = Random(repr(campaign.faults))
    faults: Sequence[FaultSpec] = sorted(campaign.faults, key=find_effect_time_s)
    for _attempt in range(10_000):  # a bound for candidates that cannot be simulated, and so cost no calls
        # The first faults mostly set the scene, which other luck can do too.
        first = 0 if random.random() < 0.5 else random.randrange(len(faults))
        count = random.randint(1, max(1, (len(faults) - first) * 2 // 3))
        kept = (*faults[:first], *faults[first + count :])
        timing = {**campaign.timing, "seed": random.randrange(1000)}
        yield replace(campaign, faults=tuple(sorted(kept, key=lambda fault: fault.at_s)), timing=timing)
