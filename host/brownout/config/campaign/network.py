"""The [network] table of a campaign: which boards have links, and the delay and loss of these, for the whole run.

Links carry messages between boards, in both directions. Clients and the host reach every board. Must not know any rig.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from math import ceil, sqrt
from pathlib import Path
from random import Random
from typing import Any

from ...errors import UsageError
from ...on_gateway.links.rule import DISTRIBUTIONS, UNIFORM, LinkRule
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    TEXTS,
    Key,
    Need,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    keys_of,
    number_in,
    one_of,
    text_up_to,
)
from ...util.toml_reader import MAX_SEED, TomlTable, short_repr, spelling_hint
from ..rig.boards import MAX_SIMULATED_BOARDS
from .link_file import LINK_LIMITS, Link, read_link_file

MESH, LISTED = "mesh", "listed"
TOPOLOGIES = (MESH, "line", "ring", "star", "tree", "grid", "random", LISTED)
NETWORK_KEY = "network"  # in plan.json; in the manifest, what the links did to messages
DELAY, LOSS = number_in(0, LINK_LIMITS["delay_ms"]), number_in(0, LINK_LIMITS["loss_percent"])
JITTER = Need("`jitter_ms`", lambda use: use.get("jitter_ms"))
LONG_JITTER_FACTOR = 3  # 95 % of exponential delays, and nearly all normal ones, stay within so many `jitter_ms`


def _topology(name: str) -> Need:
    return Need(f"the topology `{name}`", lambda use: use.get("topology") == name)


@dataclass(frozen=True)
class Network:
    """links: those that are listed one by one. warnings: about the file that they came from.

    neighbours: board -> those to which it has a link, once `connect` has run. Empty in a full mesh.
    """

    # fmt: off
    topology: str = declare(text_up_to(250),
        "`mesh` (every pair), `line`, `ring`, `star`, `tree`, `grid`, `random`, `listed` (only the tables"
        " `[[network.link]]`), or the path of an edge list", MESH)
    delay_ms: float = declare(DELAY, "the time that each link adds to a message, on top of the rig's own latency", 0.0)
    loss_percent: float = declare(LOSS, "the share of messages that each link loses", 0.0)
    width: int = declare(integer_in(0, MAX_SIMULATED_BOARDS),
        "the number of columns of a `grid`; 0 makes it as square as possible", 0, needs=_topology("grid"))
    children: int = declare(integer_in(1, MAX_SIMULATED_BOARDS),
        "how many children a board has in a `tree`", 2, needs=_topology("tree"))
    degree: int = declare(integer_in(0, 100),
        "the mean number of a board's links in a `random` graph. The graph is always connected, so it has at least the"
        " links of a tree", 4, needs=_topology("random"))
    seed: int | None = declare(integer_in(0, MAX_SEED),
        "draws the `random` graph; by default the run's seed", None, needs=_topology("random"))
    jitter_ms: float = declare(DELAY,
        "the part of the delay that is drawn for each message: the width of a `uniform` one, the mean of an"
        " `exponential` one, or the standard deviation of a `normal` one around `delay_ms`", 0.0)
    distribution: str = declare(one_of(DISTRIBUTIONS), "how that part is drawn", UNIFORM, needs=JITTER)
    overtaking: bool = declare(BOOLEAN,
        "whether a message with a shorter delay passes earlier ones on its link, instead of waiting behind them",
        False, needs=JITTER)
    # fmt: on
    links: tuple[Link, ...] = ()
    neighbours: Mapping[str, Sequence[str]] = field(default_factory=dict, compare=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)

    def connect(self, boards: Sequence[str], run_seed: int, source: str) -> Network:
        """Lays the topology over these boards. Raises UsageError for an unknown board, or one without any path."""
        seed, places = run_seed if self.seed is None else self.seed, {name: at for at, name in enumerate(boards)}
        for link in self.links:
            if unknown := [name for name in (link.first, link.second) if name not in places]:
                raise UsageError(f"{link.place}: unknown board {unknown[0]!r}; allowed: {abbreviate_boards(boards)}")
        if self.topology == MESH:
            return replace(self, neighbours={})
        near: list[set[int]] = [set() for _ in boards]
        listed = ((places[link.first], places[link.second]) for link in self.links)
        for first, second in (*self._list_pairs(len(boards), Random(f"topology {seed}")), *listed):
            near[first].add(second)
            near[second].add(first)
        neighbours = {name: [boards[other] for other in sorted(near[at] - {at})] for name, at in places.items()}
        if len(groups := find_connected_groups(boards, neighbours.__getitem__)) > 1:
            raise UsageError(
                f"{source}: network: no path leads from {groups[0][0]} to {abbreviate_boards(groups[1])};"
                " add a link, or use fewer boards"
            )
        is_mesh = all(len(others) == len(boards) - 1 for others in neighbours.values())
        return replace(self, seed=seed, neighbours={} if is_mesh else neighbours)

    def _list_pairs(self, count: int, random: Random) -> Iterable[tuple[int, int]]:
        if self.topology == LISTED:
            return ()
        if self.topology == "random":
            return _draw_connected_pairs(count, self.degree, random)
        if self.topology == "grid":
            width = self.width or ceil(sqrt(count))
            return [(at - 1, at) for at in range(count) if at % width] + [
                (at - width, at) for at in range(width, count)
            ]
        children = {"tree": self.children, "star": count}.get(self.topology, 1)
        return [((at - 1) // children, at) for at in range(1, count)] + [(0, count - 1)] * (self.topology == "ring")

    def has_link(self, source: str, target: str) -> bool:
        """The host has one to every board."""
        return source not in self.neighbours or target not in self.neighbours or target in self.neighbours[source]

    @cached_property
    def _listed_conditions(self) -> dict[tuple[str, str], tuple[float, float]]:
        conditions: dict[tuple[str, str], tuple[float, float]] = {}
        for link in self.links:
            delay_ms, loss_percent = conditions.get((link.first, link.second), (self.delay_ms, self.loss_percent))
            conditions[link.first, link.second] = conditions[link.second, link.first] = (
                delay_ms if link.delay_ms is None else link.delay_ms,
                loss_percent if link.loss_percent is None else link.loss_percent,
            )
        return conditions

    def conditions(self, source: str, target: str) -> tuple[float, float]:
        """The delay in ms that few messages on a link exceed, and its loss in percent."""
        delay_ms, loss_percent = self.fixed_conditions(source, target)
        return delay_ms + self._long_jitter_ms, loss_percent

    @property
    def _long_jitter_ms(self) -> float:
        return self.jitter_ms * (1 if self.distribution == UNIFORM else LONG_JITTER_FACTOR)

    def fixed_conditions(self, source: str, target: str) -> tuple[float, float]:
        """The same without the jitter."""
        return self._listed_conditions.get((source, target)) or (self.delay_ms, self.loss_percent)

    @property
    def worst_conditions(self) -> tuple[float, float]:
        delays_ms, losses = zip((self.delay_ms, self.loss_percent), *self._listed_conditions.values(), strict=True)
        return max(delays_ms) + self._long_jitter_ms, max(losses)

    def board_config(self, board: str, numbers: Mapping[str, int]) -> dict[str, Any]:
        """Its entries in a board's config.json."""
        return {"neighbours": [numbers[name] for name in self.neighbours[board]]} if self.neighbours else {}

    def link_rules(self, boards: Sequence[str]) -> list[LinkRule]:
        """The rules with which a proxy makes this network out of a full mesh."""
        targets: dict[tuple[str, str, float | None], list[str]] = defaultdict(list)
        for source, target in ((source, target) for source in boards for target in boards if source != target):
            if not self.has_link(source, target):
                targets[source, "drop", None].append(target)
                continue
            for action, amount in zip(("delay", "loss"), self.fixed_conditions(source, target), strict=True):
                if amount or (action == "delay" and self.jitter_ms):
                    targets[source, action, amount].append(target)
        rules = [
            LinkRule(f"{NETWORK_KEY}.{number}", action, (source,), tuple(names), amount=amount)
            for number, ((source, action, amount), names) in enumerate(targets.items(), 1)
        ]
        return [
            replace(rule, jitter_ms=self.jitter_ms, distribution=self.distribution, overtakes=self.overtaking)
            if rule.action == "delay"
            else rule
            for rule in rules
        ]

    def to_toml(self) -> dict[str, Any]:
        """The keys of [network], without the listed links."""
        return {name: getattr(self, name) for name in keys_of(self)}

    def to_json(self) -> dict[str, Any]:
        links = [[link.first, link.second, link.delay_ms, link.loss_percent] for link in self.links]
        return {**self.to_toml(), "links": links, "neighbours": dict(self.neighbours)}

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Network:
        return replace(cls(**document), links=tuple(Link(*row) for row in document["links"]))


