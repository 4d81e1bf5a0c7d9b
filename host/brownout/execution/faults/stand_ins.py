"""Moves a fault from boards that are absent to others, so that a run which has lost a board still tests as much."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ...config.faults.planned import PlannedFault


def move_to_present_boards(
    fault: PlannedFault, absent_boards: Collection[str], candidates: Sequence[str]
) -> tuple[PlannedFault, dict[str, str]]:
    """Returns the fault as it can be carried out, and absent board -> the board that takes its place.

    candidates: all boards, the most suitable first. An absent board for which none is free is only left out.
    """
    named_boards = {*fault.boards, *fault.parameters.get("from", ()), *fault.parameters.get("to", ())}
    free_boards = [board for board in candidates if board not in named_boards and board not in absent_boards]
    stand_ins = dict(zip(sorted(named_boards.intersection(absent_boards)), free_boards, strict=False))
    stand_ins = stand_ins or _fill_empty_side(fault, absent_boards)
    # The two boards change places, so that each still has exactly one place in a split.
    swaps = {**stand_ins, **{stand_in: board for board, stand_in in stand_ins.items()}}
    boards = tuple(board for board in _swap_names(fault.boards, swaps) if board not in absent_boards)
    return replace(fault, boards=boards, parameters=_swap_names(fault.parameters, swaps)), stand_ins


def _fill_empty_side(fault: PlannedFault, absent_boards: Collection[str]) -> dict[str, str]:
    """A split names all boards. If one of its sides has only absent ones, the other side gives up a board."""
    for sources, targets in fault.parameters.get("cuts", ()):
        present_targets = [board for board in targets if board not in absent_boards]
        if set(sources) <= set(absent_boards) and len(present_targets) > 1:
            return {sources[0]: present_targets[-1]}
    return {}


def _swap_names(value: Any, swaps: Mapping[str, str]) -> Any:
    """Boards are named only inside lists, so a parameter that merely equals a board's name stays as it is."""
    if isinstance(value, Mapping):
        return {name: _swap_names(entry, swaps) for name, entry in value.items()}
    if isinstance(value, list | tuple):
        return [swaps.get(entry, entry) if isinstance(entry, str) else _swap_names(entry, swaps) for entry in value]
    return value
