"""Makes a TCP port that only a gateway can reach appear on this machine's loopback, as `ssh -L` does."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from ...errors import RigError

if TYPE_CHECKING:
    from .connection import SshGateway

CHUNK_BYTES = 65536


class ForwardedPort:
    """address: where to connect on this machine. target: (host, port), as the gateway reaches it."""

    def __init__(self, gateway: SshGateway, target: tuple[str, int]) -> None:
        self._gateway, self._target = gateway, target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address: tuple[str, int] = self._listener.getsockname()
        threading.Thread(target=self._accept_clients, name=f"forwarding {target}", daemon=True).start()

    def _accept_clients(self) -> None:
        with suppress(OSError), self._listener:
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve_client, args=(client,), daemon=True).start()

    def _serve_client(self, client: socket.socket) -> None:
        """A target that cannot be reached shows as a connection that closes at once."""
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with client, suppress(RigError), closing(self._gateway.open_tcp_channel(*self._target)) as channel:
            sender = threading.Thread(target=_copy, args=(client.recv, channel.sendall, channel.close), daemon=True)
            sender.start()
            _copy(channel.recv, client.sendall, lambda: client.shutdown(socket.SHUT_RDWR))
            sender.join()

    def close(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)


def _copy(receive: Callable[[int], bytes], send: Callable[[bytes], object], end: Callable[[], object]) -> None:
    with suppress(OSError, EOFError):
        while data := receive(CHUNK_BYTES):
            send(data)
    with suppress(OSError, EOFError):
        end()
