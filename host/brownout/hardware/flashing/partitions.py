"""Adds a `journal` partition to a stock MicroPython image for an ESP32, in front of the file system.

Such an image holds the boot loader, the partition table at 0x8000 and the application. The file system is the partition
`vfs` (or `ffat`). If the table has neither, MicroPython creates `vfs` at every start from the flash after the last
partition. In both cases the journal takes the start of that space and `vfs` the rest, so the image fits any flash size.
Must not write to a board, or change anything except the table and the flash after the application.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from esp_idf_defs.image_metadata import ImageHeader, ImageMetadata
from esp_idf_defs.partitions import (
    APP_TYPE,
    DATA_TYPE,
    MAX_PARTITION_LENGTH,
    PARTITION_TABLE_OFFSET,
    SUBTYPES,
    PartitionDefinition,
    PartitionTable,
)

from ...errors import UsageError
from .board_image import BLOCK_BYTES, JOURNAL_BLOCKS

# Chip -> the flash address of its image.
ESP32_IMAGE_OFFSETS = {"esp32": 0x1000, "esp32s2": 0x1000, "esp32s3": 0, "esp32c3": 0, "esp32c6": 0}
JOURNAL_PARTITION = "journal"  # the firmware finds the partition by this name
JOURNAL_BYTES = JOURNAL_BLOCKS * BLOCK_BYTES
FILE_SYSTEM_PARTITIONS = ("vfs", "ffat")
MIN_FILE_SYSTEM_BYTES = 256 * 1024  # the minimum space for files, most of which are the firmware
SUPERBLOCK_COUNT = 2  # LittleFS superblocks; MicroPython creates a new file system only if they are erased
FILE_SYSTEM_HEAD_BYTES = SUPERBLOCK_COUNT * BLOCK_BYTES
STOCK_FILE_SYSTEM_OFFSET = 0x200000
APPLICATION_MAGIC, APPLICATION_MAGIC_OFFSET = struct.pack("<I", 0xABCD5432), 32  # ESP-IDF's esp_app_desc_t


@dataclass(frozen=True)
class Partition:
    name: str
    offset: int
    size: int | None


@dataclass(frozen=True)
class PartitionedImage:
    """An image with a journal partition.

    partitions: those in the table, plus `vfs` without a size if MicroPython creates it from the remaining flash.
    changed: the partition was added, so writing the image empties the board's file system.
    """

    image: bytes
    chip: str
    partitions: tuple[Partition, ...]
    changed: bool


def add_journal_partition(image: bytes, source: str) -> PartitionedImage:
    """Adds a journal partition to an image. An image that already has one is returned unchanged.

    source: the file's name, for the UsageError that is raised if the image is unsuitable.
    """
    with _convert_library_errors(f"{source}: not a MicroPython image for an ESP32"):
        header = ImageHeader.from_bytes(image)
        chip = header.chip_id.chip_name
        if chip not in ESP32_IMAGE_OFFSETS:
            raise ValueError(f"it is for {chip}; allowed: {', '.join(ESP32_IMAGE_OFFSETS)}")
    image_offset = ESP32_IMAGE_OFFSETS[chip]
    table_start = PARTITION_TABLE_OFFSET - image_offset
    table_bytes = image[table_start : table_start + MAX_PARTITION_LENGTH]
    if not table_bytes.startswith(PartitionDefinition.MAGIC_BYTES):
        detail = (
            f"the file has only {len(image)} bytes"
            if len(image) <= table_start
            else f"found {table_bytes[:4].hex(' ')}"
        )
        raise UsageError(
            f"{source}: no partition table at {PARTITION_TABLE_OFFSET:#x} of the flash ({detail}); "
            "use the first .bin on the board's MicroPython download page, not the one for updates"
        )
    with _convert_library_errors(f"{source}: its partition table"):
        table = PartitionTable.from_binary(table_bytes)
    _verify_checksums(image, image_offset, table, source)
    if table.find_by_name(JOURNAL_PARTITION) is not None:
        return PartitionedImage(image, chip, _list_partitions(table), changed=False)
    flash_bytes = (1 << 20) << header.spi_size
    journal_offset = _insert_journal_partition(table, flash_bytes, source)
    with _convert_library_errors(f"{source}: with a journal, its partition table"):
        table.verify()
        table.verify_size_fits(flash_bytes)
        new_image = image[:table_start] + table.to_binary() + image[table_start + MAX_PARTITION_LENGTH :]
    # Erase any old data in the journal and at the start of the file system, or MicroPython would not start.
    erase_end = journal_offset + JOURNAL_BYTES + SUPERBLOCK_COUNT * BLOCK_BYTES - image_offset
    new_image = new_image[: journal_offset - image_offset].ljust(erase_end, b"\xff") + new_image[erase_end:]
    return PartitionedImage(new_image, chip, _list_partitions(table), changed=True)


def validate_esp32_image(image: bytes, chip: str, source: str) -> None:
    """Raises UsageError unless this is a whole image that belongs where the chip's boot loader begins."""
    with _convert_library_errors(f"{source}: not an image for an {chip}"):
        if (image_chip := ImageHeader.from_bytes(image).chip_id.chip_name) != chip:
            raise ValueError(f"it is for {image_chip}")
    if image.startswith(APPLICATION_MAGIC, APPLICATION_MAGIC_OFFSET):
        raise UsageError(f"{source}: an application without its boot loader, such as an image for updates")
    with _convert_library_errors(f"{source}: cut short or damaged"):
        ImageMetadata.from_bytes(image)
    table_bytes = image[PARTITION_TABLE_OFFSET - ESP32_IMAGE_OFFSETS[chip] :][:MAX_PARTITION_LENGTH]
    if table_bytes.startswith(PartitionDefinition.MAGIC_BYTES):
        with _convert_library_errors(f"{source}: its partition table"):
            table = PartitionTable.from_binary(table_bytes)
        _verify_checksums(image, ESP32_IMAGE_OFFSETS[chip], table, source)


