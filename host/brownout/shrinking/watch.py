"""Watches what each step does to its simulated board. Must not change the run."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from brownout_node.core import schema

from ..config.campaign.file import Campaign
from ..config.campaign.led_steps import ON, RESET, Step
from ..config.campaign.planner import Plan
from ..execution.steps.injector import StepInjector
from ..execution.steps.leader import Turn
from ..execution.steps.post import Letter, Post
from ..history.types import Operation
from ..labs.simulated.board import SimBoard
from ..labs.simulated.observer import copy_plain_value
from ..labs.simulated.testbed import SimTestbed
from ..protocols.programs.journal_store import LAST_KEY
from ..protocols.registry import OPERATIONS, custom_protocols
from .stored_words import FIRST_OWN_KEY
from .watched_boards import BoardInput, WatchedTestbed

Values = dict[str, Any]
DIGEST_ATTRIBUTE = "_digest_reported"  # Brownout adds it to a protocol that promises to converge
NO_IMPACT, SENDS, CHANGES = range(3)  # what a timer or a tick has done
MAX_OBJECT_DEPTH = 2  # of the objects inside a protocol whose attributes are read


@dataclass
class Line:
    """One turn of a board, or several of its ticks and timers in a row."""

    turn: Turn
    at_ns: int
    old: Values
    new: Values
    timers: tuple[object, ...] = ()  # the names of those that have acted; only an InputWatch knows them
    postponed_timers: tuple[object, ...] = ()  # the same for those that were running, and now expire later
    has_changed_timers: bool = False
    remarks: list[str] = field(default_factory=list)  # why it is told, even if it changes no value
    journal: dict[int, bytes | None] = field(default_factory=dict)  # after a restart: what users' code has stored
    stop: str = ""  # why the board did not finish the turn
    events: list[tuple[int, int]] = field(default_factory=list)  # their boots and numbers
    answered: list[Operation] = field(default_factory=list)
    engine_ns: int = 0  # its time on the clock of the checks, which runs on while the steps hold the boards' clocks
    is_always_broken: bool = False  # the user's `always` has failed in this turn or before it
    is_needed: bool = False  # its message has arrived by itself, and the failure has not been seen without it

    @property
    def changed_names(self) -> list[str]:
        return [name for name, value in self.new.items() if name in self.old and self.old[name] != value]


class StepWatch:
    """Pass `attach` to a trial as `on_injector`. `lines` then has each turn of each board."""

    def __init__(self, campaign: Campaign | Plan) -> None:
        self._campaign = campaign
        self._own_protocols = custom_protocols(campaign.protocols)
        self.lines: list[Line] = []
        self._values: dict[str, Values] = {}
        self._last_events: dict[tuple[str, int], int] = {}
        self._answered: set[tuple[int, int]] = set()
        self._observed_names: set[str] = set()
        self._opaque_names: set[str] = set()  # of the attributes that hold other objects
        self._built_in_names: set[str] = set()  # of the attributes of built-in protocols
        # Of the values that do not look like times. This guess only decides what is tried first, and what is folded.
        self._state_names: set[str] = set()

    def attach(self, injector: StepInjector) -> None:
        assert isinstance(injector.testbed, SimTestbed)
        self._injector, self._boards = injector, injector.testbed.world.boards
        self.leader = injector.leader
        self.leader.on_turn = self._on_turn

    def _on_turn(self, turn: Turn) -> None:
        board, old = self._boards[turn.board], self._values.get(turn.board)
        new = self._values[turn.board] = self._read_values(board, old or {})
        line = Line(turn, self._injector.leader.now_ns, new if old is None else old, new)
        line.engine_ns = board.engine.now_ns
        line.is_always_broken = board.observer is not None and "violation" in board.observer.outcome
        if board.node is None:
            line.stop = "" if turn.step.power else "crashes" if board.crashes else "loses power inside a write"
        else:
            boot = board.node.boot
            first_event = self._last_events.get((turn.board, boot), 0) + 1
            line.events = [(boot, number) for number in range(first_event, board.telemetry.sequence + 1)]
            self._last_events[turn.board, boot] = board.telemetry.sequence
            if not turn.step.power:
                self._state_names.update(_list_changes_of_state(line, board.node.now_ms))
        for operation in self._injector.clients.operations:
            if operation.finished_ns is not None and (operation.client, operation.request) not in self._answered:
                self._answered.add((operation.client, operation.request))
                line.answered.append(operation)
        self.lines.append(line)

    def _read_values(self, board: SimBoard, old: Values) -> Values:
        """What `observe` returns, and then the other attributes of the protocols that hold plain values.

        Those of a built-in protocol have its name and a dot before theirs.
        """
        if board.node is None or board.is_degraded:
            return old
        observed: Values = {}
        attributes: Values = {}
        if self._campaign.program is not None:
            observed |= board.node.protocols[0].observation or {}
        else:
            for protocol in board.node.protocols:
                if protocol.name not in self._own_protocols:
                    built_in = {f"{protocol.name}.{name}": value for name, value in vars(protocol).items()}
                    self._built_in_names.update(built_in)
                    attributes |= built_in | _read_built_in_store(protocol)
                    continue
                attributes |= dict(_iter_attributes(protocol, {one.__module__ for one in type(protocol).__mro__[:-1]}))
                with suppress(Exception):  # it has no `observe`
                    observed |= protocol.observe()
        self._observed_names.update(observed)
        values = {}
        for name, value in {**observed, **attributes, **observed}.items():
            if name in old and old[name] == value:
                values[name] = old[name]
            elif name not in self._opaque_names:
                try:
                    values[name] = copy_plain_value(value, old.get(name))
                except (TypeError, RecursionError):
                    self._opaque_names.add(name)
        return values

    def list_own_changes(self, line: Line) -> list[str]:
        """The names of all values that it has changed, apart from the inner ones of built-in protocols."""
        return [name for name in line.changed_names if name not in self._built_in_names]

    def list_idle_labels(self) -> set[int]:
        """Those of the deliveries that seem to have changed nothing but times, and led to no message that did more."""
        idle_labels, needed_letters = set(), set[Letter]()
        for line in reversed(self.lines):
            if line.turn.received is None:
                continue
            is_opaque = self._campaign.program is not None and not self._observed_names
            has_changed = is_opaque or not (self._observed_names | self._state_names).isdisjoint(line.changed_names)
            if (
                has_changed
                or line.events
                or line.answered
                or line.stop
                or (self._campaign.program is not None and line.turn.stored)
                or not needed_letters.isdisjoint(line.turn.sent)
            ):
                needed_letters.add(line.turn.received)
            elif not line.turn.is_unnamed:
                idle_labels.add(line.turn.step.label)
        return idle_labels


class InputWatch(StepWatch):
    """Also needs `make_testbed` in its trial. It then knows which timer has acted, and sees what follows the steps.

    `later_lines` has each message of that time, and each other input that has changed a value or put off a timer.
    Their times are those of the engine.
    """

    def __init__(self, campaign: Campaign) -> None:
        super().__init__(campaign)
        self.make_testbed = partial(WatchedTestbed, self._watch_input)
        self.later_lines: list[Line] = []
        self._is_attached = False
        self._impacts: list[tuple[int, BoardInput]] = []  # of the timers and the tick in the present turn
        self._postponed_timers: list[object] = []  # in the present turn
        self._has_changed_timers = False
        self._found_records: dict[str, dict[int, bytes | None]] = {}  # by board: what its journal held at its boot

    def attach(self, injector: StepInjector) -> None:
        super().attach(injector)
        self._is_attached = True

    def _watch_input(self, board: SimBoard, board_input: BoardInput, handle: Callable[[], object]) -> None:
        if not self._is_attached:
            handle()
            return
        if board_input.is_boot and board.journal is not None:  # what the boot stores is written only after this
            self._found_records[board.name] = read_own_records(board.journal)
        has_ended = self.leader.on_turn is None
        old_timers = {} if board_input.is_boot else _read_timers(board)
        if has_ended or board_input.message or board_input.is_boot:
            handle()
        else:
            self._impacts.append((self._measure_impact(board, handle), board_input))
        new_timers = _read_timers(board)
        self._has_changed_timers |= new_timers != old_timers
        self._postponed_timers += [name for name, due_ms in old_timers.items() if new_timers.get(name, 0) > due_ms]
        if has_ended:
            self._note_later_input(board, board_input)

    def _note_timers_in(self, line: Line) -> None:
        line.postponed_timers, line.has_changed_timers = tuple(self._postponed_timers), self._has_changed_timers
        self._postponed_timers, self._has_changed_timers = [], False

    def _measure_impact(self, board: SimBoard, handle: Callable[[], object]) -> int:
        node: Any = board.node
        old = self._read_values(board, self._values.get(board.name, {}))
        effect_count, message_count = len(node._records) + len(node._events), len(node._messages)
        handle()
        line = Line(Turn(Step(), board.name, None, []), 0, old, self._read_values(board, old))
        if _list_changes_of_state(line, node.now_ms) or len(node._records) + len(node._events) > effect_count:
            return CHANGES
        return SENDS if len(node._messages) > message_count else NO_IMPACT

    def _on_turn(self, turn: Turn) -> None:
        super()._on_turn(turn)
        # Of timers that are due together, those that have done the most are named. Beside a message or a request,
        # only one that has changed something is.
        is_time_alone = turn.step.wait_ms is not None and turn.received is None
        most = max((impact for impact, _input in self._impacts), default=NO_IMPACT) if is_time_alone else CHANGES
        self.lines[-1].timers = tuple(name for impact, one in self._impacts if impact == most for name in one.timers)
        self._impacts = []
        self._note_timers_in(self.lines[-1])
        if turn.step.power in (ON, RESET):
            self.lines[-1].journal = self._found_records.get(turn.board, {})

    def _note_later_input(self, board: SimBoard, board_input: BoardInput) -> None:
        old = self._values.get(board.name, {})
        new = self._values[board.name] = self._read_values(board, old)
        turn = make_turn(board, board_input, self.leader.post)
        line = Line(turn, board.engine.now_ns, old, new, board_input.timers)
        self._note_timers_in(line)
        if board.node is None or (new == old and not (line.turn.received or line.postponed_timers)):
            return
        if not board_input.is_boot:
            self._state_names.update(_list_changes_of_state(line, board.node.now_ms))
        else:
            line.journal = self._found_records.get(board.name, {})
        self.later_lines.append(line)


def make_turn(board: SimBoard, board_input: BoardInput, post: Post) -> Turn:
    """The turn that the input would be in a step."""
    if board_input.message is None:
        return Turn(Step(power=ON) if board_input.is_boot else Step(wait_ms=0.0), board.name, None, [])
    source, data = board_input.message
    kind, content = post.read_message(data)
    if source != schema.HOST and kind:
        sender = board.config.names.get(source, str(source))
        letter = Letter(sender, board.name, kind, content, data, 0, board.engine.now_ns, 0)
        return Turn(Step(), board.name, letter, [], is_unnamed=True)
    if kind == "command" and isinstance(content, tuple | list):
        _request, operation, key, value, expected = content
        step = Step(request=str(OPERATIONS.get(operation, operation)), key=key, value=value, expected=expected)
    else:
        step = Step(connects=not data)
    return Turn(step, board.name, None, [], is_unnamed=True)


def _list_changes_of_state(line: Line, now_ms: int) -> list[str]:
    """A number that is only ever set to the present time, or a later one, may be a deadline or a time stamp."""
    return [name for name in line.changed_names if not _looks_like_time(line.new[name], line.old[name], now_ms)]


def _iter_attributes(holder: object, modules: Collection[str], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Those of a user's protocol, and of the objects in it whose classes are from its module, such as `log.entries`."""
    for name, value in vars(holder).items():
        if name == DIGEST_ATTRIBUTE:
            continue
        if type(value).__module__ not in modules or not hasattr(value, "__dict__"):
            yield prefix + name, list(value) if isinstance(value, deque) else value
        elif prefix.count(".") < MAX_OBJECT_DEPTH and not hasattr(value, "kinds"):  # that would be the protocol again
            yield from _iter_attributes(value, modules, f"{prefix}{name}.")


def _read_timers(board: SimBoard) -> dict[object, int]:
    """By name, when each timer of the user's protocols expires."""
    return {name: due_ms for due_ms, name, _function in board.hooks.timers} if board.hooks is not None else {}


def read_own_records(journal: Any) -> dict[int, bytes | None]:
    return {key: journal.get(key) for key in journal.keys(FIRST_OWN_KEY, LAST_KEY)}


def _read_built_in_store(protocol: Any) -> Values:
    """The keys and values that clients have written, which the built-in protocols keep inside other objects."""
    if protocol.name == "vote":
        return {"voted store": {key: row[-1] for key, row in protocol.register.values.items()}}
    if protocol.name == "gossip":
        return {"gossip store": {key: entry[0][1] for key, entry in protocol.items.items()}}
    return {}


def _looks_like_time(new: object, old: object, now_ms: int) -> bool:
    if isinstance(new, dict) and isinstance(old, dict):
        changed = [value for key, value in new.items() if old.get(key) != value]
        return bool(changed) and all(_looks_like_time(value, None, now_ms) for value in changed)
    return type(new) is int and new >= now_ms > 0
