"""Failover: chooses another route when a board's broker or link fails, and provides the client that uses it.

Loaded only if the configuration lists several routes. `Routes` only makes decisions, so the simulator can run it
unchanged. `RoutedClient` is the MQTT client that follows them, with the cable as the last route if it is listed.
Messages sent over a route that has just failed may be lost or duplicated; protocols tolerate both. This file must not
know what a message means.

Hysteresis: a lost connection is retried once before its route is abandoned, since most outages are short. A board
returns to an earlier route, its own broker first, because that one is nearer and is meant to carry the load. But it
does so only after three successful probes in a row, a second apart: each change of route causes a gap in traffic, and a
flapping broker would cause one every time.
"""

import select
import struct

from ..core import codec, const
from .mqtt import MqttClient, _encode_packet, _encode_string, _open_socket, pause
from .serial import MESH, mesh_payload

CABLE = "serial"  # the name of the route through the host's bridge
TRIES = const(2)  # failures in a row after which the next route is tried
LOOK_MS = const(1000)  # interval between probes of an earlier route
STEADY = const(3)  # probes in a row that it must answer
_MIN_PAUSE_MS = const(100)  # before an attempt; doubles with each round of all routes, and half of it is random
_MAX_PAUSE_MS = const(2000)
_STABLE_CONNECTION_MS = const(1000)  # a connection that lasted this long resets the pause
_PROBE_TIMEOUT_MS = const(1000)  # timeout of a probe
_PROBE_POLL_MS = const(20)  # how often a probe checks for the answer

REROUTED = 184
# Emitted at the first message received over a new route. gap_ms: the time since the previous route was lost.
EVENTS = ((REROUTED, "rerouted", "from:k to:k gap_ms:u"),)


class Routes:
    """names: at least two route names, in order of preference, the board's own broker first. Times are `now_ms`."""

    def __init__(self, names):
        self.names = names
        self.at = 0  # the route in use, or the next one to try
        self.target = 0  # the earlier route that is being probed
        self.taken_ms = None  # when the current route became usable
        self._failures = 0
        self._round_count = 0
        self._probe_successes = 0
        self._last_route = 0  # the route of the last message received
        self._lost_ms = None  # when the route was lost; None again once a message arrives

    @property
    def by_cable(self):
        return self.names[self.at] == CABLE

    def taken(self, now_ms):
        """Called when the current route is up."""
        self.taken_ms = now_ms
        self._failures = 0
        self._probe_successes = 0
        self.target = 0

    def failed(self, now_ms):
        """Called when the connection has ended or an attempt has failed."""
        self._leave_route(now_ms)
        self._failures += 1
        if self._failures >= TRIES:
            self._failures = 0
            self.at += 1
            if self.at == len(self.names):
                self.at = 0
                self._round_count += 1

    def heard(self, now_ms):
        """Called for each message. Returns (from, to, gap_ms) for the first one over a new route, otherwise None."""
        if self._lost_ms is None or self.taken_ms is None:
            return None
        gap_ms = now_ms - self._lost_ms
        self._lost_ms = None
        previous = self._last_route
        self._last_route = self.at
        return None if previous == self.at else (self.names[previous], self.names[self.at], gap_ms)

    def looked(self, answers, now_ms):
        """Takes the result of probing `target`. Returns True if the board should now switch to that route."""
        if not answers:
            self._probe_successes = 0
            self.target = (self.target + 1) % self.at
            return False
        self._probe_successes += 1
        if self._probe_successes < STEADY:
            return False
        self._leave_route(now_ms)
        self.at = self.target
        self._failures = 0
        return True

    def pause_ms(self, below):
        """How long to wait before the next attempt."""
        pause_ms = min(_MIN_PAUSE_MS << min(self._round_count, 8), _MAX_PAUSE_MS)
        return pause_ms // 2 + below(pause_ms // 2)

    def _leave_route(self, now_ms):
        if self.taken_ms is not None and now_ms - self.taken_ms > _STABLE_CONNECTION_MS:
            self._round_count = 0
        self.taken_ms = None
        if self._lost_ms is None:
            self._lost_ms = now_ms


def client(shell, arguments):
    """Creates the client that a Shell uses in place of an MqttClient. arguments: those of MqttClient."""
    codec.learn(RoutedClient)
    return RoutedClient(
        shell.config.routes, shell.link, shell.now, lambda kind, fields: shell.node.emit(kind, fields), *arguments
    )


