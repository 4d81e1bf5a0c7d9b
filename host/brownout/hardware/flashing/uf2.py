"""Creates and checks UF2 files, and copies them to the USB drive of an RP2 board.

The format is described at https://github.com/microsoft/uf2. A board's drive contains INFO_UF2.TXT. Must not write to a
folder without that file, or write an image for another chip: the boot loader would silently ignore every block.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Sequence
from pathlib import Path

from ...errors import RigError, UsageError

BLOCK_BYTES = 512
PAYLOAD_BYTES = 256
MAGIC = (0x0A324655, 0x9E5D5157, 0x0AB16F30)
NOT_MAIN_FLASH, HAS_FAMILY = 0x00000001, 0x00002000
FAMILY_IDS = {"rp2040": 0xE48BFF56, "rp2350": 0xE48BFF59}
RP2350_RISC_V_FAMILY = 0xE48BFF5A
CHIP_BY_FAMILY = {family: chip for chip, family in FAMILY_IDS.items()} | {RP2350_RISC_V_FAMILY: "rp2350"}
BOARD_IDS = {"RPI-RP2": "rp2040", "RP2350": "rp2350"}
INFO_FILE = "INFO_UF2.TXT"
MOUNT_ROOTS = (Path("/media"), Path("/run/media"), Path("/mnt"))  # where drives are mounted by desktops, or by hand
_HEADER = struct.Struct("<8I")
_RESTART_TIMEOUT_S = 20.0
_POLL_INTERVAL_S = 0.02


def encode_uf2(data: bytes, address: int, chip: str) -> bytes:
    """Converts data, such as a LittleFS image, to a UF2 file that writes it at this flash address."""
    chunks = [data[offset : offset + PAYLOAD_BYTES] for offset in range(0, len(data), PAYLOAD_BYTES)]
    blocks = []
    for block_number, chunk in enumerate(chunks):
        block_address = address + block_number * PAYLOAD_BYTES
        header = _HEADER.pack(
            *MAGIC[:2], HAS_FAMILY, block_address, PAYLOAD_BYTES, block_number, len(chunks), FAMILY_IDS[chip]
        )
        blocks.append(header + chunk.ljust(476, b"\0") + struct.pack("<I", MAGIC[2]))
    return b"".join(blocks)


def validate_uf2(data: bytes, file_name: str) -> str:
    """Checks every block, and returns the chip that they are for. Raises UsageError at the first bad block."""
    if not data or len(data) % BLOCK_BYTES:
        raise UsageError(
            f"{file_name}: {len(data)} bytes is not a multiple of {BLOCK_BYTES}; is the download complete?"
        )
    chips: set[str] = set()
    block_counts_by_family: dict[int, list[int]] = {}
    for index in range(len(data) // BLOCK_BYTES):
        block = data[index * BLOCK_BYTES : (index + 1) * BLOCK_BYTES]
        first_magic, second_magic, flags, _address, payload_bytes, block_number, block_count, family = (
            _HEADER.unpack_from(block)
        )
        if (
            first_magic,
            second_magic,
            struct.unpack_from("<I", block, BLOCK_BYTES - 4)[0],
        ) != MAGIC or payload_bytes > 476:
            raise UsageError(f"{file_name}: block {index} is not a UF2 block")
        if flags & NOT_MAIN_FLASH:
            continue
        if flags & HAS_FAMILY and family in CHIP_BY_FAMILY:
            chips.add(CHIP_BY_FAMILY[family])
            if block_number != len(block_counts_by_family.setdefault(family, [])) or block_number >= block_count:
                raise UsageError(f"{file_name}: block {index} claims to be number {block_number} of {block_count}")
            block_counts_by_family[family].append(block_count)
    if len(chips) != 1:
        raise UsageError(
            f"{file_name}: it is for {' and '.join(sorted(chips)) or 'no chip'} that we know; allowed: one RP2"
        )
    for block_counts in block_counts_by_family.values():
        if set(block_counts) != {len(block_counts)}:
            raise UsageError(f"{file_name}: contains {len(block_counts)} of {block_counts[0]} blocks")
    return chips.pop()


def decode_uf2(data: bytes, file_name: str) -> list[tuple[int, bytes]]:
    """Returns (address, bytes) of each block that is meant for the chip's flash."""
    validate_uf2(data, file_name)
    blocks = []
    for offset in range(0, len(data), BLOCK_BYTES):
        _, _, flags, address, payload_bytes, _, _, _ = _HEADER.unpack_from(data, offset)
        if not flags & NOT_MAIN_FLASH:
            blocks.append((address, data[offset + _HEADER.size : offset + _HEADER.size + payload_bytes]))
    return blocks


def find_uf2_drives(roots: Sequence[Path]) -> dict[Path, str]:
    """Finds the drives of boards in UF2 mode under these folders. Returns drive -> chip."""
    chips_by_drive = {}
    for root in roots:
        for info_file in [*root.glob(INFO_FILE), *root.glob(f"*/{INFO_FILE}"), *root.glob(f"*/*/{INFO_FILE}")]:
            try:
                lines = info_file.read_text(encoding="ascii", errors="replace").splitlines()
            except OSError:
                continue  # the drive has just gone
            properties = dict(line.partition(":")[::2] for line in lines)
            chip = BOARD_IDS.get(properties.get("Board-ID", "").strip())
            if chip is not None:
                chips_by_drive[info_file.parent] = chip
    return chips_by_drive


def copy_to_drive(path: Path, drive: Path, *, restart_timeout_s: float = _RESTART_TIMEOUT_S) -> int:
    """Copies a UF2 file to a board's drive, and waits until the drive disappears. Returns the number of blocks."""
    data = path.read_bytes()
    chip = validate_uf2(data, str(path))
    drive_chip = find_uf2_drives([drive]).get(drive)
    if drive_chip is None:
        raise RigError(
            f"{drive} is not an RP2 board's drive: it has no {INFO_FILE}; hold BOOTSEL while you power it on"
        )
    if drive_chip != chip:
        raise UsageError(f"{path} is for {chip}, and the board at {drive} is an {drive_chip}")
    try:
        with (drive / "brownout.uf2").open("wb", buffering=0) as file:
            for offset in range(0, len(data), BLOCK_BYTES):
                file.write(data[offset : offset + BLOCK_BYTES])
            os.fsync(file.fileno())
    except OSError as error:
        if (drive / INFO_FILE).exists():  # otherwise the board has the last block and has already restarted
            raise RigError(f"{drive}: {error}; the image was not copied completely", definite=False) from error
    deadline_s = time.monotonic() + restart_timeout_s
    while (drive / INFO_FILE).exists():
        if time.monotonic() > deadline_s:
            raise RigError(
                f"{drive}: all {len(data) // BLOCK_BYTES} blocks were copied, but the board did not start within "
                f"{restart_timeout_s:g} s; unplug it and try again",
                definite=False,
            )
        time.sleep(_POLL_INTERVAL_S)
    return len(data) // BLOCK_BYTES
