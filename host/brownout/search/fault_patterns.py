"""Fault patterns for the themes of the search: which boards are cut off, restarted or delayed, and when.

Times are seconds into the run, and a pattern lasts until `faulty_s`. Pure; uses the caller's random generator.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random
from typing import Any

from ..config.campaign.file import FaultSpec
from ..config.faults.kinds import TRAP_POINTS

ABSENCE_RANGE_S = (0.3, 0.8)
SHORT_ABSENCE_RANGE_S = (0.2, 0.3)  # short, so that there are many, each ending with a state copy
BOOT_DURATION_S = 0.45  # the boot time of a simulated board
CUT_DURATION_S = 0.05  # the length of a power cut
UNHEARD_S = 0.6
FIRST_CONTACT_S = 0.5  # enough for one poll of an idle voter, with the timing of a quiet ending
RESTART_S = 0.7  # from a power cut until the board surely takes messages again
MAX_CUT_OPERATION = 8  # for `cut_mid_write`: the highest `operation` and, below, the highest `byte`
MAX_CUT_BYTE = 160
MAX_TRAP_EFFECTS = 30  # for `trap`: how many stores or sends may precede the power cut
MID_WRITE_PROBABILITY = 0.6


def _make_fault(kind: str, at_s: float, for_s: float, *boards: str, **parameters: Any) -> FaultSpec:
    return FaultSpec("victim", kind, round(at_s, 3), round(for_s, 3), select=boards or None, parameters=parameters)


def _clip_faults(faulty_s: float, faults: Sequence[FaultSpec]) -> list[FaultSpec]:
    """Drops the faults that begin too late, and shortens the others to end by `faulty_s`."""
    early_faults = [fault for fault in faults if fault.at_s + CUT_DURATION_S <= faulty_s]
    return [replace(fault, for_s=round(min(fault.for_s, faulty_s - fault.at_s), 3)) for fault in early_faults]


def absence_faults(
    board_names: Sequence[str],
    faulty_s: float,
    random: Random,
    *,
    rotate_boards: bool = False,
    force_state_copies: bool = False,
) -> list[FaultSpec]:
    """Repeatedly takes a board away: always the same one, or (rotate_boards) any, so that no board sees everything.

    force_state_copies: the board copies the others' state into both banks of its journal, then restarts from each in
    turn.
    """
    board, at_s = random.choice(board_names), 0.2
    faults: list[FaultSpec] = []
    while at_s < faulty_s - 0.4:
        board = random.choice(board_names) if rotate_boards else board
        if force_state_copies:
            kind = "cut" if len(faults) > 2 and len(faults) % 2 else "isolate"
        else:
            kind = random.choice(("isolate", "isolate", "cut"))
        duration_range_s = SHORT_ABSENCE_RANGE_S if force_state_copies else ABSENCE_RANGE_S
        for_s = CUT_DURATION_S if kind == "cut" else min(random.uniform(*duration_range_s), faulty_s - at_s)
        faults.append(_make_fault(kind, at_s, for_s, board))
        at_s += for_s + random.uniform(0.1, 0.25) + (BOOT_DURATION_S if kind == "cut" else 0.0)
    return faults


def make_split(board_names: Sequence[str], at_s: float, for_s: float, minority: Sequence[str]) -> FaultSpec:
    groups = (tuple(minority), tuple(name for name in board_names if name not in minority))
    return FaultSpec("victim", "split", round(at_s, 3), round(for_s, 3), groups=groups)


def make_one_way(board_names: Sequence[str], at_s: float, for_s: float, few: Sequence[str], is_deaf: bool) -> FaultSpec:
    """Makes a few boards deaf to all others, or else mute."""
    ends = (tuple(name for name in board_names if name not in few), tuple(few))
    return _make_fault(
        "one_way", at_s, for_s, **dict(zip(("from", "to"), ends if is_deaf else ends[::-1], strict=True))
    )


def restart_faults(board_names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Restarts one board after another, so that each soon reads back what it has written."""
    at_s, faults = 0.8, []
    while at_s < faulty_s - 0.1:
        faults.append(_make_fault("cut", at_s, CUT_DURATION_S, random.choice(board_names)))
        at_s += BOOT_DURATION_S + random.uniform(0.1, 0.3)
    return faults


