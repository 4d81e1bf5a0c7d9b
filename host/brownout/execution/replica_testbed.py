"""What a session needs from the testbed of replicas."""

from __future__ import annotations

from typing import Protocol

from .base_session import SessionTestbed
from .start_and_end import StepObserver


class ReplicaTestbed(SessionTestbed, Protocol):
    """The testbed of boards that serve Brownout's clients."""

    described: dict[str, dict[str, str]]  # board -> firmware file -> its hash, as the board reported it

    @property
    def state_observer(self) -> StepObserver | None:
        """Only the simulator can look into its boards, and does so only if the campaign's check needs it."""

    def custom_protocol_digests(self) -> dict[str, dict[str, str]]:
        """For users' own protocols: protocol -> board -> the last digest of its state that the board reported."""
