"""A TCP port that accepts connections, refuses them, or does not answer at all. It stays bound throughout."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress

from .socket_filters import SynCounter, can_count_syns

ACCEPTS, REFUSES, SILENT = "accepts", "refuses", "silent"
BACKLOG = 128
OWN_ADDRESS = "127.0.0.2"  # the source of the port's own connections, which are no board's attempts
PROBE_TIMEOUT_S = 0.2


def _bind(host: str, number: int) -> socket.socket:
    server = socket.socket()
    try:
        server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        server.setblocking(False)
        server.bind((host, number))
    except OSError:
        server.close()
        raise
    return server


class SwitchablePort:
    """number: 0 for a free one. on_unaccepted(address): an attempt while the port is closed, if those can be seen."""

    def __init__(
        self,
        hosts: Sequence[str],
        number: int,
        on_connection: Callable[[socket.socket], None],
        on_unaccepted: Callable[[str], None],
    ) -> None:
        # A socket that stops listening keeps its port only if it was bound to it by number.
        with _bind(hosts[0], number) as placeholder:
            self.number: int = placeholder.getsockname()[1]
            self._servers = [_bind(host, self.number) for host in hosts]
        self._on_connection, self._on_unaccepted = on_connection, on_unaccepted
        self._loop = asyncio.get_running_loop()
        self._queue_fillers: list[socket.socket] = []
        self._syn_counter: SynCounter | None = None
        self._mode = REFUSES
        self.set_mode(ACCEPTS)

    def set_mode(self, mode: str) -> None:
        if mode == self._mode:
            return
        self._stop_listening()
        self._mode = mode
        if mode != ACCEPTS and can_count_syns():
            self._syn_counter = SynCounter(self.number, self._count_attempt)
        for server in self._servers:
            if mode == ACCEPTS:
                server.listen(BACKLOG)
                self._loop.add_reader(server, self._accept, server)
            elif mode == SILENT:  # the kernel ignores a SYN while the queue of unaccepted connections is full
                server.listen(0)
                self._queue_fillers.append(_bind(OWN_ADDRESS, 0))
                self._queue_fillers[-1].connect_ex(self._address_of(server))

    def _stop_listening(self) -> None:
        for server in self._servers if self._mode != REFUSES else ():
            self._loop.remove_reader(server)
            server.shutdown(socket.SHUT_RDWR)
        while self._queue_fillers:
            self._queue_fillers.pop().close()
        if self._syn_counter is not None:
            self._syn_counter.close()
            self._syn_counter = None

    def _address_of(self, server: socket.socket) -> tuple[str, int]:
        host = server.getsockname()[0]
        return "127.0.0.1" if host == "0.0.0.0" else host, self.number

    def _accept(self, server: socket.socket) -> None:
        with suppress(BlockingIOError, ConnectionAbortedError):
            connection, (address, _port) = server.accept()
            if address == OWN_ADDRESS:
                connection.close()
            else:
                self._on_connection(connection)

    def _count_attempt(self, address: str) -> None:
        if address != OWN_ADDRESS:
            self._on_unaccepted(address)

    async def probe(self) -> str:
        """Connects as a board would, and returns what the port did."""
        with _bind(OWN_ADDRESS, 0) as client:
            client.connect_ex(self._address_of(self._servers[0]))
            deadline_s = self._loop.time() + PROBE_TIMEOUT_S
            while True:
                if client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    return REFUSES
                with suppress(OSError):  # not connected yet
                    client.getpeername()
                    return ACCEPTS
                if self._loop.time() > deadline_s:
                    return SILENT
                await asyncio.sleep(PROBE_TIMEOUT_S / 4)

    def close(self) -> None:
        self._stop_listening()
        for server in self._servers:
            server.close()
