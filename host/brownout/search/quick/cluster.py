"""A lean cluster: the firmware's own nodes, without flash, telemetry or a model of the network.

Its inputs have the meaning of a campaign's steps: time passes only in `advance`, and a message arrives only in
`deliver`. So the ordinary simulator can replay its `trail`. Must not choose any input.
"""

from __future__ import annotations

import ast
import sys
from collections import deque
from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from types import ModuleType
from typing import Any

from brownout_node.core import codec, schema
from brownout_node.core.errors import MessageError
from brownout_node.core.node import Node

from ...config.campaign.file import Campaign
from ...config.campaign.planner import Plan, plan
from ...config.rig.file import Rig
from ...consistency.workloads import client_operations, operation_definition, operation_id
from ...execution.recording.recording import genesis_journal
from ...execution.session import RunSession
from ...history.types import BoardEvent
from ...labs.simulated.observer import copy_plain_value
from ...labs.simulated.ring import decode_one_event
from ...labs.simulated.runs import InMemoryRunRecorder
from ...labs.simulated.testbed import SimTestbed
from ...output.replay.engine import MemoryJournal
from ...protocols.digest_reports import reporting_code
from ...protocols.hooks import START_KEY, find_hook_use, hooking_code
from ...protocols.observation_rules import ObservationRules
from ...protocols.own_modules import copy_config, own_modules
from ...protocols.registry import PROTOCOLS
from ...protocols.user_code import is_own_error
from ..custom_protocols import custom_protocol_names
from .clients import Clients, Request
from .paths import PATH, compile_with_paths, make_bit_table
from .snapshots import Snapshot, Variable, list_variables

NS_PER_MS = 1_000_000
NEVER_MS = 1 << 60
BOOT_INFO = ("lean", "", bytes(8), "reset")
WRAPPER_CLASSES = ("Hooked", "Reporting")  # we derive these from a user's class, and they always have `on_tick`
KEYS_PER_PART_BITS = 8  # journal keys that differ only in these bits count as one part, such as a log
LASTING = 1  # among the effects of a step: it has stored or reported something
SIZES = "sizes"  # the rule that a board breaks if its data exceeds a field list, a message or a record of its journal
MAX_RECORD_BYTES = 1000
Letter = tuple[int, int, int, bytes, int]  # sender, receiver, kind, the encoded message, when it was sent
Input = None | int | Request | Letter  # time advances, that board restarts, or that reaches its board


class SuspicionError(Exception):
    """The run so far seems to break a rule. The argument is the name of that rule, or a Suspect."""


class UnrepeatableError(Exception):
    """The same inputs have made the boards send other messages than before."""


class BadLuckError(Exception):
    """The rollout shows nothing, since the boards have only been unlucky, or the search has been unfair to them."""


def suspect_code(error: BaseException, rule: str) -> SuspicionError:
    """For an error in a call of the user's code. The ordinary run then says what is wrong. Raises any other again."""
    if isinstance(error, SuspicionError | BadLuckError) or not is_own_error(error):
        raise error
    return SuspicionError(SIZES if isinstance(error, MessageError) else rule)


@dataclass(frozen=True)
class Setting:
    """What is fixed when the boards first boot. campaign: has no faults. seed: of the boards' random numbers."""

    campaign: Campaign
    rig: Rig
    seed: int

    @cached_property
    def plan(self) -> Plan:
        return plan(self.campaign, self.rig, self.seed)

    @cached_property
    def _testbed(self) -> SimTestbed:
        return SimTestbed(self.plan, self.rig)

    @cached_property
    def session(self) -> RunSession:
        """That of an ordinary run, which never begins. It has the manifest."""
        return RunSession(self.plan, self.rig, InMemoryRunRecorder(self.plan), self._testbed)

    @cached_property
    def configs(self) -> list[Any]:
        return [board.config for board in self._testbed.world.boards.values()]

    @cached_property
    def routes(self) -> dict[int, dict[int, list[int]]]:
        """By sender and address, the boards that a message reaches."""
        routes = {}
        for config in self.configs:
            others = list(config.neighbours or (board for board in config.names if board != config.board))
            groups = {schema.ALL: others, schema.VOTERS: [board for board, _ in config.voters if board in others]}
            routes[config.board] = {board: [board] for board in others} | groups
        return routes


