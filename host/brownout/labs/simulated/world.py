"""The world around simulated boards: message delivery, cables, clients, and telemetry to the host.

It connects boards, network and telemetry, and hashes everything that boards receive and report, in order, so two runs
with the same hash were the same run. Must not wait, and must not know campaigns.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from random import Random
from typing import Any

from brownout_node.core import codec, schema
from brownout_node.transport.routes import CABLE

from ...config.campaign.network import Network
from ...config.rig.file import PlannedBoard
from ...config.rig.sites import Sites, routes_config
from ...hardware.flashing.next_release import convert_to_next_format
from ...hardware.transport.cable import ACKNOWLEDGE_AFTER_EVENTS, ACKNOWLEDGE_AFTER_S, weigh_events
from ...hardware.transport.mqtt import MessageHandler
from ...hardware.transport.telemetry import Telemetry
from ...history.events import MQTT, SERIAL
from ...on_gateway.links.rules import HOST
from ...protocols.programs.bodies import BodyAssembler, JoinedMessageBody
from ...protocols.programs.protocol import PROGRAM
from ...protocols.registry import signing_keys_entry
from ...util import resources
from . import SimSpec
from .board import SimBoard
from .engine import SimEngine
from .factories import BoardFactories
from .network import NetworkNoise, SimNetwork
from .old_age import age_journals
from .ring import decode_event_batch

HOST_SOURCE = 999_999  # the sender number of the host's commands
BROKER_PORT = 1883
TRACE_HEADER = struct.Struct("<QqqI")  # in the trace, before each message: time, source, target, size
HASH_CHUNK_BYTES = 1 << 13
# Each receiver with the function that delivers to it, and the number of addressed boards to which there is no link.
Route = tuple[list[tuple[str, Callable[[bytes], None]]], int]


@cache
def firmware_file_hashes() -> dict[str, str]:
    """The files of the firmware that the simulator runs -> the first 8 bytes of their SHA-256, in hexadecimal."""
    files = resources.firmware_files(resources.firmware_package_directory())
    simulated_files = [
        name
        for name in files
        if name.startswith("brownout_node/core/") or name.endswith(("journal.py", "/telemetry.py"))
    ]
    return {name: hashlib.sha256(files[name].read_bytes()).digest()[:8].hex() for name in simulated_files}


def combined_firmware_hash() -> bytes:
    """One hash over all of these files, computed as on a board."""
    digest = hashlib.sha256()
    for name, value in firmware_file_hashes().items():
        digest.update(name.encode() + b"\0" + bytes.fromhex(value))
    return digest.digest()[:8]


class SimWorld:
    """configuration: further keys of every board's config.json. factories: see transcript.BoardFactories.

    make_board: SimBoard, or a factory that replaces it.
    """

    def __init__(
        self,
        engine: SimEngine,
        spec: SimSpec,
        boards: Sequence[PlannedBoard],
        topic_prefix: str,
        cluster: int,
        seed: int,
        configuration: dict[str, Any],
        noise: NetworkNoise | None = None,
        factories: Callable[[Mapping[str, Any]], BoardFactories] | None = None,
        sites: Sites | None = None,
        make_board: Callable[..., SimBoard] = SimBoard,
        links: Network | None = None,
    ) -> None:
        names = tuple(board.name for board in boards)
        self.engine = engine
        self.topic_prefix = topic_prefix
        self.cluster = cluster
        self.telemetry = Telemetry(topic_prefix, lambda: engine.now_ns, decode=decode_event_batch)
        self.network = SimNetwork(engine, spec, names, seed, noise, sites, links)
        self._links = links or Network()
        self.sites = sites
        self.network.on_broker_change = self._on_broker_changed
        self.random = Random(f"{seed} world")
        self.power_change_listener: Callable[[], None] = lambda: None
        self.send_listeners: list[Callable[[str], None]] = []  # called with the name of each board that sends to others
        self.service_users: set[str] = set()  # the boards that have called one of Maelstrom's services
        self.traced = True  # False if the hash is not needed
        self._trace = hashlib.blake2b(digest_size=16)
        self._trace_buffer = bytearray()  # trace data that is not hashed yet
        self._serial_ns = int(spec.serial_ms * 1e6)
        self._boards_with_pending_acknowledgement: set[str] = set()
        self._unacknowledged_event_counts = dict.fromkeys(names, 0)
        self._resend_requested: dict[str, tuple[int, int] | None] = {}
        self._client_handlers: list[MessageHandler] = []
        self._body_assembler = BodyAssembler() if PROGRAM in configuration["protocols"] else None
        firmware_info = (f"sim of {len(firmware_file_hashes())} files", combined_firmware_hash())
        roster = [[board.board, board.name, board.weight] for board in boards]
        self.boards: dict[str, SimBoard] = {}
        numbers = {board.name: board.board for board in boards}
        self._names = {board.board: board.name for board in boards}
        self._voters = [board.name for board in boards if board.weight]
        for board in boards:
            config = {"cluster": cluster, "board": board.board, "name": board.name, "bed": topic_prefix, "seed": seed}
            config |= {"roster": roster, "mesh": board.mesh, "telemetry": "serial", **configuration}
            config |= signing_keys_entry(configuration["protocols"], seed, board.board, numbers.values())
            config |= self._links.board_config(board.name, numbers)
            if board.mesh == "mqtt":
                config["mqtt"] = {"host": "broker", "port": BROKER_PORT}
                if sites is not None and len(routes := sites.route_names(board.name)) > 1:
                    config["routes"] = routes_config(routes, dict.fromkeys(sites.names, ("broker", BROKER_PORT)))
            board_factories = factories(config) if factories is not None else None
            self.boards[board.name] = make_board(self, board.name, config, spec, firmware_info, seed, board_factories)
        if noise is not None and noise.aged and all(isinstance(board, SimBoard) for board in self.boards.values()):
            age_journals(self.boards.values(), seed)
        # sender -> address -> its route; filled on first use, since most pairs of many boards never talk
        self._routes: dict[str, dict[int, Route]] = {name: {} for name in names}

    def _find_route(self, sender: SimBoard, address: int) -> Route:
        groups: Mapping[int, Iterable[str]] = {schema.ALL: self.boards, schema.VOTERS: self._voters}
        addressed = groups.get(address, [self._names[address]] if address in self._names else [])
        others = [name for name in addressed if name != sender.name]
        linked = set(self._links.neighbours.get(sender.name, others))
        receivers = [self.boards[name] for name in others if name in linked]
        route = self._routes[sender.name][address] = (
            [(other.name, partial(self._delivery_function(other), other, sender.number)) for other in receivers],
            len(others) - len(receivers),
        )
        return route

    def _delivery_function(self, board: SimBoard) -> Callable[[SimBoard, int, bytes], None]:
        """The function that delivers messages to this board. It is fixed if the board has only one route."""
        if board.mesh != "mqtt":
            return self._schedule_cable_delivery
        has_several_routes = self.sites is not None and len(self.sites.route_names(board.name)) > 1
        return self._deliver_to_board if has_several_routes else self._deliver_by_broker

    @property
    def trace_hash(self) -> str:
        """The hash of the trace so far; empty if the run is not traced."""
        self._flush_trace()
        return self._trace.hexdigest() if self.traced else ""

    def _trace_message(self, source: int, target: int, data: bytes) -> None:
        if not self.traced:
            return
        buffer = self._trace_buffer
        buffer += TRACE_HEADER.pack(self.engine.now_ns, source, target, len(data))
        buffer += data
        if len(buffer) > HASH_CHUNK_BYTES:
            self._flush_trace()

    def _flush_trace(self) -> None:
        self._trace.update(self._trace_buffer)
        self._trace_buffer.clear()

    # Between boards.

    def mesh(self, board: SimBoard, to: int, data: bytes, depart_ns: int) -> None:
        by_cable = board.wired
        if by_cable is None:
            by_cable = board.by_cable
        if not (board.plugged if by_cable else board.uplink.connected):
            return
        for listener in self.send_listeners:
            listener(board.name)
        if board.release > 1:
            data = convert_to_next_format(data)
        if self._body_assembler is not None:
            assembled = self._body_assembler.reassemble(board.name, data)
            if assembled is None:
                return
            data = assembled
        if by_cable:
            depart_ns += self._serial_ns
        targets, blocked_count = self._routes[board.name].get(to) or self._find_route(board, to)
        if blocked_count:
            self.network.link_effects["blocked"] += blocked_count
        if self.sites is None:
            self.network.send_to_targets(board.name, targets, data, depart_ns)
            return
        source_site = self._broker_site(board)
        for name, deliver in targets:
            via = self.sites.broker_path(source_site, self._broker_site(self.boards[name]))
            self.network.send(board.name, name, data, deliver, depart_ns, via=via)

    def _broker_site(self, board: SimBoard) -> str:
        """The site of the broker that the board, or the host's bridge on its behalf, is connected to."""
        if self.sites is None or not (board.by_cable or board.uplink.route == CABLE):
            return board.uplink.route
        cut_uplinks = self.network.cut_uplinks
        brokers = self.network.brokers.items()
        reachable_sites = [site for site, broker in brokers if broker.up and (board.name, site) not in cut_uplinks]
        home = self.sites.home_site(board.name)
        return home if home in reachable_sites or not reachable_sites else reachable_sites[0]

    def _deliver_to_board(self, board: SimBoard, source: int, data: bytes) -> None:
        if board.by_cable:
            self._schedule_cable_delivery(board, source, data)
        else:
            self._deliver_by_broker(board, source, data)

    def _deliver_by_broker(self, board: SimBoard, source: int, data: bytes) -> None:
        if board.uplink.connected:
            if self.traced:
                self._trace_message(source, board.number, data)
            if type(data) is not JoinedMessageBody:
                board.receive(source, data)
                return
            for fragment in data.chunks:
                board.receive(source, fragment)

    def _schedule_cable_delivery(self, board: SimBoard, source: int, data: bytes) -> None:
        self.engine.call_at(self.engine.now_ns + self._serial_ns, self._deliver_by_cable, board, source, data)

    def _deliver_by_cable(self, board: SimBoard, source: int, data: bytes) -> None:
        if board.plugged:
            self._trace_message(source, board.number, data)
            for fragment in data.chunks if type(data) is JoinedMessageBody else (data,):
                board.receive(source, fragment)

    # Clients and the controller.

    def connect_client(self, handler: MessageHandler) -> SimClientConnection:
        self._client_handlers.append(handler)
        return SimClientConnection(self, handler)

    def disconnect_client(self, handler: MessageHandler) -> None:
        self._client_handlers.remove(handler)

    def reply(self, board: SimBoard, client: int, data: bytes, depart_ns: int) -> None:
        if board.by_cable:
            depart_ns += self._serial_ns
        if board.release > 1:
            data = convert_to_next_format(data)
        if board.plugged if board.by_cable else board.uplink.connected:
            via = (self._broker_site(board),)
            self.network.send(board.name, HOST, data, partial(self._deliver_to_client, client), depart_ns, via=via)

    def _deliver_to_client(self, client: int, data: bytes) -> None:
        self._trace_message(0, client, data)
        topic = f"{self.topic_prefix}/re/{client}"
        for handler in self._client_handlers:
            handler(topic, data)

    def send_client_request(self, name: str, data: bytes) -> None:
        """Sends a client's message to a board."""
        board = self.boards[name]
        deliver = partial(self._deliver_to_board, board, schema.HOST)
        self.network.send(HOST, name, data, deliver, self.engine.now_ns, via=(self._broker_site(board),))

    def send_control_message(self, name: str, number: int, kind: int, fields: tuple[Any, ...]) -> None:
        """Sends the controller's own message over the board's cable."""
        data = codec.encode_message(self.cluster, HOST_SOURCE, 0, number, kind, fields)
        self.engine.call_at(
            self.engine.now_ns + self._serial_ns, self._deliver_by_cable, self.boards[name], schema.HOST, data
        )

    # Telemetry.

    def events_by_cable(self, board: SimBoard, previous: int, events: bytes) -> None:
        self.engine.call_at(self.engine.now_ns + self._serial_ns, self._ingest_cable_events, board, previous, events)

    def _ingest_cable_events(self, board: SimBoard, previous: int, events: bytes) -> None:
        self._trace_message(board.number, 0, events)
        new_events = self.telemetry.ingest(board.name, events, SERIAL, previous=previous)
        self._unacknowledged_event_counts[board.name] += weigh_events(new_events)
        acknowledged = self.telemetry.acknowledged_position(board.name)
        if (
            acknowledged is not None
            and previous > acknowledged[1]
            and acknowledged != self._resend_requested.get(board.name)
        ):
            self._resend_requested[board.name] = acknowledged
            self.engine.call_at(self.engine.now_ns + self._serial_ns, self._acknowledge_events, board)
            self.engine.call_at(self.engine.now_ns + self._serial_ns, self._request_resend, board, acknowledged[0])
        elif self._unacknowledged_event_counts[board.name] >= ACKNOWLEDGE_AFTER_EVENTS:
            self.engine.call_at(self.engine.now_ns + self._serial_ns, self._acknowledge_events, board)
        elif board.name not in self._boards_with_pending_acknowledgement:
            self._boards_with_pending_acknowledgement.add(board.name)
            self.engine.call_at(self.engine.now_ns + int(ACKNOWLEDGE_AFTER_S * 1e9), self._acknowledge_events, board)

    def _acknowledge_events(self, board: SimBoard) -> None:
        self._boards_with_pending_acknowledgement.discard(board.name)
        self._unacknowledged_event_counts[board.name] = 0
        acknowledged = self.telemetry.acknowledged_position(board.name)
        if acknowledged is not None and board.plugged:
            board.acknowledge(*acknowledged)

    def _request_resend(self, board: SimBoard, boot: int) -> None:
        if board.plugged:
            board.acknowledge(boot, 0)

    def events_by_broker(self, board: SimBoard, packet: int, events: bytes) -> None:
        deliver = partial(self._ingest_broker_events, board, packet, board.generation)
        self.network.send(board.name, HOST, events, deliver, self.engine.now_ns, via=(board.uplink.route,))

    def _ingest_broker_events(self, board: SimBoard, packet: int, generation: int, events: bytes) -> None:
        self._trace_message(board.number, 1, events)
        board.uplink.on_publish_acknowledged(packet, generation)
        self.telemetry.ingest(board.name, events, MQTT)

    # Power and the broker.

    def power_changed(self, board: object) -> None:
        self.power_change_listener()

    def home(self, name: str) -> str:
        return "" if self.sites is None else self.sites.home_site(name)

    def broker_answers(self, site: str, name: str) -> bool:
        if name in self.network.rules.boards_affected_by("reset")[0]:
            self.network.rules.count_affected_connection("reset", name, HOST)
            return False
        return (name, site) not in self.network.cut_uplinks and self.network.is_broker_answering(site)

    def apply_connection_resets(self) -> None:
        """Ends the connections that a `reset` rule matches. `broker_answers` refuses new ones while it applies."""
        for name in sorted(self.network.rules.boards_affected_by("reset")[0]):
            if self.boards[name].uplink.connected:
                self.network.rules.count_affected_connection("reset", name, HOST)
                self.boards[name].uplink.disconnect()

    def cut_uplinks(self, site: str, names: Sequence[str]) -> None:
        """Cuts the links of these boards to the site's broker."""
        self.network.cut_uplinks.update((name, site) for name in names)
        for name in names:
            if self.boards[name].uplink.route == site:
                self.boards[name].uplink.disconnect()

    def restore_uplinks(self, site: str, names: Sequence[str]) -> None:
        self.network.cut_uplinks.difference_update((name, site) for name in names)

    def _on_broker_changed(self, site: str, up: bool) -> None:
        if not up:
            for board in self.boards.values():
                if board.uplink.route == site:
                    board.uplink.disconnect()


class SimClientConnection:
    """A client's connection. It is usable again as soon as the broker is back."""

    def __init__(self, world: SimWorld, handler: MessageHandler) -> None:
        self._world = world
        self._handler = handler

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool:
        if not self._world.network.is_any_broker_up:
            return False
        self._world.send_client_request(topic.rpartition("/")[2], payload)
        return True

    def close(self) -> None:
        self._world.disconnect_client(self._handler)
