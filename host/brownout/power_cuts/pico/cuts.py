"""Searches the states that power cuts leave in a Pico's flash."""

from __future__ import annotations

from typing import Any

from ..engine import SearchOptions, search_states
from ..result import PowerCutResult
from .program import ProgramUnderTest
from .runner import PicoRunner


def search_power_cuts(program: ProgramUnderTest, duration_s: float, **options: Any) -> PowerCutResult:
    """duration_s: the longest that a start runs, in emulated time. options: the fields of `SearchOptions`."""
    return search_states(PicoRunner(program, duration_s), SearchOptions(**options))
