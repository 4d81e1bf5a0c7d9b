"""Makes the state of a lean cluster large: by many requests, or by a fault that lasts while some number grows.

Most rollouts have a few keys and requests, since most bugs need no more. But a store that outgrows its message, a lost
page of a transfer, a counter that wraps and a full buffer show only beyond some size. The protocol's own numbers are
the best guess at that size.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping
from random import Random
from typing import Any

from brownout_node.core import codec

from ...config.campaign.file import Campaign
from ...execution.edge_cases import pad_value
from ...history.types import Operation
from ...protocols.operations import random_key, random_transfer, unique_value
from ...protocols.registry import protocol_module
from ..custom_protocols import custom_protocol_names, list_option_values
from . import chances
from .cluster import LeanCluster
from .links import Links
from .moments import Moments, Scale

USUAL_LIMITS = (8, 16, 32, 256)  # a message holds some dozens of rows, and a byte wraps
MIN_LIMIT, MAX_SIZE = 3, 300
MAX_WAITING_CLIENTS = 40
ANSWER_TIMEOUTS = 2  # a client waits so long for its answer before the next one asks
MAX_SIEGE_MS = 60_000
SIEGE_DEADLINES = 10  # what has grown for so many times `converge_within_s` may take too long to undo
GROWTH_TIMEOUTS = 3  # a siege ends once no number has grown for so long
LIST_SIZE_PATTERN = re.compile(r"\](\d+)")


def list_limits(campaign: Campaign) -> list[int]:
    """The numbers at which the user's protocols may behave differently."""
    numbers = set(USUAL_LIMITS)
    for name in custom_protocol_names(campaign):
        source, variables = campaign.sources[f"{name}.py"], vars(protocol_module(name))
        numbers.update(int(size) for size in LIST_SIZE_PATTERN.findall(source))
        numbers.update(_iter_bounds(ast.parse(source), variables))
        numbers.update(value for option, value in list_option_values(campaign, name).items() if "_ms" not in option)
    return sorted(number for number in numbers if MIN_LIMIT <= number < MAX_SIZE)


def _iter_bounds(tree: ast.AST, variables: Mapping[str, Any]) -> Iterator[int]:
    """The constants by which the code orders, divides, masks or slices. An equality mostly tests a message's kind."""
    for node in ast.walk(tree):
        is_ordering = isinstance(node, ast.Compare) and not isinstance(node.ops[0], ast.Eq | ast.NotEq | ast.In)
        is_wrapping = isinstance(node, ast.BinOp) and isinstance(node.op, ast.Mod | ast.BitAnd | ast.FloorDiv)
        for part in ast.walk(node) if is_ordering or is_wrapping or isinstance(node, ast.Slice) else ():
            value = variables.get(part.id) if isinstance(part, ast.Name) else getattr(part, "value", None)
            if type(value) is int:
                yield value


def find_key_limit(campaign: Campaign) -> int:
    """A number of keys that the campaign sets is the most that its protocol has to hold."""
    workload = campaign.document.values.get("workload", {}) if campaign.document is not None else {"keys": None}
    return campaign.workload.keys if "keys" in workload else MAX_SIZE


