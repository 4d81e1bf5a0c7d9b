"""A real-time testbed for unmodified Maelstrom nodes.

A node is a process that a power cut kills, with a folder that survives. It receives `init` first, then the messages of
other nodes and clients. All of its messages pass through the host, whose links cut, drop and delay them by the same
rules as on every backend. The services that nodes can call never fail. Must not judge.
"""

from __future__ import annotations

import json
import os
import signal
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Self, cast

from brownout_node.core import codec, schema

from ...config.campaign.planner import Plan
from ...errors import RigError
from ...history.events import SERIAL
from ...history.types import Crash
from ...labs.simulated.board import PoweredBoard, SimBoard
from ...labs.simulated.world import SimWorld
from ...measuring.metrics.node_traffic import NODE_MESSAGES_KEY
from ...on_gateway.links.rules import HOST
from ...protocols.programs.command import Program
from ...protocols.programs.exit_reason import StderrLog
from ...protocols.programs.lines import ProgramError
from ...protocols.programs.maelstrom import (
    TOPOLOGIES,
    MaelstromClients,
    MaelstromMessage,
    format_excerpt,
    parse_message,
)
from .maelstrom_services import create_services
from .process import NonBlockingProcess, ProgramDisk
from .real_time import RealTimeEngine
from .testbed import ProgramTestbed

PROBE_INTERVAL_NS = 200_000_000
BROADCAST_WORKLOAD = "broadcast"
RESTART_NS = 500_000_000  # from a program's end to its next start
MAX_RECORDED_ERRORS = 100  # the most errors recorded for one board's program
SETUP_CLIENT = "c0"  # the client that sets nodes up
INIT_MESSAGE_ID, TOPOLOGY_MESSAGE_ID = 1, 2
SETUP_REPLIES = [(INIT_MESSAGE_ID, "init_ok"), (TOPOLOGY_MESSAGE_ID, "topology_ok")]  # the expected replies
TOPOLOGY_TIMEOUT_S = 2.0  # how long clients are held back until nodes answer it


def maelstrom_node_id(board_number: int) -> str:
    """Boards are counted from 1, Maelstrom's nodes from 0: b1 runs n0."""
    return f"n{board_number - 1}"


class MaelstromUplink:
    """A board's network connection: up while its program runs, unless a fault blocks it."""

    route = ""

    def __init__(self, board: MaelstromBoard) -> None:
        self._board = board

    @property
    def connected(self) -> bool:
        return self._board.on and self._board.world.broker_answers(self.route, self._board.name)

    def disconnect(self) -> None:
        """Does nothing: `connected` is computed on each use."""


