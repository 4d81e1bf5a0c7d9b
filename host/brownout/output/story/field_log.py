"""Lets a story speak of boards and outages as the user's own files do. Must not judge."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ...config.faults.kinds import CLOCK_KINDS
from ...history.causes import Origin
from ...history.types import History
from .faults import FaultSpan, list_fault_spans
from .steps import Role, Step

SWITCHING_S = 0.05  # a fault may be recorded so much later than it has hit its first message
# A text in quotes counts as one word, so that values stay as they are.
_WORD_PATTERN = re.compile(r"(?<!\w)'[^']*'|[\w-]+")


class FieldLog:
    """What a run's plan says of the file of outages, or of links, from which its campaign was made."""

    def __init__(self, history: History) -> None:
        self._history = history
        self.own_names: dict[str, str] = dict(history.plan.get("own_names", {}))
        self.citations: dict[str, str] = dict(history.plan.get("citations", {}))

    def cite_fault(self, span: FaultSpan | None) -> str:
        """Such as ` [night.csv:3, 22:15:40 to 23:41:03]`. Empty for a fault that is not from such a file."""
        return f" [{self.citations[span.id]}]" if span is not None and span.id in self.citations else ""

    def cite_origin(self, origin: Origin) -> str:
        """The same for the fault that a shrunk step stands for."""
        return self.cite_fault(self.find_fault(origin)) if self.citations else ""

    def find_fault(self, origin: Origin) -> FaultSpan | None:
        """The fault of the run that a shrunk step stands for."""
        spans = [
            span
            for span in list_fault_spans(self._history)
            if span.restarts_boards == origin["is_power"] and span.from_s <= origin["at_s"] + SWITCHING_S
        ]
        if not origin["is_power"]:
            spans = [span for span in spans if (span.kind in CLOCK_KINDS) == origin.get("is_clock", False)]
            spans = [span for span in spans if span.until_s is None or origin["at_s"] <= span.until_s]
        own_spans = (span for board in origin["boards"] for span in reversed(spans) if board in self._list_hit(span))
        return next(own_spans, None)

    def _list_hit(self, span: FaultSpan) -> Sequence[str]:
        return self._history.planned_faults().get(span.id, {}).get("boards") or span.boards

    def retell_step(self, step: Step) -> Step:
        fault, cause = step.fault, step.cause and step.cause.copy()
        if cause:
            cause["board"], cause["source"] = self.rename((cause["board"], cause["source"]))
        if fault is not None:
            fault = replace(fault, boards=self.rename(fault.boards), targets=self.rename_in(fault.targets))
        return replace(
            step,
            boards=self.rename(step.boards),
            text=self.rename_in(step.text) + (self.cite_fault(fault) if step.role is Role.FAULT_START else ""),
            brief=self.rename_in(step.brief),
            fault=fault,
            cause=cause,
        )

    def rename(self, boards: Iterable[str]) -> tuple[str, ...]:
        return tuple(self.own_names.get(board, board) for board in boards)

    def rename_in(self, text: str) -> str:
        return _WORD_PATTERN.sub(lambda match: self.own_names.get(match[0], match[0]), text)
