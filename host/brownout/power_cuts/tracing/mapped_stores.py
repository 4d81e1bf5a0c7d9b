"""Stops a thread at each store to a mapped file, so that the order of the stores is known.

The mapping is made read-only. When a store faults, the thread is made to call mprotect, execute that one instruction,
and call mprotect again. The commonest x86 stores are done for it instead, which is much quicker. The program never sees
the signal. Must not know what the file holds.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import re
import signal
import struct
from array import array
from collections.abc import Sequence
from typing import NamedTuple

from .injected_calls import CONVENTIONS, RAX, RCX, RDI, RIP, RSI, CallSite, inject_call, locate_call
from .ptrace import GET_SIGNAL_INFO, GET_SIGNAL_MASK, SET_SIGNAL_MASK, ptrace, read_registers, write_registers
from .syscalls import Mapping, Syscall, list_shared_mappings, read_memory
from .tracer import Tracer

MAX_STORE_BYTES = 256  # how far from the faulting address one instruction can store
SEGV_ACCERR = 2
SIGNALS_BLOCKED_IN_STEP = ~sum(1 << number - 1 for number in (signal.SIGSEGV, signal.SIGBUS, signal.SIGTRAP))
REPEATED_STORE = re.compile(rb"\xf3(\x48?)([\xa4\xa5\xaa\xab])")  # x86: rep movs, rep stos
PLAIN_STORE = re.compile(rb"(\x66?)([\x40-\x4f]?)([\x88\x89\xc6\xc7])(.)(.?)", re.DOTALL)  # x86: mov to memory
MAX_INSTRUCTION_BYTES = 15
REGISTER_INDEXES = (10, 11, 12, 5, 19, 4, 13, 14, 9, 8, 7, 6, 3, 2, 1, 0)  # by their numbers in an instruction
EFLAGS, DIRECTION_FLAG = 18, 0x400
IS_X86_64 = os.uname().machine == "x86_64"


class Store(NamedTuple):
    """The part of the file that one instruction may have changed. is_repeated: it is a whole memset or memcpy."""

    offset: int
    byte_count: int
    is_repeated: bool


def decode_plain_store(code: bytes, registers: Sequence[int]) -> tuple[int, bytes] | None:
    """Returns the length of an x86 `mov` of a register or constant to memory, and the bytes that it stores."""
    if (match := PLAIN_STORE.match(code)) is None:
        return None
    rex, opcode, modrm, sib = (int.from_bytes(group) for group in match.groups()[1:])
    byte_count = 1 if not opcode & 1 else 8 if rex & 8 else 2 if match[1] else 4
    mode, register, has_sib = modrm >> 6, modrm >> 3 & 7 | (rex & 4) << 1, modrm & 7 == 4
    has_no_base = mode == 0 and (sib if has_sib else modrm) & 7 == 5
    length = match.end(4) + has_sib + (4 if mode == 2 or has_no_base else mode)
    if opcode in (0xC6, 0xC7):
        constant_bytes = min(byte_count, 4)
        value = int.from_bytes(code[length : length + constant_bytes], "little", signed=True)
        length += constant_bytes
    elif byte_count == 1 and not rex and register >= 4:  # ah, ch, dh, bh
        value = registers[REGISTER_INDEXES[register - 4]] >> 8
    else:
        value = registers[REGISTER_INDEXES[register]]
    return length, (value % 2**64).to_bytes(8, "little")[:byte_count]


class MappedStoreWatcher:
    """path: the file. descriptor: the same file, open for writing."""

    def __init__(self, tracer: Tracer, path: str, descriptor: int) -> None:
        self._tracer, self._path, self._descriptor = tracer, path, descriptor
        self._call_sites: set[CallSite] = set()
        self._writable_pages: set[int] = set()  # the addresses of those that the program has asked to write
        self._mappings_by_thread: dict[int, list[Mapping]] = {}

    @property
    def is_watching(self) -> bool:
        return bool(self._call_sites)

    def find_mapping(self, thread: int, address: int) -> Mapping | None:
        if not any(address in mapping.addresses for mapping in self._mappings_by_thread.get(thread, ())):
            mappings = list_shared_mappings(thread)
            self._mappings_by_thread[thread] = [mapping for mapping in mappings if mapping.path == self._path]
        return next((mapping for mapping in self._mappings_by_thread[thread] if address in mapping.addresses), None)

    def forget_mappings(self) -> None:
        self._mappings_by_thread.clear()

    def withhold_write_access(self, call: Syscall) -> None:
        """Call it on entry to an mmap or mprotect of the file, and `restore_arguments` on exit."""
        self._call_sites.add(locate_call(call))
        self._set_protection_argument(call, call.args[2] & ~mmap.PROT_WRITE | mmap.PROT_READ)

    def restore_arguments(self, call: Syscall) -> None:
        self._set_protection_argument(call, call.args[2])
        self.forget_mappings()

    def track_protection(self, call: Syscall, address: int) -> None:
        """Call it after each mmap or mprotect of the file that has succeeded."""
        pages = range(address, address + call.args[1], mmap.PAGESIZE)
        if call.args[2] & mmap.PROT_WRITE:
            self._writable_pages.update(pages)
        else:
            self._writable_pages.difference_update(pages)

    def _set_protection_argument(self, call: Syscall, protection: int) -> None:
        registers = read_registers(call.thread)
        registers[CONVENTIONS[call.architecture].argument_registers[2]] = protection
        write_registers(call.thread, registers)

    def complete_store(self, thread: int) -> Store | None:
        """Lets a thread that has stopped with SIGSEGV make its store. None: the fault is the program's own."""
        info = ctypes.create_string_buffer(128)
        ptrace(GET_SIGNAL_INFO, thread, ctypes.addressof(info))
        code, address = struct.unpack_from("8xi4xQ", info)
        is_allowed = address - address % mmap.PAGESIZE in self._writable_pages
        if code != SEGV_ACCERR or not is_allowed or (mapping := self.find_mapping(thread, address)) is None:
            return None
        store = self._emulate_store(thread, mapping, address) if IS_X86_64 else None
        for site in self._call_sites if store is None else ():
            instruction = CONVENTIONS[site.architecture].instruction
            if read_memory(thread, site.address, len(instruction)) == instruction:
                store = self._step_store(thread, mapping, address, site)
                break
        if store is not None:
            self._tracer.discard_signal(thread)
        return store

    def _emulate_store(self, thread: int, mapping: Mapping, address: int) -> Store | None:
        registers = read_registers(thread)
        code = read_memory(thread, registers[RIP], MAX_INSTRUCTION_BYTES)
        if (plain_store := decode_plain_store(code, registers)) is None:
            return self._emulate_repeated_store(thread, mapping, code, registers)
        instruction_bytes, data = plain_store
        # at the start of a page, the fault may be for the second half of a store
        if not address % mmap.PAGESIZE or address + len(data) > mapping.end:
            return None
        offset = address - mapping.start + mapping.offset
        os.pwrite(self._descriptor, data, offset)
        registers[RIP] += instruction_bytes
        write_registers(thread, registers)
        return Store(offset, len(data), is_repeated=False)

    def _emulate_repeated_store(
        self, thread: int, mapping: Mapping, code: bytes, registers: array[int]
    ) -> Store | None:
        """Does the work of x86's memset or memcpy instruction, which would take one step for each byte."""
        match = REPEATED_STORE.match(code)
        if match is None or registers[EFLAGS] & DIRECTION_FLAG:
            return None
        unit_bytes = 1 if match[2] in b"\xa4\xaa" else 8 if match[1] else 4
        byte_count, is_copy = unit_bytes * registers[RCX], match[2] in b"\xa4\xa5"
        if not mapping.start <= registers[RDI] <= mapping.end - byte_count:
            return None
        if is_copy:
            data = read_memory(thread, registers[RSI], byte_count)
        else:
            data = registers[RAX].to_bytes(8, "little")[:unit_bytes] * registers[RCX]
        if len(data) < byte_count or (is_copy and 0 < registers[RDI] - registers[RSI] < byte_count):
            return None
        offset = registers[RDI] - mapping.start + mapping.offset
        os.pwrite(self._descriptor, data, offset)
        registers[RSI] += byte_count if is_copy else 0
        registers[RDI] += byte_count
        registers[RIP] += match.end()
        registers[RCX] = 0
        write_registers(thread, registers)
        return Store(offset, byte_count, is_repeated=True)

    def _step_store(self, thread: int, mapping: Mapping, address: int, site: CallSite) -> Store | None:
        start, end = max(mapping.start, address - MAX_STORE_BYTES), min(mapping.end, address + MAX_STORE_BYTES)
        first_page = start - start % mmap.PAGESIZE
        program_mask, step_mask = ctypes.c_uint64(), ctypes.c_uint64(SIGNALS_BLOCKED_IN_STEP)
        ptrace(GET_SIGNAL_MASK, thread, ctypes.addressof(program_mask), 8)
        ptrace(SET_SIGNAL_MASK, thread, ctypes.addressof(step_mask), 8)
        pages = (first_page, end - first_page)
        is_stored = self._call_mprotect(thread, site, (*pages, mmap.PROT_READ | mmap.PROT_WRITE))
        is_stored = is_stored and self._tracer.step_thread(thread) == signal.SIGTRAP
        self._call_mprotect(thread, site, (*pages, mmap.PROT_READ))
        ptrace(SET_SIGNAL_MASK, thread, ctypes.addressof(program_mask), 8)
        return Store(start - mapping.start + mapping.offset, end - start, is_repeated=False) if is_stored else None

    def _call_mprotect(self, thread: int, site: CallSite, args: tuple[int, int, int]) -> bool:
        return inject_call(thread, site, "mprotect", args, self._tracer.step_thread)
