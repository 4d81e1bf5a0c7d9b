"""Declares a row of the table of faults, as figures.py makes it and verdict.json stores it.

The rows of earlier releases lack some keys, so code that reads stored rows goes through fault_summary.py.
"""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

# As `Duration.to_json` gives it, with `cut_short_after_ms` if another fault cut it short.
Time = dict[str, Any]
Period = dict[str, Any]  # as `RunFigures.measure_period` gives it


class CatchUps(TypedDict):
    store: Time | None
    log: Time | None


class Views(TypedDict):
    """The time until the first board had noticed a change, and until the last had."""

    first: Time | None
    last: Time | None


class Membership(TypedDict):
    fault: Views | None
    heal: Views | None


class MeasuredFault(TypedDict):
    """docs/concepts/convergence.md defines the figures. One that the fault has no case of is None, or missing."""

    fault: str
    kind: str
    boards: list[str]
    parameters: dict[str, Any]
    is_judged: bool
    is_quiet: bool  # the clients fell silent for its heal
    is_further: NotRequired[bool]  # it belongs to the further round, and gives only a recovery or a downtime
    is_full_length: NotRequired[bool]  # there it repeats a fault of the campaign in full
    downtimes_at_heal: NotRequired[list[str]]  # those whose outage lasted until the heal, or came after it
    began_s: float
    released_s: float  # when the power or the links returned
    lasted_ms: float | None
    lasted_error_ms: float | None
    dated_within_ms: dict[str, float | None]  # the errors of the moments `fault`, `heal` and `boot`
    onset_downtime: NotRequired[Time]
    leaderless_time: NotRequired[Time]
    failover: NotRequired[dict[str, Time | None]]  # `commit` and `takeover`, if it took the proposer or leader away
    boot: Time | None
    join: Time | None
    catch_up: CatchUps
    own_catch_up: NotRequired[Time]
    parts: NotRequired[dict[str, Time | None]]  # by figure: of a user's groups of operations and kinds of data
    recovery: Time | None  # with its parts, and the `board` that held up the longest of them
    membership: Membership
    states: dict[str, str]  # the key of each figure -> its state
    before: NotRequired[Period]
    during: NotRequired[Period]  # its `outage` has the fault's downtimes
    after: NotRequired[Period]
