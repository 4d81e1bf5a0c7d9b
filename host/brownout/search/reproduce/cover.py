"""Finds few message filters that match the channels and phases which they must, and none which they must not. Pure.

Sets of phases are bit masks, in which bit n stands for phase n.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import NamedTuple

from .trace import Channel


class MessageFilter(NamedTuple):
    senders: tuple[str, ...]
    receivers: tuple[str, ...]
    kinds: tuple[str, ...]
    phases: range


def cover_channels(needed: Mapping[Channel, int], forbidden: Mapping[Channel, int]) -> list[MessageFilter]:
    """Takes the first phase of a channel that is not covered yet, grows a filter around it, and repeats that."""
    uncovered = {channel: phases for channel, phases in sorted(needed.items()) if phases}
    filters = []
    while uncovered:
        seed_channel = min(uncovered, key=lambda channel: _first_phase(uncovered[channel]))
        candidates = (
            _grow_filter(seed_channel, phases, uncovered, forbidden)
            for phases in _iter_stretches(uncovered[seed_channel], forbidden.get(seed_channel, 0))
        )
        best = max(candidates, key=lambda candidate: _count_covered(candidate[:3], candidate.phases, uncovered))
        for channel in _iter_channels(best[:3]):
            if remaining_phases := uncovered.pop(channel, 0) & ~_to_mask(best.phases):
                uncovered[channel] = remaining_phases
        filters.append(best)
    return filters


def _first_phase(mask: int) -> int:
    return (mask & -mask).bit_length() - 1


def _to_mask(phases: range) -> int:
    return (1 << phases.stop) - (1 << phases.start)


def _iter_stretches(needed_phases: int, forbidden_phases: int) -> Iterator[range]:
    """Stretches that begin with the first needed phase: the longest that is allowed, and ever shorter ones."""
    first = _first_phase(needed_phases)
    if later_forbidden := forbidden_phases >> first << first:
        needed_phases &= _to_mask(range(_first_phase(later_forbidden)))
    length = needed_phases.bit_length() - first
    while length:
        yield range(first, first + length)
        length = length * 2 // 3


def _iter_channels(sides: Sequence[Sequence[str]]) -> Iterator[Channel]:
    return (Channel(*names) for names in product(*sides) if names[0] != names[1])


def _count_covered(sides: Sequence[Sequence[str]], phases: range, masks: Mapping[Channel, int]) -> int:
    mask = _to_mask(phases)
    return sum((masks.get(channel, 0) & mask).bit_count() for channel in _iter_channels(sides))


def _grow_filter(
    channel: Channel, phases: range, uncovered: Mapping[Channel, int], forbidden: Mapping[Channel, int]
) -> MessageFilter:
    """Adds each receiver, then each sender, then each kind that covers more and matches nothing forbidden."""
    sides = [[name] for name in channel]
    for side in (1, 0, 1, 2):  # receivers come twice, since the first sender can receive only from further senders
        for name in sorted({other[side] for other in uncovered} - set(sides[side])):
            addition = [*sides[:side], [name], *sides[side + 1 :]]
            if _count_covered(addition, phases, uncovered) and not _count_covered(addition, phases, forbidden):
                sides[side].append(name)
    senders, receivers, kinds = (tuple(sorted(names)) for names in sides)
    return MessageFilter(senders, receivers, kinds, phases)
