"""Turns a copy of a thread's registers and stack into lines such as `append at store.c:410`.

Copying is cheap, and is done at each recorded write. Only the stacks of findings are unwound, with the tables that
binutils' readelf prints, and named, with its addr2line. Must not need the process, which is long gone.
"""

from __future__ import annotations

import re
import shutil
import struct
import subprocess
import zlib
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from pathlib import Path, PurePath
from typing import NamedTuple

MAX_STACK_BYTES = 64 << 10
MAX_FRAMES = 32
TOOL_TIMEOUT_S = 30
SYSTEM_LIBRARY = re.compile(r"(?:ld|lib(?:c|pthread|stdc\+\+|[a-z]+san))[-.]")
TABLE_HEADING = re.compile(r"^(\w+) \w+ \w+ (?:CIE.*|FDE cie=(\w+) pc=(\w+)\.\.(\w+))$", re.MULTILINE)
SAVED_IN_REGISTER = re.compile(r"r\d+ \((\w+)\)")
PT_LOAD = 1


class Processor(NamedTuple):
    """Registers go by readelf's names. link_register: holds the return address until a function saves it."""

    word_bytes: int
    stack_pointer: str
    link_register: str = ""
    tool_prefix: str = ""


X86_64 = Processor(8, "rsp")
I386 = Processor(4, "esp")
AARCH64 = Processor(8, "sp", "x30")
CORTEX_M = Processor(4, "r13", "r14", "arm-none-eabi-")


class CodeRange(NamedTuple):
    """Where a file's code is in memory. offset: of `start` in the file; None if it lies where it was linked."""

    start: int
    end: int
    path: str
    offset: int | None = None


class StackText(NamedTuple):
    """frames: the innermost first. hint: how to get lines, if there are none."""

    frames: tuple[str, ...] = ()
    hint: str = ""


@dataclass(frozen=True, eq=False, slots=True)
class CallStack:
    """packed_memory: the stack from its pointer upwards, compressed. base: an address that moves with the stack."""

    processor: Processor
    program_counter: int
    registers: Mapping[str, int]
    packed_memory: bytes
    code_ranges: tuple[CodeRange, ...]
    base: int = 0

    @property
    def depth(self) -> int:
        """Writes that were reached through other functions mostly differ in this."""
        return self.base - self._pointer

    @property
    def _pointer(self) -> int:
        return self.registers[self.processor.stack_pointer]

    def describe(self) -> StackText:
        places = [place for place in self.list_places() if not SYSTEM_LIBRARY.match(PurePath(place[0]).name)]
        return name_places(tuple(places), self.processor)

    def list_places(self) -> list[tuple[str, int]]:
        """Returns, for each frame, its file and the linked address of its call."""
        return list(islice(self._unwind(), MAX_FRAMES))

    def _unwind(self) -> Iterator[tuple[str, int]]:
        processor, memory = self.processor, zlib.decompress(self.packed_memory)
        registers, return_address = dict(self.registers), self.program_counter
        while place := self._locate((return_address & ~1 if processor.link_register else return_address) - 1):
            yield place
            rules = _read_unwind_table(place[0], processor).find_rules(place[1])
            base, _, distance = rules.pop("CFA", "").partition("+")
            if base not in registers:
                return
            frame_address, link_address = registers[base] + int(distance), registers.pop(processor.link_register, 0)
            for name, rule in rules.items():
                if rule.startswith(("c-", "c+")) and (offset := frame_address + int(rule[1:]) - self._pointer) >= 0:
                    registers[name] = int.from_bytes(memory[offset : offset + processor.word_bytes], "little")
            registers[processor.stack_pointer], return_address = frame_address, registers.pop("ra", link_address)

    def _locate(self, address: int) -> tuple[str, int] | None:
        for start, end, path, offset in self.code_ranges:
            if start <= address < end:
                return path, address if offset is None else _linked_address(path, address - start + offset)
        return None


def pack_memory(data: bytes) -> bytes:
    return zlib.compress(data, 1)


def _linked_address(path: str, file_offset: int) -> int:
    for offset, address, size in _read_segments(path):
        if offset <= file_offset < offset + size:
            return file_offset - offset + address
    return file_offset


