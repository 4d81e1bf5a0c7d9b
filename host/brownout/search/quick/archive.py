"""Keeps the moments at which a board did something rare, so that the search can go on from there.

That is Go-Explore (Ecoffet et al., Nature 590, 2021). A step is described by a set of bits. It founds a *cell* if two
of them have never occurred together, such as "the board is in a minority" and "the branch in line 42 is taken". Each
step belongs to the youngest cell that it contains, which is usually its rarest.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Generic, TypeVar

MOMENTS_PER_CELL = 4
CANDIDATE_COUNTS = (3, 12, 24)  # so many cells compete for a pick
Moment = TypeVar("Moment")


@dataclass(slots=True)
class Cell(Generic[Moment]):
    """One sort of step.

    hit_count: the rollouts that have reached it. moments: a sample of those, each with the length of its history.
    """

    hit_count: int = 0
    pick_count: int = 0
    last_rollout: int = -1
    moments: list[tuple[int, Moment]] = field(default_factory=list)


class Archive(Generic[Moment]):
    def __init__(self, random: Random, take_moment: Callable[[int], Moment]) -> None:
        self._random, self._take_moment = random, take_moment
        self._cells: list[Cell[Moment]] = []
        self._cell_by_bits: dict[int, Cell[Moment]] = {}
        # These two are keyed by the position of a bit, since Python has only 61 hashes for all powers of two.
        self._cells_by_bit = defaultdict[int, list[tuple[int, int]]](list)  # the number and the bits of each cell
        self._partners = defaultdict[int, int](int)  # the bits with which that one has occurred

    def note_step(self, board: int, bits: int, rollout: int, length: int) -> int:
        """Returns how many rollouts have reached its cell. That keeps some of them, and prefers short ones."""
        cell = self._cell_by_bits.get(bits) or self._find_cell(bits)
        if cell.last_rollout == rollout:
            return cell.hit_count
        cell.last_rollout = rollout
        cell.hit_count += 1
        if len(cell.moments) < MOMENTS_PER_CELL:
            cell.moments.append((length, self._take_moment(board)))
            return cell.hit_count
        index = cell.hit_count % MOMENTS_PER_CELL
        if self._random.random() * cell.hit_count < (12 if length < cell.moments[index][0] else 1):
            cell.moments[index] = length, self._take_moment(board)
        return cell.hit_count

    def _find_cell(self, bits: int) -> Cell[Moment]:
        positions = _list_positions(bits)
        newly_paired = [position for position in positions if self._partners[position] & bits != bits]
        cell = self._found_cell(bits, newly_paired) if newly_paired else self._find_youngest_cell(bits, positions)
        self._cell_by_bits[bits] = cell
        return cell

    def _found_cell(self, bits: int, newly_paired: list[int]) -> Cell[Moment]:
        for position in newly_paired:
            self._partners[position] |= bits

        # It is filed under the bit that has the fewest cells so far, which keeps those lists short.
        shortest_list = min((self._cells_by_bit[position] for position in newly_paired), key=len)
        shortest_list.append((len(self._cells), sum(1 << position for position in newly_paired)))
        self._cells.append(Cell())
        return self._cells[-1]

    def _find_youngest_cell(self, bits: int, positions: list[int]) -> Cell[Moment]:
        youngest = 0
        for position in positions:
            for number, cell_bits in reversed(self._cells_by_bit[position]):
                if number <= youngest:
                    break
                if cell_bits & bits == cell_bits:
                    youngest = number
        return self._cells[youngest]

    def clear(self) -> None:
        for cell in self._cells:
            cell.moments.clear()

    def __len__(self) -> int:
        return len(self._cells)

    def pick(self) -> Moment:
        """A moment of a cell that few rollouts have reached, and from which few have started."""
        candidates = self._random.choices(self._cells, k=self._random.choice(CANDIDATE_COUNTS))
        cell = min(candidates, key=lambda cell: cell.hit_count**0.6 * (cell.pick_count + 2))
        cell.pick_count += 1
        return self._random.choice(cell.moments)[1]


def _list_positions(bits: int) -> list[int]:
    positions = []
    while bits:
        positions.append(position := bits.bit_length() - 1)
        bits ^= 1 << position
    return positions
