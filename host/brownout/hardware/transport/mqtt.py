"""The host's connections to brokers, using paho-mqtt. They resubscribe as soon as a broker comes back.

A broker that was killed forgets its subscribers. Events that boards publish before the host has resubscribed are
acknowledged and lost, so the host retries every few milliseconds, far more often than a board does. Must not know
topics, and must not import paho before the first connection.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import select
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from ...errors import RigError
from . import broker_keys
from .buffered_socket import READ_BYTES, PahoSocketWrapper

RETRY_S = 0.004
REFUSED_RETRY_S = 1.0  # a broker that refuses the host is not retried hundreds of times a second
KEEP_ALIVE_S = 10  # a broker counts as gone after twice this long; a shorter stall loses no queued messages
OPEN_TIMEOUT_S = 5.0
BATCH_DELAY_MS = 1  # the batching delay for messages from many senders
RECORDING_BATCH_DELAY_MS = 20  # the batching delay for messages that are only recorded
POLL_INTERVAL_MS = 1000  # how often to check how long the broker has been silent

MessageHandler = Callable[[str, bytes], None]
_client_numbers = itertools.count(1)


class BrokerConnection(Protocol):
    """A connection for talking to boards through the broker."""

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool: ...

    def close(self) -> None: ...


# takes (topic, qos) subscriptions and a handler
Connector = Callable[[Sequence[tuple[str, int]], MessageHandler], BrokerConnection]


def broker_connector(client: str, host: str, port: int, timeout_s: float = 5.0) -> Connector:
    """Returns a function that connects to one broker, and raises RigError if that does not answer in time."""
    return multi_broker_connector(client, [(host, port)], timeout_s)


def multi_broker_connector(client: str, addresses: Sequence[tuple[str, int]], timeout_s: float = 5.0) -> Connector:
    """Like `broker_connector`, for several brokers at once: a connection publishes to all and receives from all."""
    return lambda subscriptions, handler: connect_to_brokers(client, addresses, subscriptions, handler, timeout_s)


def connect_to_brokers(
    client: str,
    addresses: Sequence[tuple[str, int]],
    subscriptions: Sequence[tuple[str, int]],
    handler: MessageHandler,
    timeout_s: float = 5.0,
    batch_delay_ms: int = 0,
) -> MqttConnection | MultiBrokerConnection:
    """Connects to each broker, and raises RigError if none answers. batch_delay_ms: see MqttConnection."""
    connection: MqttConnection | MultiBrokerConnection
    if len(addresses) == 1:
        connection = MqttConnection(client, *addresses[0], subscriptions, handler, batch_delay_ms)
    else:
        connection = MultiBrokerConnection(client, addresses, subscriptions, handler, batch_delay_ms)
    connection.start(timeout_s)
    return connection


class MultiBrokerConnection:
    """Makes connections to several brokers look like one. Calls to the handler are serialised."""

    def __init__(
        self,
        client: str,
        addresses: Sequence[tuple[str, int]],
        subscriptions: Sequence[tuple[str, int]],
        handler: MessageHandler,
        batch_delay_ms: int = 0,
    ) -> None:
        lock = threading.Lock()

        def handle_with_lock(topic: str, payload: bytes) -> None:
            with lock:
                handler(topic, payload)

        self._connections = [
            MqttConnection(client, *address, subscriptions, handle_with_lock, batch_delay_ms) for address in addresses
        ]

    def start(self, within_s: float = 5.0) -> None:
        """Connects to all brokers that are up. Raises RigError if none answers in time."""
        errors: list[RigError] = []
        for connection in self._connections:
            try:
                connection.start(within_s, keep=True)
            except RigError as error:
                errors.append(error)
        if len(errors) == len(self._connections):
            self.close()
            raise errors[0]

    @property
    def is_ready(self) -> bool:
        return any(connection.is_ready for connection in self._connections)

    def are_all_ready(self) -> bool:
        return all(connection.is_ready for connection in self._connections)

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool:
        """Publishes the message to every connected broker. Returns False if there is none."""
        accepted = [connection.publish(topic, payload, qos) for connection in self._connections]
        return any(accepted)

    def close(self) -> None:
        for connection in self._connections:
            connection.close()


@dataclass(eq=False)
class MqttConnection:
    """Calls `handler(topic, payload)` in the connection's thread for each message received.

    client: the connection's purpose. The client id adds the process id and a counter, because a broker closes the older
        of two connections with the same id, and the two would displace each other for ever.
    batch_delay_ms: how long to let messages accumulate after a batch. At thousands per second, handling them one by one
        costs twice as much.
    speaks_mqtt5: otherwise 3.1.1. retry_s: the time between attempts to connect.
    """

    client: str
    host: str
    port: int
    subscriptions: Sequence[tuple[str, int]]
    handler: MessageHandler
    batch_delay_ms: int = 0
    speaks_mqtt5: bool = False
    retry_s: float = RETRY_S

    def __post_init__(self) -> None:
        self.client_id = f"{self.client}-{os.getpid()}-{next(_client_numbers)}"
        self.subscribed = threading.Event()
        self.closed = threading.Event()
        self._was_refused = False
        self._session: _PahoSession | None = None
        self._thread = threading.Thread(target=self._connection_loop, name=f"mqtt {self.client}", daemon=True)

    def start(self, within_s: float = 5.0, *, keep: bool = False) -> None:
        """Connects and subscribes, or raises RigError on timeout. keep: keep trying in the background even then."""
        self._session = _PahoSession(self)
        self._thread.start()
        if not self.subscribed.wait(within_s):
            was_refused = self._was_refused
            if not keep:
                self.close()
            if was_refused:
                raise RigError(
                    f"the MQTT broker at {self.host}:{self.port} refuses this host, or its subscriptions; are its"
                    " password and the broker's access list from the same set-up?"
                )
            raise RigError(f"no MQTT broker answers at {self.host}:{self.port}; is it running, and is the port right?")

    @property
    def is_ready(self) -> bool:
        """Connected and subscribed."""
        return self.subscribed.is_set()

    def wait_until_ready(self, timeout_s: float) -> bool:
        return self.subscribed.wait(timeout_s)

    def publish(self, topic: str, payload: bytes, qos: int = 1, *, retain: bool = False) -> bool:
        """Queues a message for sending. Returns False, and sends nothing, if there is no connection.

        Messages in flight when the connection ends are lost, at either QoS. A caller that needs an answer must retry.
        """
        session = self._session
        return session is not None and self.subscribed.is_set() and session.publish(topic, payload, qos, retain)

    def close(self) -> None:
        self.closed.set()
        if self._session is not None:
            self._session.wake_thread()
        if self._thread.is_alive() and self._thread is not threading.current_thread():
            self._thread.join(OPEN_TIMEOUT_S)

    def _connection_loop(self) -> None:
        while self._session is not None:
            session = self._session
            try:
                for messages in session.receive_batches():
                    for topic, payload in messages:
                        self.handler(topic, payload)
            finally:  # an exception from the handler ends the connection, and the thread reports it
                self.subscribed.clear()
                session.disconnect()
            self._was_refused = session.was_refused
            is_closed = self.closed.wait(REFUSED_RETRY_S if session.was_refused else self.retry_s)
            self._session = None if is_closed else _PahoSession(self)


class _PahoSession:
    """A single connection. Each gets a new paho client, because a reused one would resend messages in flight.

    Only `publish` and `wake_thread` may be called by other threads.
    """

    def __init__(self, connection: MqttConnection) -> None:
        from paho.mqtt import client as paho

        self.was_refused = False  # the broker is up, but rejected the login or a subscription
        self._connection = connection
        self._messages: list[tuple[str, bytes]] = []
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._wake_writer.setblocking(False)
        credentials = broker_keys.find_credentials(connection.host, connection.port)
        self._socket_wrapper = PahoSocketWrapper(credentials)
        client = self._client = paho.Client(
            paho.CallbackAPIVersion.VERSION2,
            client_id=connection.client_id,
            protocol=paho.MQTTv5 if connection.speaks_mqtt5 else paho.MQTTv311,
            reconnect_on_failure=False,
        )
        client.tls_set_context(self._socket_wrapper)  # type: ignore[arg-type]
        if credentials is not None:
            client.username_pw_set(credentials.user, credentials.password)
        client.connect_timeout = OPEN_TIMEOUT_S
        client.max_inflight_messages_set(0)  # unlimited
        client.on_connect = self._on_connect
        client.on_subscribe = self._on_subscribe
        client.on_message = self._on_message
        client.on_socket_register_write = lambda *_arguments: None  # otherwise publishers would write to the socket too
        client.connect_async(connection.host, connection.port, KEEP_ALIVE_S)

    def _on_connect(self, _client: Any, _data: Any, _flags: Any, reason: Any, _properties: Any) -> None:
        if reason.is_failure:
            self.was_refused = True
        elif self._connection.subscriptions:
            self._client.subscribe(list(self._connection.subscriptions))
        else:
            self._connection.subscribed.set()

    def _on_subscribe(self, _client: Any, _data: Any, _number: int, reasons: Any, _properties: Any) -> None:
        if any(reason.is_failure for reason in reasons):
            self.was_refused = True
        else:
            self._connection.subscribed.set()

    def _on_message(self, _client: Any, _data: Any, message: Any) -> None:
        self._messages.append((message.topic, message.payload))

    def receive_batches(self) -> Iterator[list[tuple[str, bytes]]]:
        """Connects as soon as the broker is up, then yields batches of the messages that have arrived.

        A batch is acknowledged before it is yielded, so that the broker can send more meanwhile. If this process dies,
        those messages are lost either way, because the broker keeps nothing for a disconnected client.
        """
        if not self._connect_with_retries():
            return
        client, stream = self._client, self._socket_wrapper.latest_socket
        batch_poller, io_poller = select.poll(), select.poll()
        batch_poller.register(self._wake_reader, select.POLLIN)
        io_poller.register(self._wake_reader, select.POLLIN)
        while True:
            client.loop_write()
            has_unsent_data = stream.flush()
            if self._messages:
                messages, self._messages = self._messages, []
                yield messages
                batch_poller.poll(self._connection.batch_delay_ms)  # ends early if there is something to send
                continue
            if client.socket() is None or self.was_refused or self._connection.closed.is_set():
                return
            io_poller.register(stream, select.POLLIN | (select.POLLOUT if has_unsent_data else 0))
            ready_files = dict(io_poller.poll(POLL_INTERVAL_MS))
            if self._wake_reader.fileno() in ready_files:
                self._wake_reader.recv(READ_BYTES)
            if stream.fileno() in ready_files:
                stream.fill_buffer()
            while stream.has_unread_data and client.loop_read() == 0:
                pass
            client.loop_misc()

    def _connect_with_retries(self) -> bool:
        while not self._connection.closed.is_set():
            with contextlib.suppress(OSError):  # refused: the broker is down, which is normal under faults
                self._client.reconnect()
                return True
            self._connection.closed.wait(self._connection.retry_s)
        return False

    def publish(self, topic: str, payload: bytes, qos: int, retain: bool) -> bool:
        sent = self._client.publish(topic, payload, qos, retain).rc == 0
        self.wake_thread()
        return sent

    def wake_thread(self) -> None:
        with contextlib.suppress(OSError):  # the socket is full or closed
            self._wake_writer.send(b"\0")

    def disconnect(self) -> None:
        """Disconnects. Unsent data is dropped if the broker is not reading."""
        self._client.disconnect()
        self._client.loop_write()
        self._wake_reader.close()
        self._wake_writer.close()
