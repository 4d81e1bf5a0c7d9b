"""Whether a board has the memory that its protocols need: its own heap, and what an ESP32 shares with its system."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from brownout.errors import RigError
from brownout.hardware.flashing import board_heap
from brownout.hardware.flashing.board_heap import STOCK_ESP32_HEAP, BoardHeap, HeapFit, require_enough_heap
from brownout.hardware.flashing.heap_needs import SPARE_KIB, required_heap_kib
from brownout.protocols.registry import DEFAULT_PROTOCOLS
from brownout.util import resources

KIB = 1024
# With its radio on: Python has 55 KiB, and the system 96 in two regions.
ESP32_HEAP = BoardHeap((55 + 80) * KIB, 32, ((80 * KIB, 80 * KIB), (16 * KIB, 10 * KIB)))
MQTT_WITHOUT_TLS = {"host": "192.0.2.1", "tls": None}
MQTT_WITH_TLS = {"host": "192.0.2.1", "tls": {"ca": "ca.der"}}


def heap_check_error_message(
    heap: BoardHeap, needed_kib: int, mqtt: dict[str, object] | None, frozen_kib: int = 200
) -> str:
    """What is said to a board whose protocols need so much; empty where it may be flashed."""

    def need_kib(_protocols: Sequence[str], *, frozen: bool, boards: int) -> int:
        return (frozen_kib if frozen else needed_kib) + SPARE_KIB

    try:
        require_enough_heap("b1", heap, need_kib, ("vote",), 3, ("", "0.1+aa"), mqtt)
    except RigError as error:
        return str(error)
    return ""


# What the flasher read on an emulated ESP32_GENERIC 1.27.0 with its radio on, without and with Wi-Fi CSI.
PLAIN_HEAP = BoardHeap(154_304, 32, ((4, 0), (4, 0), (4, 0), (4, 0), (4, 0), (100_592, 98_304)))
CSI_HEAP = BoardHeap(146_112, 32, ((4, 0), (4, 0), (476, 448), (24, 16), (4, 0), (93_540, 90_112)))
JOIN_AND_CONNECT_BYTES = 9 * KIB  # what those boards' systems took afterwards, to within 1 KiB


def fit_default_protocols(heap: BoardHeap, board_count: int) -> HeapFit:
    return require_enough_heap(
        "b1", heap, required_heap_kib, DEFAULT_PROTOCOLS, board_count, ("", ""), MQTT_WITHOUT_TLS, has_recorder=False
    )


@pytest.mark.parametrize(
    ("heap", "heap_bytes", "idle_system_bytes"),
    [(PLAIN_HEAP, 107_968, 39_032), (CSI_HEAP, 101_952, 37_156)],
    ids=["plain", "csi"],
)
def test_estimate_matches_the_emulator(heap: BoardHeap, heap_bytes: int, idle_system_bytes: int) -> None:
    """The figures are those of the running firmware: the size of its heap, and what it leaves the system."""
    free_bytes = heap.free_system_bytes(heap_bytes)
    assert free_bytes - JOIN_AND_CONNECT_BYTES == pytest.approx(idle_system_bytes, abs=KIB)
    assert free_bytes - heap.free_system_bytes(heap_bytes + 200) == 7168, "the largest block that was left"


@pytest.mark.parametrize("board_count", [3, 5])
@pytest.mark.parametrize(
    ("heap", "has_line_numbers", "spare_kib"),
    [(PLAIN_HEAP, False, 8), (CSI_HEAP, False, 2), (STOCK_ESP32_HEAP, False, 2)],
)
def test_stock_esp32_has_room_to_spare(
    heap: BoardHeap, has_line_numbers: bool, spare_kib: int, board_count: int
) -> None:
    fit = fit_default_protocols(heap, board_count)
    assert fit.has_line_numbers == has_line_numbers
    assert board_heap.CONNECTION_KIB >= 36 and fit.spare_system_bytes >= spare_kib * KIB


def test_accepted_board_outlasts_what_soak_took_on_the_emulator() -> None:
    most_heap_bytes, least_system_bytes = 98_032, 19_216  # of three boards like CSI_HEAP
    demand_bytes = board_heap.CONNECTION_KIB * KIB
    predicted_bytes = demand_bytes + fit_default_protocols(CSI_HEAP, 3).spare_system_bytes
    assert predicted_bytes <= CSI_HEAP.free_system_bytes(most_heap_bytes)
    taken_bytes = predicted_bytes - least_system_bytes
    assert demand_bytes - taken_bytes > 4 * 2048, "a board with nothing to spare still has room for some packets"


def test_board_with_psram_keeps_line_numbers() -> None:
    psram_region = (4_100_000, 4_063_232)
    heap = BoardHeap(56_000 + psram_region[1], 32, (*CSI_HEAP.system_regions, psram_region))
    assert fit_default_protocols(heap, 50).has_line_numbers


def test_estimate_divides_as_the_firmware_does() -> None:
    source = (resources.firmware_package_directory() / "ports" / "esp_memory.py").read_text(encoding="utf-8")
    assert f"_MAX_PIECES = const({board_heap.PIECE_COUNT})" in source
    assert f"_PIECE_BYTES = const({board_heap.PIECE_STACK_BYTES})" in source


def test_undivided_heap_doubles_then_takes_largest_block() -> None:
    free_kib = [ESP32_HEAP.free_system_bytes(kib * KIB, is_divided=False) // KIB for kib in (50, 56, 108, 109)]
    assert free_kib == [96, 41, 41, 16]


def test_board_without_system_memory_is_rejected() -> None:
    """All of it is free by gc.mem_free(), and the protocols would fit; they lost the broker for good."""
    assert heap_check_error_message(CSI_HEAP, 100, MQTT_WITHOUT_TLS) == ""
    error = heap_check_error_message(CSI_HEAP, 101, MQTT_WITHOUT_TLS)  # under load it holds 6 KiB more
    assert "b1 would keep 31 KiB for Wi-Fi and MQTT, which need 36" in error
    assert 'try fewer protocols, its cable instead of Wi-Fi (mesh = "serial") or another board; --force' in error
    assert heap_check_error_message(CSI_HEAP, 109, None) == "", "by its cable it lives"
    assert "would keep 37 KiB for Wi-Fi and MQTT, which need 61" in heap_check_error_message(
        CSI_HEAP, 100, MQTT_WITH_TLS
    )
    assert "an image with this firmware frozen in, which needs 60 KiB" in heap_check_error_message(
        CSI_HEAP, 109, MQTT_WITHOUT_TLS, frozen_kib=50
    )


@pytest.mark.parametrize(("mqtt", "max_kib"), [(MQTT_WITHOUT_TLS, 180), (MQTT_WITH_TLS, 155)])
def test_tls_uses_heap_without_shared_memory(mqtt: dict[str, object], max_kib: int) -> None:
    pico = BoardHeap(190 * KIB, 32)
    assert heap_check_error_message(pico, max_kib, mqtt) == ""
    assert "b1 has a heap of 190 KiB" in heap_check_error_message(pico, max_kib + 1, mqtt)


def test_romfs_heap_need_is_between_frozen_and_files() -> None:
    assert "has a heap of 100 KiB" in heap_check_error_message(BoardHeap(100 * KIB, 32), 100, None, frozen_kib=50)
    assert heap_check_error_message(BoardHeap(100 * KIB, 32, uses_romfs=True), 100, None, frozen_kib=50) == ""
    assert "from ROMFS; try an image" in heap_check_error_message(
        BoardHeap(65 * KIB, 32, uses_romfs=True), 100, None, frozen_kib=50
    )
