"""Checks that a chip can start from a file, before it is written over the chip's firmware. Must not touch a board."""

from __future__ import annotations

import struct
from pathlib import Path

from ...errors import UsageError
from .partitions import ESP32_IMAGE_OFFSETS, validate_esp32_image
from .uf2 import FAMILY_IDS, validate_uf2

# What the boot ROMs look for: RP2040 datasheet, section 2.8.1.3, and RP2350 datasheet, section 5.9.
RP2040_BOOT_CODE_BYTES = 252  # their checksum follows
CRC_POLYNOMIAL = 0x1_04C1_1DB7
RP2350_BLOCK_MARKER = struct.pack("<I", 0xFFFFDED3)
RP2350_SEARCHED_BYTES = 4096


def require_boot_image(path: Path, chip: str) -> None:
    """Raises UsageError if the file is no image for this chip."""
    image = path.read_bytes()
    try:
        if chip in ESP32_IMAGE_OFFSETS:
            validate_esp32_image(image, chip, str(path))
        elif chip in FAMILY_IDS and path.suffix == ".uf2":
            if (image_chip := validate_uf2(image, str(path))) != chip:
                raise UsageError(f"{path}: an image for {image_chip}, not for {chip}")
        elif chip in FAMILY_IDS and not _can_rp2_start(image, chip):
            raise UsageError(f"{path}: not an image from which an {chip} can start")
    except UsageError as error:
        if image.lstrip().startswith(b"<"):
            raise UsageError(f"{path}: a web page, not an image; download it again. Nothing was written") from None
        advice = "" if path.suffix == ".uf2" else "; to write other data, give its address with --offset"
        raise UsageError(f"{error}. Nothing was written{advice}") from None


def _can_rp2_start(image: bytes, chip: str) -> bool:
    if chip != "rp2040":
        return RP2350_BLOCK_MARKER in image[:RP2350_SEARCHED_BYTES]
    checksum = compute_boot_checksum(image[:RP2040_BOOT_CODE_BYTES])
    return image[RP2040_BOOT_CODE_BYTES:].startswith(struct.pack("<I", checksum))


def compute_boot_checksum(data: bytes) -> int:
    """CRC-32/MPEG-2, which differs from zlib's in the order of the bits."""
    checksum = 0xFFFFFFFF
    for byte in data:
        checksum ^= byte << 24
        for _ in range(8):
            checksum = (checksum << 1) ^ (CRC_POLYNOMIAL if checksum >> 31 else 0)
    return checksum
