"""Starts chips from the flash that a cut left behind. There are many such starts, so each begins from a snapshot.

All starts are identical until the program first reads flash that a cut can change. That moment is found once, and the
snapshot is taken just before it. Must not decide which cuts to make.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from threading import local

from ...labs.emulated.image import FLASH_BYTES, new_chip
from .boot import STEP_NS, ChipBoot
from .program import ProgramUnderTest

BOOT_TIMEOUT_NS = 3_000_000_000
SECTOR_BYTES = 4096
MAX_OVERSHOOT_NS = 3_000  # the most by which a chip overshoots the time at which it should stop

ChangedSectors = Mapping[int, bytes]  # a flash: by their address, the sectors that differ from the delivered ones


@dataclass(frozen=True)
class BootSnapshot:
    """A booting chip just before it reads flash that a cut can change, and its output so far."""

    snapshot: bytes
    output_chunks: list[tuple[int, bytes]]


def take_boot_snapshot(program: ProgramUnderTest, start_address: int, end_address: int) -> BootSnapshot | None:
    """Cuts change this address range. Returns None if the program reads it at once, or undetectably."""

    program = replace(program, typed_lines=(), button_gpios=(), setup_lines=())

    def boot_until(cells: bytes, until_ns: int) -> ChipBoot:
        chip = new_chip()
        chip.write_flash(0, cells)
        chip.watch_reads(start_address, end_address - start_address)
        chip.power_on(seed=2)
        boot = ChipBoot(chip, program, record_writes=False)
        while chip.now_ns < until_ns and chip.read_ns is None:
            boot.run_until(min(until_ns, chip.now_ns + STEP_NS))
        return boot

    chip = boot_until(program.flash, BOOT_TIMEOUT_NS).chip
    access_times_ns = [operation.at_ns for operation in chip.operations()]  # a program may write there before it reads
    access_times_ns += [] if chip.read_ns is None else [chip.read_ns]
    if not access_times_ns or min(access_times_ns) < 2 * MAX_OVERSHOOT_NS:
        return None
    until_ns = min(access_times_ns) - MAX_OVERSHOOT_NS
    boot = boot_until(program.flash, until_ns)
    # Detect reads that the watch missed: with different bytes in this range, the chip must reach the same state.
    garbled_flash = bytearray(program.flash)
    garbled_flash[start_address:end_address] = bytes(byte ^ 0x5A for byte in garbled_flash[start_address:end_address])
    snapshot, garbled_snapshot = boot.chip.snapshot(), boot_until(bytes(garbled_flash), until_ns).chip.snapshot()
    return (
        BootSnapshot(snapshot, boot.output_chunks)
        if snapshot[:-FLASH_BYTES] == garbled_snapshot[:-FLASH_BYTES]
        else None
    )


class ChipStarter:
    """Keeps one chip per thread. A flash that differs only in the given address range starts from the snapshot."""

    def __init__(self, program: ProgramUnderTest, start_address: int, end_address: int) -> None:
        self._program, self._address_range = program, range(start_address, end_address)
        self._boot_snapshot = take_boot_snapshot(program, start_address, end_address)
        self._thread_local = local()

    def start(self, sectors: ChangedSectors, boot_number: int, *, record_writes: bool) -> ChipBoot:
        """Starts this thread's chip, which ends its previous start."""
        own, delivered = self._thread_local, self._program.flash
        if not hasattr(own, "chip"):
            own.chip, own.addresses = new_chip(), set()
            own.chip.write_flash(0, delivered)
        chip = own.chip
        for operation in chip.operations():
            first_address = operation.address - operation.address % SECTOR_BYTES
            own.addresses.update(range(first_address, operation.address + operation.length, SECTOR_BYTES))
        snapshot = self._boot_snapshot if all(address in self._address_range for address in sectors) else None
        if snapshot is not None:
            chip.restore(snapshot.snapshot, flash=False)
        for address in own.addresses | sectors.keys():
            chip.write_flash(address, sectors.get(address) or delivered[address : address + SECTOR_BYTES])
        own.addresses = set(sectors)
        if snapshot is None:
            chip.power_on(seed=2)
            chip.hold_pins(0, 0)
        boot = ChipBoot(chip, self._program, record_writes=record_writes, boot_number=boot_number)
        if snapshot is not None:
            boot.feed_output(snapshot.output_chunks)
        return boot
