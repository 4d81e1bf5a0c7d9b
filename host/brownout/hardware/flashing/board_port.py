"""Finds a board's serial port again after a reset, and says why a port has failed.

    tracker = PortTracker("/dev/ttyACM0")    # before the reset
    tracker.wait_for_port(10.0)  ->  "/dev/ttyACM1"

A chip with its own USB port leaves the bus when it restarts. It may return under another name, and another board may
get its old one. Must not open a port.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

import serial

from ...on_gateway.serial_agent import GatewayPort, follow_links
from ...util.serial_path import SerialPath, control_line_states
from ..transport.cable import PORT_ERRORS

POLL_INTERVAL_S = 0.05
HANG_UP_S = 0.05  # by then, the kernel has hung up a port whose device has gone
PROCESSES_FOLDER = Path("/proc")
GONE_ADVICE = "check its cable and its supply"


class PortGoneError(serial.SerialException):
    """The device of an open port has left."""

    def __init__(self) -> None:
        super().__init__(f"its port is gone; {GONE_ADVICE}")


class PortSharedError(serial.SerialException):
    """Another program takes bytes from the port. reader: its name, if that is known."""

    def __init__(self, reader: str = "") -> None:
        finding = f"{reader} has its port open too" if reader else "another program may have its port open"
        super().__init__(f"{finding}, such as a serial monitor; close that program")


def classify_port_failure(port: serial.Serial, path: str) -> PortGoneError | PortSharedError:
    """Says why a read has failed. pyserial's error is the same if the device has gone and if the bytes were taken."""
    time.sleep(HANG_UP_S)
    try:
        _ = port.in_waiting  # a port that was hung up refuses this
    except PORT_ERRORS:
        return PortGoneError()
    return PortSharedError(find_other_reader(path)) if Path(path).exists() else PortGoneError()


def find_other_reader(path: str) -> str:
    """Names another process that has this port open. Returns "" if this user can see none."""
    device = follow_links(path)
    for process in PROCESSES_FOLDER.glob("[0-9]*"):
        open_files = _list_open_files(process)
        # Whoever provides a pseudo-terminal, such as a tunnel or a virtual board, keeps it open without reading it.
        is_provider = device.startswith("/dev/pts/") and any(name.endswith("/ptmx") for name in open_files)
        if device in open_files and not is_provider and int(process.name) != os.getpid():
            with suppress(OSError):
                name = (process / "comm").read_text(encoding="utf-8", errors="replace").strip()
                return f"{name} (process {process.name})"
    return ""


def _list_open_files(process: Path) -> set[str]:
    names = set()
    with suppress(OSError):
        for link in (process / "fd").iterdir():
            with suppress(OSError):
                names.add(str(link.readlink()))
    return names


def find_port_by_serial_number(serial_number: str) -> str:
    """Returns "" if no USB serial port has this serial number."""
    for name, (description, _usb_socket) in sorted(GatewayPort("").list_usb_terminals().items()):
        if description[2].lower() == serial_number.lower():
            return str(Path(GatewayPort.device_folder, name))
    return ""


class PortTracker:
    """Remembers the USB socket and the serial number of the device that is at this path now."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._port = GatewayPort(path)
        self._description, self._port.usb_socket = self._port.identify(path)
        self._port.identity = self._port.choose_identity() if self._description else None

    def find_port(self) -> str:
        """The device's port, or "" while it has none. A port that is not on USB has only its name."""
        if "://" in self._path or (Path(self._path).exists() and not self._port.is_path_taken()):
            return self._path
        if self._port.identity is None:
            return ""
        terminals = sorted(self._port.list_usb_terminals().items())
        names = [name for name, terminal in terminals if self._is_same_device(*terminal)]
        if not names:
            return ""
        new_path = str(Path(self._port.device_folder, names[0]))
        return SerialPath.with_control_lines(new_path, *control_line_states(self._path))

    def _is_same_device(self, description: tuple[str, ...], usb_socket: str) -> bool:
        if description == self._description:
            return usb_socket == self._port.usb_socket or self._port.identity == (description, None)
        # A boot loader and its firmware may describe themselves differently. The other ports of an adapter that has
        # several differ only in their last part, the interface.
        return usb_socket == self._port.usb_socket and description[:-1] != self._description[:-1]

    def wait_for_port(self, timeout_s: float) -> str:
        """Returns "" if the device has no port by then."""
        deadline_s = time.monotonic() + timeout_s
        while not (path := self.find_port()) and time.monotonic() < deadline_s:
            time.sleep(POLL_INTERVAL_S)  # there is no notification when a port appears
        return path
