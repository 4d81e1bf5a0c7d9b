"""Finds the turn in which a trial has broken its rule. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ..config.campaign.check_table import SAFETY_CHECKS
from ..history.evidence_types import EvidenceType, evidence_type
from ..history.types import History
from .trials import BrokenRule, Failure
from .watch import Line

ROUNDING_NS = 2_000_000  # a board dates its events in whole milliseconds


@dataclass(frozen=True)
class Violation:
    """What the check of a trial says of it."""

    rule: BrokenRule
    boards: Collection[str]  # the failing ones: those that the finding names or cites; all, if it has none
    events: Collection[tuple[str, Any, Any]]  # those in its proof, each by its board, boot and number
    requests: Collection[tuple[Any, Any]]  # the same, each by its client and number
    engine_ns: float
    in_ending_s: float | None  # its time on the clock of the steps, if the boards had to run freely after those
    has_deadline: bool
    is_at_end: bool = False  # it lies in the boards' last state, whatever the check cites

    @classmethod
    def of(cls, failure: Failure, rule: BrokenRule, first: Mapping[str, Any], *, has_ending: bool) -> Violation:
        """first: the check's first finding, with the times of the campaign."""
        proof, at_s, manifest = first.get("proof", []), first.get("at_s", math.inf), failure.history.manifest
        boards = set(failure.history.board_names().values())
        named = {*re.findall(r"[\w-]+", rule.find_in(failure.check) or ""), *(one.get("board") for one in proof)}
        events = [entry for entry in proof if evidence_type(entry) is EvidenceType.EVENT]
        operations = [entry for entry in proof if evidence_type(entry) is EvidenceType.OPERATION]
        return cls(
            rule,
            boards=boards.intersection(named) or boards,
            events={(entry["board"], entry.get("boot"), entry.get("sequence")) for entry in events},
            requests={(entry.get("client"), entry["request"]) for entry in operations},
            engine_ns=manifest["began_ns"] + at_s * 1e9,
            in_ending_s=at_s - manifest["steps"]["held_s"] if has_ending else None,
            has_deadline=any(evidence_type(entry) is EvidenceType.DEADLINE for entry in proof),
        )

    def move_to_end(self, history: History) -> Violation:
        """The same violation, as a state that the boards have not left by the end of the run."""
        manifest = history.manifest
        end_s = (manifest["ended_ns"] - manifest["began_ns"]) / 1e9 - manifest["steps"]["held_s"]
        return replace(self, in_ending_s=end_s, has_deadline=True, is_at_end=True)

    @property
    def is_certain_at_once(self) -> bool:
        """Whether no later step can have a part in it."""
        return self.rule.check in (*SAFETY_CHECKS, "invariants")

    def cites_event_of(self, line: Line) -> bool:
        return any((line.turn.board, *event) in self.events for event in line.events)

    def find_line(self, lines: Sequence[Line]) -> Line | None:
        """The line of the steps that has broken the rule. None if no single one has, as with a deadline."""
        if self.rule.check == "invariants":
            return next((line for line in lines if line.is_always_broken), None)
        dated_lines = [line for line in lines if line.engine_ns + ROUNDING_NS >= self.engine_ns]
        if self.rule.check == "crashes":
            return next((one for one in dated_lines if one.stop and one.turn.board == self.rule.board), None)
        return next((line for line in reversed(dated_lines) if self._is_in_proof(line)), None)

    def _is_in_proof(self, line: Line) -> bool:
        answered = ((operation.client, operation.request) for operation in line.answered)
        return self.cites_event_of(line) or any(request in self.requests for request in answered)

    def find_line_in_ending(self, lines: Sequence[Line]) -> Line | None:
        """The same among the lines up to the violation. Only `always` is known to fail at a change of the values."""
        if self.rule.check != "invariants" or self.in_ending_s is None:
            return None
        changes = [line for line in lines if line.turn.board == self.rule.board and line.changed_names]
        return min(changes, key=lambda line: abs(line.at_ns / 1e9 - (self.in_ending_s or 0)), default=None)
