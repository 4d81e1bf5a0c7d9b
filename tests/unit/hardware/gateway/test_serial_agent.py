"""The program that carries serial ports: what a network port makes of a server's bytes, whatever they are."""

from __future__ import annotations

import fcntl
import os
import select
import termios
from pathlib import Path
from types import SimpleNamespace

import pytest
from brownout.on_gateway import serial_agent
from brownout.on_gateway.serial_agent import (
    COM_PORT,
    DO,
    IAC,
    PORT_OPENED,
    SB,
    SE,
    TCGETS2,
    TERMIOS2,
    WILL,
    GatewayPort,
    NetworkPort,
    reset_board,
)
from hypothesis import given
from hypothesis import strategies as st


class OfflineNetworkPort(NetworkPort):
    """Without a connection: what it would send stays in `pending`."""

    def flush(self) -> None:
        pass


def make_offline_port() -> OfflineNetworkPort:
    port = OfflineNetworkPort("rfc2217://127.0.0.1:4000")
    port.descriptor = -1  # as if it were connected
    return port


def split_into_chunks(data: bytes, cut_points: list[int]) -> list[bytes]:
    edges = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cut_points)})
    return [data[start:end] for start, end in zip(edges, edges[1:], strict=False)]


@given(st.binary(max_size=200), st.lists(st.integers(0, 1000), max_size=8))
def test_board_bytes_survive_any_chunking(payload: bytes, cut_points: list[int]) -> None:
    escaped = payload.replace(b"\xff", b"\xff\xff")
    telnet_commands = bytes((IAC, SB, COM_PORT, 107, 0x30, IAC, IAC, SE, IAC, IAC, IAC, SE, IAC, WILL, 3, IAC, 241))
    port = make_offline_port()
    assert (
        b"".join(
            port.strip_telnet_commands(chunk)
            for chunk in split_into_chunks(telnet_commands + escaped + telnet_commands, cut_points)
        )
        == payload
    )
    port.pending_bytes.clear()
    port.write(payload)
    assert bytes(port.pending_bytes) == escaped


@given(st.lists(st.binary(max_size=50), max_size=20))
def test_garbage_input_keeps_buffers_bounded(chunks: list[bytes]) -> None:
    """A server that asks the same for ever gets one answer, not as many as it has questions."""
    port = make_offline_port()
    for chunk in chunks:
        port.strip_telnet_commands(chunk * 20)
    assert len(port.pending_bytes) < 3 * 4 * 256 + 100
    assert len(port.partial_command or b"") <= 2


def test_port_opens_only_after_server_agrees() -> None:
    port = make_offline_port()
    port.strip_telnet_commands(bytes((IAC, DO, 0)))
    assert not port.is_negotiated
    port.strip_telnet_commands(bytes((IAC, DO, COM_PORT)))
    assert port.is_negotiated
    assert bytes((IAC, SB, COM_PORT, 1, 0, 1, 0xC2, 0, IAC, SE)) in bytes(port.pending_bytes), "115200 baud"


@pytest.mark.parametrize("path", ["rfc2217://", "rfc2217://host", "rfc2217://:4000", "rfc2217://h:0", "rfc2217://h:x"])
def test_invalid_rfc2217_url_is_rejected(path: str) -> None:
    with pytest.raises(SystemExit, match="is not rfc2217://HOST:PORT"):
        NetworkPort(path)


def test_opening_port_resets_all_terminal_settings() -> None:
    """A wire for flow control that nobody drives would hold a board's port up for ever."""
    board_fd, terminal_fd = os.openpty()
    before = termios.tcgetattr(terminal_fd)
    before[0] |= termios.IXON | termios.IXOFF | termios.INLCR | termios.PARMRK
    before[2] |= termios.CRTSCTS | termios.CSTOPB | termios.PARENB | termios.PARODD | termios.HUPCL
    termios.tcsetattr(terminal_fd, termios.TCSANOW, before)
    port = GatewayPort(os.ttyname(terminal_fd))
    assert port.poll() == PORT_OPENED
    try:
        flags = termios.tcgetattr(terminal_fd)
        assert flags[:2] + flags[3:6] == [0, 0, 0, termios.B115200, termios.B115200]
        assert flags[2] & ~termios.CBAUD == termios.CS8 | termios.CREAD | termios.CLOCAL
        os.write(board_fd, b"\x13\n\r\x03")
        port.write(b"\x13 goes on\n")
        assert select.select([port.descriptor], [], [], 10.0)[0]
        assert (port.read(), os.read(board_fd, 100)) == (b"\x13\n\r\x03", b"\x13 goes on\n")
    finally:
        port.close()
        os.close(board_fd)
        os.close(terminal_fd)


