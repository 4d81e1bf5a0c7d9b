"""The boards whose memory a virtual board can imitate, by the names that `heap` in a rig file and `--heap` take."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class MemoryModel:
    """The memory of a real board, which a virtual one imitates.

    heap_bytes: the heap of a 32-bit chip that is left for Python's objects; 0 on an ESP32, whose heap grows.
    release: the MicroPython whose memory an ESP32 has, whichever interpreter the virtual board runs.
    """

    platform: str
    heap_bytes: int = 0
    psram_bytes: int = 0
    release: tuple[int, int] = (1, 30)


MEMORY_MODELS = {
    "esp32": MemoryModel("esp32"),
    "esp32-1.29": MemoryModel("esp32", release=(1, 29)),
    "esp32-psram": MemoryModel("esp32", psram_bytes=4 * 1024 * 1024),
    # A virtual board does not load the 38 KiB of machine code that the firmware has on an RP2040.
    "pico-w": MemoryModel("rp2", heap_bytes=205_440 - 38 * 1024),
    "pico-2-w": MemoryModel("rp2", heap_bytes=440_000),
}
MEMORY_MODEL_NAMES = ", ".join(MEMORY_MODELS)
PLAIN_ESP32_MODELS = tuple(
    name for name, model in MEMORY_MODELS.items() if model.platform == "esp32" and not model.psram_bytes
)
