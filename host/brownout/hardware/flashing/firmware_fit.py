"""Holds the firmware's needs against one board's heap, for the flasher and for emulated chips alike.

board_heap.py decides whether a board is accepted, and memory_limits.py which limits it gets. Must not talk to a board.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from ...errors import RigError
from ...protocols.registry import DEFAULT_PROTOCOLS
from .board_heap import FORCE_ADVICE, STOCK_ESP32_RAM_BYTES, BoardHeap, HeapEstimator, HeapFit, require_enough_heap
from .build import Firmware
from .heap_needs import TLS_KIB, required_heap_kib
from .memory_limits import MemoryFit, choose_limits

RAM_VARIATION_BYTES = 24 * 1024  # between images of one chip
LARGER_AREAS_BYTES = 16 * 1024  # on later chips, Python takes two areas of 64 KiB instead of 56
USUAL_BOARD_COUNT = 5
MARGIN_BYTES = 4096  # the first thing that Bluetooth's memory is spent on


class FirmwareFit(NamedTuple):
    """How the firmware's code fits a board, and how its worst case does."""

    code: HeapFit
    worst_case: MemoryFit

    @property
    def lacks_memory(self) -> bool:
        return self.code.may_run_out or self.worst_case.spare_bytes < 0


def fit_firmware(
    board: str,
    heap: BoardHeap,
    firmware: Firmware,
    config: Mapping[str, Any],
    estimate_heap_kib: HeapEstimator,
    *,
    frozen_release: str = "",
    has_machine_code: bool,
    is_new_cluster: bool,
    is_forced: bool = False,
    is_recorder_optional: bool = False,
) -> FirmwareFit:
    """Raises RigError if the board has too little memory for the code or for its worst case, unless `is_forced`.

    config: the board's config.json. frozen_release: the firmware that its image has frozen in.
    is_recorder_optional: a plain ESP32 keeps its recorder only if Bluetooth's memory has room for it beside the margin.
    """
    fit = partial(
        _fit_configuration,
        board,
        heap,
        (frozen_release, firmware.release),
        estimate_heap_kib,
        has_machine_code=has_machine_code,
        is_new_cluster=is_new_cluster,
    )
    if not (is_recorder_optional and config.get("flight") and heap.is_plain_esp32):
        return fit(config, is_forced=is_forced)
    with_recorder = fit(config, is_forced=True)
    has_margin = not with_recorder.lacks_memory and with_recorder.worst_case.spare_bytes >= _find_margin_bytes(heap)
    if heap.released_regions and has_margin:
        return with_recorder
    code_fit, worst_case_fit = fit({**config, "flight": 0}, is_forced=is_forced)
    return FirmwareFit(code_fit, replace(worst_case_fit, limits={**worst_case_fit.limits, "flight": 0}))


def _find_margin_bytes(heap: BoardHeap) -> int:
    """Without Bluetooth's memory, a plain ESP32 has no room for a margin."""
    return heap.scale_to_word_size(MARGIN_BYTES) if heap.released_regions else 0


def _fit_configuration(
    board: str,
    heap: BoardHeap,
    releases: tuple[str, str],
    estimate_heap_kib: HeapEstimator,
    config: Mapping[str, Any],
    *,
    has_machine_code: bool,
    is_new_cluster: bool,
    is_forced: bool,
) -> FirmwareFit:
    protocols = config.get("protocols", DEFAULT_PROTOCOLS)
    margin_bytes = _find_margin_bytes(heap)
    for is_tight in (False, True):
        code_fit = require_enough_heap(
            board,
            heap,
            estimate_heap_kib,
            protocols,
            len(config["roster"]),
            releases,
            config.get("mqtt"),
            has_recorder=bool(config.get("flight")),
            is_forced=is_forced,
            has_machine_code=has_machine_code,
            is_tight=is_tight,
        )
        worst_case_fit = choose_limits(
            config,
            code_fit.room_bytes,
            word_bits=heap.word_bits,
            is_esp32=heap.is_plain_esp32,
            may_lower_keys=is_new_cluster,
            margin_bytes=margin_bytes,
        )
        if worst_case_fit.spare_bytes >= margin_bytes:
            break
    if worst_case_fit.spare_bytes < 0 and not is_forced:
        remedies = "fewer protocols, fewer boards" + (
            ", `flight = false` in the rig file" if config.get("flight") else ""
        )
        raise RigError(
            f"board {board} has {-worst_case_fit.spare_bytes:,} bytes of heap too few for {', '.join(protocols)} with"
            f" full stores and queues; try {remedies} or another board; {FORCE_ADVICE}"
        )
    if code_fit.has_tls_in_heap:
        worst_case_fit = replace(worst_case_fit, limits={**worst_case_fit.limits, "tls_in_heap": 1})
    return FirmwareFit(code_fit, worst_case_fit)


def has_room_for_connection(heap: BoardHeap, esp32_ram_bytes: int | None, has_machine_code: bool, *, tls: bool) -> bool:
    """Whether a board can run the default protocols beside a connection to the broker. The flasher has the last word.

    esp32_ram_bytes: the size of an ESP32's heap regions. What is free there says little while a program has just run.
    """
    if esp32_ram_bytes is not None:
        margin_bytes = TLS_KIB * 1024 + LARGER_AREAS_BYTES if tls else -RAM_VARIATION_BYTES
        return esp32_ram_bytes >= STOCK_ESP32_RAM_BYTES + margin_bytes
    mqtt = {"tls": tls}
    code_fit = require_enough_heap(
        "", heap, required_heap_kib, DEFAULT_PROTOCOLS, USUAL_BOARD_COUNT, ("", ""), mqtt,
        is_forced=True, has_machine_code=has_machine_code, is_tight=True,
    )  # fmt: skip
    config = {"roster": [[number, "", 1] for number in range(USUAL_BOARD_COUNT)], "mqtt": mqtt, "flight": 1}
    worst_case = choose_limits(
        config, code_fit.room_bytes, word_bits=heap.word_bits, is_esp32=False, may_lower_keys=False
    )
    return not FirmwareFit(code_fit, worst_case).lacks_memory
