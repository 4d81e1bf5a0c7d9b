"""What figures and rules ask of a subject whose boards show their state in their own way; see subject_table.py."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ....subject_table import SubjectPart
from ..timeline.board_lives import NEVER_NS
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .gossip_spread import SpreadMeter


class Term(NamedTuple):
    """A board took the lead. It kept it until it stepped down or stopped; NEVER_NS if that is not known."""

    from_ns: int
    board: str
    stepped_down_ns: int = NEVER_NS
    stopped_ns: int = NEVER_NS

    @property
    def until_ns(self) -> int:
        return min(self.stepped_down_ns, self.stopped_ns)


class StatePart(SubjectPart):
    """What a subject's boards held, and which of them led."""

    file = "verdict"

    def has_figures(self) -> bool:
        """Whether a run has figures for a study, although it has no clients."""
        return False

    def measure_state(self, run: RunIndex, timeline: Timeline) -> SpreadMeter | None:
        """None if the subject has no way of its own to tell."""
        return None

    def list_terms(self, timeline: Timeline) -> list[Term]:
        """In the order in which they began; none if the subject has no way of its own to tell."""
        return []

    def list_disturbances(self, run: RunIndex, boards: Sequence[str]) -> list[tuple[int, int]]:
        """When these boards were not left alone, apart from faults and clients. `eventually` is not due then."""
        return []

    def find_sampling_delay_ns(self) -> int:
        """How long after a change a board in real time may report its observation."""
        return 0

    def list_outdated_spans(self, run: RunIndex, board: str) -> list[tuple[int, int]]:
        """When a board in real time may have been unable to report its observation, apart from pauses."""
        return []
