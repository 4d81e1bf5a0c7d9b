"""Builds the flash contents of an emulated board: the MicroPython image, and a file system with firmware and journal.

The host packs the files that `brownout flash` would write into a LittleFS image. With a stock image, the journal's
blocks are files in it. Must not know the boards' roles in a run: the caller supplies their configuration.
"""

from __future__ import annotations

import hashlib
import shlex
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from ...errors import RigError, UsageError, extra_install_command
from ...hardware.flashing.board_image import BLOCK_BYTES, JOURNAL_BLOCKS, build_journal_image, build_littlefs_image
from ...hardware.flashing.build import Firmware, build_config_file
from ...hardware.flashing.uf2 import decode_uf2, validate_uf2

FLASH_ADDRESS = 0x10000000
RAM_ADDRESS = 0x20000000
FLASH_BYTES = 2 * 1024 * 1024
FILE_SYSTEM_BYTES = 1408 * 1024  # the file system at the end of a Pico's flash, as in MicroPython's RPI_PICO build
PROMPT_TIMEOUT_S = 10.0  # of the chip's time
DOWNLOAD_URL = "https://micropython.org/download/RPI_PICO/"
ESP_HEADER_OFFSETS = (0, 0x1000, 0x2000)  # where an ESP32's application, or the boot loader of a merged image, begins
# The chip's number in an image's header -> its emulator in Espressif's QEMU.
ESP_EMULATORS = {
    0: "qemu-system-xtensa -M esp32",
    5: "qemu-system-riscv32 -M esp32c3 -icount 3",
    9: "qemu-system-xtensa -M esp32s3",
}
OTHER_EMULATOR_ADVICE = "`brownout new outage --run COMMAND` cuts the power of any emulator (docs/guides/emulators.md)"


