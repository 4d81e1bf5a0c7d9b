"""Compares a board's heap with what its protocols need, and suggests remedies if it is too small.

Must not know what protocols need (heap_needs.py does), or talk to a board.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from ...errors import RigError
from ...protocols.registry import DEFAULT_PROTOCOLS
from .heap_needs import LOAD_KIB, SPARE_KIB, TLS_KIB, required_heap_kib

HEAP_RATIO_32_TO_64_BITS = 0.70  # heap of a 32-bit board / heap of a 64-bit one, for the same firmware
# System memory that an ESP32 needs once its radio is on: 8 KiB to join and connect, 6 for written segments, 12 for
# received packets, and 10 in reserve. A stock image has 40.
CONNECTION_KIB = 36
# the share of the 54 KiB saved by freezing that modules in ROMFS still need: a Pico gains 21 KiB
ROMFS_HEAP_FRACTION = 0.6
HEAP_TABLES_FRACTION = 3 / 128  # the share of each heap area that MicroPython's own tables take


class HeapEstimator(Protocol):
    """Returns the KiB of heap that a 32-bit board needs for these protocols, with the firmware frozen or in files."""

    def __call__(self, protocols: Sequence[str], *, frozen: bool, boards: int) -> int: ...


@dataclass(frozen=True)
class BoardHeap:
    """The heap that a board reports, including the room it can still grow into.

    system_regions: on an ESP32, (free bytes, largest block) for each region of system memory, which Wi-Fi, sockets and
        the growing heap share.
    uses_romfs: whether the board's modules run from ROMFS.
    """

    size_bytes: int
    word_bits: int
    system_regions: tuple[tuple[int, int], ...] = ()
    uses_romfs: bool = False

    @property
    def size_kib(self) -> int:
        return self.size_bytes // 1024

    def scale_to_word_size(self, kib: int) -> int:
        """Scales a requirement in KiB from a 32-bit board to this board's word size."""
        return kib if self.word_bits == 32 else -int(-kib // HEAP_RATIO_32_TO_64_BITS)

    def free_system_kib(self, heap_kib: int) -> int:
        """Returns the KiB of system memory that stay free when Python's heap has grown to `heap_kib`.

        A full heap doubles, or takes the largest free block if that is smaller. It never shrinks.
        """
        largest_blocks = [block for _free, block in self.system_regions]
        heap_bytes = float(self.size_bytes - max(largest_blocks))
        free_bytes = sum(free for free, _block in self.system_regions)
        while heap_bytes < heap_kib * 1024 and max(largest_blocks) > 0:
            largest_index = largest_blocks.index(max(largest_blocks))
            area_bytes = min(largest_blocks[largest_index], int(heap_bytes))
            largest_blocks[largest_index] -= area_bytes
            free_bytes -= area_bytes
            heap_bytes += area_bytes * (1 - HEAP_TABLES_FRACTION)
        return free_bytes // 1024


STOCK_ESP32_HEAP = BoardHeap(114_688, 32, ((100_000, 57_344),))
# All of ESP-IDF's heap regions, used or not, on that board. It has just enough for the default protocols on Wi-Fi.
STOCK_ESP32_RAM_BYTES = 254 * 1024
RAM_VARIATION_BYTES = 24 * 1024  # between images of one chip
LARGER_AREAS_BYTES = 16 * 1024  # on later chips, Python takes two areas of 64 KiB instead of 56
USUAL_BOARD_COUNT = 5


def has_room_for_connection(heap: BoardHeap, esp32_ram_bytes: int | None, *, tls: bool) -> bool:
    """Whether a board can run the default protocols beside a connection to the broker. The flasher has the last word.

    esp32_ram_bytes: the size of an ESP32's heap regions. What is free there says little while a program has just run.
    """
    if esp32_ram_bytes is not None:
        margin_bytes = TLS_KIB * 1024 + LARGER_AREAS_BYTES if tls else -RAM_VARIATION_BYTES
        return esp32_ram_bytes >= STOCK_ESP32_RAM_BYTES + margin_bytes
    needed_kib = required_heap_kib(DEFAULT_PROTOCOLS, frozen=False, boards=USUAL_BOARD_COUNT)
    return heap.size_kib >= heap.scale_to_word_size(needed_kib + (TLS_KIB if tls else 0))


def require_enough_heap(
    board: str,
    heap: BoardHeap,
    estimate_heap_kib: HeapEstimator,
    protocols: Sequence[str],
    board_count: int,
    releases: tuple[str, str],
    mqtt_settings: Mapping[str, Any] | None = None,
) -> None:
    """Raises RigError, with the numbers and what to try, if the board would run out of memory.

    releases: (the release frozen into the board's image or "", the release to run).
    mqtt_settings: the board's settings for its connection to the broker.
    """
    frozen_release, target_release = releases
    frozen = bool(frozen_release) and frozen_release == target_release
    tls_kib = TLS_KIB if mqtt_settings and mqtt_settings.get("tls") else 0
    shares_system_memory = bool(heap.system_regions and mqtt_settings)
    reserved_kib = heap.scale_to_word_size(CONNECTION_KIB + tls_kib)

    def required_kib(frozen: bool) -> int:
        kib = estimate_heap_kib(protocols, frozen=frozen or heap.uses_romfs, boards=board_count)
        if heap.uses_romfs and not frozen:
            kib += round(ROMFS_HEAP_FRACTION * (estimate_heap_kib(protocols, frozen=False, boards=board_count) - kib))
        return heap.scale_to_word_size(kib + (0 if shares_system_memory else tls_kib))

    def free_system_kib(frozen: bool) -> int:
        # the rest fits into the last area
        return heap.free_system_kib(required_kib(frozen) - heap.scale_to_word_size(SPARE_KIB - LOAD_KIB))

    def has_enough_memory(frozen: bool) -> bool:
        return required_kib(frozen) <= heap.size_kib and (
            not shares_system_memory or free_system_kib(frozen) >= reserved_kib
        )

    if has_enough_memory(frozen):
        return
    remedies = ["fewer protocols", "another board"]
    if shares_system_memory:
        remedies.insert(1, 'its cable instead of Wi-Fi (mesh = "serial")')
    if tls_kib:
        remedies.insert(0, "`tls = false` in its [[board]] (docs/concepts/security.md)")
    if not frozen and has_enough_memory(True):
        remedies.insert(
            0,
            f"an image with this firmware frozen in, which needs {required_kib(True)} KiB (docs/reference/images.md)",
        )
    release_note = (
        f"; its image has firmware {frozen_release} frozen in, and this is {target_release}"
        if frozen_release and not frozen
        else ""
    )
    if required_kib(frozen) <= heap.size_kib:
        capacity_text = (
            f"would keep {free_system_kib(frozen)} KiB for Wi-Fi and MQTT,"
            f" which need {reserved_kib} and share memory with the heap"
        )
    else:
        capacity_text = f"has a heap of {heap.size_kib} KiB"
    source_text = "" if frozen else ", from ROMFS" if heap.uses_romfs else ", from files"
    raise RigError(
        f"board {board} {capacity_text},"
        f" and {', '.join(protocols)} need {required_kib(frozen)} KiB on {board_count} boards"
        f"{source_text}{release_note}; try {', '.join(remedies[:-1])} or {remedies[-1]}"
    )