class LargeStates:
    """The two ways to a large state. Each notes its Scale in `moments`, so that later rollouts from there keep it."""

    def __init__(self, cluster: LeanCluster, links: Links, moments: Moments, random: Random) -> None:
        self._cluster, self._links, self._moments, self._random = cluster, links, moments, random
        campaign = cluster.setting.campaign
        self._limits = list_limits(campaign)
        self._limit_weights = [limit**-0.5 for limit in self._limits]  # a large size costs more
        self._own_key_count = campaign.workload.keys
        self.key_limit = find_key_limit(campaign)
        load = campaign.workload
        names = [name for name, weight in load.mix.items() if weight] if load.clients and load.operations_per_s else []
        self._writes = [name for name in names if not cluster.specs[name].is_read]
        # A transfer names a further account, of a fixed set that the checks count on.
        if any(cluster.specs[name].value is random_transfer for name in self._writes):
            self.key_limit = load.keys

    def grow(self, timeout_ms: int, *, may_split: bool, may_restart: bool) -> int:
        """Returns the board that it has aimed at."""
        board = self._random.choice(self._cluster.boards)
        self._moments.scale = Scale(self._own_key_count)
        if may_split and may_restart and (not self._writes or self._random.random() < chances.SIEGE):
            self._besiege(board, timeout_ms)
        elif self._writes:
            self._make_requests(board, timeout_ms, may_split=may_split)
        return board

    def shrink_key_limit(self) -> None:
        """Call it if the present rollout has had more keys than the protocol has room for."""
        self.key_limit = max(self._own_key_count, min(self.key_limit, self._moments.scale.key_count) * 3 // 4)

    # Many requests.

    def _make_requests(self, board: int, timeout_ms: int, *, may_split: bool) -> None:
        cluster, random = self._cluster, self._random
        (limit,) = random.choices(self._limits, self._limit_weights)
        size = min(MAX_SIZE, limit + random.choice((*chances.SIZES_BEYOND_LIMIT, limit)))
        key_count = min(size, self.key_limit) if random.random() < chances.MANY_KEYS else 1
        self._moments.scale = Scale(key_count, has_long_values=random.random() < chances.LONG_VALUES)
        names = [random.choice(self._writes)] if random.random() < chances.ONE_OPERATION else self._writes
        is_burst = random.random() < chances.BURST
        asked_boards = self._choose_asked_boards(board, may_split=may_split)

        # Keys come in a random order, since a protocol may treat them in the order of their names.
        keys = [f"k{number}" for number in random.sample(range(key_count), key_count)]
        for index in range(size):
            if len(cluster.clients.waiting) >= MAX_WAITING_CLIENTS:
                break
            name = random.choice(names)
            key = keys[index % key_count] if cluster.specs[name].key is random_key else None
            operation = self.ask(name, random.choice(asked_boards), key_count, key)
            if not is_burst:
                self._links.drain()
                until_ms = cluster.now_ms + ANSWER_TIMEOUTS * timeout_ms
                while not operation.status and cluster.now_ms < until_ms:
                    cluster.advance()
                    self._links.drain()
                is_burst = not operation.status  # these boards cannot serve, and to wait for each client is dear
        if may_split:
            self._links.connect([cluster.boards])

    def _choose_asked_boards(self, board: int, *, may_split: bool) -> list[int]:
        """It may cut that board off first, so that a backlog builds up on one side."""
        random, boards = self._random, list(self._cluster.boards)
        if may_split and len(boards) > 1 and random.random() < chances.BACKLOG:
            boards.remove(board)
            self._links.connect([[board], boards])
            if random.random() < chances.BACKLOG_AT_CUT_BOARD:
                return [board]
        return [random.choice(boards)] if random.random() < chances.ONE_BOARD_ASKED else boards

    def ask(self, name: str, board: int, key_count: int, key: str | None = None) -> Operation:
        """Makes a new request at the scale of the rollout, and returns its operation."""
        cluster = self._cluster
        if cluster.specs[name].key is not random_key:  # such as the number of a board
            key_count = min(key_count, self._own_key_count)
        request = cluster.clients.draw_request(name, board, len(cluster.boards), key_count, self._random, key)
        if self._moments.scale.has_long_values and cluster.specs[request.operation].value is unique_value:
            request = request._replace(value=pad_value(request.value or ""))
        cluster.ask(request)
        return cluster.clients.find_last_operation(request.client)

    # A long fault.

    def _besiege(self, board: int, timeout_ms: int) -> None:
        """Keeps some of the board's links cut while the numbers in its messages grow, and then restarts it."""
        cluster, links, random = self._cluster, self._links, self._random
        others = [other for other in cluster.boards if other != board]
        if not others:
            return
        deaf = frozenset(random.sample(others, random.randint(1, len(others))))
        links.connect([cluster.boards])
        links.hearers[board] -= deaf
        if "one_way" not in links.allowed or random.random() > chances.SIEGE_IS_ONE_WAY:
            links.hearers |= {other: links.hearers[other] - {board} for other in deaf}

        longest_ms = min(MAX_SIEGE_MS, SIEGE_DEADLINES * 1000 * cluster.setting.campaign.checks.converge_within_s)
        until_ms, highest = cluster.now_ms + longest_ms, dict[int, int]()
        while cluster.now_ms < until_ms and self._do_numbers_grow(board, highest, GROWTH_TIMEOUTS * timeout_ms):
            pass
        if random.random() < chances.HEAL_BEFORE_RESTART:
            links.connect([cluster.boards])
            self._do_numbers_grow(board, highest, GROWTH_TIMEOUTS * timeout_ms)
        self._moments.restart(board)

    def _do_numbers_grow(self, board: int, highest: dict[int, int], duration_ms: int) -> bool:
        """Lets so much time pass. highest: by kind of message, the largest sum of numbers that the board has sent."""
        cluster, last_messages = self._cluster, dict[int, bytes]()
        until_ms = cluster.now_ms + duration_ms
        while cluster.now_ms < until_ms:
            cluster.advance()
            last_messages |= {letter[2]: letter[3] for letter in cluster.queue if letter[0] == board}
            self._links.drain()
        sums = {kind: _add_numbers(codec.decode_message(data)[5]) for kind, data in last_messages.items()}
        grown = {
            kind: total for kind, total in sums.items() if kind in cluster.own_kinds and total > highest.get(kind, -1)
        }
        highest |= grown
        return bool(grown)


def _add_numbers(value: object) -> int:
    if isinstance(value, list | tuple):
        return sum(map(_add_numbers, value))
    return value if type(value) is int else 0
