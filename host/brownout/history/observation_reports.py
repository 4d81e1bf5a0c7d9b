"""Reads the observations that boards report as events, on rigs where the host cannot look into them.

firmware/brownout_node/observations.py writes them. Must not guess what a board has left out.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from copy import copy
from typing import Any

from .types import BoardEvent

# These repeat the firmware's, since the simulator may have that of an earlier release on its path.
WITH_MASKS, LAST_MASK_BIT, ALL_NAMES = 2, 29, 0x3FFFFFFF
SETTLED_NS = 1_500_000_000  # if no board has reported a change for so long, their last reports held at one instant
# Unless clients' requests bound a board's clock, the quickest event of a boot is assumed to take no longer than this.
MAX_TRANSIT_NS, MAX_BENCH_TRANSIT_NS = 50_000_000, 150_000_000
PLAIN_TEXT_KEY = "plain"  # has the text of a report that the host has made, so that secrets in it can be masked
LOST_TAIL_NS = 250_000_000  # a change this close to a board's stop may never have been sent


def keep_if_newest(report_by_board: dict[str, BoardEvent], event: BoardEvent) -> None:
    """Stores a board's report, unless a later one of the same boot has overtaken it."""
    last = report_by_board.get(event.board, event)
    if last.boot != event.boot or last.sequence <= event.sequence:
        report_by_board[event.board] = event


class LeftOutError(Exception):
    """A value was asked for that was too large to be reported."""


class ReportedObservation(Mapping[str, Any]):
    """One report. `complaint`: what is wrong with the protocol's `observe`, if anything.

    waiting_mask: the values that had changed before the board could send it; see observations.py of the firmware.
    read_names: collects the names whose values have been looked at.
    """

    def __init__(self, event: BoardEvent) -> None:
        self.event = event
        text = event.fields.get(PLAIN_TEXT_KEY) or bytes.fromhex(event.fields["text"]).decode(errors="replace")
        self.complaint = text[1:] if text.startswith("!") else ""
        try:
            values = ast.literal_eval(text)
        except (SyntaxError, ValueError, TypeError):  # a complaint, or a number such as `inf`
            values = None
        self.known: dict[str, Any] | None = values if isinstance(values, dict) else None
        self.read_names: set[str] = set()
        mask = re.search(r"#([0-9a-f]+)$", text)
        self.waiting_mask = int(mask[1], 16) if mask else ALL_NAMES * (event.fields["changes"] > 1)

    def without_values(self, mask: int) -> ReportedObservation:
        """The same observation, in which the values of this mask are unknown."""
        blurred = copy(self)
        blurred.known = self.known and {
            name: ... if mask >> min(index, LAST_MASK_BIT) & 1 else value
            for index, (name, value) in enumerate(self.known.items())
        }
        return blurred

    def copy(self) -> dict[str, Any]:
        return dict(self)

    def __eq__(self, other: object) -> bool:
        """One known value that differs settles it, even if others are left out."""
        if self is other:
            return True
        if isinstance(other, ReportedObservation):
            for name, value in self._require_values().items():
                other_value = other._require_values().get(name, ...)
                if value is not ... and other_value is not ... and value != other_value:
                    return bool(self[name] == other[name])  # so that both count as read
        return super().__eq__(other)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return repr(self.known)

    def _require_values(self) -> dict[str, Any]:
        if self.known is None:
            raise LeftOutError("the whole observation")
        return self.known

    def __getitem__(self, name: str) -> Any:
        self.read_names.add(name)
        value = self._require_values()[name]
        if value is ...:
            raise LeftOutError(name)
        return value

    def __iter__(self) -> Iterator[str]:
        return iter(self._require_values())

    def __len__(self) -> int:
        return len(self._require_values())