def _read_segments(path: str) -> list[tuple[int, int, int]]:
    """Returns the offset, address and size of each part of an ELF file that is loaded."""
    try:
        with Path(path).open("rb") as file:
            header = file.read(64)
            header_format, entry_format = ("<32xQ14xHH", "<I4xQQ8xQ") if header[4] == 2 else ("<28xI10xHH", "<III4xI")
            table_offset, entry_bytes, count = struct.unpack_from(header_format, header)
            file.seek(table_offset)
            entries = [struct.unpack_from(entry_format, file.read(entry_bytes)) for _ in range(count)]
    except (OSError, IndexError, struct.error):
        return []
    return [(offset, address, size) for kind, offset, address, size in entries if kind == PT_LOAD]


class _UnwindTable:
    """For each function, readelf prints a row wherever the place of the frame or of a saved register changes."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._functions: list[tuple[int, int, int, int]] = []  # start, end, and where its rows and default rows are
        default_positions: dict[str, int] = {}
        for heading in TABLE_HEADING.finditer(text):
            if heading[2] is None:
                default_positions[heading[1]] = heading.end()
            elif heading[2] in default_positions:
                start, end = int(heading[3], 16), int(heading[4], 16)
                self._functions.append((start, end, heading.end(), default_positions[heading[2]]))
        self._functions.sort()

    def find_rules(self, address: int) -> dict[str, str]:
        """Returns, for example, {"CFA": "rsp+16", "rbp": "c-16", "ra": "c-8"}; nothing if it is not known."""
        index = bisect_right(self._functions, address, key=lambda function: function[0]) - 1
        if index < 0 or address >= self._functions[index][1]:
            return {}
        for position in self._functions[index][2:]:
            text = SAVED_IN_REGISTER.sub(r"\1", self._text[position : self._text.find("\n\n", position)])
            names, *rows = [line.split() for line in text.splitlines() if line] or [[]]
            if reached_rows := [row for row in rows if len(row) == len(names) and int(row[0], 16) <= address]:
                return dict(zip(names[1:], reached_rows[-1][1:], strict=True))
        return {}


def _read_unwind_table(path: str, processor: Processor) -> _UnwindTable:
    return _parse_unwind_table(path, processor, _modification_time(path))


@lru_cache(maxsize=8)
def _parse_unwind_table(path: str, processor: Processor, _modified_ns: int) -> _UnwindTable:
    return _UnwindTable(_run_tool("readelf", processor, "--debug-dump=frames-interp", path) + "\n\n")


def _modification_time(path: str) -> int:
    try:
        return Path(path).stat().st_mtime_ns
    except OSError:
        return 0


def name_places(places: tuple[tuple[str, int], ...], processor: Processor) -> StackText:
    """Each function that was inlined gets a frame of its own. The frames end with `main`."""
    frames, has_lines = [], False
    for path, address in places:
        for function, line in _look_up_address(path, address, processor, _modification_time(path)):
            has_lines |= bool(line)
            place = line or f"{PurePath(path).name}+{address:#x}"
            frames.append(f"{function} at {place}" if function else place)
        if frames[-1].startswith("main at "):
            break
    if not _find_tool("addr2line", processor):
        return StackText(tuple(frames), "install binutils to see functions and lines")
    hint = f"to see lines, build with -g{', and name the ELF file' * (processor == CORTEX_M)}"
    return StackText(tuple(frames), "" if has_lines or not frames else hint)


@lru_cache(maxsize=1024)
def _look_up_address(path: str, address: int, processor: Processor, _modified_ns: int) -> list[tuple[str, str]]:
    """Returns each function and its `file:line`. Either is empty if it is not known."""
    output = _run_tool("addr2line", processor, "-fisC", "-e", path, hex(address)).splitlines()
    lines = [re.match(r"(?:.+:[1-9]\d*)?", text) for text in output[1::2]]
    names = [name.replace("??", "") for name in output[::2]]
    return [(name, line[0]) for name, line in zip(names, lines, strict=False) if line] or [("", "")]


def _find_tool(name: str, processor: Processor) -> str | None:
    return shutil.which(processor.tool_prefix + name) or shutil.which(name)


def _run_tool(name: str, processor: Processor, *args: str) -> str:
    """Returns nothing if it is missing or fails: a finding stands without its stack."""
    if (path := _find_tool(name, processor)) is None:
        return ""
    try:
        process = subprocess.run([path, *args], capture_output=True, timeout=TOOL_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return process.stdout.decode(errors="replace").replace("\r\n", "\n")
