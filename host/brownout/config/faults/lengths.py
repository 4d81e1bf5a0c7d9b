"""Says how long a fault lasts. All code that needs a fault's end asks here, since `for_s` is often not the answer.

    cut          |=========== for_s ===========|
    power_flap   |=====|     |=====|     |=====|     |     `times` cycles of `period_s`; its `for_s` is 0
    link_flap    |=====|     |=====|     |=====|     |     `times` cycles within `for_s`
    sag          |\\= for_s =/|   |\\= for_s =/|             with its slopes and its repetitions

A fault that lasts for good has no end; the caller has to ask for that first.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .kinds import FLICKER_KINDS, LINKS, SUPPLY, kind_named
from .voltage import total_sag_duration_s


def find_length_s(kind: str, for_s: float, parameters: Mapping[str, Any]) -> float:
    """From a fault's start until its last cycle is over. Slow switches and the boards' boots come on top."""
    if kind in FLICKER_KINDS:
        return float(_read_parameter(kind, parameters, "times") * _read_parameter(kind, parameters, "period_s"))
    if kind_named(kind).handler == SUPPLY:
        return total_sag_duration_s(for_s, parameters)
    return for_s


class TimedFault:
    """The times of a fault of a campaign, or of a plan."""

    kind: str
    at_s: float
    for_s: float
    parameters: Mapping[str, Any]

    @property
    def length_s(self) -> float:
        return find_length_s(self.kind, self.for_s, self.parameters)

    @property
    def end_s(self) -> float:
        return round(self.at_s + self.length_s, 6)

    @property
    def held_s(self) -> float:
        """From its start until it lets go for the last time. A flap does that in the middle of its last cycle."""
        row = kind_named(self.kind)
        is_flap = self.kind in FLICKER_KINDS or (row.is_intermittent and row.handler == LINKS)
        if not is_flap:
            return self.length_s
        return self.length_s * (1 - 0.5 / _read_parameter(self.kind, self.parameters, "times"))


def _read_parameter(kind: str, parameters: Mapping[str, Any], name: str) -> float:
    default = next(parameter.default for parameter in kind_named(kind).parameters if parameter.name == name)
    return float(parameters.get(name, default))