def required_flash_bytes(image: bytes, chip: str, offset: int) -> int:
    """How much flash a chip needs for an image at this offset: for its bytes, and to start from it.

    A chip with less flash than its boot loader's header names restarts for ever.
    """
    sizes = [offset + len(image)]
    if offset == ESP32_IMAGE_OFFSETS[chip]:
        table_start = PARTITION_TABLE_OFFSET - offset
        with suppress(ValueError, RuntimeError, struct.error):  # other data has neither header nor table
            ImageMetadata.from_bytes(image)
            sizes.append((1 << 20) << ImageHeader.from_bytes(image).spi_size)
            table = PartitionTable.from_binary(image[table_start : table_start + MAX_PARTITION_LENGTH])
            sizes.append(table.flash_size())
    return max(sizes)


def is_micropython_image(image: bytes) -> bool:
    return b"MicroPython" in image


def find_file_system_offset(image: bytes, chip: str) -> int | None:
    """Where the MicroPython in this image looks for its files. None for other images, or if it covers the place."""
    table_start = PARTITION_TABLE_OFFSET - ESP32_IMAGE_OFFSETS[chip]
    try:
        table = PartitionTable.from_binary(image[table_start : table_start + MAX_PARTITION_LENGTH])
    except (ValueError, RuntimeError, struct.error):
        return None
    file_system = next(partition for partition in _list_partitions(table) if partition.name in FILE_SYSTEM_PARTITIONS)
    has_stock_layout = len(table) <= 4 and file_system.offset == STOCK_FILE_SYSTEM_OFFSET
    is_micropython = is_micropython_image(image) or has_stock_layout
    return (
        file_system.offset if is_micropython and file_system.offset >= ESP32_IMAGE_OFFSETS[chip] + len(image) else None
    )


def can_micropython_start(read_block: Callable[[int], bytes]) -> bool:
    """Whether the flash of these blocks is blank, FAT or LittleFS. MicroPython takes anything else for damage."""
    first_block = read_block(0)
    is_blank, is_fat = not first_block.strip(b"\xff"), first_block[510:512] == b"\x55\xaa"
    return is_blank or is_fat or b"littlefs" in first_block[:64] or b"littlefs" in read_block(1)[:64]


def _verify_checksums(image: bytes, image_offset: int, table: PartitionTable, file_name: str) -> None:
    """Verifies the checksums of the boot loader and of the first application."""
    application_offset = min((partition.offset for partition in table if partition.type == APP_TYPE), default=None)
    if application_offset is None:
        raise UsageError(
            f"{file_name}: no application among its partitions: {', '.join(partition.name for partition in table)}"
        )
    for part_name, offset in (("boot loader", image_offset), ("application", application_offset)):
        with _convert_library_errors(
            f"{file_name}: cut short or damaged: {len(image)} bytes, and its {part_name} at {offset:#x}"
        ):
            ImageMetadata.from_bytes(image[offset - image_offset :])


def _insert_journal_partition(table: PartitionTable, flash_bytes: int, file_name: str) -> int:
    """Inserts the journal where the file system began, and returns its offset."""
    file_system = next((partition for partition in table if partition.name in FILE_SYSTEM_PARTITIONS), None)
    journal_offset: int = table.flash_size() if file_system is None else file_system.offset
    available_bytes = flash_bytes - journal_offset if file_system is None else file_system.size
    if available_bytes < JOURNAL_BYTES + MIN_FILE_SYSTEM_BYTES:
        raise UsageError(
            f"{file_name}: no room for a journal:"
            f" of {flash_bytes >> 20} MiB of flash {max(0, available_bytes) >> 10} KiB are for "
            f"files, and {JOURNAL_BYTES + MIN_FILE_SYSTEM_BYTES >> 10} are needed; use an image for a larger flash"
        )
    journal = PartitionDefinition()
    journal.name, journal.type, journal.subtype = JOURNAL_PARTITION, DATA_TYPE, SUBTYPES[DATA_TYPE]["undefined"]
    journal.offset, journal.size = journal_offset, JOURNAL_BYTES
    if file_system is not None:
        file_system.offset += JOURNAL_BYTES
        file_system.size -= JOURNAL_BYTES
    table.append(journal)
    table.sort()
    return journal_offset


def _list_partitions(table: PartitionTable) -> tuple[Partition, ...]:
    partitions = tuple(Partition(partition.name, partition.offset, partition.size) for partition in table)
    if any(partition.name in FILE_SYSTEM_PARTITIONS for partition in partitions):
        return partitions
    return (*partitions, Partition(FILE_SYSTEM_PARTITIONS[0], table.flash_size(), None))


@contextmanager
def _convert_library_errors(message_prefix: str) -> Iterator[None]:
    """Turns the library's errors, of several kinds, into a UsageError that names the file."""
    try:
        yield
    except (ValueError, RuntimeError, struct.error) as error:
        raise UsageError(f"{message_prefix}: {error}") from None