def _draw_connected_pairs(count: int, degree: int, random: Random) -> set[tuple[int, int]]:
    """A random tree, and then random links until a board has `degree` on average."""
    order = random.sample(range(count), count)
    branches = ((order[at], order[random.randrange(at)]) for at in range(1, count))
    pairs = {(min(pair), max(pair)) for pair in branches}
    while len(pairs) < count * min(degree, count - 1) // 2:
        pair = random.sample(range(count), 2)
        pairs.add((min(pair), max(pair)))
    return pairs


def find_connected_groups(boards: Collection[str], neighbours_of: Callable[[str], Iterable[str]]) -> list[list[str]]:
    """Divides the boards into groups between which there is no path."""
    unvisited, groups = set(boards), []
    for start in (board for board in boards if board in unvisited):
        unvisited.remove(start)
        groups.append(group := [start])
        for board in group:  # the list grows while it is read
            reached = [other for other in neighbours_of(board) if other in unvisited] if unvisited else []
            unvisited.difference_update(reached)
            group += reached
    return groups


def abbreviate_boards(boards: Sequence[str]) -> str:
    return ", ".join(boards) if len(boards) <= 12 else f"{', '.join(boards[:8])} and {len(boards) - 8} more"


NETWORK_KEYS = TableKeys(CAMPAIGN_FILE, "[network]",
    "The [links between boards](../guides/networks.md), which hold for the whole run. Faults come on top.", {
    **keys_of(Network),
    "weight": Key(one_of(LINK_LIMITS),
        "what the weights in an edge list are; without this key they are ignored",
        None, needs=Need("an edge list", lambda use: use.get("topology") not in TOPOLOGIES)),
    "link": Key(ValueType("array of tables", TomlTable.get_table_array), "single links; see the next table", None),
})  # fmt: skip
LINK_KEYS = TableKeys(CAMPAIGN_FILE, "[[network.link]]",
    "One link, in both directions. It is added if the topology lacks it.", {
    "between": Key(TEXTS, "the names of two boards"),
    "delay_ms": Key(DELAY, "its delay, instead of that in `[network]`", None),
    "loss_percent": Key(LOSS, "its loss, instead of that in `[network]`", None),
})  # fmt: skip


def read_network(table: TomlTable) -> Network:
    values = NETWORK_KEYS.read(table)
    topology, weight = values.pop("topology"), values.pop("weight", None)
    links: list[Link] = []
    warnings: list[str] = []
    if topology not in TOPOLOGIES:
        path = Path(table.source).parent / topology
        if topology.isalpha() and not path.exists():
            problem = f"unknown {short_repr(topology)}{spelling_hint(topology, TOPOLOGIES)}"
            raise table.make_error("topology", problem, f"{', '.join(TOPOLOGIES)}, or a file of links")
        topology, (links, warnings) = LISTED, read_link_file(path, weight)
    for entry in values.pop("link", ()):
        conditions = LINK_KEYS.read(entry)
        if len(ends := conditions.pop("between")) != 2:
            raise entry.make_error("between", short_repr(list(ends)), 'two boards, such as ["b1", "b2"]')
        links.append(Link(ends[0], ends[1], **conditions, place=f"{table.source}: {entry.key_path}"))
    return Network(topology, **values, links=tuple(links), warnings=tuple(warnings))
