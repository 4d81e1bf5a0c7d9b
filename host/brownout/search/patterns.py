"""Patterns of faults that themes bring: which boards are away, restarted or unheard, and when.

Times are seconds of the run; a pattern goes on until `faulty_s`. Pure, with the caller's source of chance.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from ..campaign.file import FaultSpec
from ..faults.kinds import TRAP_POINTS

ABSENCES_S = (0.3, 0.8)
SHORT_ABSENCES_S = (0.2, 0.3)  # so that there are many, each of which ends with a copy
BOOT_S = 0.45  # of a simulated board
CUT_S = 0.05  # without power
MOST_OPERATIONS = 8  # of a board's flash before power fails in the middle of one, and the bytes of that one
MOST_BYTES = 160
MOST_EFFECTS = 30  # that a board stores or sends before it loses power between two of them
WRITES_SHARE = 0.6

Sort = Mapping[str, Any]  # the parameters by which a fault chooses messages


def _fault(kind: str, at_s: float, for_s: float, *boards: str, **parameters: Any) -> FaultSpec:
    return FaultSpec("victim", kind, round(at_s, 3), round(for_s, 3), select=boards or None, parameters=parameters)


def _until(faulty_s: float, faults: Sequence[FaultSpec]) -> list[FaultSpec]:
    """Those that begin by then, each of which ends by then."""
    begun = [fault for fault in faults if fault.at_s + CUT_S <= faulty_s]
    return [replace(fault, for_s=round(min(fault.for_s, faulty_s - fault.at_s), 3)) for fault in begun]


def absences(
    names: Sequence[str], faulty_s: float, random: Random, *, in_turns: bool = False, copied: bool = False
) -> list[FaultSpec]:
    """Takes boards away again and again: always the same one, or in turns, so that none knows all that happened.

    copied: that one copies the others' state into both banks of its journal, and then restarts from each in turns.
    """
    board, at_s = random.choice(names), 0.2
    faults: list[FaultSpec] = []
    while at_s < faulty_s - 0.4:
        board = random.choice(names) if in_turns else board
        if copied:
            kind = "cut" if len(faults) > 2 and len(faults) % 2 else "isolate"
        else:
            kind = random.choice(("isolate", "isolate", "cut"))
        lasts_s = SHORT_ABSENCES_S if copied else ABSENCES_S
        for_s = CUT_S if kind == "cut" else min(random.uniform(*lasts_s), faulty_s - at_s)
        faults.append(_fault(kind, at_s, for_s, board))
        at_s += for_s + random.uniform(0.1, 0.25) + (BOOT_S if kind == "cut" else 0.0)
    return faults


def sides(names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Parts a few boards from the others, for long enough that both sides go on, again and again."""
    at_s, faults = 0.3, []
    while at_s < faulty_s - 0.5:
        for_s = min(random.uniform(0.5, 1.5), faulty_s - at_s)
        faults.append(_split(names, at_s, for_s, random.sample(names, random.randint(1, len(names) // 2))))
        at_s += for_s + random.uniform(0.1, 0.5)
    return faults


def _split(names: Sequence[str], at_s: float, for_s: float, few: Sequence[str]) -> FaultSpec:
    groups = (tuple(few), tuple(name for name in names if name not in few))
    return FaultSpec("victim", "split", round(at_s, 3), round(for_s, 3), groups=groups)


def late_stores(names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Lets the larger side go on alone until one of it loses power, and then the others with that one.

    What the larger side has answered is then known to that board alone, and only if it had stored it.
    """
    few, at_s = random.sample(names, (len(names) - 1) // 2), 0.2
    faults: list[FaultSpec] = []
    while at_s < faulty_s - 0.3:
        # Short, since those who ask on the smaller side wait, and soon all do; later ones begin with a board's start.
        for_s = round(random.uniform(0.35, 0.55) + (BOOT_S if faults else 0.0), 3)
        many = [name for name in names if name not in few]
        between = random.choice(many)
        faults.append(_split(names, at_s, for_s, few))
        faults.append(_fault("cut", at_s + for_s - 0.2, CUT_S, between))
        few = [name for name in many if name != between]
        at_s += for_s + 0.02
    return faults[:-1]  # after the last cut the others go on


def restarts(names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Restarts one board after the other, so that each soon reads what it has written."""
    at_s, faults = 0.8, []
    while at_s < faulty_s - 0.1:
        faults.append(_fault("cut", at_s, CUT_S, random.choice(names)))
        at_s += BOOT_S + random.uniform(0.1, 0.3)
    return faults


def merges(names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Lets stores fill up on both sides of a split, and restarts a board soon after they have met again."""
    at_s, faults = 0.2, []
    while at_s < faulty_s - 0.5:
        for_s = random.uniform(0.4, 0.9)
        faults.append(_split(names, at_s, for_s, random.sample(names, len(names) // 2)))
        at_s += for_s + random.uniform(0.15, 0.5)
        faults.append(_fault("cut", at_s, CUT_S, random.choice(names)))
        at_s += BOOT_S + random.uniform(0.1, 0.3)
    return _until(faulty_s, faults)


def torn_steps(names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Takes a board's power in the middle of a write, or between storing and sending, and then once more.

    What the first cut left is found by the next start alone, or by the one after, with newer writes behind it.
    """
    board, at_s = random.choice(names), 0.3
    faults: list[FaultSpec] = []
    while at_s < faulty_s - 0.3:
        if random.random() < WRITES_SHARE:
            torn = {"operation": random.randint(1, MOST_OPERATIONS), "byte": random.randint(0, MOST_BYTES)}
            faults.append(_fault("cut_mid_write", at_s, CUT_S, board, **torn))
        else:
            count, point = random.randint(1, MOST_EFFECTS), random.choice(list(TRAP_POINTS))
            faults.append(_fault("trap", at_s, CUT_S, board, point=point, count=count, action="power off"))
        at_s += CUT_S + BOOT_S + random.uniform(0.15, 0.4)
        faults.append(_fault("cut", at_s, CUT_S, board))
        at_s += CUT_S + BOOT_S + random.uniform(0.05, 0.2)
    return _until(faulty_s, faults)


def late_messages(names: Sequence[str], faulty_s: float, random: Random, sorts: Sequence[Sort]) -> list[FaultSpec]:
    """Keeps messages of one sort back until a board that they come from or go to has restarted."""
    at_s, faults = 0.2, []
    while at_s < faulty_s - BOOT_S:
        board, end, sort = random.choice(names), random.choice(("from", "to")), random.choice(sorts)
        cut_s = at_s + random.uniform(0.05, 0.3)
        until_s = cut_s + BOOT_S + random.uniform(0.05, 0.5)
        faults.append(_fault("hold", at_s, until_s - at_s, **sort, **{end: (board,)}))
        faults.append(_fault("cut", cut_s, CUT_S, board))
        at_s = until_s + random.uniform(0.0, 0.3)
    return _until(faulty_s, faults)
