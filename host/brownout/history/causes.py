"""The keys and types of causes.json, which says what led to the first violation of a run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypedDict

from .verdict import VerdictDocument

CAUSES_FILE = "causes.json"


class PartedStep(TypedDict, total=False):
    parted_by: str  # the id of the last fault that had kept messages between this board and the source


class CauseStep(PartedStep):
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


class FurtherOrigin(TypedDict, total=False):
    is_clock: bool


class Origin(FurtherOrigin):
    """The fault of the run for which a step stands: one of these boards' power, clocks or links, at that time."""

    at_s: float
    boards: list[str]
    is_power: bool


class FurtherToldStep(TypedDict, total=False):
    origin: Origin
    is_offence: bool  # it has broken the rule


class ToldStep(FurtherToldStep):
    """One of the few steps to which a failure was shrunk. Times are seconds of those steps, and not of the run."""

    boards: list[str]
    at_s: float
    action: str  # such as `gets vote(term 1)`
    label: str  # the same in a word or two
    effects: str  # on the board's values, and its events and answers
    sources: list[str]  # the boards that sent such a message
    sent_s: float | None  # when the first of them did
    is_fault: bool  # a loss of power, a boot, a copy, or messages that were late or lost


class FurtherShrunkSteps(TypedDict, total=False):
    has_needless_arrivals: bool  # messages that the steps do not tell have arrived, and it also fails without them
    has_other_arrivals: bool  # in its place, by earlier releases, which did not try that
    found_s: float  # when the rule broke, on the clock of `sentence`
    broken_s: float  # the same on the clock of the steps, if that was in the ending
    is_at_end: bool  # the rule is broken in the boards' last state, although the check cites an earlier step
    abridged_from: int  # if the steps were too many to be told: how many lines they would have taken
    later_steps: list[ToldStep]  # what changed the failing boards in the ending
    lasting_kinds: list[str]  # of the run's faults that go on in the ending


class ShrunkSteps(FurtherShrunkSteps):
    steps: list[ToldStep]
    board_count: int  # there may be fewer than in the run
    ended_s: float
    ending: str  # what follows the steps; empty if the violation comes during them
    proof: list[dict[str, Any]]  # the check's evidence from that ending
    sentence: str  # the check's words for this violation


class FurtherCauses(TypedDict, total=False):
    shrunk: ShrunkSteps  # with it, the lists and values of Causes are empty
    actions: list[ToldStep]  # in place of `shrunk`: what an application's boards did in the run itself
    is_cut_short: bool  # shrinking has used up its work
    last_changes: list[dict[str, Any]]  # without `shrunk`: what the failing boards last reported, as evidence
    is_traced: bool  # False if all comes from the observations that boards have reported, which show only restarts
    enough: list[str]  # the ids of faults with which alone a simulation broke the same rule
    # Only earlier releases wrote the following.
    exposing: list[str]  # the ids of the faults that last kept messages from the boards of `path`, the closest first
    losses: dict[str, str]  # by the id of a fault: what it kept from a board
    random_loss: CauseStep | None  # the last message that the network's noise kept from such a board


class Causes(FurtherCauses):
    check: str  # with `at_s`, it names the violation
    at_s: float
    faults: list[str]  # the ids of those that led to it
    effects: list[CauseStep]  # the boots and copies on the way, the most unusual first
    offence: CauseStep | None  # the violating step
    path: list[CauseStep]  # earlier steps that led to that one, the closest first
    values: dict[str, str]  # by board: what it held at the violation


def find_first_check(verdict: VerdictDocument) -> Mapping[str, Any] | None:
    """The check whose violation causes can explain: the first that failed, if that has a time."""
    first = verdict["first"]
    if first is None or first["at_s"] is None:
        return None
    return next((one for one in verdict["checks"] if one["name"] == first["check"] and "earliest" in one), None)
