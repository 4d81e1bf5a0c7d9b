"""A simulated board's connection to its broker, and its choice of a route if it has several.

This does in virtual time what transport/mqtt.py does on a board. The route is chosen by the firmware's own
transport/routes.py. Must not look into the messages.
"""

from __future__ import annotations

from random import Random
from typing import Any

from brownout_node.core import schema
from brownout_node.transport.routes import LOOK_MS, REROUTED, Routes

FIRST_RETRY_MS = 100  # as in transport/mqtt.py: the delay before reconnecting, which grows up to MAX_RETRY_MS
MAX_RETRY_MS = 2000
GENTLE_BACKOFF_DIVISOR = 8  # as in shell.py: with `catch_up_early` the delay grows by an eighth, and does not double
MAX_SILENCE_NS = 15_000_000_000  # 1.5 keep-alive periods, after which either side ends the connection
MAX_UNACKNOWLEDGED = 8  # as in transport/mqtt.py: QoS 1 messages in flight
RESEND_NS = 3_000_000_000  # as in transport/mqtt.py: when an unacknowledged message is resent


class SimUplink:
    """board: see board.py. home_site: that of its own broker. random: the board's random stream."""

    def __init__(self, board: Any, home_site: str, random: Random) -> None:
        self.connected = False
        self.routes: Routes | None = None
        self._board = board
        self._home_site = home_site
        self._random = random
        self._retry_ms = FIRST_RETRY_MS
        self._packet_count = 0
        self._unacknowledged: dict[int, bytes] = {}

    def reset_at_boot(self) -> None:
        """Resets the state at boot: nothing is remembered from the previous boot."""
        route_rows = self._board.config.routes
        self.routes = None if route_rows is None else Routes([row[0] for row in route_rows])
        self._retry_ms = FIRST_RETRY_MS
        self._packet_count = 0
        self._unacknowledged = {}

    def on_power_lost(self) -> None:
        self.connected = False
        self.routes = None

    @property
    def by_cable(self) -> bool:
        """Whether the cable stands in for the broker."""
        routes = self.routes
        return routes is not None and routes.by_cable and routes.taken_ms is not None

    @property
    def route(self) -> str:
        """The site whose broker it is connected or connecting to, or the cable."""
        return self._home_site if self.routes is None else self.routes.names[self.routes.at]

    # Connecting.

    def try_to_connect(self, life: int) -> None:
        board, routes = self._board, self.routes
        if life != board.generation or self.connected or board.halted:
            return
        if board.node is None or board.is_paused:  # without a node it waits for its flash to become usable
            self._schedule_connect(FIRST_RETRY_MS)
            return
        if routes is not None and routes.by_cable:
            routes.taken(board.now_ms())
            self._schedule_route_probe()
            return
        if not board.can_reach_broker(self.route):
            self._retry_with_backoff()
            return
        self._retry_ms = FIRST_RETRY_MS
        self.connected = True
        if routes is not None:
            routes.taken(board.now_ms())
            if routes.at:
                self._schedule_route_probe()
        if hasattr(board.node, "emit_at"):
            board.node.emit_at(board.now_ms(), schema.CONNECTED, ("mqtt",))
        else:  # a degraded board
            board.node.emit(schema.CONNECTED, ("mqtt",))
        board.note_link_up()
        board.work()
        for packet in list(self._unacknowledged):
            self._transmit_packet(packet, life)

    def _retry_with_backoff(self) -> None:
        if self.routes is not None:
            self.routes.failed(self._board.now_ms())
            self._schedule_connect(self.routes.pause_ms(self._random.randrange))
            return
        pause_ms = self._retry_ms // 2 + self._random.randrange(self._retry_ms // 2)
        is_gentle = self._board.config.catch_up_early
        growth_ms = self._retry_ms // GENTLE_BACKOFF_DIVISOR if is_gentle else self._retry_ms
        self._retry_ms = min(self._retry_ms + growth_ms, MAX_RETRY_MS)
        self._schedule_connect(pause_ms)

    def _schedule_connect(self, pause_ms: int) -> None:
        board = self._board
        board.engine.call_at(board.engine.now_ns + pause_ms * 1_000_000, self.try_to_connect, board.generation)

    def disconnect(self) -> None:
        """Called when the connection to the broker is lost."""
        if self.connected:
            self.connected = False
            if self.routes is not None:
                self._retry_with_backoff()
                return
            self._schedule_connect(FIRST_RETRY_MS // 2 + self._random.randrange(FIRST_RETRY_MS // 2))

    # Routes.

    def on_message_received(self) -> None:
        """Called for each message that arrives. Emits an event if the route has changed."""
        board = self._board
        if self.routes is None or board.node is None:
            return
        change = self.routes.heard(board.now_ms())
        if change is not None:
            board.node.emit(REROUTED, change)

    def _schedule_route_probe(self) -> None:
        assert self.routes is not None
        engine = self._board.engine
        engine.call_at(
            engine.now_ns + LOOK_MS * 1_000_000,
            self._probe_preferred_route,
            self._board.generation,
            self.routes.taken_ms,
        )

    def _probe_preferred_route(self, generation: int, taken_ms: int) -> None:
        """Checks whether a preferred route works again, while staying connected to the current one."""
        board, routes = self._board, self.routes
        if generation != board.generation or board.halted or routes is None or routes.taken_ms != taken_ms:
            return
        if routes.looked(board.can_reach_broker(routes.names[routes.target]), board.now_ms()):
            self.connected = False
            self._schedule_connect(routes.pause_ms(self._random.randrange))
        else:
            self._schedule_route_probe()

    # Telemetry.

    def publish(self, events: bytes) -> bool:
        """Publishes events at QoS 1: they are kept and resent until the broker acknowledges them."""
        if len(self._unacknowledged) >= MAX_UNACKNOWLEDGED:
            return False
        self._packet_count += 1
        self._unacknowledged[self._packet_count] = events
        self._transmit_packet(self._packet_count, self._board.generation)
        return True

    def _transmit_packet(self, packet_id: int, generation: int) -> None:
        board = self._board
        if generation == board.generation and packet_id in self._unacknowledged and self.connected:
            board.send_events_by_broker(packet_id, self._unacknowledged[packet_id])
            board.engine.call_at(board.engine.now_ns + RESEND_NS, self._transmit_packet, packet_id, generation)

    def on_publish_acknowledged(self, packet_id: int, generation: int) -> None:
        """The broker has acknowledged a packet."""
        if generation == self._board.generation:
            self._unacknowledged.pop(packet_id, None)