@pytest.mark.parametrize(
    ("usb_attributes", "has_reset_lines"),
    [
        ({"idVendor": "10c4", "idProduct": "ea60", "manufacturer": "Silicon Labs"}, True),
        ({"idVendor": "303a", "idProduct": "1001", "manufacturer": "Espressif"}, True),  # its USB-JTAG obeys RTS
        ({"idVendor": "303a", "idProduct": "4001", "manufacturer": "Espressif Systems"}, False),
        ({"idVendor": "2e8a", "idProduct": "0005", "manufacturer": "MicroPython"}, False),
        ({"idVendor": "f055", "idProduct": "9802", "manufacturer": "MicroPython"}, False),
        ({}, True),
    ],
)
def test_native_usb_chip_is_not_reset_by_lines(
    tmp_path: Path, usb_attributes: dict[str, str], has_reset_lines: bool
) -> None:
    board_fd, terminal_fd = os.openpty()

    class FakeSysfsPort(GatewayPort):
        """At the USB device of `usb_attributes`, as Linux shows it. The lines of a pseudo-terminal are none."""

        sysfs_tty_folder = str(tmp_path)

    interface = tmp_path / "usb" / "1-1" / "1-1:1.0"
    interface.mkdir(parents=True)
    for name, text in usb_attributes.items():
        (interface.parent / name).write_text(f"{text}\n")
    sysfs_entry = tmp_path / Path(os.ttyname(terminal_fd)).name
    sysfs_entry.mkdir()
    (sysfs_entry / "device").symlink_to(interface)
    port = FakeSysfsPort(os.ttyname(terminal_fd))
    assert port.poll() == PORT_OPENED
    assert (b"has no DTR and RTS" if has_reset_lines else b"has native USB") in reset_board(port)
    port.close()
    os.close(board_fd)
    os.close(terminal_fd)


def test_port_takes_any_baud_rate() -> None:
    master, slave = os.openpty()
    port = GatewayPort(os.ttyname(slave))
    try:
        assert port.poll() == PORT_OPENED
        port.set_baud_rate(74880)
        assert TERMIOS2.unpack(fcntl.ioctl(slave, TCGETS2, bytes(TERMIOS2.size)))[-2:] == (74880, 74880)
    finally:
        port.close()
        os.close(master)
        os.close(slave)


@pytest.mark.parametrize(
    ("serial", "new_socket", "is_found"), [("A1", "1-2", True), ("0001", "1-1", True), ("0001", "1-2", False)]
)
@pytest.mark.parametrize("is_name_taken", [False, True])
def test_renamed_port_is_found_by_its_usb_identity(
    is_name_taken: bool, serial: str, new_socket: str, is_found: bool, tmp_path: Path
) -> None:
    class FakeSysfsPort(GatewayPort):
        sysfs_tty_folder, device_folder, udev_wait_s = str(tmp_path / "tty"), str(tmp_path), 0.0

    def plug_in(name: str, usb_socket: str, serial: str = serial) -> None:
        device = tmp_path / "usb" / usb_socket / f"{usb_socket}:1.0" / name
        device.mkdir(parents=True)
        for attribute, text in {"idVendor": "10c4", "idProduct": "ea60", "serial": serial}.items():
            (device.parent.parent / attribute).write_text(f"{text}\n")
        (tmp_path / "tty" / name).mkdir(parents=True, exist_ok=True)
        (tmp_path / "tty" / name / "device").symlink_to(device)
        (tmp_path / name).touch()

    plug_in("ttyUSB0", "1-1")
    port = FakeSysfsPort(str(tmp_path / "ttyUSB0"))
    port.identity = port.choose_identity()
    (tmp_path / "ttyUSB0").unlink()
    (tmp_path / "tty" / "ttyUSB0" / "device").unlink()
    plug_in("ttyUSB1", new_socket)
    if is_name_taken:
        plug_in("ttyUSB0", "1-3", "0001")
    board_fd, terminal_fd = os.openpty()
    (tmp_path / "ttyUSB1").unlink()
    (tmp_path / "ttyUSB1").symlink_to(os.ttyname(terminal_fd))
    assert (port.poll() == PORT_OPENED) == is_found
    port.close()
    os.close(board_fd)
    os.close(terminal_fd)


def test_search_for_a_missing_port_reads_each_device_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read_folders = []
    monkeypatch.setattr(serial_agent, "read_usb_identity", lambda folder: read_folders.append(folder) or ((), folder))
    for number in range(4):
        (tmp_path / f"ttyUSB{number}" / "device").mkdir(parents=True)
    port = GatewayPort(str(tmp_path / "missing"))
    port.sysfs_tty_folder, port.udev_wait_s, port.identity = str(tmp_path), 0.0, (("10c4",), "1-1")
    assert [port.poll() for _ in range(10)] == [None] * 10
    assert len(read_folders) == 4


@pytest.mark.parametrize(("poll_s", "pause_s"), [(0.0001, 0.04), (0.003, 0.1), (0.5, 0.3)])
def test_slow_poll_leaves_time_for_the_boards(poll_s: float, pause_s: float, monkeypatch: pytest.MonkeyPatch) -> None:
    multiplexer, pauses_s = serial_agent.PortMultiplexer([]), []
    clock = SimpleNamespace(now_s=0.0, monotonic=lambda: clock.now_s, process_time=lambda: clock.now_s)

    def wait_for_bytes(_readers: object, _writers: object, _others: object, timeout_s: float) -> tuple[list, ...]:
        pauses_s.append(timeout_s)
        multiplexer.has_ended = True
        return [], [], []

    monkeypatch.setattr(multiplexer, "poll_ports", lambda: setattr(clock, "now_s", clock.now_s + poll_s))
    monkeypatch.setattr(serial_agent, "time", clock)
    monkeypatch.setattr(serial_agent, "select", SimpleNamespace(select=wait_for_bytes))
    monkeypatch.setattr(serial_agent, "os", SimpleNamespace(set_blocking=lambda *_arguments: None))
    multiplexer.run()
    assert pauses_s == [pytest.approx(pause_s)]