class MaelstromBoard(PoweredBoard):
    """Replaces the board of simulated/board.py. command: the arguments that start its program."""

    world: MaelstromWorld
    by_cable = wired = False
    mesh = "mqtt"

    def __init__(
        self, world: MaelstromWorld, name: str, number: int, command: Sequence[str], folder: Path, log_path: Path
    ) -> None:
        super().__init__(world, name, number)
        self.node = maelstrom_node_id(number)
        self.flash = ProgramDisk(folder)
        self.uplink = MaelstromUplink(self)
        self.event_count = 0  # events reported since this boot
        self.is_set_up = False  # it has answered all setup messages at least once
        self._boot_cause = ""
        self._command = command
        self.log = StderrLog(log_path)
        self._process: NonBlockingProcess | None = None
        self._queued_lines: list[bytes] | None = []  # messages that arrived before the program was set up

    # Power.

    def power_on(self, cause: str = "power") -> None:
        if self.on:
            return
        self.generation += 1
        self.power_on_count += 1
        self.event_count = 0
        self.exit_reason = ""
        self._queued_lines = []
        self._boot_cause = cause
        try:
            self._process = NonBlockingProcess(
                self.engine, self._command, self.flash.folder, self.log, self._on_line, self._on_program_exit
            )
        except OSError as error:
            self._on_program_exit(f"does not start: {error}")
            return
        self.on = True
        self._process.write(self.world.setup_messages(self)[0].encoded_line)
        self.world.power_changed(self)

    def power_off(self, reason: str = "switched off") -> None:
        if not self.on:
            return
        assert self._process is not None
        self._process.kill()
        self._mark_powered_off(reason)

    def power_off_after_effects(self, effects: int) -> None:
        """Does nothing: the power is cut by time, in the middle of whatever the program is doing."""

    def reset(self) -> None:
        """Restarts the program, as a reset pin would."""
        if self.on:
            self.power_off("reset")
            self.power_on("reset")

    def set_paused(self, is_paused: bool) -> None:
        if self.on and self.pid is not None:
            os.killpg(self.pid, signal.SIGSTOP if is_paused else signal.SIGCONT)
            self.is_paused = is_paused

    def wipe(self) -> None:
        """Erases the disk. Call it only while the power is off."""
        self.flash.wipe()

    def _on_program_exit(self, reason: str) -> None:
        """Handles a program that exited without a fault: records that, and restarts it as a supervisor would."""
        self.record_misbehaviour(reason)
        self._mark_powered_off(reason)
        generation = self.generation
        self.engine.call_at(
            self.engine.now_ns + RESTART_NS, lambda: self.power_on("soft") if self.generation == generation else None
        )

    def record_misbehaviour(self, description: str) -> None:
        """Records a misbehaviour of the program as a crash."""
        last_error = self.log.last_error_line
        message = f"the program {description}" + (f"; its last output: {last_error}" if last_error else "")
        if len(self.crashes) < MAX_RECORDED_ERRORS:
            self.crashes.append(Crash(self.name, self.engine.now_ns, message, self.log.error_excerpt))

    # Lines.

    def receive(self, _source: int, line: bytes) -> None:
        """Takes a message from another node or a client. It is queued until the program is set up."""
        if self.on and self._queued_lines is not None:
            self._queued_lines.append(line)
        else:
            self.deliver_now(line)

    def deliver_now(self, line: bytes) -> None:
        """Delivers a message at once, even during setup, which may need the reply of a service."""
        if self.on and self._process is not None:
            self._process.write(line)

    def _on_line(self, line: bytes) -> None:
        self.last_output_ns = self.engine.now_ns
        try:
            message = parse_message(line)
            if message.target == SETUP_CLIENT:
                self._on_setup_reply(message)
            else:
                self.world.route_message(self, message, line + b"\n")
        except ProgramError as error:
            self.record_misbehaviour(str(error))

    def _on_setup_reply(self, message: MaelstromMessage) -> None:
        """Handles the program's reply to a setup message."""
        request_id, reply_type = message.body.get("in_reply_to"), message.body.get("type")
        if (request_id, reply_type) not in SETUP_REPLIES:
            raise ProgramError(f"answered `init` or `topology` with {format_excerpt(message.body)}")
        self.is_set_up |= request_id == len(self.world.setup_messages(self))
        if request_id == INIT_MESSAGE_ID and self._queued_lines is not None:
            assert self._process is not None
            queued_lines, self._queued_lines = self._queued_lines, None
            journal = schema.JOURNAL_MISSING if self.flash.wiped else schema.JOURNAL_VALID
            self.flash.wiped = False
            empty_fields = (None, -1, None, -1, None, 0, 0)
            self.world.emit_event(
                self, schema.BOOT, ("program", "", None, self._boot_cause, journal, False, 0, 0, -1, *empty_fields)
            )
            self.world.emit_event(self, schema.CONNECTED, ("pipe",))
            for line in (
                *(setup_message.encoded_line for setup_message in self.world.setup_messages(self)[1:]),
                *queued_lines,
            ):
                self._process.write(line)

    def acknowledge(self, boot: int, sequence: int) -> None:
        """Does nothing: its events cannot be lost."""

    @property
    def pid(self) -> int | None:
        return None if self._process is None else self._process.pid

    def close(self) -> None:
        self.power_off()
        self.log.close()


