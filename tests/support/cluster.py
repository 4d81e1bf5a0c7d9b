"""A cluster of real nodes in virtual time: one seed, one run, whatever the interpreter of the day.

Boards run the real Node and the real step over a journal in memory. Messages have latency, get lost, come twice and
overtake each other; links are cut in one direction or both; power is cut at any effect of a step, between persist and
send too; a board restarts from what its journal held then. The harness knows no protocol: it takes any configuration,
records what was sent, emitted and answered, and judges nothing.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import cbor2
from brownout.output.replay import engine
from brownout.protocols import registry
from brownout_node.core import codec, schema
from brownout_node.core.config import Config
from brownout_node.core.errors import MessageError
from brownout_node.core.node import Node
from brownout_node.core.step import step as real_step

CLUSTER_ID = 7
FIRST_NEW_CLIENT = 2000
BOOT_INFO = ("harness", "0", b"\0" * 8, "power")


Request = tuple[int, int]  # a client, and the number of its request


class ViolationError(AssertionError):
    """Something that must never happen, or that must happen and did not."""


class PowerCutError(Exception):
    """The supply of a board went away in the middle of a step."""


class SentMessage(NamedTuple):
    """One message as it left a board."""

    time_ms: int
    source: int
    boot: int
    to: int
    kind: int
    fields: tuple[Any, ...]


class ClusterEvent(NamedTuple):
    """One telemetry event."""

    time_ms: int
    board: int
    boot: int
    sequence: int
    name: str
    fields: dict[str, Any]


class ClientReply(NamedTuple):
    """An answer that left a board for a client."""

    time_ms: int
    board: int
    client: int
    request: int
    status: int
    value: str | None
    height: int


class WipeableJournal(engine.MemoryJournal):
    """A board's journal as the flasher leaves it, in memory. It counts appends, and can be wiped."""

    def __init__(self, board: int, cluster: int = CLUSTER_ID) -> None:
        super().__init__({schema.JOURNAL_GENESIS: codec.pack("uu", (cluster, board))}, schema.JOURNAL_VALID)
        self.append_count = 0

    def open(self) -> None:
        self.condition = schema.JOURNAL_VALID if self.content else schema.JOURNAL_MISSING

    def wipe(self) -> None:
        self.content.clear()

    def append(self, records: list[tuple[int, bytes | None]]) -> None:
        self.append_count += 1
        super().append(records)


class ClusterBoard:
    """One board: its journal outlives its power, its node does not."""

    def __init__(self, board: int, phase_ms: int, journal: Any) -> None:
        self.board = board
        self.phase_ms = phase_ms  # ticks of different boards fall at different times
        self.journal = journal
        self.node: Node | None = None
        self.start_count = 0
        self.booted_ms = 0
        self.effects_until_cut = -1  # power goes after that many effects; below zero: it stays
        self.cut_count = 0

    def count_effect_or_cut_power(self) -> None:
        """One effect is about to be done; raise where the power goes first."""
        if self.effects_until_cut == 0:
            self.effects_until_cut = -1
            raise PowerCutError
        if self.effects_until_cut > 0:
            self.effects_until_cut -= 1

    # The journal as step() sees it: power can go before the records are durable, or right after.

    def append(self, records: Sequence[tuple[int, bytes | None]]) -> None:
        self.count_effect_or_cut_power()
        self.journal.append(records)
        self.count_effect_or_cut_power()


