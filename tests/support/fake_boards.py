"""Stand-ins for boards with other people's firmware: threads at pseudo-terminals, which may publish by MQTT.

Each has a file for its relay, and a port that stays while the relay is open, as that of a USB adapter does.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import select
import socket
import termios
import threading
import time
import tty
from collections.abc import Callable, Iterator
from pathlib import Path

from brownout.on_gateway import mqtt_packets

PING_TIMEOUT_S = 3.0

TICK_S = 0.2
FakeFirmware = Callable[["FakeSerialBoard"], Iterator[None]]  # yields once a tick
RELAY_RIG_SECTION = """
[power.relay]
driver = "command"
device = "{folder}"
on = ["sh", "-c", "echo 1 >{{device}}/relay{{outlet}}"]
off = ["sh", "-c", "echo 0 >{{device}}/relay{{outlet}}"]
state = ["cat", "{{device}}/relay{{outlet}}"]
"""


class FakeSerialBoard:
    """is_welded: its relay says that it is open, and feeds it all the same."""

    def __init__(self, folder: Path, number: int, firmware: FakeFirmware, broker_port: int = 0) -> None:
        self.stored_value = 0  # over a restart
        self.publish_count = 0
        self.is_welded = False
        self.relay_file, self.port = folder / f"relay{number}", folder / "ports" / f"tty{number}"
        self._firmware, self._broker_port = firmware, broker_port
        self._connection: socket.socket | None = None
        self._restart_requested, self._closed = threading.Event(), threading.Event()
        self._master_fd, self._slave_fd = os.openpty()
        tty.setraw(self._slave_fd)
        os.set_blocking(self._master_fd, False)
        self.port.parent.mkdir(exist_ok=True)
        self.port.symlink_to(os.ttyname(self._slave_fd))
        self.relay_file.write_text("1\n")
        self._heard_s = 0.0  # when the broker last answered
        self._thread = threading.Thread(target=self._run_firmware)
        self._thread.start()

    def print_line(self, text: str) -> None:
        self.print_bytes(text.encode() + b"\r\n")

    def print_bytes(self, data: bytes) -> None:
        with contextlib.suppress(BlockingIOError):
            os.write(self._master_fd, data)

    @property
    def host_speed(self) -> int:
        """The speed that the host has set for the port, as a constant of termios."""
        return termios.tcgetattr(self._slave_fd)[4]

    def publish(self, client_id: str, topic: str) -> None:
        """Connects first if need be; a broker that is away is tried again at the next call."""
        try:
            if self._connection is None:
                self._connection = socket.create_connection(("127.0.0.1", self._broker_port), 1)
                self._connection.sendall(mqtt_packets.build_connect(client_id))
                self._heard_s = time.monotonic()
            if select.select([self._connection], [], [], 0)[0] and self._connection.recv(4096):
                self._heard_s = time.monotonic()
            if time.monotonic() - self._heard_s > PING_TIMEOUT_S:
                raise TimeoutError
            self._connection.sendall(mqtt_packets.build_publish(topic.encode(), b"21") + mqtt_packets.PING_PACKET)
            self.publish_count += 1
        except OSError:
            self._disconnect_broker()

    def read_input(self) -> bytes:
        """What the host has written to the console."""
        try:
            return os.read(self._master_fd, 4096)
        except BlockingIOError:
            return b""

    def restart(self) -> None:
        self._restart_requested.set()

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        self._disconnect_broker()
        os.close(self._master_fd)
        os.close(self._slave_fd)

    def _disconnect_broker(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def _run_firmware(self) -> None:
        current_boot = self._firmware(self)
        while not self._closed.wait(TICK_S):
            if self._restart_requested.is_set() or (self.relay_file.read_text().strip() == "0" and not self.is_welded):
                self._restart_requested.clear()
                self._disconnect_broker()
                current_boot = self._firmware(self)
            else:
                next(current_boot)


def arduino_firmware(board: FakeSerialBoard) -> Iterator[None]:
    board.print_line(f"loaded offset={board.stored_value}")
    for tick in itertools.count():
        board.print_line("sensor 2 failed")
        if tick % 2:
            board.print_line(f"measured {20 + tick % 3} degrees")
        if tick % 3 == 2:
            board.stored_value += 1
            board.print_line(f"stored offset={board.stored_value}")
        yield


def esp_idf_firmware(board: FakeSerialBoard) -> Iterator[None]:
    board.print_line("rst:0x1 (POWERON_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)")
    board.print_line("I (310) app: device plant-7c9e")
    for tick in itertools.count():
        if tick % 2:
            board.print_line(f"I ({tick * 200}) soil: {tick % 7}.5 percent")
            board.publish("plant-7c9e", "plant/7c9e/degrees")
        yield


def make_publishing_firmware(client_id: str, topic: str) -> FakeFirmware:
    """Prints nothing."""

    def firmware(board: FakeSerialBoard) -> Iterator[None]:
        for tick in itertools.count():
            if tick % 2:
                board.publish(client_id, topic)
            yield

    return firmware