@dataclass(frozen=True)
class ChipImage:
    """A MicroPython image for chips. data: the bytes from the start of the flash."""

    path: Path
    data: bytes

    @property
    def sha256(self) -> str:
        return hashlib.sha256(self.data).hexdigest()

    @cached_property
    def heap_bytes(self) -> int | None:
        """The size of MicroPython's heap, asked of a chip as `flash` asks a board. None if it shows no prompt."""
        from brownout_chip.prompt import Prompt, PromptError

        chip = new_chip()
        chip.write_flash(0, self.data)
        chip.write_flash(FLASH_BYTES - FILE_SYSTEM_BYTES, build_littlefs_image({}, FILE_SYSTEM_BYTES // BLOCK_BYTES))
        chip.power_on()
        try:
            return int(Prompt(chip, PROMPT_TIMEOUT_S).execute("import gc; print(gc.mem_alloc() + gc.mem_free())"))
        except PromptError:
            return None


def new_chip(*arguments: Any) -> Any:
    """Creates an emulated chip. Raises RigError if the extra that it needs is not installed."""
    from brownout_chip.chip import Chip

    try:
        return Chip(*arguments)
    except ImportError:
        raise RigError(f"emulated chips need wasmtime: {extra_install_command('chip')}") from None
    except MemoryError as error:
        advice = "raise `ulimit -v`, use fewer --jobs, or upgrade wasmtime"
        raise RigError(f"there is no memory for an emulated chip ({error}); {advice}") from None


def read_image(path: Path | None) -> ChipImage:
    """Reads a MicroPython UF2 for the Pico. A UsageError says where to get one."""
    if path is None:
        raise UsageError(
            f"emulated chips need an image to run: name one with --image FILE.uf2; {DOWNLOAD_URL} has them"
        )
    try:
        uf2 = path.read_bytes()
    except OSError as error:
        raise UsageError(f"--image: {path}: {error.strerror}; {DOWNLOAD_URL} has images of MicroPython") from None
    _reject_esp32_image(uf2, path)
    if (chip := validate_uf2(uf2, str(path))) != "rp2040":
        raise UsageError(f"--image: {path} is for an {chip}; the emulated chip is an RP2040, as on {DOWNLOAD_URL}")
    segments = decode_uf2(uf2, str(path))
    flash = _flash_from_segments(segments, path)
    image_bytes = max(address - FLASH_ADDRESS + len(segment) for address, segment in segments)
    if image_bytes > FLASH_BYTES - FILE_SYSTEM_BYTES:
        raise UsageError(
            f"--image: {path} takes {image_bytes >> 10} KiB and does not leave the"
            f" {FILE_SYSTEM_BYTES >> 10} KiB for files that "
            "stock images leave"
        )
    return ChipImage(path, flash[:image_bytes])


def build_file_system(firmware: Firmware, config: Mapping[str, Any], *, blank: bool = False) -> bytes:
    """Builds a board's file system. blank: its journal is erased, and does not even hold a genesis record."""
    journal = build_journal_image(config["cluster"], config["board"], JOURNAL_BLOCKS)
    if blank:
        journal = b"\xff" * len(journal)
    files = {file.path: file.data for file in (*firmware.files, build_config_file(config))}
    for number in range(JOURNAL_BLOCKS):
        files[f"journal/{number:02d}"] = journal[number * BLOCK_BYTES : (number + 1) * BLOCK_BYTES]
    return build_littlefs_image(files, FILE_SYSTEM_BYTES // BLOCK_BYTES)


def load_program_flash(path: Path) -> bytes:
    """Builds the whole flash for any RP2040 program, from a UF2, an ELF file, or a .bin of the start of the flash."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise UsageError(f"{path}: {error.strerror}") from None
    _reject_esp32_image(data, path)
    if data[:4] == b"\x7fELF":
        segments = _elf_segments(data, path)
    elif data[:4] == b"UF2\n":
        if (chip := validate_uf2(data, str(path))) != "rp2040":
            raise UsageError(f"{path} is for an {chip}; the emulated chip is an RP2040")
        segments = decode_uf2(data, str(path))
    elif path.suffix == ".bin":
        segments = [(FLASH_ADDRESS, data)]
    else:
        raise UsageError(f"{path} is not a UF2, ELF or .bin file; a MicroPython program needs its --image too")
    return _flash_from_segments(segments, path)


def _flash_from_segments(segments: list[tuple[int, bytes]], path: Path) -> bytes:
    """An erased flash with these (address, bytes) written to it. Raises UsageError if one lies outside it."""
    flash = bytearray(b"\xff" * FLASH_BYTES)
    for address, segment in segments:
        offset = address - FLASH_ADDRESS
        if address >= RAM_ADDRESS:
            raise UsageError(f"{path} is built to run from RAM, so a power cut erases it; use a build for the flash")
        if offset < 0 or offset + len(segment) > FLASH_BYTES:
            raise UsageError(f"{path}: {len(segment)} bytes at {address:#x} are not in a Pico's flash of 2 MB")
        flash[offset : offset + len(segment)] = segment
    return bytes(flash)


def _reject_esp32_image(data: bytes, path: Path) -> None:
    """If the image has Espressif's header, raises UsageError with the command that can test it."""
    for header in (data[offset : offset + 24] for offset in ESP_HEADER_OFFSETS if not data[:offset].strip(b"\xff")):
        # The magic byte, the number of segments, the flash mode, and an entry point from 0x40000000 on.
        if len(header) < 24 or header[0] != 0xE9 or not 1 <= header[1] <= 16 or header[2] > 5 or header[7] >> 4 != 4:
            continue
        problem = f"{path} is an image for an ESP32, and the built-in chip is an RP2040"
        emulator = ESP_EMULATORS.get(int.from_bytes(header[12:14], "little"))
        if emulator is None:
            raise UsageError(f"{problem}; {OTHER_EMULATOR_ADVICE}")
        is_full_flash = len(data) >> 20 in (2, 4, 8, 16) and not len(data) % (1 << 20)
        merge_advice = (
            "" if is_full_flash else ", on an image of the whole flash (esptool merge_bin --fill-flash-size 4MB)"
        )
        raise UsageError(
            f"{problem}. Espressif's QEMU runs it{merge_advice}; see docs/guides/emulators.md: brownout new outage "
            f"--flash {shlex.quote(str(path)) if is_full_flash else 'merged.bin'} "
            f"--run '{emulator} -display none -serial stdio -drive if=mtd,format=raw,file={{flash}}'"
        )


def _elf_segments(data: bytes, path: Path) -> list[tuple[int, bytes]]:
    """The (address, bytes) segments that an ELF file loads into the flash."""
    try:
        if data[4:6] != b"\1\1" or struct.unpack_from("<H", data, 18)[0] != 40:
            raise UsageError(
                f"{path} is an ELF file for another processor; a Pico has a 32-bit ARM; {OTHER_EMULATOR_ADVICE}"
            )
        table_offset, entry_size, entry_count = (
            *struct.unpack_from("<I", data, 28),
            *struct.unpack_from("<2H", data, 42),
        )
        segments = []
        for index in range(entry_count):
            segment_type, offset, _, address, length = struct.unpack_from(
                "<5I", data, table_offset + index * entry_size
            )
            if segment_type == 1 and length and address >= FLASH_ADDRESS and address < 2 * FLASH_ADDRESS:
                if offset + length > len(data):
                    raise UsageError(f"{path}: this ELF file ends too early")
                segments.append((address, data[offset : offset + length]))
    except struct.error:
        raise UsageError(f"{path}: this ELF file ends too early") from None
    if not segments:
        raise UsageError(f"{path}: this ELF file has nothing for the flash")
    return segments
