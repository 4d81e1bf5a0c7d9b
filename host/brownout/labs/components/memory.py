"""The memory of a lab's boards: a heap of some size, or what a certain board has. rom/ imitates the latter."""

from __future__ import annotations

from dataclasses import dataclass

from ...config.rig.virtual_memory import MEMORY_MODELS
from ...hardware.flashing.board_heap import HEAP_RATIO_32_TO_64_BITS


@dataclass(frozen=True)
class BoardMemory:
    """Sizes are for the 64-bit interpreter. heap_bytes: 0 for an ESP32's memory; see rom/esp32.py.

    is_pico: the firmware gets exactly that heap, from which TLS takes its buffers; see rom/pico_heap.py.
    """

    heap_bytes: int
    psram_bytes: int = 0
    is_pico: bool = False
    minor_release: int = 30  # of the MicroPython whose memory an ESP32 has

    @classmethod
    def of_model(cls, name: str) -> BoardMemory:
        model = MEMORY_MODELS[name]
        return cls(_scale(model.heap_bytes), _scale(model.psram_bytes), model.platform == "rp2", model.release[1])

    @property
    def is_plain_esp32(self) -> bool:
        return not self.heap_bytes and not self.psram_bytes


def _scale(chip_bytes: int) -> int:
    return int(chip_bytes / HEAP_RATIO_32_TO_64_BITS) // 1024 * 1024
