"""A simulated board's connection to its broker, and its choice of a route if it has several.

This does in virtual time what transport/mqtt.py does on a board. The route is chosen by the firmware's own
transport/routes.py. Must not look into the messages.
"""

from __future__ import annotations

from random import Random
from typing import Any

from brownout_node.core import schema
from brownout_node.transport.routes import LOOK_MS, REROUTED, Routes

FIRST_RETRY_MS = 100  # as in transport/mqtt.py: the delay before reconnecting, which doubles up to LAST_RETRY_MS
LAST_RETRY_MS = 2000
MOST_UNACKNOWLEDGED = 8  # as in transport/mqtt.py: QoS 1 messages in flight
RESEND_NS = 3_000_000_000  # as in transport/mqtt.py: when an unacknowledged message is resent


class Uplink:
    """board: see board.py. home: the site of its own broker. random: the board's random stream."""

    def __init__(self, board: Any, home: str, random: Random) -> None:
        self.connected = False
        self.routes: Routes | None = None
        self._board = board
        self._home = home
        self._random = random
        self._retry_ms = FIRST_RETRY_MS
        self._packets = 0
        self._window: dict[int, bytes] = {}

    def boot(self) -> None:
        """Resets the state at boot: nothing is remembered from the previous life."""
        names = self._board.config.routes
        self.routes = None if names is None else Routes([row[0] for row in names])
        self._retry_ms = FIRST_RETRY_MS
        self._packets = 0
        self._window = {}

    def lose_power(self) -> None:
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
        return self._home if self.routes is None else self.routes.names[self.routes.at]

    # Connecting.

    def try_to_connect(self, life: int) -> None:
        board, routes = self._board, self.routes
        if life != board.life or self.connected or board.halted:
            return
        if board.node is None:  # it is waiting for its flash to become usable, so try again later
            self._try_after(FIRST_RETRY_MS)
            return
        if routes is not None and routes.by_cable:
            routes.taken(board.now_ms())
            self._look_later()
            return
        if not board.broker_answers(self.route):
            self._try_later()
            return
        self._retry_ms = FIRST_RETRY_MS
        self.connected = True
        if routes is not None:
            routes.taken(board.now_ms())
            if routes.at:
                self._look_later()
        board.node.emit(schema.CONNECTED, ("mqtt",))
        board.work()
        for packet in list(self._window):
            self._transmit(packet, life)

    def _try_later(self) -> None:
        if self.routes is not None:
            self.routes.failed(self._board.now_ms())
            self._try_after(self.routes.pause_ms(self._random.randrange))
            return
        pause_ms = self._retry_ms // 2 + self._random.randrange(self._retry_ms // 2)
        self._retry_ms = min(2 * self._retry_ms, LAST_RETRY_MS)
        self._try_after(pause_ms)

    def _try_after(self, pause_ms: int) -> None:
        board = self._board
        board.engine.at(board.engine.now_ns + pause_ms * 1_000_000, self.try_to_connect, board.life)

    def disconnect(self) -> None:
        """Called when the connection to the broker is lost."""
        if self.connected:
            self.connected = False
            if self.routes is not None:
                self._try_later()
                return
            self._try_after(FIRST_RETRY_MS // 2 + self._random.randrange(FIRST_RETRY_MS // 2))

    # Routes.

    def heard(self) -> None:
        """Called for each message that arrives. Emits an event if the route has changed."""
        board = self._board
        if self.routes is None or board.node is None:
            return
        change = self.routes.heard(board.now_ms())
        if change is not None:
            board.node.emit(REROUTED, change)

    def _look_later(self) -> None:
        assert self.routes is not None
        engine = self._board.engine
        engine.at(engine.now_ns + LOOK_MS * 1_000_000, self._look, self._board.life, self.routes.taken_ms)

    def _look(self, life: int, taken_ms: int) -> None:
        """Checks whether a preferred route works again, while staying connected to the current one."""
        board, routes = self._board, self.routes
        if life != board.life or board.halted or routes is None or routes.taken_ms != taken_ms:
            return
        if routes.looked(board.broker_answers(routes.names[routes.target]), board.now_ms()):
            self.connected = False
            self._try_after(routes.pause_ms(self._random.randrange))
        else:
            self._look_later()

    # Telemetry.

    def publish(self, events: bytes) -> bool:
        """Publishes events at QoS 1: they are kept and resent until the broker acknowledges them."""
        if len(self._window) >= MOST_UNACKNOWLEDGED:
            return False
        self._packets += 1
        self._window[self._packets] = events
        self._transmit(self._packets, self._board.life)
        return True

    def _transmit(self, packet: int, life: int) -> None:
        board = self._board
        if life == board.life and packet in self._window and self.connected:
            board.events_by_broker(packet, self._window[packet])
            board.engine.at(board.engine.now_ns + RESEND_NS, self._transmit, packet, life)

    def published(self, packet: int, life: int) -> None:
        """The broker has acknowledged a packet."""
        if life == self._board.life:
            self._window.pop(packet, None)