class LeanCluster:
    """Lists that have an entry for each board begin with a blank, so that a board's number is its index.

    queue: the messages that were sent since its owner last took any. past: by board, all that were ever sent to it.
    on_step(board, path, effects): is called after each input, except after a tick without any effect.
    """

    def __init__(self, campaign: Campaign) -> None:
        self.executed_call_count = self.message_count = self.branch_bits = 0
        self.on_step: Callable[[int, int, int], None] | None = None
        self.queue: deque[Letter] = deque()
        self._protocols, self._codes, bit_count = campaign.protocols, {}, 1
        for name in custom_protocol_names(campaign):
            file, source = f"{name}.py", campaign.sources[f"{name}.py"]
            # To report each digest takes much time. It matters only because each event advances the logical clock.
            uses_clock = len(campaign.protocols) > 1 or "clock" in source
            use = find_hook_use(source)
            appendix = hooking_code(file, source) if use.needs_start or use.sets_timers else ""
            appendix += reporting_code(file, source) if uses_clock else ""
            self._codes[name], bit_count, branch_bits = compile_with_paths(file, source, appendix, bit_count)
            self.branch_bits |= branch_bits
        self.bits = make_bit_table(bit_count)
        self._has_ticks = True
        self.own_kinds = {kind for name in custom_protocol_names(campaign) for kind in PROTOCOLS[name].messages}
        self._own_index = max(map(campaign.protocols.index, custom_protocol_names(campaign)), default=-1)
        self._stateless_modules: list[ModuleType] = []
        self.trees = [ast.parse(source) for source in campaign.sources.values()]
        self._assigned_names = {name for tree in self.trees for name in _list_assigned_names(tree)}
        model = campaign.workload.model
        names = client_operations(model, campaign.protocols)
        self.specs = {name: operation_definition(model, name, campaign.protocols) for name in names}
        self._operation_ids = {name: operation_id(name, campaign.protocols) for name in names}
        self._check_file = campaign.checker or "no_check.py", campaign.sources.get(campaign.checker or "", "")

    def begin(self, setting: Setting) -> None:
        size = len(setting.configs) + 1
        self.setting, self.boards, self.now_ms = setting, range(1, size), 0
        self.nodes: list[Any] = [None] * size
        self.boot_times_ms: list[tuple[int, ...]] = [()] * size
        self.past: list[list[Letter]] = [[] for _ in range(size)]
        self.events: list[list[BoardEvent]] = [[] for _ in range(size)]
        self.trail: list[Input] = []
        self.clients, self.rules = Clients(self.specs), ObservationRules(*self._check_file)
        self.observations: dict[str, dict[str, Any]] = {}
        self._tick_times_ms, self._due_times_ms = [NEVER_MS] * size, [NEVER_MS] * size
        self._variables: list[list[Variable]] = [[] for _ in range(size)]
        self._variables[0] = list_variables(sys.modules[self.rules.names["__name__"]], self._assigned_names)
        self.has_rule_variables = bool(self._variables[0])
        self._is_observed = self.rules.always is not None and bool(setting.plan.observed_protocols)
        self.queue.clear()
        for board in self.boards:
            self._boot(board, self.flash_journal(board))
        self._has_ticks = any(map(_has_own_tick, self.nodes[1].protocols))
        for board in self.boards:
            self._connect(board)
            if START_KEY in self.nodes[board].config.options:
                self._run_step(board, self.nodes[board].hooks.start)

    def save(self) -> tuple[Any, ...]:
        """Raises an error if a protocol holds something that cannot be copied. So may `restore`."""
        snapshot = Snapshot.take(self.nodes, [variable for variables in self._variables for variable in variables])
        return snapshot, self._copy_state()

    def restore(self, saved: tuple[Any, ...]) -> None:
        snapshot, state = saved
        vars(self).update(state)
        vars(self).update(self._copy_state(), nodes=snapshot.load())

    def _copy_state(self) -> dict[str, Any]:
        state = {name: vars(self)[name] for name in ("setting", "boards", "now_ms", "rules")}
        copied = ("boot_times_ms", "trail", "clients", "observations", "_tick_times_ms", "_due_times_ms", "_variables")
        state |= {name: vars(self)[name].copy() for name in copied}
        return state | {name: [entries.copy() for entries in vars(self)[name]] for name in ("past", "events")}

    @property
    def now_ns(self) -> int:
        """Inputs of one moment are a nanosecond apart."""
        return self.now_ms * NS_PER_MS + len(self.trail)

    # Inputs.

    def replay(self, inputs: Sequence[Input]) -> None:
        for entry in inputs:
            if entry is None:
                self.advance()
            elif isinstance(entry, int):
                self.restart(entry)
            elif isinstance(entry, Request):
                self.ask(entry)
            else:
                self.deliver(entry)

    def advance(self) -> None:
        """Goes on to the next moment at which a tick or a timer is due, but by no more than a tick."""
        self.trail.append(None)
        due_times_ms, tick_ms = self._due_times_ms, self.setting.configs[0].tick_ms
        now_ms = self.now_ms = min(self.now_ms + tick_ms, *due_times_ms)
        for board in self.boards:
            if due_times_ms[board] != now_ms:
                continue
            node, uptime_ms = self.nodes[board], now_ms - self.boot_times_ms[board][-1]
            if self._tick_times_ms[board] != now_ms:
                self._run_step(board, node.hooks.wake, uptime_ms)
                continue
            # A tick also fires the timers that are due. Without `on_tick`, only a board's first has another effect.
            self._tick_times_ms[board] = now_ms + tick_ms if self._has_ticks else NEVER_MS
            self._run_step(board, node.tick, uptime_ms)

    def deliver(self, letter: Letter) -> None:
        sender, board, _kind, data, _sent_ms = letter
        self.trail.append(letter)
        self.message_count += 1
        self._run_step(board, self.nodes[board].receive, sender, data, self.now_ms - self.boot_times_ms[board][-1])

    def ask(self, request: Request) -> None:
        board, client, number, name, *fields = request
        self.trail.append(request)
        self.message_count += 1
        self.clients.note_request(request, self.now_ns)
        uptime_ms = self.now_ms - self.boot_times_ms[board][-1]
        self._run_step(board, self.nodes[board].command, client, number, self._operation_ids[name], *fields, uptime_ms)

    def restart(self, board: int) -> None:
        self.trail.append(board)
        self._boot(board, self.nodes[board]._stored)
        self._connect(board)

    def _boot(self, board: int, journal: MemoryJournal) -> None:
        def start_node() -> None:
            self.nodes[board], self._variables[board] = self.create_node(board, journal)
            PATH[0] |= self.bits["boots"]

        self.boot_times_ms[board] += (self.now_ms,)
        self._tick_times_ms[board] = self.now_ms + self.setting.configs[0].tick_ms
        self._run_step(board, start_node)

    def flash_journal(self, board: int) -> MemoryJournal:
        return MemoryJournal(genesis_journal(vars(self.setting.configs[board - 1])), schema.JOURNAL_VALID)

    def create_node(self, board: int, journal: MemoryJournal) -> tuple[Any, list[Variable]]:
        """Boots a node, which is not part of the cluster yet. Also returns the variables of its modules."""
        with own_modules(self._protocols, self._codes, self._stateless_modules) as modules:
            is_fresh = not self._stateless_modules
            variables = [one for module in modules if is_fresh for one in list_variables(module, self._assigned_names)]
            node: Any = Node(copy_config(self.setting.configs[board - 1]), journal, BOOT_INFO)
        # Boards can share modules that keep nothing. Python then runs their code much faster.
        self._stateless_modules = [] if variables else modules
        node.hooks = getattr(node, "hooks", None)
        return node, variables

    def _connect(self, board: int) -> None:
        node = self.nodes[board]
        node.emit(schema.CONNECTED, ("mqtt",))
        self._run_step(board, node.receive, board, b"", 0)

    def draw_other_numbers(self, salt: int) -> None:
        """Gives the boards other random numbers from now on. No steps can do that."""
        for node in self.nodes[1:]:
            node.config = copy(node.config)
            node.config.seed += salt
            for name, stream in node._handlers.items():
                if isinstance(name, str):
                    stream.__init__(node.config.seed, node.board, node.boot, name)

    # Effects.

    def _run_step(self, board: int, function: Callable[..., None], *arguments: Any) -> None:
        self.executed_call_count += 1
        PATH[0] = 0
        try:
            function(*arguments)
        except BaseException as error:
            raise suspect_code(error, "crashes") from error
        node, due_ms = self.nodes[board], self._tick_times_ms[board]
        if node.hooks is not None and node.hooks.due_ms is not None:
            due_ms = min(due_ms, self.boot_times_ms[board][-1] + node.hooks.due_ms)
        self._due_times_ms[board] = due_ms
        path, effects = PATH[0], 0
        if node._messages or node._records or node._events:
            effects = self._carry_out(board, node, *node.take_ready())
        if self._is_observed:
            self._apply_invariant(board)
        if self.on_step is not None and (effects or self.trail[-1] is not None):
            self.on_step(board, path, effects)

    def _carry_out(self, board: int, node: Any, records: list[Any], messages: list[Any], events: list[bytes]) -> int:
        """Returns a bit for each sort of effect."""
        bits, routes = self.bits, self.setting.routes[board]
        effects = LASTING if records or events else 0
        if records:
            node._stored.append(records)
            for key, value in records:
                if value is not None and len(value) > MAX_RECORD_BYTES:
                    raise SuspicionError(SIZES)
                effects |= bits[key >> KEYS_PER_PART_BITS, value is None]
        for address, data in messages:
            message = codec.decode_message(data)
            kind = message[4]
            effects |= bits[kind]
            if address >= schema.FIRST_CLIENT and kind == schema.REPLY:
                self.clients.note_reply(board, message[5], self.now_ns)
            for receiver in routes.get(address, ()):
                letter = board, receiver, kind, data, self.now_ms
                self.past[receiver].append(letter)
                self.queue.append(letter)
        for data in events:
            event = BoardEvent(node.config.name, *decode_one_event(data), self.now_ns, "serial")
            effects |= bits[event.kind]
            self.events[board].append(event)
        return effects

    def find_protocol(self, node: Any) -> Any:
        """The last of the user's protocols, or else the last of all."""
        return node.protocols[self._own_index]

    def observe(self, board: int) -> dict[str, Any]:
        values: dict[str, Any] = {}
        for name in self.setting.plan.observed_protocols:
            values |= self.nodes[board].protocol(name).observe()
        return values

    def _apply_invariant(self, board: int) -> None:
        name, before = f"b{board}", self.observations
        try:
            values = self.observe(board)
            if values == before.get(name) and self.trail[-1:] != [board]:
                return
            running = self.observations = {**before, name: copy_plain_value(values, before.get(name))}
            assert self.rules.always is not None
            is_broken = len(running) == len(self.boards) and self.rules.find_violation(
                self.rules.always, running, before if name in before else running
            )
        except BaseException as error:
            raise suspect_code(error, "invariants") from error
        if is_broken:
            raise SuspicionError("invariants")


def _has_own_tick(protocol: object) -> bool:
    classes = (base for base in type(protocol).__mro__ if base.__name__ not in WRAPPER_CLASSES)
    return any("on_tick" in vars(base) for base in classes)


def _list_assigned_names(tree: ast.AST) -> list[str]:
    """The variables of a module or a class that functions may assign to."""
    nodes = list(ast.walk(tree))
    attributes = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)]
    names = [node.attr for node in attributes if getattr(node.value, "id", "") != "self"]
    return names + [name for node in nodes if isinstance(node, ast.Global) for name in node.names]
