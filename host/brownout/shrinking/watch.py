"""Watches what each step does to its simulated board. Must not change the run."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ..config.campaign.file import Campaign
from ..config.campaign.led_steps import ON, RESET
from ..execution.steps.injector import StepInjector
from ..execution.steps.leader import Turn
from ..execution.steps.post import Letter
from ..history.types import Operation
from ..labs.simulated.board import SimBoard
from ..labs.simulated.observer import copy_plain_value
from ..labs.simulated.testbed import SimTestbed
from ..protocols.programs.journal_store import LAST_KEY
from ..protocols.registry import custom_protocols
from .stored_words import FIRST_OWN_KEY

Values = dict[str, Any]
DIGEST_ATTRIBUTE = "_digest_reported"  # Brownout adds it to a protocol that promises to converge


@dataclass
class Line:
    """One turn of a board, or several of its ticks and timers in a row."""

    turn: Turn
    at_ns: int
    old: Values
    new: Values
    timer: object = None  # the name of one that has expired
    journal: dict[int, bytes | None] = field(default_factory=dict)  # after a restart: what users' code has stored
    stop: str = ""  # why the board did not finish the turn
    events: list[tuple[int, int]] = field(default_factory=list)  # their boots and numbers
    answered: list[Operation] = field(default_factory=list)

    @property
    def changed_names(self) -> list[str]:
        return [name for name, value in self.new.items() if name in self.old and self.old[name] != value]


class StepWatch:
    """Pass `attach` to a trial as `on_injector`. `lines` then has each turn of each board."""

    def __init__(self, campaign: Campaign) -> None:
        self._campaign = campaign
        self._own_protocols = custom_protocols(campaign.protocols)
        self.lines: list[Line] = []
        self._values: dict[str, Values] = {}
        self._last_events: dict[tuple[str, int], int] = {}
        self._answered: set[tuple[int, int]] = set()
        self._observed_names: set[str] = set()
        self._opaque_names: set[str] = set()  # of the attributes that hold other objects
        self._state_names: set[str] = set()  # of the other values that are no times

    def attach(self, injector: StepInjector) -> None:
        assert isinstance(injector.testbed, SimTestbed)
        self._injector, self._boards = injector, injector.testbed.world.boards
        injector.leader.on_turn = self._on_turn

    def _on_turn(self, turn: Turn) -> None:
        board, old = self._boards[turn.board], self._values.get(turn.board)
        new = self._values[turn.board] = self._read_values(board, old or {})
        line = Line(turn, self._injector.leader.now_ns, new if old is None else old, new)
        if board.node is None:
            line.stop = "" if turn.step.power else "crashes" if board.crashes else "loses power inside a write"
        else:
            line.timer = board.hooks and board.hooks.expired_name
            boot = board.node.boot
            if turn.step.power in (ON, RESET) and board.journal is not None:
                line.journal = {key: board.journal.get(key) for key in board.journal.keys(FIRST_OWN_KEY, LAST_KEY)}
            first_event = self._last_events.get((turn.board, boot), 0) + 1
            line.events = [(boot, number) for number in range(first_event, board.telemetry.sequence + 1)]
            self._last_events[turn.board, boot] = board.telemetry.sequence
            # A number that is only ever set to the present time, or a later one, is a deadline or a time stamp.
            for name in line.changed_names if not turn.step.power else ():
                if not _is_time(new[name], line.old[name], board.node.now_ms):
                    self._state_names.add(name)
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
                    attributes |= {f"{protocol.name}.{name}": value for name, value in vars(protocol).items()}
                    attributes |= _read_built_in_store(protocol)
                    continue
                attributes |= {name: value for name, value in vars(protocol).items() if name != DIGEST_ATTRIBUTE}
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

    def list_idle_labels(self) -> set[int]:
        """Those of the deliveries that changed nothing but times, and led to no message that did more."""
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


def _read_built_in_store(protocol: Any) -> Values:
    """The keys and values that clients have written, which the built-in protocols keep inside other objects."""
    if protocol.name == "vote":
        return {"voted store": {key: row[-1] for key, row in protocol.register.values.items()}}
    if protocol.name == "gossip":
        return {"gossip store": {key: entry[0][1] for key, entry in protocol.items.items()}}
    return {}


def _is_time(new: object, old: object, now_ms: int) -> bool:
    if isinstance(new, dict) and isinstance(old, dict):
        changed = [value for key, value in new.items() if old.get(key) != value]
        return bool(changed) and all(_is_time(value, None, now_ms) for value in changed)
    return type(new) is int and new >= now_ms > 0