class RoutedClient(MqttClient):
    """rows: config.routes. link: the board's SerialLink. clock(): returns `now_ms`. emit(kind, fields): as Node's."""

    EVENTS = EVENTS

    def __init__(self, rows, link, clock, emit, *arguments):
        MqttClient.__init__(self, *arguments)
        self.routes = Routes([row[0] for row in rows])
        self._route_rows = rows
        self._home_options = self._options
        self._link = link
        self._clock = clock
        self._emit = emit
        self._forward_connected = self._on_connected
        self._on_connected = self._on_broker_connected
        self._forward_message = self._on_message
        self._on_message = self._on_broker_message
        self._forward_frame = link.on_payload
        link.on_payload = self._on_frame
        self._is_switching = False  # this connection was given up for a better one

    def publish(self, topic, payload, qos=0, retain=False):
        """Like MqttClient.publish, but QoS-0 messages go over the cable while that is the route."""
        if not qos and self.routes.taken_ms is not None and self.routes.by_cable:
            return self._link.send(mesh_payload(topic[topic.rfind("/") + 1 :], payload))
        return MqttClient.publish(self, topic, payload, qos, retain)

    def _on_frame(self, payload):
        if payload[0] == MESH and self.routes.by_cable:
            self._on_peer_traffic()
        self._forward_frame(payload)

    def _on_broker_message(self, topic, payload):
        if topic.split("/")[-2] != self._name:  # its own broadcasts come back, and do not show that peers are reachable
            self._on_peer_traffic()
        self._forward_message(topic, payload)

    def _on_peer_traffic(self):
        change = self.routes.heard(self._clock())
        if change is not None:
            self._emit(REROUTED, change)

    def _on_broker_connected(self):
        self.routes.taken(self._clock())
        self._forward_connected()

    def keep(self, poll):
        """A job that keeps a route up for ever; see MqttClient.keep."""
        self._poll = poll
        routes = self.routes
        while True:
            self._is_switching = False
            probe_job = self._probe_preferred_routes()
            try:
                for wait_ms in self._use_cable() if routes.by_cable else self._use_broker():
                    yield min(wait_ms, next(probe_job)) if routes.at and not self._is_switching else wait_ms
            finally:
                probe_job.close()
            if not self._is_switching:
                routes.failed(self._clock())
            yield from self._pause_before_attempt(routes.pause_ms(self.below))

    def _use_cable(self):
        self._reset()
        self.routes.taken(self._clock())
        while not self._over:
            yield LOOK_MS

    def _use_broker(self):
        self._options = self._route_options(self.routes.at)
        return self._converse()

    def _route_options(self, route_index):
        options = self._home_options.copy()
        if route_index:
            options["host"], options["port"] = self._route_rows[route_index][1:]
        return options

    def _probe_preferred_routes(self):
        # A job that probes the preferred routes, and ends the current connection once one of them answers steadily.
        routes = self.routes
        while not self._is_switching:
            yield from pause(LOOK_MS)
            if routes.taken_ms is not None:
                is_reachable = yield from self._probe_broker(self._route_options(routes.target))
                if routes.taken_ms is not None and routes.looked(is_reachable, self._clock()):
                    self._is_switching = True
                    self._end(OSError("a better route serves again"))
        yield 0  # keep() does not resume it after this, and so never sees its end

    def _probe_broker(self, options):
        # Whether a broker answers an MQTT CONNECT on a second connection; a stalled broker's kernel still accepts TCP.
        # With TLS only the TCP connection is tested, because a second TLS session would take 20 KB or more.
        tcp = None
        try:
            tcp = yield from _open_socket(options)
            if not (yield from _wait_for_io(tcp, select.POLLOUT)):
                return False
            if options["tls"] is not None:
                return True
            parts = [_encode_string(self._name + "-look"), _encode_string(options["user"])]
            flags = 0x82  # clean session, user
            if options["password"] is not None:
                flags |= 0x40
                parts.append(_encode_string(options["password"]))
            tcp.write(_encode_packet(0x10, b"\0\4MQTT\4", struct.pack(">BH", flags, 5), *parts))
            answer = bytearray(4)
            return (yield from _wait_for_io(tcp, select.POLLIN)) and tcp.readinto(answer) and answer == b"\x20\x02\0\0"
        except OSError:
            return False
        finally:
            if tcp is not None:
                tcp.close()


def _wait_for_io(tcp, event):
    # A job that returns whether the socket became ready for `event` in time and without an error.
    poll = select.poll()
    poll.register(tcp, event)
    for _ in pause(_PROBE_TIMEOUT_MS):
        for ready in poll.ipoll(0):
            return ready[1] == event
        yield _PROBE_POLL_MS
    return False


# Meanings, for firmware/schema.md:
# event rerouted: The board has changed to another route, such as a second MQTT broker. `gap_ms` runs from leaving the
#   old route to the first message that arrives over the new one, not counting the board's own.
