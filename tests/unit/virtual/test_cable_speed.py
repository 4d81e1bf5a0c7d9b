"""A virtual cable with a speed of its own takes as long as a wire of that speed, and loses only what power takes."""

from __future__ import annotations

import asyncio
import fcntl
import os
import sys
import termios
import time
from pathlib import Path

from brownout.labs.components.cable import ESP32_CONSOLE_BYTES, Cable, board_terminal

BYTES_PER_S = 20_000
BYTE_COUNT = 4000
EXPECTED_TRANSFER_S = BYTE_COUNT / BYTES_PER_S
DATA = bytes(range(0x20, 0x70)) * (BYTE_COUNT // 80)


async def _read_bytes(descriptor: int, count: int) -> bytes:
    os.set_blocking(descriptor, False)
    data = b""
    async with asyncio.timeout(20.0):
        while len(data) < count:
            try:
                data += os.read(descriptor, 65536)
            except BlockingIOError:
                await asyncio.sleep(0.001)
    return data


async def _time_both_directions(link: Path, bytes_per_s: int | None) -> tuple[float, float]:
    cable = Cable(link)
    cable.bytes_per_s = bytes_per_s
    cable.plug()
    master, slave = board_terminal()
    cable.attach(master, os.ttyname(slave), os.getpid())
    cable.listen()
    port = os.open(link, os.O_RDWR | os.O_NOCTTY)
    try:
        start_s = time.monotonic()
        os.write(port, DATA)
        assert await _read_bytes(slave, BYTE_COUNT) == DATA
        to_board_s = time.monotonic() - start_s
        os.write(slave, DATA)
        assert await _read_bytes(port, BYTE_COUNT) == DATA
        return to_board_s, time.monotonic() - start_s - to_board_s
    finally:
        cable.close()
        os.close(port)
        os.close(slave)


def test_paced_cable_limits_both_directions(tmp_path: Path) -> None:
    for elapsed_s in asyncio.run(_time_both_directions(tmp_path / "port", BYTES_PER_S)):
        # The last piece has arrived when its own time begins. A busy machine may take any time longer.
        assert elapsed_s >= 0.9 * EXPECTED_TRANSFER_S


def test_unpaced_cable_carries_everything(tmp_path: Path) -> None:
    asyncio.run(_time_both_directions(tmp_path / "port", None))


def _count_unread(terminal: int) -> int:
    return int.from_bytes(fcntl.ioctl(terminal, termios.FIONREAD, bytes(4)), sys.byteorder)


async def _write_to_busy_board(link: Path) -> tuple[bytes, int]:
    """What a board with an ESP32's console finds after the host has written DATA, and how much is lost."""
    cable = Cable(link)
    cable.console_bytes = ESP32_CONSOLE_BYTES
    cable.plug()
    master, slave = board_terminal()
    cable.attach(master, os.ttyname(slave), os.getpid())
    cable.listen()
    port = os.open(link, os.O_RDWR | os.O_NOCTTY)
    try:
        async with asyncio.timeout(20.0):
            for end in range(100, BYTE_COUNT + 1, 100):
                os.write(port, DATA[end - 100 : end])
                # The kernel hands bytes on a little later, and until then the cable cannot count them.
                while _count_unread(slave) + cable.overrun_bytes < end:
                    await asyncio.sleep(0.001)
        return os.read(slave, 65536), cable.overrun_bytes
    finally:
        cable.close()
        os.close(port)
        os.close(slave)


def test_esp32_console_keeps_only_what_it_holds(tmp_path: Path) -> None:
    assert asyncio.run(_write_to_busy_board(tmp_path / "port")) == (DATA[:259], BYTE_COUNT - 259)


async def _read_after_restarts(powered: bool, link: Path) -> bytes:
    """What a host reads that opens the port after the second start of a board."""
    cable = Cable(link)
    cable.plug()
    port = -1
    for output in (b"first\n", b"second\n"):
        master, slave = board_terminal()
        cable.attach(master, os.ttyname(slave), os.getpid())
        os.write(slave, output)
        cable.detach(powered=powered)
        os.close(slave)
    master, slave = board_terminal()
    cable.attach(master, os.ttyname(slave), os.getpid())
    os.write(slave, b"third\n")
    try:
        port = os.open(link, os.O_RDWR | os.O_NOCTTY)
        return await _read_bytes(port, len(b"third\n") if not powered else len(b"first\nsecond\nthird\n"))
    finally:
        cable.close()
        os.close(port)
        os.close(slave)


def test_power_cut_discards_unread_output(tmp_path: Path) -> None:
    assert asyncio.run(_read_after_restarts(False, tmp_path / "port")) == b"third\n"
    assert asyncio.run(_read_after_restarts(True, tmp_path / "port")) == b"first\nsecond\nthird\n"
