"""Reads and writes the flash files of virtual boards: the image (LittleFS, then the journal) and the control page.

The board must be off, except for `flip` and the control page, which exposes a running board's counters and arms cuts
inside its flash operations. rom/rom.py defines the page's layout. Must not interpret what the firmware stores.
"""

from __future__ import annotations

import json
import os
import struct
import subprocess
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from itertools import accumulate
from pathlib import Path
from typing import Any

from brownout_chip.torn import torn_cells

from ...util.interpreter import find_boot_rom
from .process import LabError, find_micropython, run_program

BLOCK_BYTES = 4096
PAGE_BYTES = 256
ROM = find_boot_rom()
BUILD_WITHIN_S = 60.0
WAYS = ("none", "full", "fails", "sticks")  # how erases and programs can fail; rom.py uses their indexes
NO_SPACE = "OSError: 28"  # MicroPython's message for ENOSPC


# The parts of the control page, in order, as `struct` formats.
CONTROL_LAYOUT = {
    "armed": "<II",  # operation, counted since the flash was created (0: never); byte
    "counts": "<IIII",
    "clock": "<ii",  # parts per million too fast, milliseconds ahead
    # index in WAYS; bit mask of journal sectors; first journal operation that fails; number of failures so far
    "refuse": "<IIII",
    # request number (mod 256) << 8 | KiB of heap to leave + 1 (0: release); KiB that the boot ROM has taken
    "memory": "<II",
    # a clock sample: the host's monotonic clock in us (0: requested); the board's ms at that time; its first ms
    "look": "<QII",
    "work": "<II",  # the flash operation in progress: address, length
    "programmed": f"{PAGE_BYTES}s",  # the data that it programs
    "weak": "<III",  # weak supply: one bit in N goes wrong in reads, programs and erases
}


@dataclass(frozen=True)
class Geometry:
    """How the flash is divided; blocks of 4096 bytes, pages of 256."""

    filesystem_blocks: int = 256
    journal_blocks: int = 32

    def __post_init__(self) -> None:
        if self.filesystem_blocks < 16 or self.journal_blocks < 8:
            raise LabError("a board's flash needs at least 16 blocks of file system and 8 of journal (4096 bytes each)")

    @property
    def size_bytes(self) -> int:
        return (self.filesystem_blocks + self.journal_blocks) * BLOCK_BYTES

    def to_document(self) -> dict[str, int]:
        return {**asdict(self), "block_bytes": BLOCK_BYTES, "page_bytes": PAGE_BYTES}


def _run_image_tool(action: str, image: Path, geometry: Geometry, stdin: str = "") -> str:
    """Runs rom/image.py with the boards' own interpreter, which is sure to match their file system."""
    micropython = find_micropython().path
    args = (str(ROM / "image.py"), action, str(image), str(geometry.filesystem_blocks))
    try:
        result = run_program([micropython, "-X", "heapsize=64M", *args], BUILD_WITHIN_S, stdin)
    except subprocess.TimeoutExpired:
        raise LabError(f"{image}: `micropython` did not finish within {BUILD_WITHIN_S} s") from None
    if result.returncode != 0:
        output_lines = (result.stdout + result.stderr).strip().splitlines() or ["it printed nothing"]
        reason = "the files do not fit" if output_lines[-1] == NO_SPACE else output_lines[-1]
        raise LabError(f"{image}: cannot {action} its file system: {reason}")
    return result.stdout


def create(path: Path, geometry: Geometry, files: Mapping[str, bytes] | None = None) -> None:
    """Creates an image with an erased journal region and a LittleFS that holds `files` (path -> content)."""
    temporary_path = path.with_name(path.name + ".new")
    temporary_path.write_bytes(b"\xff" * geometry.size_bytes)
    try:
        _run_image_tool(
            "make", temporary_path, geometry, json.dumps({name: data.hex() for name, data in (files or {}).items()})
        )
        temporary_path.replace(path)
    finally:
        temporary_path.unlink(missing_ok=True)


def read_files(path: Path, geometry: Geometry) -> dict[str, bytes]:
    """Returns every file in an image's LittleFS, by path."""
    _check_image_size(path, geometry)
    return {name: bytes.fromhex(data) for name, data in json.loads(_run_image_tool("read", path, geometry)).items()}


def _check_image_size(path: Path, geometry: Geometry) -> None:
    size = path.stat().st_size
    if size != geometry.size_bytes:
        raise LabError(
            f"{path} has {size} bytes, but the board's flash has {geometry.size_bytes}: start the lab with the sizes it"
            " was made with, or with --erase to recreate all flash"
        )


def prepare(path: Path, geometry: Geometry, template: Path, *, erase: bool = False) -> None:
    """Keeps a board's existing flash; if it has none, or with `erase`, copies the empty image `template`."""
    if erase or not path.exists():
        path.write_bytes(template.read_bytes())
        control_path(path).unlink(missing_ok=True)
    _check_image_size(path, geometry)


def wipe_journal(path: Path, geometry: Geometry) -> None:
    """Erases the journal's region, as a flasher's full erase would. The board must be off."""
    with path.open("r+b") as file:
        file.seek(geometry.filesystem_blocks * BLOCK_BYTES)
        file.write(b"\xff" * (geometry.journal_blocks * BLOCK_BYTES))


def headers(path: Path, geometry: Geometry) -> list[bytes]:
    """The first 16 bytes of each block of the journal's region."""
    first_block = geometry.filesystem_blocks
    with path.open("rb") as file:
        block_headers = []
        for block in range(first_block, first_block + geometry.journal_blocks):
            file.seek(block * BLOCK_BYTES)
            block_headers.append(file.read(16))
        return block_headers