class MaelstromWorld(SimWorld):
    """Routes the messages between nodes, clients and services."""

    engine: RealTimeEngine

    def __init__(self, program: Program, plan: Plan, *arguments: Any) -> None:
        self.message_count = 0  # between nodes, and between nodes and services
        self._board_by_node_id = {maelstrom_node_id(board.board): board.name for board in plan.boards}
        self._topology = TOPOLOGIES[program.topology](list(self._board_by_node_id))
        if plan.network is not None and (neighbours := plan.network.neighbours):
            nodes = {board: node for node, board in self._board_by_node_id.items()}
            self._topology = {node: [nodes[other] for other in neighbours[board]] for board, node in nodes.items()}
        self._latency_ns = int(program.latency_ms * 1e6)  # clients have none, as in Maelstrom
        self._services = create_services(plan.seed)
        self._maelstrom_clients = MaelstromClients(plan.workload.get("model") or "lin-kv")
        super().__init__(*arguments)
        self.engine.call_at(PROBE_INTERVAL_NS, self._probe_faulty_links)

    # Messages from nodes.

    def setup_messages(self, board: MaelstromBoard) -> Sequence[MaelstromMessage]:
        nodes = list(self._board_by_node_id)
        init = {"type": "init", "msg_id": INIT_MESSAGE_ID, "node_id": board.node, "node_ids": nodes}
        topology = {"type": "topology", "msg_id": TOPOLOGY_MESSAGE_ID, "topology": self._topology}
        bodies = [init, topology] if self._maelstrom_clients.workload == BROADCAST_WORKLOAD else [init]
        return [MaelstromMessage(SETUP_CLIENT, board.node, body) for body in bodies]

    def route_message(self, board: MaelstromBoard, message: MaelstromMessage, line: bytes) -> None:
        """Routes a message that a node wrote as `line`. Raises ProgramError if its destination is unknown."""
        target, sender, now_ns = message.target, cast(SimBoard, board), self.engine.now_ns
        arrival_ns = now_ns + self._latency_ns
        if target in self._board_by_node_id:
            self.message_count += 1
            receiver = self.boards[self._board_by_node_id[target]]
            if receiver is sender:
                self.engine.call_at(arrival_ns, board.receive, board.number, line)
            else:
                self.mesh(sender, receiver.number, line, arrival_ns)
        elif target in self._services:
            self.message_count += 1
            self.service_users.add(board.name)
            self.engine.call_at(
                arrival_ns, self._send_over_link, board.name, HOST, line, partial(self._call_service, board, message)
            )
        elif target[:1] == "c" and target[1:].isdigit():
            if (answer := self._maelstrom_clients.parse_reply(message)) is not None:
                client, request, status, result = answer
                reply_json = json.dumps([client, request, status, result, 0, board.name])
                self.reply(sender, client, reply_json.encode(), now_ns)
        else:
            raise ProgramError(f"wrote a message for {target!r}, which is not a node, client or service")

    def _call_service(self, board: MaelstromBoard, message: MaelstromMessage, _line: bytes) -> None:
        answer = self._services[message.target](message.source, message.body)
        reply = MaelstromMessage(message.target, message.source, {**answer, "in_reply_to": message.body.get("msg_id")})
        self.message_count += 1
        self.engine.call_at(
            self.engine.now_ns + self._latency_ns,
            self._send_over_link,
            HOST,
            board.name,
            reply.encoded_line,
            board.deliver_now,
        )

    def _send_over_link(self, source: str, target: str, line: bytes, deliver: Callable[[bytes], None]) -> None:
        """Called once the latency has passed: clients share this link, and must not queue behind the message."""
        self.network.send(source, target, line, deliver, self.engine.now_ns)

    def send_client_request(self, name: str, data: bytes) -> None:
        """Sends a client's request, given in the format that execution/load/wire.py has for programs."""
        board = cast(MaelstromBoard, self.boards[name])
        super().send_client_request(
            name, self._maelstrom_clients.build_request(board.node, *json.loads(data)).encoded_line
        )

    def emit_event(self, board: MaelstromBoard, kind: int, fields: tuple[Any, ...]) -> None:
        """Emits an event on behalf of a board, since Maelstrom nodes have no telemetry."""
        board.event_count += 1
        event = codec.encode_event(board.power_on_count, board.event_count, 0, 0, kind, fields)
        self.telemetry.ingest(board.name, event, SERIAL, previous=board.event_count - 1)

    # Links.

    def _probe_faulty_links(self) -> None:
        """Sends probes over the links that have a fault, since the nodes themselves may never use those links."""
        for source, target in self.network.rules.fully_covered_pairs():
            if source != HOST and target != HOST and self.boards[source].on:
                self.network.send(source, target, b"", lambda _data: None, self.engine.now_ns)
        self.engine.call_at(self.engine.now_ns + PROBE_INTERVAL_NS, self._probe_faulty_links)


class MaelstromTestbed(ProgramTestbed):
    uses_quick_codec = False
    world: MaelstromWorld

    def __enter__(self) -> Self:
        """Also waits for nodes to answer `topology`, so that a concurrent node has it before any client request."""
        super().__enter__()
        boards = [cast(MaelstromBoard, board) for board in self.world.boards.values()]
        deadline_ns = self.now_ns() + int(TOPOLOGY_TIMEOUT_S * 1e9)
        while not all(board.is_set_up for board in boards) and self.now_ns() < deadline_ns:
            self.clock.sleep(0.01)
        return self

    def last_facts(self) -> dict[str, Any]:
        return {**super().last_facts(), NODE_MESSAGES_KEY: self.world.message_count}

    def _wait_for_boot(self, name: str) -> bool:
        has_booted, board = super()._wait_for_boot(name), cast(MaelstromBoard, self.world.boards[name])
        if not has_booted and not board.crashes:
            problem = f"has not answered `init` within {self.boot_timeout_s:.0f} s"
            if self.starvation_monitor.starved_intervals:
                raise RigError(
                    f"the program of {name} {problem}, while it had to wait for a processor; run fewer boards"
                )
            board.record_misbehaviour(problem)
        return has_booted

    def _make_world(self, *arguments: Any) -> SimWorld:
        return MaelstromWorld(self.program, self.plan, *arguments)

    def _make_board(self, world: Any, name: str, config: dict[str, Any], *_others: object) -> SimBoard:
        folder, log_path = self.directory / "lab" / name, self.directory / "serial" / f"{name}.log"
        board = MaelstromBoard(world, name, config["board"], self.program.absolute_argv, folder, log_path)
        return cast(SimBoard, board)  # it has everything that the world, testbed and switches use
