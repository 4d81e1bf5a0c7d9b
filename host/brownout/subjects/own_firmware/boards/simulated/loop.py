"""An event loop for asyncio that runs on the simulator's engine, with connections in memory."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count
from typing import Any, cast

from .....labs.components.broker import HOST
from .....labs.simulated.engine import SimEngine
from .....on_gateway.devices.port import ACCEPTS, REFUSES

ORIGIN_US = 1_000_000_000  # the loop's clock begins here, since the stand-ins take a time of 0 for "never"
EPOCH_S = 1_767_225_600  # the date at that clock's zero, 2026-01-01, as Unix time
FIRST_SYN_TIMEOUT_S = 1.0  # it doubles with each repeat


class MemoryTransport(asyncio.Transport):
    """One end of a connection. It is also its own socket, for code that sets options on that.

    draw_latency_s: how long the next thing that it sends is under way. Nothing overtakes.
    """

    peer: MemoryTransport

    def __init__(self, loop: SimulatedLoop, draw_latency_s: Callable[[], float]) -> None:
        super().__init__()
        self._loop, self._draw_latency_s = loop, draw_latency_s
        self._protocol: asyncio.Protocol | None = None
        self._arrived: deque[bytes | OSError | None] = deque()  # data, then a reset or (None) the orderly end
        self._last_due_s = 0.0
        self._is_paused = self._is_closing = False
        self.unread_bytes = 0

    def attach(self, protocol: asyncio.Protocol) -> None:
        self._protocol = protocol
        protocol.connection_made(self)
        self._loop.call_soon(self._deliver)

    def _send(self, item: bytes | OSError | None) -> None:
        self._last_due_s = max(self._last_due_s, self._loop.time() + self._draw_latency_s())
        self._loop.call_at(self._last_due_s, self.peer._receive, item)

    def _receive(self, item: bytes | OSError | None) -> None:
        if not self._is_closing:
            self._arrived.append(item)
            self.unread_bytes += len(item) if isinstance(item, bytes) else 0
            self._deliver()

    def _deliver(self) -> None:
        while self._arrived and self._protocol is not None and not (self._is_paused or self._is_closing):
            item = self._arrived.popleft()
            if isinstance(item, bytes):
                self.unread_bytes -= len(item)
                self._protocol.data_received(item)
            else:
                self._is_closing = True
                self._protocol.connection_lost(item)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if data and not self._is_closing:
            self._send(bytes(data))

    def _end(self, error: OSError | None) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._send(error)
            if self._protocol is not None:
                self._loop.call_soon(self._protocol.connection_lost, None)

    def close(self) -> None:
        self._end(None)

    def abort(self) -> None:
        self._end(ConnectionResetError())

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        if self._is_paused:
            self._is_paused = False
            self._loop.call_soon(self._deliver)
            if self.peer._protocol is not None:
                self._loop.call_soon(self.peer._protocol.resume_writing)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Does nothing: a writer that must not run ahead looks at its peer's `unread_bytes`."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self if name == "socket" else default

    def setsockopt(self, *_option: object) -> None:
        """Does nothing: no write is held back, and `abort` always resets."""

    def getpeername(self) -> tuple[str, int]:
        return HOST, 0


class MemoryPort:
    """A port of the running loop, with the interface of on_gateway's SwitchablePort."""

    def __init__(
        self,
        _hosts: Sequence[str],
        _number: int,
        on_connection: Callable[[Any], None],
        on_unaccepted: Callable[[str], None] = lambda _address: None,
    ) -> None:
        loop = cast("SimulatedLoop", asyncio.get_running_loop())
        self.number = next(loop.port_numbers)
        loop.ports[self.number] = self
        self.on_connection, self.on_unaccepted = on_connection, on_unaccepted
        self.mode = ACCEPTS

    @classmethod
    def serve(cls, create_protocol: Callable[[], asyncio.Protocol]) -> MemoryPort:
        return cls((), 0, lambda transport: transport.attach(create_protocol()))

    def set_mode(self, mode: str) -> None:
        self.mode = mode

    async def probe(self) -> str:
        return self.mode

    def close(self) -> None:
        self.mode = REFUSES


class SimulatedLoop(asyncio.BaseEventLoop):
    """It has no `run`: the engine makes its calls. Between `open` and `close` it is the thread's running loop."""

    def __init__(self, engine: SimEngine) -> None:
        super().__init__()
        self.set_debug(False)
        self.engine = engine
        self.ports: dict[int, MemoryPort] = {}
        self.port_numbers = count(1)
        self._outer_loop: asyncio.AbstractEventLoop | None = None

    def open(self) -> None:
        self._outer_loop = asyncio._get_running_loop()
        asyncio._set_running_loop(self)

    def close(self) -> None:
        if asyncio._get_running_loop() is self:
            asyncio._set_running_loop(self._outer_loop)
        for task in asyncio.all_tasks(self):
            cast("Any", task.get_coro()).close()
        super().close()

    def time(self) -> float:
        return (self.engine.now_ns + 1000 * ORIGIN_US) / 1e9

    def call_soon(self, callback: Callable[..., object], *arguments: Any, context: Any = None) -> asyncio.TimerHandle:  # type: ignore[override]
        return self.call_at(0, callback, *arguments, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *arguments: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, arguments, self, context)
        # One nanosecond more keeps rounding from making the call before its time.
        self.engine.call_at(math.ceil(when * 1e9) + 1 - 1000 * ORIGIN_US, self._make_call, handle, callback, arguments)
        return handle

    def _make_call(self, handle: asyncio.Handle, callback: Callable[..., object], arguments: tuple[Any, ...]) -> None:
        if not (handle.cancelled() or self.is_closed()):
            callback(*arguments)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """An error in a task of the lab ends the run, as one in any other call of the engine does."""
        if "exception" in context and not self.is_closed():
            self.call_soon(_raise, context["exception"])

    def create_pair(self, draw_latency_s: Callable[[], float] = lambda: 0.0) -> tuple[MemoryTransport, MemoryTransport]:
        near, far = MemoryTransport(self, draw_latency_s), MemoryTransport(self, draw_latency_s)
        near.peer, far.peer = far, near
        return near, far

    def dial(
        self, port_number: int, protocol: asyncio.Protocol, draw_latency_s: Callable[[], float]
    ) -> MemoryTransport:
        """Tries to connect until the port answers, or the returned end is closed. A refusal is a lost connection."""
        port, (near, far) = self.ports[port_number], self.create_pair(draw_latency_s)

        def send_syn(timeout_s: float) -> None:
            if near.is_closing():
                return
            if port.mode == ACCEPTS:
                port.on_connection(far)
                near.attach(protocol)
                return
            if timeout_s == FIRST_SYN_TIMEOUT_S:
                port.on_unaccepted(HOST)
            if port.mode == REFUSES:
                protocol.connection_lost(ConnectionRefusedError())
            else:
                self.call_later(timeout_s, send_syn, 2 * timeout_s)

        self.call_later(2 * draw_latency_s(), partial(send_syn, FIRST_SYN_TIMEOUT_S))
        return near

    async def create_connection(self, create_protocol: Callable[[], Any], _host: str, port: int) -> None:  # type: ignore[override]
        if self.ports[port].mode != ACCEPTS:
            raise ConnectionRefusedError
        near, far = self.create_pair()
        self.ports[port].on_connection(far)
        near.attach(create_protocol())

    async def connect_accepted_socket(self, create_protocol: Callable[[], Any], transport: Any, ssl: None) -> None:  # type: ignore[override]
        transport.attach(create_protocol())


def _raise(error: BaseException) -> None:
    raise error
