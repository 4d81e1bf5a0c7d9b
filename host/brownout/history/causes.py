"""The keys and types of causes.json, which says what led to the first violation of a simulated run."""

from __future__ import annotations

from typing import TypedDict

CAUSES_FILE = "causes.json"
SHRUNK_PREFIX = "shrunk-"  # of the name that `brownout shrink` gives to its result, in which every fault matters


class CauseStep(TypedDict):
    """A step of a board on the way to the violation. Times are seconds of the campaign."""

    board: str
    at_s: float
    trigger: str  # what it handled, such as a kind of message or a timer; empty for a boot
    fields: str  # of that message
    source: str  # the board that sent the message; empty if none did
    sent_s: float | None
    is_copy: bool
    changes: str  # of the board's values
    is_setback: bool  # an observed number fell, or an observed collection shrank
    fault: str  # the id of the fault that made this boot or this copy; empty if none did


class Causes(TypedDict):
    check: str  # with `at_s`, it names the violation
    at_s: float
    faults: list[str]  # the ids of those that led to it
    effects: list[CauseStep]  # the boots and copies on the way, the most unusual first
    offence: CauseStep | None  # the violating step
    path: list[CauseStep]  # earlier steps that led to that one, the closest first
    values: dict[str, str]  # by board: what it held when a time limit ran out
