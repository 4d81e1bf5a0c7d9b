"""Says how a board's state relates to the others', to its own past and to its journal, without knowing what it means.

A board's *measures* are the integers among its protocol's attributes, and the lengths of its containers.
"""

from __future__ import annotations

import ast
from collections.abc import Collection, Mapping
from copy import copy
from functools import reduce
from operator import or_
from typing import Any

from ...protocols.user_code import is_own_error
from .cluster import LeanCluster
from .paths import reads_clock

State = dict[str, Any]
Measures = tuple[int, ...]
Memory = tuple[tuple[Measures, ...], tuple[int, ...]]
SIZED_TYPES = frozenset((list, dict, set))
PLAIN_TYPES = SIZED_TYPES | {int, bool, str, bytes, tuple, float, type(None)}
RELATIONS = ("lags at zero", "lags", "is ahead of most", "was higher before", "differs among the others")


def list_time_attributes(trees: list[ast.Module]) -> set[str]:
    """Those that are assigned something of the clock. They differ all the time, and so say nothing."""
    assignments = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Assign)]
    targets = [target for node in assignments if reads_clock(node.value) for target in node.targets]
    return {part.attr for target in targets for part in ast.walk(target) if isinstance(part, ast.Attribute)}


def _measure_other(value: Any) -> int:
    if type(value) in SIZED_TYPES:
        return len(value)
    return sum([item for item in value if type(item) is int]) if type(value) is tuple else 0


class Relations:
    """The comparison of the boards' measures during a rollout.

    peaks: by board, the highest value that each measure has had.
    damage: by board, the bits of the measures that a restart has lost, for as long as they stay as it has left them.
    """

    def __init__(self, cluster: LeanCluster) -> None:
        self._cluster = cluster
        self._ignored_names = list_time_attributes(cluster.trees)
        self._first_state = self.read_state(cluster.create_node(1, cluster.flash_journal(1))[0])
        self._names = [name for name, value in self._first_state.items() if type(value) not in (bool, str, bytes)]
        self._bits = [[cluster.bits[name, relation] for relation in RELATIONS] for name in self._names]
        self._masks = [sum(bits) for bits in self._bits]
        self._ordered_columns: set[int] = set()
        self._stored_names: set[str] = set()  # those to which a boot has given another value than the first

    def _read_attributes(self, node: Any) -> State:
        return getattr(self._cluster.find_protocol(node), "__dict__", {})

    def read_state(self, node: Any) -> State:
        values = self._read_attributes(node).items()
        return {name: value for name, value in values if type(value) in PLAIN_TYPES and name not in self._ignored_names}

    def save(self) -> Memory:
        return tuple(self.peaks), tuple(self.damage)

    def reset(self, memory: Memory | None) -> None:
        """Call it for a cluster that is new or has been restored."""
        self._measures = [self._measure(board) for board in self._cluster.boards]
        peaks, damage = memory or (self._measures, [0] * len(self._measures))
        self.peaks, self.damage = list(peaks), list(damage)
        self._descriptions = [0] * len(self._measures)
        for column in range(len(self._names)):
            self._compare(column)

    def _measure(self, board: int) -> Measures:
        values = map(self._read_attributes(self._cluster.nodes[board]).get, self._names)
        return tuple([value if type(value) is int else _measure_other(value) for value in values])

    def describe(self, board: int) -> int:
        """The bits of a board that has just taken a step."""
        index, measures = board - 1, self._measure(board)
        if measures != (earlier := self._measures[index]):
            self._measures[index], self.peaks[index] = measures, tuple(map(max, measures, self.peaks[index]))
            for column, value in enumerate(measures):
                if value != earlier[column]:
                    self._compare(column)
                    self.damage[index] &= ~self._masks[column]
        return self._descriptions[index]

    def _compare(self, column: int) -> None:
        """Renews the bits of one measure for all boards."""
        values = [measures[column] for measures in self._measures]
        ranked = sorted(values)
        # A measure that never exceeds the number of boards is likely a role or a board's number, and has no order.
        if ranked[-1] <= len(values) + 1 and column not in self._ordered_columns:
            return
        self._ordered_columns.add(column)
        lags_at_zero, lags, is_ahead, has_fallen, others_differ = self._bits[column]
        median, kept_bits, set_count = ranked[(len(values) - 1) // 2], ~self._masks[column], len(set(values) - {0})
        for index, own in enumerate(values):
            bits = (own < ranked[-1] and (lags if own else lags_at_zero)) | (own > median and is_ahead)
            bits |= own < self.peaks[index][column] and has_fallen
            bits |= set_count - (own != 0 and values.count(own) == 1) > 1 and others_differ
            self._descriptions[index] = self._descriptions[index] & kept_bits | bits

    def count_leads(self, board: int) -> int:
        """In how many measures the board is ahead of most others."""
        description = self.describe(board)
        return sum(bool(description & bits[RELATIONS.index("is ahead of most")]) for bits in self._bits)

    def note_restart(self, board: int, before: State) -> None:
        self.describe(board)
        for name in self.list_lost(before, self.read_state(self._cluster.nodes[board])):
            if name in self._names:
                self.damage[board - 1] |= self._masks[self._names.index(name)]

    def describe_damage(self, board: int) -> int:
        """Which measures are damaged on any board, and how this one stands in those. 0 if none is."""
        damage = reduce(or_, self.damage)
        if not damage:
            return 0
        bits = self._cluster.bits
        own_bits = (self.damage[board - 1] and bits["is damaged"]) | self._descriptions[board - 1] & damage
        return bits["damage", damage] | own_bits

    def list_lost(self, live: State, booted: State, changed_names: Collection[str] = ()) -> tuple[str, ...]:
        """The attributes that a boot has not restored, among the changed ones and those that it restores at times."""
        self._stored_names.update(name for name, value in booted.items() if value != self._first_state.get(name, value))
        lost_names = (name for name, value in live.items() if value != booted.get(name))
        return tuple(name for name in lost_names if name in self._stored_names or name in changed_names)

    def list_forgotten(self, board: int, before: Mapping[str, str]) -> tuple[str, ...]:
        """What a restart would lose now. before: the `repr` of each attribute before the board's last step."""
        node = self._cluster.nodes[board]
        try:
            booted = self.read_state(self._cluster.create_node(board, copy(node._stored))[0])
        except BaseException as error:  # a real restart will show that
            if not is_own_error(error):
                raise
            return ("",)
        live = self.read_state(node)
        return self.list_lost(live, booted, [name for name, value in live.items() if repr(value) != before.get(name)])
