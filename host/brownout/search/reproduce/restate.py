"""Writes a traced run as a script that names messages and their order, instead of instants. Pure.

Each phase becomes one moment of the script: its request or restart, faults that stop its stopped channels, and waits
for its messages. A trace does not tell which of these matter, nor what to do with messages that slower boards send
besides. A `Style` is one guess at that, and aim.py tries several.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from itertools import accumulate, permutations
from math import ceil
from typing import Any

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.waits import Wait
from ...config.campaign.workload import MAX_TIMEOUT_S, PlannedOperation
from ...config.faults.kinds import AT_THE_END, KINDS, OFF_WHEN_TRIGGERED
from .cover import MessageFilter, cover_channels
from .phases import DROP, HOLD, PASS, Phase, Sighting, divide_into_phases
from .trace import Channel, Trace, TracedMessage

STEP_S = 0.1  # the least time between two moments, in which a board can handle the message that was awaited
WAIT_FACTOR = 3  # a wait may take this many times as long as its phase did
TOGETHER_NS = 2_000_000  # copies that arrive within this time of each other, or of their original, arrive together


class Strays(Enum):
    """What happens to a message on a channel that was silent in that phase of the trace."""

    IGNORED = auto()  # whatever needs the fewest faults
    DROPPED = auto()
    HELD = auto()  # if the channel's next message was delivered; otherwise dropped


class Awaited(Enum):
    """The messages of a phase for which the script waits."""

    DELIVERED = auto()  # one on each channel that was not dropped
    LAST = auto()  # only the last of those
    COUNTED = auto()  # as many on each of those channels as had different contents
    ALL = auto()  # one on each channel


@dataclass(frozen=True)
class Style:
    """keeps_pauses: the time from a phase's last awaited message to its end is kept, for timeouts that send nothing."""

    strays: Strays
    awaited: Awaited
    keeps_pauses: bool