def merge_faults(board_names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Lets stores fill up on both sides of a split, and restarts a board soon after the sides rejoin."""
    at_s, faults = 0.2, []
    while at_s < faulty_s - 0.5:
        for_s = random.uniform(0.4, 0.9)
        faults.append(make_split(board_names, at_s, for_s, random.sample(board_names, len(board_names) // 2)))
        at_s += for_s + random.uniform(0.15, 0.5)
        faults.append(_make_fault("cut", at_s, CUT_DURATION_S, random.choice(board_names)))
        at_s += BOOT_DURATION_S + random.uniform(0.1, 0.3)
    return _clip_faults(faulty_s, faults)


def torn_step_faults(board_names: Sequence[str], faulty_s: float, random: Random) -> list[FaultSpec]:
    """Cuts a board's power during a write, or between storing and sending, and then cuts it again.

    Damage from the first cut may show at the next boot, or only at the one after, once newer writes follow it.
    """
    board, at_s = random.choice(board_names), 0.3
    faults: list[FaultSpec] = []
    while at_s < faulty_s - 0.3:
        if random.random() < MID_WRITE_PROBABILITY:
            cut_point = {"operation": random.randint(1, MAX_CUT_OPERATION), "byte": random.randint(0, MAX_CUT_BYTE)}
            faults.append(_make_fault("cut_mid_write", at_s, CUT_DURATION_S, board, **cut_point))
        else:
            count, point = random.randint(1, MAX_TRAP_EFFECTS), random.choice(list(TRAP_POINTS))
            faults.append(
                _make_fault("trap", at_s, CUT_DURATION_S, board, point=point, count=count, action="power off")
            )
        at_s += CUT_DURATION_S + BOOT_DURATION_S + random.uniform(0.15, 0.4)
        faults.append(_make_fault("cut", at_s, CUT_DURATION_S, board))
        at_s += CUT_DURATION_S + BOOT_DURATION_S + random.uniform(0.05, 0.2)
    return _clip_faults(faulty_s, faults)


def hold_rumours_until_restart(board: str, at_s: float, until_s: float) -> list[FaultSpec]:
    """Holds back all rumours to a board. It gets them after a restart, before a repair shows that they are old."""
    cut_at_s = max(at_s, until_s - RESTART_S)
    return [
        _make_fault("hold", at_s, until_s - at_s, kinds=("rumour",), to=(board,)),
        _make_fault("cut", cut_at_s, CUT_DURATION_S, board),
        _make_fault("drop", cut_at_s, until_s - cut_at_s, kinds=("sync", "repair"), to=(board,)),
    ]


def lose_last_writes(writer: str, receiver: str, board_names: Sequence[str]) -> list[FaultSpec]:
    """Lets a board's gossip writes reach nobody, except as rumours to `receiver`, and then wipes its journal."""
    others, sender = tuple(name for name in board_names if name not in (writer, receiver)), {"from": (writer,)}
    return [
        _make_fault("drop", 0.1, UNHEARD_S, to=others, **sender),
        _make_fault("drop", 0.1, UNHEARD_S, kinds=("repair",), to=(receiver,), **sender),
        _make_fault("wipe", UNHEARD_S, CUT_DURATION_S, writer),
    ]


def return_unheard(board: str, observer: str, until_s: float) -> list[FaultSpec]:
    """A board restarts, and soon goes off again until the end. The observer hears nothing of its return.

    So the observer still suspects the board's first boot when it learns that the others suspect the second.
    """
    faults = [
        _make_fault("cut", 0.1, CUT_DURATION_S, board),
        _make_fault("drop", 0.1 + BOOT_DURATION_S, UNHEARD_S + 0.2, to=(observer,)),
        _make_fault("cut", 0.2 + RESTART_S, until_s, board),
    ]
    return _clip_faults(until_s, faults)


def outlive_source(laggard: str, source: str, others: Sequence[str], at_s: float, until_s: float) -> list[FaultSpec]:
    """A returning board first hears only `source`, which goes out of its reach before it has sent a page of state."""
    to_laggard = {"to": (laggard,)}
    return [
        _make_fault("drop", at_s, FIRST_CONTACT_S, **{"from": tuple(others)}, **to_laggard),
        _make_fault("drop", at_s, FIRST_CONTACT_S, kinds=("state_page",), **{"from": (source,)}, **to_laggard),
        make_one_way(
            (laggard, source), at_s + FIRST_CONTACT_S - 0.02, until_s - at_s - FIRST_CONTACT_S, [laggard], True
        ),
    ]
