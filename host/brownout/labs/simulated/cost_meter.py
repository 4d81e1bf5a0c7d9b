"""Reads what simulated boards have spent, as a real board reports it in its `metrics` events.

It only looks, so a run is the same with and without it. The number of readings does not grow with a run's length.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

from brownout_node.core.node import Node

from ...history.cost_readings import CostReading, format_reading
from .board import SimBoard
from .engine import SimEngine
from .memory_weight import weigh_node

STEP_NS = 2_000_000_000  # as often as a board reports
DENSE_STEPS = 30  # the first minute has every step, since it shows what a board costs before any fault
MAX_READINGS = 8000  # of all boards together
MIN_WEIGHING_NS = 10_000_000_000
FILLING_NS = 20_000_000_000  # after a boot, sound buffers grow too
MAX_WEIGHINGS = 1500  # of all boards together; weighing takes far longer than the other readings


class CostMeter:
    """Records what simulated boards spend, as real ones report it.

    weighs_memory: False if the boards' state lies outside this process, as a program's does.
    """

    def __init__(self, engine: SimEngine, boards: Sequence[SimBoard], duration_s: float, weighs_memory: bool) -> None:
        self._engine, self._boards, self._weighs_memory = engine, boards, weighs_memory
        self._began_ns = self._next_weighing_ns = engine.now_ns
        self._duration_ns = round(duration_s * 1e9)
        self._last_step = math.ceil(self._duration_ns / STEP_NS)
        self._stride = math.ceil(2 * self._last_step * len(boards) / MAX_READINGS) or 1
        self._weighing_ns = max(MIN_WEIGHING_NS, self._duration_ns * len(boards) // MAX_WEIGHINGS)
        self.lines_by_board: dict[str, list[str]] = {board.name: [] for board in boards}
        self._latest_sizes: dict[str, tuple[int, dict[str, int]]] = {}  # board -> its boot, and its parts
        self._first_sizes: dict[str, dict[str, int]] = {}  # by board, for `weigh_node`
        self._growths: dict[str, Counter[str]] = {}

    def start(self) -> None:
        self._take_step(0)

    def _take_step(self, step: int) -> None:
        # A long run is read in pairs of neighbouring steps, so that some pairs lie between two faults.
        is_dense = step < DENSE_STEPS and DENSE_STEPS * len(self._boards) <= MAX_READINGS
        if is_dense or step % self._stride < 2 or step == self._last_step:
            self._read_boards()
        if step < self._last_step:
            next_ns = self._began_ns + min((step + 1) * STEP_NS, self._duration_ns)
            self._engine.call_at(next_ns, self._take_step, step + 1)

    def _read_boards(self) -> None:
        now_ns = self._engine.now_ns
        is_weighing_due = self._weighs_memory and now_ns >= self._next_weighing_ns
        if is_weighing_due:
            self._next_weighing_ns = now_ns + self._weighing_ns
        for board in self._boards:
            if not isinstance(board.node, Node) or board.journal is None:
                continue
            reading = CostReading(
                board.name,
                now_ns,
                board.node.boot,
                board.uptime_ns // 1_000_000,
                sent=board.sent_count,
                programs=board.flash.program_count,
                erases=board.flash.erase_count,
                journal_bytes=board.journal._live,
                journal_capacity=board.journal._capacity,
                memory_bytes=self._weigh(board, board.node) if is_weighing_due else 0,
                sent_bytes=board.sent_bytes,
            )
            self.lines_by_board[board.name].append(format_reading(reading))

    def _weigh(self, board: SimBoard, node: Node) -> int:
        """Also adds up by how much each part has grown within this boot."""
        sizes = weigh_node(node, self._first_sizes.setdefault(board.name, {}))
        earlier_boot, earlier_sizes = self._latest_sizes.get(board.name, (None, {}))
        if earlier_boot == node.boot:
            growth = self._growths.setdefault(board.name, Counter())
            growth.update(sizes)
            growth.subtract(earlier_sizes)
        if board.uptime_ns >= FILLING_NS:
            self._latest_sizes[board.name] = node.boot, sizes
        return sum(sizes.values())

    def name_growing_parts(self) -> dict[str, str]:
        """Board -> the attribute or variable that has grown most."""
        return {board: growth.most_common(1)[0][0] for board, growth in self._growths.items()}