class Restatement:
    """The phases of a trace until `end_ns`, from which scripts in any style can be written."""

    def __init__(self, trace: Trace, end_ns: int, further_boundaries_ns: Sequence[int] = ()) -> None:
        self._trace = trace
        self._end_ns = end_ns
        self._messages = [message for message in trace.messages if message.sent_ns < end_ns]
        self._kinds = sorted({message.channel.kind for message in trace.messages})
        step_times_ns = [at_ns for request in trace.requests for at_ns, _board in request.arrivals]
        step_times_ns += [at_ns for fault in trace.faults for at_ns in (fault.from_ns, fault.until_ns)]
        step_times_ns += [*self._list_late_arrivals(), *further_boundaries_ns]
        self.phases = divide_into_phases(self._messages, step_times_ns, end_ns)
        self._starts_ns = [*(phase.from_ns for phase in self.phases), end_ns]
        self._filters: dict[Strays, list[tuple[str, MessageFilter]]] = {}

    def write_script(self, campaign: Campaign, slowdown: float, style: Style) -> Campaign:
        """campaign: gives the boards' settings, which are `slowdown` times as slow as those of the trace."""
        awaited = [_choose_awaited(phase, style.awaited) for phase in self.phases]
        lengths_s = [
            self._measure_pause_s(phase, sightings) * slowdown * style.keeps_pauses
            for phase, sightings in zip(self.phases, awaited, strict=True)
        ]
        step_counts = (max(1, round(length_s / STEP_S)) for length_s in lengths_s)
        times_s = [round(count * STEP_S, 3) for count in accumulate(step_counts, initial=0)]

        waits = []
        for phase, sightings, at_s in zip(self.phases, awaited, times_s, strict=False):
            within_s = max(Wait.within_s, ceil(WAIT_FACTOR * slowdown * (phase.until_ns - phase.from_ns) / 1e9))
            waits += _write_waits(sightings, at_s, float(within_s))
        faults = [*self._write_faults_of_boards(times_s), *self._write_copies(times_s)]
        faults += [self._write_fault(kind, entry, times_s) for kind, entry in self._list_filters(style.strays)]
        operations = tuple(self._write_operations(times_s))
        timeout_s = min(MAX_TIMEOUT_S, max(campaign.workload.operation_timeout_s, ceil(2 * times_s[-1])))
        workload = replace(campaign.workload, operation_timeout_s=float(timeout_s))
        return replace(
            campaign,
            duration_s=times_s[-1],
            faults=tuple(sorted(faults, key=lambda fault: fault.at_s)),
            waits=tuple(waits),
            workload=replace(workload, operations=operations, until_served=True) if operations else workload,
        )

    def _find_phase(self, at_ns: int) -> int:
        """The number of the phase; for a time after the end, the number of phases."""
        return bisect_right(self._starts_ns, at_ns) - 1

    def _measure_pause_s(self, phase: Phase, awaited: Sequence[Sighting]) -> float:
        since_ns = max(self._trace.began_ns, phase.from_ns, *(sighting.at_ns for sighting in awaited))
        return (phase.until_ns - since_ns) / 1e9

    # Requests, and faults of boards.

    def _write_operations(self, times_s: Sequence[float]) -> Iterator[PlannedOperation]:
        for operation, all_arrivals in self._trace.requests:
            arrivals = [(times_s[self._find_phase(at)], board) for at, board in all_arrivals if at < self._end_ns]
            if arrivals:
                at_s, first_board = arrivals[0]
                again = {board: round(later_s - at_s, 3) for later_s, board in arrivals[1:]}
                yield replace(operation, at_s=at_s, boards=(first_board,), again=again)

    def _write_faults_of_boards(self, times_s: Sequence[float]) -> Iterator[FaultSpec]:
        for spec, from_ns, until_ns in self._trace.faults:
            if from_ns < self._end_ns:
                at_s, end_s = times_s[self._find_phase(from_ns)], times_s[self._find_phase(until_ns)]
                for_s = round(max(STEP_S, end_s - at_s), 3) if KINDS[spec.kind].has_duration else 0.0
                # The duration of a trap counts only from when it springs.
                is_trap = KINDS[spec.kind].power_effect == OFF_WHEN_TRIGGERED
                yield replace(spec, at_s=at_s, for_s=min(for_s, spec.for_s) if is_trap else for_s)

    # Copies.

    def _iter_copies(self) -> Iterator[tuple[TracedMessage, int, bool]]:
        """Yields each copy's message, its arrival, and whether that is late."""
        for message in self._messages:
            for at_ns in message.copies_ns:
                if at_ns < self._end_ns:
                    yield message, at_ns, message.delivered_ns is None or at_ns - message.delivered_ns > TOGETHER_NS

    def _list_late_arrivals(self) -> list[int]:
        """Copies of one kind from one board need no order among them, if they arrive together."""
        copies = sorted((at_ns, message.channel) for message, at_ns, is_late in self._iter_copies() if is_late)
        arrivals_ns: list[int] = []
        last_origin = None
        for at_ns, channel in copies:
            if (channel.sender, channel.kind) != last_origin or at_ns - arrivals_ns[-1] > TOGETHER_NS:
                arrivals_ns.append(at_ns)
                last_origin = channel.sender, channel.kind
        return arrivals_ns

    def _write_copies(self, times_s: Sequence[float]) -> Iterator[FaultSpec]:
        doubled: dict[Channel, int] = defaultdict(int)
        late_copies = set()
        for message, at_ns, is_late in self._iter_copies():
            first, last = self._find_phase(message.sent_ns), self._find_phase(at_ns)
            if is_late and first < last:
                late_copies.add((first, last, self._count_until_content(first, message), message.channel))
            else:
                doubled[message.channel] |= 1 << last
        for first, last, nth, (sender, receiver, kind) in sorted(late_copies):
            message_filter = MessageFilter((sender,), (receiver,), (kind,), range(first, last))
            yield self._write_fault("duplicate", message_filter, times_s, nth=nth, copies=1, arrive=AT_THE_END)
        for message_filter in cover_channels(doubled, {}):
            yield self._write_fault("duplicate", message_filter, times_s, copies=1)

    def _count_until_content(self, phase: int, message: TracedMessage) -> int:
        """Which message of its channel in that phase is the first with its content, counted from 1."""
        others = (sighting.message for sighting in self.phases[phase].sightings)
        return [other.content for other in others if other.channel == message.channel].index(message.content) + 1

    # Faults that stop messages.

    def _list_filters(self, strays: Strays) -> list[tuple[str, MessageFilter]]:
        if strays not in self._filters:
            masks = self._map_fates(strays)
            self._filters[strays] = []
            for fate, other_fate in ((DROP, HOLD), (HOLD, DROP)):
                forbidden = {channel: phases | masks[other_fate][channel] for channel, phases in masks[PASS].items()}
                self._filters[strays] += [(fate, entry) for entry in cover_channels(masks[fate], forbidden)]
        return self._filters[strays]

    def _map_fates(self, strays: Strays) -> Mapping[str, Mapping[Channel, int]]:
        """Fate -> channel -> the phases in which it has that fate, as a bit mask."""
        channels = [Channel(*pair, kind) for pair in permutations(self._trace.boards, 2) for kind in self._kinds]
        masks = {fate: dict.fromkeys(channels, 0) for fate in (PASS, DROP, HOLD)}
        # A board boots before the next phase's rules are set, so its first messages have to wait for those.
        boots = {
            (board, self._find_phase(fault.until_ns) - 1)
            for fault in self._trace.faults
            for board in fault.spec.select or ()
        }
        for channel in channels:
            next_fate = DROP
            for number in reversed(range(len(self.phases))):
                if channel in self.phases[number].fates:
                    next_fate = self.phases[number].fates[channel]
                    masks[next_fate][channel] |= 1 << number
                elif strays is not Strays.IGNORED:
                    is_held = next_fate != DROP and (strays is Strays.HELD or (channel.sender, number) in boots)
                    masks[HOLD if is_held else DROP][channel] |= 1 << number
        return masks

    def _write_fault(self, kind: str, entry: MessageFilter, times_s: Sequence[float], **more: Any) -> FaultSpec:
        boards = self._trace.boards
        parameters: dict[str, Any] = {"kinds": entry.kinds} if len(entry.kinds) < len(self._kinds) else {}
        for key, names, opposite in (("from", entry.senders, entry.receivers), ("to", entry.receivers, entry.senders)):
            # No board sends to itself, so "all but the one board opposite" needs no list either.
            is_everybody = len(names) == len(boards) or (len(opposite) == 1 < len(names) == len(boards) - 1)
            parameters |= {} if is_everybody else {key: names}
        at_s, end_s = times_s[entry.phases.start], times_s[entry.phases.stop]
        return FaultSpec("fault", kind, at_s, round(end_s - at_s, 3), parameters=parameters | more)


