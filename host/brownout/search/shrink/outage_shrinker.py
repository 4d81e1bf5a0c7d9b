"""Shrinks a failure of a user's own firmware in the simulator: its faults, its inputs, its boards and its time.

The limits, the time before the first fault and one fault always stay, so that fixed firmware passes the result.
"""

from __future__ import annotations

from dataclasses import replace

from ...config.campaign.file import FaultSpec
from ...config.campaign.steps import list_busy_spans, retime_events
from ...util.ddmin import minimal_failing_subset
from .reductions import remove_board
from .shrinker import CampaignShrinker

MAX_IDLE_S = (2.0, 8.0)  # tried in turn for the time between two events; real boards need that much to keep their order


class OutageShrinker(CampaignShrinker):
    def run(self) -> None:
        warm_up_s = min((fault.at_s for fault in self.campaign.faults), default=0.0)
        self._stage("faults", self._remove_faults)
        self._stage("inputs", self._remove_inputs)
        self._stage("waits", self._remove_waits)
        self._stage("time", lambda: self._remove_idle_time(warm_up_s))
        self._stage("boards", self._remove_boards)
        self._stage("faults", self._remove_faults)

    def _remove_faults(self) -> None:
        campaign = self.campaign

        def fails(faults: list[FaultSpec]) -> bool:
            return bool(faults) and self._accept_candidate_if_failing(replace(campaign, faults=tuple(faults)))

        minimal_failing_subset(campaign.faults, fails, self._should_stop)

    def _remove_boards(self) -> None:
        """Only the last of several alike, since a program knows its board by its number, and may need a peer."""
        under_test = self.campaign.under_test
        assert under_test is not None
        while self.campaign.boards > 2 and not (under_test.programs or under_test.board_files):
            smaller = remove_board(self.campaign, self.campaign.boards)
            if smaller is None or not (smaller.faults and self._accept_candidate_if_failing(smaller)):
                return

    def _remove_idle_time(self, warm_up_s: float) -> None:
        """Shortens the pauses between faults. The faults keep their lengths, which timeouts may depend on."""
        campaign = self.campaign
        spans_s = list_busy_spans(campaign)
        for max_idle_s in MAX_IDLE_S:
            savings_s: dict[float, float] = {}  # the end of a pause -> by how much it gets shorter
            busy_until_s = warm_up_s
            for start_s, end_s in sorted([*spans_s, (campaign.duration_s, campaign.duration_s)]):
                savings_s.setdefault(start_s, max(0.0, start_s - busy_until_s - max_idle_s))
                busy_until_s = max(busy_until_s, end_s)

            def new_time(at_s: float, savings_s: dict[float, float] = savings_s) -> float:
                return round(at_s - sum(saved_s for until_s, saved_s in savings_s.items() if until_s <= at_s), 3)

            if self._accept_candidate_if_failing(retime_events(campaign, new_time(campaign.duration_s), new_time)):
                return
