"""What the planner asks of a subject; see subject_table.py."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from ...contracts import Support
from ...protocols.registry import filter_protocols
from ...subject_table import SubjectPart
from ..rig.file import Rig
from .file import Campaign


class PlanPart(SubjectPart):
    """Which rigs and faults a subject supports, and how its boards are configured."""

    is_flashed = False  # Brownout puts its own firmware on real boards, so they need a model, and their flash wears
    can_slow_down = False  # a campaign's times and the boards' timers may be stretched for slow boards
    needs_virtual_boards = False  # without --rig, real boards are not chosen, since they would not get what it brings
    has_device_proxy = False  # its boards reach the broker through the proxy that does kinds.DEVICE_KINDS and `way`
    unused_sim_keys: tuple[str, ...] = ()  # the times of [sim] for which its simulated boards have no model

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        """For every kind of fault, how this rig does it to this subject's boards."""
        return rig.support

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        """Raises UsageError if this kind of rig cannot run the campaign at all. Must not contact the rig."""

    def without_impossible_parts(self, campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
        """Leaves out what the rig cannot do and the campaign can do without, and says so in `notes`."""
        return campaign

    def with_chosen_boards(self, campaign: Campaign, rig: Rig, board_names: Sequence[str]) -> Campaign:
        """Adapts the campaign to the boards that the planner has chosen."""
        return campaign

    def explain_unknown_leader(self, campaign: Campaign) -> tuple[str, str] | None:
        """Why no fault can select the proposer or leader, and what is allowed instead; None if faults can."""
        if filter_protocols(lambda protocol: protocol.proposal_events, campaign.protocols):
            return None
        problem = f"the proposer is unknown: no VOTES row of {', '.join(campaign.protocols)} is a proposal"
        return problem, "other selectors, such a row, or `leads` in ABOUT"

    def load_code(self, model: str | None) -> None:
        """Prepares this process to run the boards, under a workload of that model. It may be a worker that has not
        read the campaign.
        """

    def board_options(self, fault_kinds: Collection[str]) -> dict[str, dict[str, int]]:
        """Protocol -> the options that it adds to the boards' configuration, in a run with these kinds of fault."""
        return {}
