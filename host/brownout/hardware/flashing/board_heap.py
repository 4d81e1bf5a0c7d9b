"""Compares a board's heap with what its protocols need, and suggests remedies if it is too small.

Must not know what protocols need (heap_needs.py does), or talk to a board.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Protocol

from ...errors import RigError
from .heap_needs import (
    IDLE_BELOW_NEED_KIB,
    LOAD_KIB,
    MACHINE_CODE_KIB,
    RECORDER_KIB,
    SPARE_KIB,
    TLS_KIB,
)

HEAP_RATIO_32_TO_64_BITS = 0.70  # heap of a 32-bit board / heap of a 64-bit one, for the same firmware
# System memory that an ESP32 needs once its radio is on: 8 KiB to join and connect, 6 for written segments, 12 for
# received packets, 7 for the piece that a crowded heap takes as working room, and 3 in reserve.
CONNECTION_KIB = 36
# What the system keeps once the heap has grown to hold the worst case (ports/esp_memory.py), and for the flasher's
# reading, what it takes between that and the end of the boot.
MIN_SYSTEM_KIB = 22
BOOT_SYSTEM_KIB = 1
COMFORTABLE_SPARE_KIB = 8  # a board with less than this beyond CONNECTION_KIB is tight, and gets no line numbers
LINE_NUMBERS_FRACTION = 0.06  # their share of the heap that freezing saves
INLINING_FRACTION = 0.055  # the share that such a board also saves by inlining, unless it has machine code
# the share of the 54 KiB saved by freezing that modules in ROMFS still need: a Pico gains 21 KiB
ROMFS_HEAP_FRACTION = 0.6
HEAP_TABLES_FRACTION = 3 / 128  # the share of each heap area that MicroPython's own tables take
LARGER_TABLES_RELEASE = (1, 30)  # it has one more table (py/gc.c)
LARGER_TABLES_FRACTION = 16 / 528
KEEPS_BLUETOOTH_KEY = "keeps_ble"  # in config.json: the firmware must not free Bluetooth's memory
BESIDE_TLS_KIB = 10  # the part of Bluetooth's memory that the firmware counts on beside TLS (ports/esp_memory.py)
MIN_PSRAM_BYTES = 1024 * 1024  # no chip has so much memory without PSRAM; as in ports/esp_memory.py
# How the firmware divides an ESP32's system memory (ports/esp_memory.py). Each piece was the stack of a thread.
PIECE_COUNT = 6
PIECE_STACK_BYTES = 6912
THREAD_BYTES = 350  # what a thread takes beside its stack; it is free again afterwards, and belongs to the piece
SEPARATOR_BYTES = 350  # the socket between two pieces, and the allocator's own headers


class HeapEstimator(Protocol):
    """Returns the KiB of heap that a 32-bit board needs for these protocols, with the firmware frozen or in files."""

    def __call__(self, protocols: Sequence[str], *, frozen: bool, boards: int) -> int: ...


@dataclass(frozen=True)
class BoardHeap:
    """The heap that a board reports, including the room it can still grow into.

    system_regions: on an ESP32, (free bytes, largest block) for each region of system memory, which Wi-Fi, sockets and
        the growing heap share.
    uses_romfs: whether the board's modules run from ROMFS.
    released_regions: like system_regions, for those that Bluetooth has given up. They come after the division.
    release: its MicroPython's major and minor number.
    """

    size_bytes: int
    word_bits: int
    system_regions: tuple[tuple[int, int], ...] = ()
    uses_romfs: bool = False
    released_regions: tuple[tuple[int, int], ...] = ()
    release: tuple[int, ...] = ()

    @property
    def size_kib(self) -> int:
        return self.size_bytes // 1024

    @property
    def has_psram(self) -> bool:
        return any(block > MIN_PSRAM_BYTES for _free, block in self.system_regions)

    @property
    def is_plain_esp32(self) -> bool:
        return bool(self.system_regions) and not self.has_psram

    @property
    def released_bytes(self) -> int:
        return sum(free for free, _block in self.released_regions)

    def scale_to_word_size(self, kib: int) -> int:
        """Scales a requirement in KiB from a 32-bit board to this board's word size."""
        return kib if self.word_bits == 32 else -int(-kib // HEAP_RATIO_32_TO_64_BITS)

    def free_system_bytes(self, needed_heap_bytes: float, *, is_divided: bool = True) -> int:
        """Returns the system memory that stays free when Python's heap has grown to hold `needed_heap_bytes`.

        is_divided: whether the firmware divides that memory before the heap grows, as it does without TLS.
        """
        stages = list(self._iterate_growth(is_divided))
        return next((free for heap_bytes, free in stages if heap_bytes >= needed_heap_bytes), stages[-1][1])

    def find_largest_heap_bytes(self, reserved_bytes: int, *, is_divided: bool) -> int:
        """Returns the size to which Python's heap can grow while the system keeps `reserved_bytes`."""
        stages = list(self._iterate_growth(is_divided))
        return int(max((size for size, free_bytes in stages if free_bytes >= reserved_bytes), default=stages[0][0]))

    def _iterate_growth(self, is_divided: bool) -> Iterator[tuple[float, int]]:
        """Yields the size of the heap and the free system memory: as they are now, and after each growth.

        A full heap doubles, or takes the largest free block if that is smaller. It never shrinks.
        """
        heap_bytes = float(self.size_bytes - max(block for _free, block in self.system_regions))
        free_bytes = sum(free for free, _block in self.system_regions) + self.released_bytes
        blocks = _list_largest_blocks(self.system_regions)
        if is_divided:
            blocks = self._divide(blocks)
        blocks += _list_largest_blocks(self.released_regions)
        tables_fraction = LARGER_TABLES_FRACTION if self.release >= LARGER_TABLES_RELEASE else HEAP_TABLES_FRACTION
        yield heap_bytes, free_bytes
        while (largest_bytes := max(blocks)) > 0:
            area_bytes = min(largest_bytes - largest_bytes % _size_class_step(largest_bytes), int(heap_bytes))
            blocks[blocks.index(largest_bytes)] -= area_bytes
            free_bytes -= area_bytes
            heap_bytes += area_bytes * (1 - tables_fraction)
            yield heap_bytes, free_bytes

    def _divide(self, blocks: Sequence[int]) -> list[int]:
        """Returns the sizes of the free blocks after the firmware has split its pieces off them."""
        piece_bytes = self.scale_to_word_size(PIECE_STACK_BYTES + THREAD_BYTES)
        used_bytes = piece_bytes + self.scale_to_word_size(SEPARATOR_BYTES)
        remainders, pieces = list(blocks), []
        for _ in range(PIECE_COUNT):
            if max(remainders) <= 2 * PIECE_STACK_BYTES:
                break
            smallest_fit = min(block for block in remainders if block >= used_bytes)
            remainders[remainders.index(smallest_fit)] -= used_bytes
            pieces.append(piece_bytes)
        return remainders + pieces


def _list_largest_blocks(regions: Sequence[tuple[int, int]]) -> list[int]:
    """A region's largest block is reported rounded down. The region's free bytes say how much larger it can be."""
    return [min(free, block + _size_class_step(block) - 1) for free, block in regions]


def _size_class_step(block_bytes: int) -> int:
    """ESP-IDF's allocator has 16 classes of size between two powers of two. Returns their width at this size."""
    return 1 << max(0, block_bytes.bit_length() - 5)


@dataclass(frozen=True)
class HeapFit:
    """How the firmware fits a board.

    has_line_numbers: False if the board is so tight that its modules should be built without them.
    spare_system_bytes: what an ESP32 on Wi-Fi keeps beyond the needs of its connection, if it keeps that much.
    may_run_out: the board has too little memory, and is accepted only because of --force.
    room_bytes: the heap that is left for the stores and queues, beside the idle firmware.
    has_tls_in_heap: TLS takes its buffers from Python's heap, so the firmware has to keep their room.
    """

    has_line_numbers: bool
    spare_system_bytes: int | None
    may_run_out: bool = False
    room_bytes: int = 0
    has_tls_in_heap: bool = False


# ESP32_GENERIC with its radio on. It is MicroPython 1.27 with Wi-Fi CSI, which stock images have from 1.29 on.
STOCK_ESP32_HEAP = BoardHeap(146_112, 32, ((476, 448), (93_540, 90_112)))
# The same with MicroPython 1.30, by its source: the first area has larger tables, and ESP-IDF frees three regions.
STOCK_ESP32_HEAP_1_30 = replace(
    STOCK_ESP32_HEAP,
    size_bytes=STOCK_ESP32_HEAP.size_bytes - 448,
    released_regions=((25_088, 24_576), (6_304, 6_144), (5_808, 5_632)),
    release=(1, 30),
)
# All of ESP-IDF's heap regions, used or not, on that board. It has just enough for the default protocols on Wi-Fi.
STOCK_ESP32_RAM_BYTES = 254 * 1024
FORCE_ADVICE = "--force flashes it all the same"


def require_enough_heap(
    board: str,
    heap: BoardHeap,
    estimate_heap_kib: HeapEstimator,
    protocols: Sequence[str],
    board_count: int,
    releases: tuple[str, str],
    mqtt_settings: Mapping[str, Any] | None = None,
    *,
    has_recorder: bool = True,
    is_forced: bool = False,
    has_machine_code: bool = False,
    is_tight: bool = False,
) -> HeapFit:
    """Returns how the firmware fits. Raises RigError, with the numbers and what to try, if the board would run out.

    releases: (the release frozen into the board's image or "", the release to run).
    mqtt_settings: the board's settings for its connection to the broker.
    has_recorder: whether the board records its inputs for a replay.
    is_forced: accept a board that would run out.
    has_machine_code: whether parts of its firmware are compiled to that, as on a Pico.
    is_tight: its stores and queues need the room that line numbers would take.
    """
    frozen_release, target_release = releases
    is_frozen = bool(frozen_release) and frozen_release == target_release
    needs = _HeapNeeds(
        heap,
        files_kib=estimate_heap_kib(protocols, frozen=False, boards=board_count),
        frozen_kib=estimate_heap_kib(protocols, frozen=True, boards=board_count),
        is_frozen=is_frozen,
        tls_kib=TLS_KIB if mqtt_settings and mqtt_settings.get("tls") else 0,
        shares_system_memory=bool(heap.system_regions and mqtt_settings),
        has_recorder=has_recorder,
        has_machine_code=has_machine_code,
    )
    has_tls_in_heap = bool(needs.tls_kib) and not heap.system_regions
    if needs.are_met():
        is_comfortable = replace(needs, has_line_numbers=True).are_met(spare_kib=COMFORTABLE_SPARE_KIB)
        # Leaving the line numbers out saves nothing where the code runs from the flash.
        needs = replace(needs, has_line_numbers=is_frozen or heap.uses_romfs or (is_comfortable and not is_tight))
        spare_bytes = needs.free_system_bytes() - needs.reserved_kib * 1024 if needs.shares_system_memory else None
        return HeapFit(needs.has_line_numbers, spare_bytes, False, needs.find_room_bytes(), has_tls_in_heap)
    if is_forced:
        return HeapFit(is_frozen or heap.uses_romfs, None, True, needs.find_room_bytes(), has_tls_in_heap)

    source_text = "" if is_frozen else ", from ROMFS" if heap.uses_romfs else ", from files"
    if frozen_release and not is_frozen:
        source_text += f"; its image has firmware {frozen_release} frozen in, and this is {target_release}"
    required_kib = replace(needs, has_line_numbers=True).required_kib
    remedies = needs.list_remedies()
    raise RigError(
        f"board {board} {needs.describe_capacity()}, and {', '.join(protocols)} need {required_kib} KiB"
        f" on {board_count} boards{source_text}; try {', '.join(remedies[:-1])} or {remedies[-1]}; {FORCE_ADVICE}"
    )


@dataclass(frozen=True)
class _HeapNeeds:
    """What one build of the firmware needs on one board.

    files_kib, frozen_kib: the heap that its protocols need on 32 bits, as files and frozen into the image.
    shares_system_memory: whether it is an ESP32 on Wi-Fi, whose heap grows into the memory of its connection.
    """

    heap: BoardHeap
    files_kib: int
    frozen_kib: int
    is_frozen: bool
    tls_kib: int
    shares_system_memory: bool
    has_recorder: bool
    has_machine_code: bool
    has_line_numbers: bool = False

    @property
    def required_kib(self) -> int:
        code_kib = self.files_kib - self.frozen_kib
        if self.is_frozen:
            kib = self.frozen_kib
        elif self.heap.uses_romfs:
            kib = self.frozen_kib + round(ROMFS_HEAP_FRACTION * code_kib)
        elif self.has_line_numbers:
            kib = self.files_kib
        else:
            saved_fraction = LINE_NUMBERS_FRACTION + (0 if self.has_machine_code else INLINING_FRACTION)
            kib = self.files_kib - round(saved_fraction * max(0, code_kib))
        return self.heap.scale_to_word_size(kib + (0 if self.shares_system_memory else self.tls_kib))

    @property
    def reserved_kib(self) -> int:
        """The system memory that the connection needs."""
        return self.heap.scale_to_word_size(CONNECTION_KIB + self.tls_kib)

    def _subtract_unused_kib(self, unused_kib: int) -> int:
        """The required KiB without these, and without the recorder's if the board has none."""
        unused_kib += 0 if self.has_recorder else RECORDER_KIB
        return self.required_kib - self.heap.scale_to_word_size(unused_kib)

    def free_system_bytes(self) -> int:
        # The heap grows only for what the board holds under load, which is less than the estimate with its margin.
        held_kib = self._subtract_unused_kib(SPARE_KIB - LOAD_KIB)
        if self._has_tls_in_released_memory:
            return self._heap_before_release.free_system_bytes(held_kib * 1024) + self.heap.released_bytes
        return self.heap.free_system_bytes(held_kib * 1024, is_divided=not self.tls_kib)

    @property
    def _has_tls_in_released_memory(self) -> bool:
        """Then the firmware divides the memory as it does without TLS, and frees Bluetooth's after the boot."""
        return bool(self.tls_kib and self.heap.released_regions) and not self.heap.has_psram

    @property
    def _heap_before_release(self) -> BoardHeap:
        return replace(self.heap, released_regions=())

    def are_met(self, spare_kib: int = 0) -> bool:
        """spare_kib: further system memory that must stay free."""
        if self.required_kib > self.heap.size_kib:
            return False
        demand_kib = self.reserved_kib + self.heap.scale_to_word_size(spare_kib)
        return not self.shares_system_memory or self.free_system_bytes() >= demand_kib * 1024

    def find_room_bytes(self) -> int:
        """The heap that is left for the stores and queues, beside the idle firmware."""
        machine_code_kib = MACHINE_CODE_KIB if self.has_machine_code and not self.is_frozen else 0
        idle_bytes = self._subtract_unused_kib(SPARE_KIB + IDLE_BELOW_NEED_KIB - machine_code_kib) * 1024
        if not self.shares_system_memory:
            return self.heap.size_bytes - idle_bytes
        system_bytes = self.heap.scale_to_word_size(MIN_SYSTEM_KIB + BOOT_SYSTEM_KIB + self.tls_kib) * 1024
        if self._has_tls_in_released_memory:
            counted_bytes = self.heap.scale_to_word_size(self.tls_kib + BESIDE_TLS_KIB) * 1024
            system_bytes -= min(self.heap.released_bytes, counted_bytes)
            return self._heap_before_release.find_largest_heap_bytes(system_bytes, is_divided=True) - idle_bytes
        return self.heap.find_largest_heap_bytes(system_bytes, is_divided=not self.tls_kib) - idle_bytes

    def describe_capacity(self) -> str:
        if self.required_kib > self.heap.size_kib:
            return f"has a heap of {self.heap.size_kib} KiB"
        return (
            f"would keep {self.free_system_bytes() // 1024} KiB for Wi-Fi and MQTT,"
            f" which need {self.reserved_kib} and share memory with the heap"
        )

    def list_remedies(self) -> list[str]:
        remedies = []
        frozen_needs = replace(self, is_frozen=True)
        if not self.is_frozen and frozen_needs.are_met():
            remedies.append(
                f"an image with this firmware frozen in, which needs {frozen_needs.required_kib} KiB"
                " (docs/reference/images.md)"
            )
        if self.tls_kib:
            remedies.append("`tls = false` in its [[board]] (docs/concepts/security.md)")
        remedies.append("fewer protocols")
        if self.shares_system_memory:
            remedies.append('its cable instead of Wi-Fi (mesh = "serial")')
        return [*remedies, "another board"]
