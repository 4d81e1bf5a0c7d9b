"""The rules that a field of the manifest declares for a run that breaks off and is resumed. Must not know any field."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, IntEnum, auto
from typing import Any


class RunPhase(IntEnum):
    """How far a run has got. Beside a field of the manifest, it is the phase in which that field is written."""

    STARTING = auto()  # the boards are being flashed or restarted
    CAMPAIGN = auto()  # load and faults
    HEALED = auto()  # the faults are over, and the boards get their time to settle
    EXAMINATION = auto()  # no load may follow, so a resume repeats only the examination
    CLOSED = auto()


class Join(Enum):
    """How the values that a field had before and after a break become one."""

    REPLACE = auto()  # the later value holds
    GATHER = auto()  # lists are appended, tables are joined by key, and of two numbers the greater holds
    ADD = auto()  # likewise, but its numbers are counts, which add up

    def combine(self, earlier: Any, later: Any) -> Any:
        if self is Join.REPLACE:
            return later
        if isinstance(earlier, Mapping) and isinstance(later, Mapping):
            shared_keys = earlier.keys() & later.keys()
            return {**earlier, **later, **{key: self.combine(earlier[key], later[key]) for key in shared_keys}}
        if isinstance(earlier, list) and isinstance(later, list) and earlier != later:
            return earlier + later
        if isinstance(earlier, int | float) and isinstance(later, int | float):
            return earlier + later if self is Join.ADD else max(earlier, later)
        return later
