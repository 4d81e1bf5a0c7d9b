"""Sorts the steps of a script by their time on the campaign's clock. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

from ...config.campaign.waits import Wait
from ...config.campaign.workload import LoadPeriod, PlannedOperation
from ...config.faults.kinds import FOR_GOOD, KINDS, OFF_WHEN_TRIGGERED
from ...config.faults.planned import PlannedFault


class TimedInput(Protocol):
    """An input for a user's own firmware."""

    @property
    def at_s(self) -> float: ...


@dataclass
class Moment:
    """All that a script does at one time. Requests and inputs are known by their index among the script's."""

    at_s: float
    ends: list[PlannedFault] = field(default_factory=list)
    starts: list[PlannedFault] = field(default_factory=list)
    requests: list[int] = field(default_factory=list)
    inputs: list[int] = field(default_factory=list)
    repeats: list[tuple[int, str]] = field(default_factory=list)  # a request, and the board that gets it again
    load_change: int = 0  # the periods of random load that begin, less those that end
    waits: list[Wait] = field(default_factory=list)
    counted_waits: list[Wait] = field(default_factory=list)  # those whose messages count from this moment on

    @property
    def only_waits(self) -> bool:
        return not (self.ends or self.starts or self.requests or self.inputs or self.repeats or self.load_change)


def list_moments(
    faults: Sequence[PlannedFault],
    requests: Sequence[PlannedOperation],
    waits: Sequence[Wait],
    duration_s: float,
    loads: Sequence[LoadPeriod] = (),
    inputs: Sequence[TimedInput] = (),
) -> list[Moment]:
    """The first moment is always at 0 s. Requests that are due after `duration_s` come at that time."""
    moments_by_time = {(0.0, True): Moment(0.0)}

    def moment_at(at_s: float, *, before_faults: bool = False) -> Moment:
        """A moment switches its faults first, so requests that come before those are a moment of their own."""
        rounded_s = round(at_s, 6)
        return moments_by_time.setdefault((rounded_s, not before_faults), Moment(rounded_s))

    for fault in faults:
        moment_at(fault.at_s).starts.append(fault)
        if has_scripted_end(fault):
            moment_at(fault.end_s).ends.append(fault)
    for index, request in enumerate(requests):
        moment_at(min(duration_s, request.at_s), before_faults=request.before_faults).requests.append(index)
        for board, delay_s in request.again.items():
            moment_at(min(duration_s, request.at_s + delay_s)).repeats.append((index, board))
    for index, entry in enumerate(inputs):
        moment_at(min(duration_s, entry.at_s)).inputs.append(index)
    for period in loads:
        moment_at(min(duration_s, period.at_s)).load_change += 1
        moment_at(min(duration_s, period.at_s + period.for_s)).load_change -= 1
    for wait in dict.fromkeys(waits):
        moment_at(wait.at_s).waits.append(wait)

    moments = [moments_by_time[place] for place in sorted(moments_by_time)]
    for previous, moment in zip([moments[0], *moments], moments, strict=False):
        counting_moment = previous if moment.only_waits else moment
        counting_moment.counted_waits += [wait for wait in moment.waits if wait.message]
    return moments


def has_scripted_end(fault: PlannedFault) -> bool:
    """Whether the script says when the fault ends. With a trigger or `tries`, that depends on the boards."""
    return bool(fault.for_s) and FOR_GOOD not in fault.parameters and not has_trigger(fault) and not counts_tries(fault)


def counts_tries(fault: PlannedFault) -> bool:
    """Whether it lasts until the boards have tried several times to connect."""
    return int(fault.parameters.get("tries", 1)) > 1


def has_trigger(fault: PlannedFault) -> bool:
    """Whether the fault strikes only when a board does something, which a later request may have to cause."""
    return fault.when is not None or KINDS[fault.kind].power_effect == OFF_WHEN_TRIGGERED
