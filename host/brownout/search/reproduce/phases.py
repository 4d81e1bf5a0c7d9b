"""Divides a traced run into phases, in each of which all messages of a channel have the same fate. Pure.

A phase can last as long as a rig needs, since the messages that would carry the protocol further are stopped. Example:
b1 loses power 2 ms after its prevote, while the precommits are on their way. In the phase before the cut, prevotes
pass and precommits are held. So the cut may just as well come three seconds later.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from .trace import Channel, TracedMessage

PASS, DROP, HOLD = "pass", "drop", "hold"


class Sighting(NamedTuple):
    """A message in a phase. at_ns: when it was delivered if it passed, and otherwise when it was sent."""

    at_ns: int
    fate: str
    message: TracedMessage


@dataclass(frozen=True)
class Phase:
    """fates: for the channels that had a message. sightings: in the order of their times."""

    from_ns: int
    until_ns: int
    fates: dict[Channel, str]
    sightings: list[Sighting]


def divide_into_phases(messages: Sequence[TracedMessage], step_times_ns: Iterable[int], end_ns: int) -> list[Phase]:
    """A phase begins at each step, and wherever the fate of a channel changes. messages: in the order of sending.

    It works backwards, because a new boundary turns the messages that cross it into held ones, and that may call for a
    further boundary before it.
    """
    boundaries_ns = sorted({0, *step_times_ns})
    quiet_times_ns = _list_quiet_times(messages)
    phases: list[Phase] = []
    until_ns = end_ns
    while until_ns > 0:
        step_ns = boundaries_ns[bisect_left(boundaries_ns, until_ns) - 1]
        conflict = _find_last_conflict(_list_sightings(messages, step_ns, until_ns))
        from_ns = step_ns if conflict is None else _choose_boundary(*conflict, quiet_times_ns)
        sightings = _list_sightings(messages, from_ns, until_ns)
        # Two messages that travel together on one channel cannot be told apart, so both pass if one does.
        fates = {sighting.message.channel: sighting.fate for sighting in sightings}
        fates |= {sighting.message.channel: PASS for sighting in sightings if sighting.fate == PASS}
        phases.append(Phase(from_ns, until_ns, fates, sightings))
        until_ns = from_ns
    return phases[::-1]


def list_exchange_starts(phases: Sequence[Phase], messages: Sequence[TracedMessage]) -> list[int]:
    """Further boundaries, which fix the order of the boards' timers: one before each exchange that opens a channel."""
    quiet_times_ns = _list_quiet_times(messages)
    starts_ns = []
    for phase in phases:
        openings_ns = (message.sent_ns for message in _list_first_deliveries(phase))
        exchanges_ns = sorted({quiet_times_ns[bisect_right(quiet_times_ns, sent_ns) - 1] for sent_ns in openings_ns})
        starts_ns += exchanges_ns[1:]
    return starts_ns


def list_hops(phases: Sequence[Phase]) -> list[int]:
    """Further boundaries, which fix the order in which each board first hears from different senders."""
    hops_ns = []
    for phase in phases:
        sender_by_receiver: dict[str, str] = {}
        for message in _list_first_deliveries(phase):
            sender, receiver, _kind = message.channel
            if sender_by_receiver.setdefault(receiver, sender) != sender and message.delivered_ns is not None:
                hops_ns.append(message.delivered_ns)
                sender_by_receiver = {receiver: sender}
    return hops_ns


def _list_first_deliveries(phase: Phase) -> list[TracedMessage]:
    first_by_channel: dict[Channel, TracedMessage] = {}
    for sighting in phase.sightings:
        if sighting.fate == PASS:
            first_by_channel.setdefault(sighting.message.channel, sighting.message)
    return list(first_by_channel.values())


def _list_sightings(messages: Sequence[TracedMessage], from_ns: int, until_ns: int) -> list[Sighting]:
    sightings = []
    for message in messages:
        if message.sent_ns >= until_ns:
            break
        if message.delivered_ns is None:
            if message.sent_ns >= from_ns:
                sightings.append(Sighting(message.sent_ns, DROP, message))
        elif message.delivered_ns >= until_ns:
            sightings.append(Sighting(message.sent_ns, HOLD, message))
        elif message.delivered_ns >= from_ns:
            sightings.append(Sighting(message.delivered_ns, PASS, message))
    return sorted(sightings, key=lambda sighting: sighting.at_ns)


def _find_last_conflict(sightings: Sequence[Sighting]) -> tuple[int, int] | None:
    """Finds the last message whose successor on its channel has another fate. Returns the times between the two."""
    successors: dict[Channel, Sighting] = {}
    for sighting in reversed(sightings):
        successor = successors.get(sighting.message.channel, sighting)
        # It makes no difference when a mere repetition arrives.
        is_repetition = (sighting.fate, successor.fate) == (PASS, HOLD) and (
            sighting.message.content == successor.message.content
        )
        can_separate = sighting.fate != HOLD and sighting.at_ns < successor.message.sent_ns
        if successor.fate != sighting.fate and can_separate and not is_repetition:
            return sighting.at_ns, successor.message.sent_ns
        successors[sighting.message.channel] = sighting
    return None


def _list_quiet_times(messages: Sequence[TracedMessage]) -> list[int]:
    """The times at which an exchange is over: no message is on its way, and only a timer or a step starts another."""
    quiet_times_ns, busy_until_ns = [], 0
    for message in messages:
        if message.sent_ns > busy_until_ns:
            quiet_times_ns.append(busy_until_ns + 1)
        busy_until_ns = max(busy_until_ns, message.delivered_ns or message.sent_ns)
    return quiet_times_ns


def _choose_boundary(after_ns: int, latest_ns: int, quiet_times_ns: Sequence[int]) -> int:
    """A quiet time is best, since no message has to be held across it."""
    index = bisect_right(quiet_times_ns, after_ns)
    is_quiet_in_time = index < len(quiet_times_ns) and quiet_times_ns[index] <= latest_ns
    return quiet_times_ns[index] if is_quiet_in_time else after_ns + 1