class Cluster:
    """Boards 1..voters vote (with `weights`, 1 each by default), the `learners` after them do not.

    Everything starts with `power_on`; `start=True` does it for all. `overrides` are keys of a board's configuration.
    """

    def __init__(
        self,
        seed: int = 1,
        voters: int = 5,
        learners: int = 0,
        *,
        weights: Sequence[int] | None = None,
        latency_ms: tuple[int, int] = (1, 1),
        loss_percent: float = 0,
        duplicate_percent: float = 0,
        late_percent: float = 0,
        late_ms: int = 500,
        step: Callable[..., bool] = real_step,
        journal: Callable[[int], Any] = WipeableJournal,
        start: bool = True,
        **overrides: Any,
    ) -> None:
        self.random = random.Random(seed)
        self.seed = seed
        self.weights = list(weights or [1] * voters) + [0] * learners
        self.roster = [[index + 1, f"b{index + 1}", weight] for index, weight in enumerate(self.weights)]
        self.overrides = overrides
        self.latency_ms = latency_ms
        self.loss_percent = loss_percent
        self.duplicate_percent = duplicate_percent
        self.late_percent = late_percent
        self.late_ms = late_ms
        self.step = step
        self.now_ms = 0
        self.sent: list[SentMessage] = []
        self.events: list[ClusterEvent] = []
        self.replies: list[ClientReply] = []
        self.on_sent: list[Callable[[SentMessage], None]] = []
        self.cut_links: set[tuple[int, int]] = set()  # directed pairs (source, target)
        self.drop: Callable[[SentMessage, int], bool] | None = None  # whether this message to this board is lost
        self._queue: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._queue_sequence = 0
        self.request_count = 0
        self.boards = {
            row[0]: ClusterBoard(row[0], self.random.randrange(1000), journal(row[0])) for row in self.roster
        }
        if start:
            for board in self.boards:
                self.power_on(board)

    @property
    def voters(self) -> list[int]:
        return [row[0] for row in self.roster if row[2]]

    @property
    def running(self) -> list[int]:
        return [board for board, state in self.boards.items() if state.node is not None]

    def node(self, board: int) -> Node:
        node = self.boards[board].node
        assert node is not None, f"board {board} is off"
        return node

    def top_protocol(self, board: int) -> Any:
        """The board's protocol that is loaded last, on top of the others."""
        return self.node(board).protocols[-1]

    # Power and storage.

    def power_on(self, board: int) -> None:
        state = self.boards[board]
        if state.node is not None:
            return
        config_values = {"cluster": CLUSTER_ID, "board": board, "bed": "t", "seed": self.seed, "roster": self.roster}
        config_values.update(self.overrides)
        config_values.update(
            registry.signing_keys_entry(self.overrides.get("protocols", ()), self.seed, board, self.boards)
        )
        state.journal.open()
        state.start_count += 1
        state.booted_ms = self.now_ms
        state.node = self.create_node(config_values, state.journal, BOOT_INFO, self.random.getrandbits(24))
        first_tick_ms = self.now_ms + 1 + state.phase_ms % state.node.config.tick_ms
        self._run_step(state)
        self.call_at(first_tick_ms, self._tick, board, state.start_count)

    def create_node(self, config_values: dict[str, Any], *arguments: Any) -> Node:
        return Node(Config(config_values), *arguments)

    def power_off(self, board: int) -> None:
        self.boards[board].node = None

    def power_off_after_effects(self, board: int, effect_count: int) -> None:
        """Cut the power before the effect number `effect_count` (0 is the next) of what the board does from now on.

        An append counts twice, as it can be cut before or after it is durable; a send and an emit once each.
        """
        self.boards[board].effects_until_cut = effect_count

    def wipe(self, board: int) -> None:
        """Lose the journal, genesis and all; only while the board is off."""
        assert self.boards[board].node is None
        self.boards[board].journal.wipe()

    def reboot(self, board: int, wipe: bool = False) -> None:
        self.power_off(board)
        if wipe:
            self.wipe(board)
        self.power_on(board)

    # Links.

    def cut_link(self, source: int, target: int) -> None:
        self.cut_links.add((source, target))

    def split(self, groups: Iterable[Iterable[int]] | None = None) -> None:
        """Boards of different groups do not hear each other; without groups nobody hears anybody."""
        singletons = [[board] for board in self.boards]
        group_by_board = {board: index for index, group in enumerate(groups or singletons) for board in group}
        self.cut_links = {
            (source, target)
            for source in self.boards
            for target in self.boards
            if group_by_board.get(source) != group_by_board.get(target)
        }

    def isolate(self, board: int) -> None:
        for other in self.boards:
            self.cut_links |= {(board, other), (other, board)}

    def heal(self) -> None:
        self.cut_links = set()

    def clear_faults(self) -> None:
        """No more faults: links whole, messages on time, every board on."""
        self.heal()
        self.drop = None
        self.loss_percent = self.duplicate_percent = self.late_percent = 0
        for board, state in self.boards.items():
            state.effects_until_cut = -1
            self.power_on(board)

    # What was said.

    def find_events(self, name: str, **fields: Any) -> list[ClusterEvent]:
        """The events of that name with these fields."""
        return [event for event in self.events if event.name == name and fields.items() <= event.fields.items()]

    def replies_to(self, request: Request) -> list[ClientReply]:
        return [reply for reply in self.replies if (reply.client, reply.request) == request]

    def latest_reply(self, request: Request) -> ClientReply | None:
        """The latest answer so far."""
        return next(reversed(self.replies_to(request)), None)

    # Time and input.

    def call_at(self, time_ms: int, function: Callable[..., None], *arguments: Any) -> None:
        """Call a function at a virtual time."""
        self._queue_sequence += 1
        heapq.heappush(self._queue, (time_ms, self._queue_sequence, function, arguments))

    def run(self, for_ms: int) -> None:
        end_ms = self.now_ms + for_ms
        while self._queue and self._queue[0][0] <= end_ms:
            self._run_next_scheduled_call()
        self.now_ms = end_ms

    def run_until(self, condition: Callable[[], bool], timeout_ms: int) -> bool:
        """Run until the condition holds; False where it does not within the bound."""
        end_ms = self.now_ms + timeout_ms
        while not condition():
            if not self._queue or self._queue[0][0] > end_ms:
                self.now_ms = end_ms
                return condition()
            self._run_next_scheduled_call()
        return True

    def require_eventually(self, condition: Callable[[], bool], timeout_ms: int) -> int:
        """Run until the condition holds and return how long it took; it must hold within the bound."""
        start_ms = self.now_ms
        assert self.run_until(condition, timeout_ms), f"not within {timeout_ms} ms (seed {self.seed})"
        return self.now_ms - start_ms

    def wait_for_reply(self, request: Request, timeout_ms: int = 5000) -> ClientReply:
        """Run until the request is answered, and return the latest answer."""
        self.require_eventually(lambda: bool(self.replies_to(request)), timeout_ms)
        return self.replies_to(request)[-1]

    def new_request(self, client: int | None = None) -> Request:
        """The next request of that client, or of a new one."""
        self.request_count += 1
        return client or FIRST_NEW_CLIENT + self.request_count, self.request_count

    def submit(
        self, board: int, operation: int, key: str = "k", value: str | None = None, client: int | None = None
    ) -> Request:
        """Hand a new request to a board that runs, without waiting for the answer."""
        request = self.new_request(client)
        assert self.deliver_command(board, *request, operation, key, value)
        return request

    def deliver_command(
        self,
        board: int,
        client: int,
        request: int,
        operation: int,
        key: str,
        value: str | None = None,
        expected: str | None = None,
    ) -> bool:
        """Hand a client's command to a board; False where it is off."""
        state = self.boards[board]
        if state.node is None:
            return False
        state.node.command(client, request, operation, key, value, expected, self.now_ms - state.booted_ms)
        self._run_step(state)
        return True

    def receive(self, source: int, target: int, data: bytes) -> None:
        """Deliver raw bytes to a board, as if from `source`, at once."""
        state = self.boards[target]
        if state.node is not None:
            state.node.receive(source, data, self.now_ms - state.booted_ms)
            self._run_step(state)

    def inject(self, source: int, target: int, kind: int, fields: tuple[Any, ...], boot: int = 1) -> None:
        """Deliver a made-up message at once. source: a board, or a client, whose messages come through the host."""
        data = codec.encode_message(CLUSTER_ID, source, boot, 1 << 20, kind, fields)
        self.receive(schema.HOST if source >= schema.FIRST_CLIENT else source, target, data)

    def redeliver(self, sent: SentMessage, target: int) -> None:
        """Deliver an earlier message once more, as a network may."""
        self.inject(sent.source, target, sent.kind, sent.fields, sent.boot)

    def _run_next_scheduled_call(self) -> None:
        self.now_ms, _, function, arguments = heapq.heappop(self._queue)
        function(*arguments)

    def _tick(self, board: int, start_count: int) -> None:
        state = self.boards[board]
        if state.node is None or state.start_count != start_count:
            return
        self.call_at(self.now_ms + state.node.config.tick_ms, self._tick, board, start_count)
        state.node.tick(self.now_ms - state.booted_ms)
        self._run_step(state)

    def run_random_faults(
        self, for_ms: int, *, period_ms: int = 350, may_wipe: Callable[[int], bool] | None = None
    ) -> None:
        """Faults drawn from the seed for that long: power cut at any effect, blackouts, splits, one-way cuts, wipes.

        Boards are wiped only where `may_wipe(board)` agrees. Ends as it happens to stand: see clear_faults().
        """
        end_ms = self.now_ms + for_ms

        def inject_next_fault() -> None:
            if self.now_ms < end_ms:
                self._inject_random_fault(self.random.choice(list(self.boards)), may_wipe)
                self.call_at(self.now_ms + self.random.randint(1, 2 * period_ms), inject_next_fault)

        inject_next_fault()
        self.run(for_ms)

    def _inject_random_fault(self, board: int, may_wipe: Callable[[int], bool] | None) -> None:
        roll = self.random.randrange(12)
        all_boards = list(self.boards)
        if roll < 5:
            self.power_off_after_effects(board, self.random.randrange(12))
            self.call_at(self.now_ms + self.random.randint(50, 1500), self.power_on, board)
        elif roll == 5:
            for other in all_boards:
                self.power_off(other)
                self.call_at(self.now_ms + self.random.randint(50, 800), self.power_on, other)
        elif roll == 6:
            self.isolate(board)
        elif roll == 7:
            half = self.random.sample(all_boards, len(all_boards) // 2)
            self.split([half, [other for other in all_boards if other not in half]])
        elif roll == 8:
            self.cut_link(board, self.random.choice(all_boards))
        elif roll == 9 and may_wipe is not None and may_wipe(board):
            self.reboot(board, wipe=True)
        else:
            self.heal()

    # Effects.

    def _run_step(self, state: ClusterBoard) -> None:
        node = state.node
        assert node is not None

        def send(to: int, data: bytes) -> None:
            state.count_effect_or_cut_power()
            self._send(node, to, data)

        def emit(data: bytes) -> None:
            state.count_effect_or_cut_power()
            self._record_event(state, data)

        try:
            self.step(node, state, send, emit)
        except PowerCutError:
            state.cut_count += 1
            state.node = None

    def _send(self, node: Node, to: int, data: bytes) -> None:
        source = node.board
        try:
            _, _, boot, _, kind, fields = codec.decode_message(data)
        except MessageError:
            boot, kind, fields = 0, 0, (data,)  # a malicious board may send anything
        sent = SentMessage(self.now_ms, source, boot, to, kind, fields)
        self.sent.append(sent)
        for observer in self.on_sent:
            observer(sent)
        if to >= schema.FIRST_CLIENT:
            if kind == schema.REPLY:
                self.replies.append(ClientReply(self.now_ms, source, *fields))
            return
        targets = [to]
        if to in (schema.ALL, schema.VOTERS):
            targets = [row[0] for row in self.roster if to == schema.ALL or row[2]]
        for target in targets:
            if target == node.board or (self.drop is not None and self.drop(sent, target)):
                continue
            copy_count = 1 + (self.random.random() * 100 < self.duplicate_percent)
            for _ in range(copy_count):
                if self.random.random() * 100 >= self.loss_percent and (source, target) not in self.cut_links:
                    self.call_at(self.now_ms + self._sample_latency_ms(), self._deliver, source, target, data)

    def _sample_latency_ms(self) -> int:
        latency_ms = self.random.randint(*self.latency_ms)
        if self.random.random() * 100 < self.late_percent:
            latency_ms += self.random.randint(0, self.late_ms)
        return latency_ms

    def _deliver(self, source: int, target: int, data: bytes) -> None:
        if (source, target) not in self.cut_links:
            self.receive(source, target, data)

    def _record_event(self, state: ClusterBoard, data: bytes) -> None:
        boot, sequence, _now_ms, _stamp, kind, *values = cbor2.loads(data)
        _, name, fields = registry.EVENTS[kind]
        names = [field.split(":")[0] for field in fields.split()]
        self.events.append(
            ClusterEvent(self.now_ms, state.board, boot, sequence, name, dict(zip(names, values, strict=True)))
        )


def send_before_persist(node: Any, journal: Any, send: Any, emit: Any, after: Any = None) -> bool:
    """A step in the wrong order: what leaves does not wait for the journal."""
    records, messages, events = node.take_ready() or ((), (), ())
    for to, data in messages:
        send(to, data)
    if records:
        journal.append(records)
    for data in events:
        emit(data)
    return bool(records or messages or events)