def flip(path: Path, geometry: Geometry, position: int, bit: int) -> tuple[int, int]:
    """Flips a bit of the journal's region, even while the board runs. Returns the byte before and after."""
    offset = geometry.filesystem_blocks * BLOCK_BYTES + position
    fd = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    try:
        before = os.pread(fd, 1, offset)[0]
        os.pwrite(fd, bytes([before ^ 1 << bit]), offset)
        return before, os.pread(fd, 1, offset)[0]
    finally:
        os.close(fd)


def tear_flash_operation(path: Path, address: int, data: bytes | None, part: int, seed: int) -> None:
    """Simulates a power failure `part` parts into programming `data`, or into an erase (None)."""
    with path.open("r+b") as file:
        file.seek(address)
        before = file.read(BLOCK_BYTES if data is None else len(data))
        file.seek(address)
        file.write(torn_cells(before, data, part, seed))


def control_path(image: Path) -> Path:
    return image.with_suffix(".control")


class ControlPage:
    """The page that a running board shares with its supervisor: counters, the armed cut, and clock faults."""

    def __init__(self, image: Path) -> None:
        self.path = control_path(image)
        *offsets, size = accumulate(map(struct.calcsize, CONTROL_LAYOUT.values()), initial=0)
        self._offsets = dict(zip(CONTROL_LAYOUT, offsets, strict=True))
        self._fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o666)
        os.ftruncate(self._fd, size)
        self._clock_sample = {"monotonic_us": 0, "counted_ms": 0}

    def _read_section(self, section: str) -> tuple[Any, ...]:
        layout = CONTROL_LAYOUT[section]
        return struct.unpack(layout, os.pread(self._fd, struct.calcsize(layout), self._offsets[section]))

    def _write_section(self, section: str, *values: int) -> None:
        os.pwrite(self._fd, struct.pack(CONTROL_LAYOUT[section], *values), self._offsets[section])

    def close(self) -> None:
        os.close(self._fd)

    def counters(self) -> dict[str, Any]:
        """Programs and erases since the flash was created, in total and by region."""
        programs, erases, journal_programs, journal_erases = self._read_section("counts")
        return {
            "programs": programs + journal_programs,
            "erases": erases + journal_erases,
            "filesystem": {"programs": programs, "erases": erases},
            "journal": {"programs": journal_programs, "erases": journal_erases},
            "refused": self._read_section("refuse")[3],
        }

    def arm(self, operation: int, byte: int) -> None:
        """Arms a power cut after `byte` bytes of the `operation`-th flash operation from now; 0 disarms."""
        target_operation = sum(self._read_section("counts")) + operation if operation else 0
        self._write_section("armed", target_operation, byte if operation else 0)

    def pop_pending_operation(self) -> tuple[int, bytes | None] | None:
        """Returns and clears the operation in progress when the board stopped: (address, data or None for erase)."""
        address, size = self._read_section("work")
        if not size:
            return None
        self._write_section("work", 0, 0)
        return address, None if size == BLOCK_BYTES else self._read_section("programmed")[0][:size]

    def describe_cut(self, geometry: Geometry) -> dict[str, Any]:
        """Describes the operation being cut, and how many of its bytes complete. An erase counts as 256 parts."""
        (address, size), (_operation, byte) = self._read_section("work"), self._read_section("armed")
        operation, size = ("erase", PAGE_BYTES) if size == BLOCK_BYTES else ("program", size)
        region = "journal" if address >= geometry.filesystem_blocks * BLOCK_BYTES else "filesystem"
        return {"operation": operation, "part": region, "at": address, "bytes": min(byte, size), "of": size}

    def armed(self) -> dict[str, int] | None:
        """The number of operations left until the cut, and its byte; None if no cut is armed."""
        target_operation, byte = self._read_section("armed")
        return (
            {"operation": max(1, target_operation - sum(self._read_section("counts"))), "byte": byte}
            if target_operation
            else None
        )

    def clock(self) -> dict[str, int]:
        """The error injected into the board's clock."""
        ppm, ms = self._read_section("clock")
        return {"ppm": ppm, "ms": ms}

    def set_clock(self, ppm: int, ms: int) -> None:
        """Makes the clock run `ppm` too fast and be `ms` ahead, from the next time that the board reads it."""
        self._write_section("clock", ppm, ms)

    def look(self) -> dict[str, int]:
        """Returns the board's ms and the host's us at the board's first clock reading since the last call.

        If there was none, returns the previous sample. Recording every reading would slow the boards down.
        """
        at_us, board_ms, first_ms = self._read_section("look")
        if at_us:
            self._clock_sample = {"monotonic_us": at_us, "counted_ms": board_ms - first_ms}
            self._write_section("look", 0, 0, 0)
        return self._clock_sample

    def press(self, kib: int | None) -> None:
        """Makes the board's ROM take all heap except `kib`, until None releases it or the board restarts."""
        request, held_kib = self._read_section("memory")
        request_number = ((request >> 8) + 1) & 0xFF
        encoded_kib = 0 if kib is None else kib + 1
        self._write_section("memory", request_number << 8 | encoded_kib, held_kib if kib is None else 0)

    def held(self) -> int:
        """KiB of heap that were taken for the last `press`."""
        return int(self._read_section("memory")[1])

    def set_error_rates(self, reads: int, programs: int, erases: int) -> None:
        """Makes one bit in `reads`, `programs` or `erases` go wrong in such an operation; 0: none."""
        self._write_section("weak", reads, programs, erases)

    def refuse(self, way: str, sectors: int, after: int) -> None:
        """Makes erases and programs of these journal sectors fail, after `after` more operations."""
        first_failing_operation = sum(self._read_section("counts")[2:]) + after
        self._write_section("refuse", WAYS.index(way), sectors, first_failing_operation, 0)
