"""Records each step of the simulated boards: what it handled, which step had sent that, and which values it changed.

This is too slow for every run, so a run that has failed is simulated again with it. Must not change the run.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from brownout_node.core.node import Node

from ....execution.session import RunSession
from ....protocols.registry import custom_protocols
from ..network import Packet
from ..observer import copy_plain_value
from ..testbed import SimTestbed
from ..transcript import BoardFactories

Values = dict[str, Any]
DIGEST_ATTRIBUTE = "_digest_reported"  # Brownout adds it to a protocol that promises to converge


@dataclass(eq=False)
class TracedStep:
    index: int
    board: str
    at_ns: int
    trigger: bytes | str  # a message, or the words for a tick or timer; empty for a boot
    old: Values
    new: Values
    last_event: tuple[int, int]  # the boot and sequence number of the board's latest event after this step
    has_output: bool
    sender: TracedStep | None = None
    is_repeat: bool = False  # the board has had this very message before
    changed_names: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class LostMessage:
    """A message between boards that was dropped, or held back."""

    fault: str  # its id; empty for the network's random noise
    at_ns: int
    source: str
    target: str
    data: bytes


class Trace:
    """Pass `make_factories` to `simulate` as `parts`, and `make_session` as `course`."""

    def __init__(self) -> None:
        self.steps: list[TracedStep] = []
        self.losses: list[LostMessage] = []
        self.observed_names: set[str] = set()
        self.due_times_ns: dict[
            tuple[str, bytes | str], int
        ] = {}  # by receiver and message: when no fault is in its way
        self._values: dict[str, Values] = {}
        self._senders: dict[bytes, TracedStep] = {}
        self._received: set[tuple[str, bytes]] = set()
        self._state_names: set[str] = set()  # of the values that are no times
        self._time_names: set[str] = set()

    def make_factories(self, _config: Mapping[str, Any]) -> BoardFactories:
        return BoardFactories(node=partial(TracedNode, self))

    def make_session(self, *arguments: Any) -> RunSession:
        session = RunSession(*arguments)
        assert isinstance(session.testbed, SimTestbed)
        self._plan, self._engine = session.plan, session.testbed.engine
        session.testbed.world.network.arrival_listener = self._on_arrival
        session.testbed.world.network.loss_listener = self._on_loss
        return session

    def _on_loss(self, packet: Packet, rule_ids: Collection[str]) -> None:
        if packet.source in self._values and packet.target in self._values:
            # The id of a fault's rule is that of the fault, a dot and a number.
            for fault in sorted({rule_id.partition(".")[0] for rule_id in rule_ids}) or [""]:
                self.losses.append(LostMessage(fault, self._engine.now_ns, packet.source, packet.target, packet.data))

    def _on_arrival(self, _source: str, target: str, data: bytes, _deliver: object) -> None:
        self.due_times_ns.setdefault((target, data), self._engine.now_ns)

    def add_step(self, node: Any, trigger: bytes | str, sent: list[bytes], has_output: bool) -> None:
        board = node.config.name
        new = self._read_values(node, self._values.get(board, {}))
        old, self._values[board] = self._values.get(board, new), new
        last_event = node.boot, node._event_sequence
        step = TracedStep(len(self.steps), board, self._engine.now_ns, trigger, old, new, last_event, has_output)
        step.changed_names = [name for name in new if name in old and old[name] != new[name]]
        if isinstance(trigger, bytes):
            step.sender, step.is_repeat = self._senders.get(trigger), (board, trigger) in self._received
            self._received.add((board, trigger))
        elif trigger and not (has_output or step.changed_names):
            return
        self.steps.append(step)
        self._senders |= dict.fromkeys(sent, step)
        # A number that is only ever set to the present time, or a later one, is a deadline or a time stamp.
        for name in (name for name in step.changed_names if trigger and new[name]):
            is_time = type(new[name]) is int and new[name] >= node.now_ms
            (self._time_names if is_time else self._state_names).add(name)

    def list_changes(self, step: TracedStep) -> list[str]:
        """The names of the values that the step has changed. Nearly every step moves a time, so that is left out."""
        times = self._time_names - self._state_names - self.observed_names
        return [name for name in step.changed_names if name not in times or (step.trigger and not step.new[name])]

    def _read_values(self, node: Any, old: Values) -> Values:
        """What `observe` returns, and then the protocols' other attributes that hold plain values."""
        observed: Values = {}
        attributes: Values = {}
        if self._plan.program is not None:
            observed |= node.protocols[0].observation or {}
        else:
            for protocol in map(node.protocol, custom_protocols(self._plan.protocols)):
                attributes |= {name: value for name, value in vars(protocol).items() if name != DIGEST_ATTRIBUTE}
                with suppress(Exception):  # it has no `observe`, or a crash has left its state half changed
                    observed |= protocol.observe()
        self.observed_names.update(observed)
        values = {}
        for name, value in {**observed, **attributes, **observed}.items():
            with suppress(TypeError, RecursionError):
                values[name] = copy_plain_value(value, old.get(name))
        return values


class TracedNode(Node):
    def __init__(self, trace: Trace, *arguments: Any) -> None:
        self._trace = trace
        self._told_counts = (0, 0, 0)  # of the pending messages, records and events
        super().__init__(*arguments)
        self._tell_step("")

    def _tell_step(self, trigger: bytes | str, has_crashed: bool = False) -> None:
        counts = len(self._messages), len(self._records), len(self._events)
        sent = [bytes(data) for _address, data in self._messages[self._told_counts[0] :]]
        self._trace.add_step(self, trigger, sent, has_crashed or counts != self._told_counts)
        self._told_counts = counts

    def _tell_timer(self) -> None:
        """Timers do not pass through the node, so what they did shows only at its next call."""
        if (name := getattr(getattr(self, "hooks", None), "expired_name", None)) is not None:
            self._tell_step(f"the timer {name!r}")

    def _handle(self, trigger: bytes | str, handler: Any, *arguments: Any) -> None:
        self._tell_timer()
        has_crashed = True
        try:
            handler(*arguments)
            has_crashed = False
        finally:
            self._tell_step(trigger, has_crashed)

    def receive(self, source: int, data: bytes, now_ms: int) -> None:
        self._handle(bytes(data), super().receive, source, data, now_ms)

    def tick(self, now_ms: int) -> None:
        self._handle("a tick", super().tick, now_ms)

    def take_ready(self) -> Any:
        self._tell_timer()
        self._told_counts = (0, 0, 0)
        return super().take_ready()
