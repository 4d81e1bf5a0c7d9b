"""A board gives its password to its own bench's broker alone: real MicroPython against real TLS servers.

Each refusal is an ordinary failed connection: it names its cause and is tried again.
"""

from __future__ import annotations

import datetime
import queue
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from bench_certificates import reissue_certificate
from brownout.hardware.gateway import certificates
from mqtt_board import MQTT_CLIENT_PROGRAM, MqttBoardProcess
from mqtt_helpers import TIMEOUT_S

PASSWORD = "open sesame"
NOW = datetime.datetime.now(datetime.UTC)
DAY = datetime.timedelta(days=1)


class TlsServer:
    """Takes one connection after the other; `received` has what each one said once it was encrypted."""

    def __init__(self, keys_folder: Path) -> None:
        self.received: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self.use_certificate(keys_folder)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def use_certificate(self, keys_folder: Path) -> None:
        """From the next connection on, have the certificate of that folder."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(keys_folder / "server.pem", keys_folder / "server.key")
        self._context = context

    def _serve(self) -> None:
        while True:
            try:
                connection, _address = self._listener.accept()
            except OSError:
                return  # closed
            connection.settimeout(TIMEOUT_S)
            try:
                with self._context.wrap_socket(connection, server_side=True) as encrypted:
                    self.received.put(encrypted.recv(1000))
            except OSError:  # the board refused
                connection.close()
                self.received.put(b"")

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(TIMEOUT_S)


@pytest.fixture
def keys_folder(tmp_path: Path) -> Path:
    """What `brownout rig setup` makes."""
    folder = tmp_path / "keys"
    certificates.ensure_authority_certificate(folder)
    certificates.ensure_server_certificate(folder, ["127.0.0.1"])
    return folder


@pytest.fixture
def start_board_and_server(
    micropython: str, tmp_path: Path, keys_folder: Path
) -> Iterator[Callable[..., tuple[MqttBoardProcess, TlsServer]]]:
    """Starts a server with the certificate in a folder, and a board of this bench that is told to use it."""
    started: list[Any] = []

    def start(folder: Path, *, clock: str | None = None, **tls: str | None) -> tuple[MqttBoardProcess, TlsServer]:
        server = TlsServer(folder)
        started.append(server)
        trust = {"ca": str(keys_folder / "ca.der"), "server_name": "broker", **tls}
        options = {"host": "127.0.0.1", "port": server.port, "password": PASSWORD}
        tls_options = {name: value for name, value in trust.items() if value is not None}
        board = MqttBoardProcess(micropython, tmp_path, MQTT_CLIENT_PROGRAM, {"tls": tls_options, **options}, clock)
        started.insert(0, board)
        return board, server

    yield start
    for endpoint in started:
        endpoint.kill() if isinstance(endpoint, MqttBoardProcess) else endpoint.close()


def assert_server_rejected(board: MqttBoardProcess, server: TlsServer, cause: str) -> None:
    assert cause in board.wait_for_line("error")
    assert [server.received.get(timeout=TIMEOUT_S) for _ in range(2)] == [b"", b""]  # and it was tried again


@pytest.mark.rest
def test_foreign_ca_is_rejected_until_replaced(start_board_and_server, keys_folder, tmp_path):
    foreign_keys = tmp_path / "other"
    certificates.ensure_authority_certificate(foreign_keys)
    certificates.ensure_server_certificate(foreign_keys, ["127.0.0.1"])
    board, server = start_board_and_server(foreign_keys)
    assert_server_rejected(board, server, "not correctly signed by the trusted CA")
    open_files_before = board.count_open_files()
    for _ in range(5):
        assert server.received.get(timeout=TIMEOUT_S) == b""
    assert board.count_open_files() <= open_files_before + 1, "each refusal leaves a socket open"
    server.use_certificate(keys_folder)
    while not (connect_packet := server.received.get(timeout=TIMEOUT_S)):
        pass
    assert connect_packet.startswith(b"\x10") and PASSWORD.encode() in connect_packet


def test_wrong_server_name_is_rejected(start_board_and_server, keys_folder):
    board, server = start_board_and_server(keys_folder, server_name="other-bench")
    assert_server_rejected(board, server, "does not match with the expected CN")


def test_expired_certificate_is_rejected(start_board_and_server, keys_folder):
    board, server = start_board_and_server(reissue_certificate(keys_folder, "server", NOW - 9 * DAY, NOW - DAY))
    assert_server_rejected(board, server, "validity has expired")


def test_not_yet_valid_certificate_is_rejected(start_board_and_server, keys_folder):
    board, server = start_board_and_server(reissue_certificate(keys_folder, "server", NOW + DAY, NOW + 9 * DAY))
    assert_server_rejected(board, server, "validity starts in the future")


def test_board_without_ca_trusts_no_server(start_board_and_server, keys_folder):
    board, server = start_board_and_server(keys_folder, ca=None)
    assert_server_rejected(board, server, "names no ca")


def test_invalid_ca_file_is_reported(start_board_and_server, keys_folder, tmp_path):
    (tmp_path / "broken.der").write_bytes(b"no certificate")
    board, server = start_board_and_server(keys_folder, ca=str(tmp_path / "broken.der"))
    assert_server_rejected(board, server, "invalid cert")


@pytest.mark.needs("faketime")
@pytest.mark.parametrize("boot_time", ["1970-01-01 00:00:01", "2000-01-01 00:00:01", "2021-01-01 00:00:01"])
def test_board_with_unset_clock_connects(start_board_and_server, keys_folder, boot_time):
    _board, server = start_board_and_server(keys_folder, clock=boot_time)
    assert PASSWORD.encode() in server.received.get(timeout=TIMEOUT_S)


@pytest.mark.needs("faketime")
def test_bench_certificates_expire_when_clock_is_set(start_board_and_server, keys_folder):
    board, server = start_board_and_server(keys_folder, clock=f"{NOW.year + 11}-01-01 00:00:00")
    assert_server_rejected(board, server, "validity has expired")
