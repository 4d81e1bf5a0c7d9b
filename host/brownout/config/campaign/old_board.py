"""Keeps a campaign's random faults from restarting one board, so that it grows old and its leaks show.

The faults are drawn as always, and this board's part is then given to another. So a seed draws the same kinds and times
whether a board is spared or not, and a shorter run is still the beginning of a longer one.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from ..faults import kinds
from ..faults.planned import PlannedFault


def choose_old_board(voters: Sequence[str], seed: int) -> str:
    return Random(f"{seed} old board").choice(voters)


def spare_old_board(fault: PlannedFault, voters: Sequence[str], seed: int) -> PlannedFault:
    """The fault with another voter in the old board's place. One that restarts every voter stays as it is."""
    old_board = choose_old_board(voters, seed)
    free_boards = [board for board in voters if board != old_board and board not in fault.boards]
    if not kinds.KINDS[fault.kind].power_effect or not free_boards:
        return fault
    substitute = Random(f"{seed} substitute {fault.at_s}").choice(free_boards)

    # Which board proposes is known only in the run, so such a fault takes the substitute along.
    if fault.select is not None:
        return replace(fault, parameters={**fault.parameters, kinds.SPARED: [old_board, substitute]})
    if old_board not in fault.boards:
        return fault
    boards = {*fault.boards, substitute} - {old_board}
    return replace(fault, boards=tuple(board for board in voters if board in boards))