def _choose_awaited(phase: Phase, awaited: Awaited) -> list[Sighting]:
    chosen: dict[tuple[Channel, bytes], Sighting] = {}
    for sighting in phase.sightings:
        has_effect = sighting.fate != DROP or sighting.message.copies_ns
        if sighting.at_ns >= phase.from_ns and (has_effect or awaited is Awaited.ALL):
            content = sighting.message.content if awaited is Awaited.COUNTED else b""
            chosen.setdefault((sighting.message.channel, content), sighting)
    return list(chosen.values())[-1:] if awaited is Awaited.LAST else list(chosen.values())


def _write_waits(sightings: Sequence[Sighting], at_s: float, within_s: float) -> list[Wait]:
    """One wait covers a broadcast, or the answers to one."""
    channels = [sighting.message.channel for sighting in sightings]
    receivers: dict[tuple[str, int, str], list[str]] = defaultdict(list)
    for channel in dict.fromkeys(channels):
        receivers[channel.kind, channels.count(channel), channel.sender].append(channel.receiver)
    senders: dict[tuple[str, int, tuple[str, ...]], list[str]] = defaultdict(list)
    for (kind, count, sender), names in receivers.items():
        senders[kind, count, tuple(sorted(names))].append(sender)
    return [
        Wait(at_s, None, kind, tuple(sorted(sender_names)), receiver_names, count, within_s)
        for (kind, count, receiver_names), sender_names in senders.items()
    ]
