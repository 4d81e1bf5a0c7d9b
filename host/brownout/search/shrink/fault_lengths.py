"""Keeps a smaller campaign of faults from having a longer fault than the one that it was made from. Pure.

A protocol may rightly give up after a timeout, so fixed code could fail a campaign whose faults have grown.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import permutations, product

from ...config.campaign.file import Campaign, FaultSpec
from ...config.faults.kinds import FOR_GOOD, KINDS, LINK_KINDS

ROUNDING_S = 0.0015  # times are written in milliseconds
SILENCING_KINDS = ("isolate", "split", "one_way")
Target = tuple[str, ...]  # what a fault does, and the board or the link to which it does that


def has_longer_faults(candidate: Campaign, original: Campaign) -> bool:
    """Whether a board is off, or a link is faulty in one way, for longer at a stretch than in the original."""
    limits_s = _measure_faults(original)
    return any(
        length_s > limits_s.get(target, 0) + ROUNDING_S for target, length_s in _measure_faults(candidate).items()
    )


def keep_fault_lengths(stretched: Campaign, campaign: Campaign) -> Campaign:
    """Lets the faults of a stretched campaign begin at their new times, but last only as long as they did."""
    pairs = zip(stretched.faults, campaign.faults, strict=True)
    return replace(stretched, faults=tuple(replace(fault, at_s=moved.at_s) for moved, fault in pairs))


def _measure_faults(campaign: Campaign) -> dict[Target, float]:
    """The longest time of each target, in which faults that touch count as one."""
    boards = [f"b{number}" for number in range(1, campaign.boards + 1)]
    spans_s: dict[Target, tuple[float, float]] = {}
    longest_s: dict[Target, float] = defaultdict(float)
    for fault in sorted(campaign.faults, key=lambda fault: fault.at_s):
        end_s = math.inf if FOR_GOOD in fault.parameters else fault.end_s
        for target in _list_targets(fault, boards):
            from_s, until_s = spans_s.get(target, (0.0, -math.inf))
            spans_s[target] = (from_s, max(until_s, end_s)) if fault.at_s <= until_s else (fault.at_s, end_s)
            longest_s[target] = max(longest_s[target], spans_s[target][1] - spans_s[target][0])
    return longest_s


def _list_targets(fault: FaultSpec, boards: Sequence[str]) -> list[Target]:
    """A selector whose boards the seed chooses may hit any of them."""
    selected = fault.select if isinstance(fault.select, tuple) else boards
    if fault.kind not in LINK_KINDS:
        effect = "off" if KINDS[fault.kind].power_effect else fault.kind
        return [(effect, board) for board in selected]
    if fault.groups:
        links = [link for sides in permutations(fault.groups, 2) for link in product(*sides)]
    elif fault.select is None:
        links = list(product(fault.parameters.get("from") or boards, fault.parameters.get("to") or boards))
    else:
        links = [*product(selected, boards), *product(boards, selected)]
    effect = "silent" if fault.kind in SILENCING_KINDS else fault.kind
    return [(effect, sender, receiver) for sender, receiver in links if sender != receiver]
