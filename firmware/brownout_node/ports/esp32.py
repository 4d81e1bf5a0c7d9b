"""The port for ESP32 boards. It locates the journal in the flash, and uses deep sleep as the closest thing to no power.

The journal is on the data partition labelled "journal" (128 KiB). Stock images have no such partition; there it is kept
in files (storage/files.py) on the partition "vfs", next to the firmware. Must not touch "romfs", which holds a
read-only file system.
"""

import esp32
import machine

from ..core.boot_code import boot_only
from . import chip, common, esp_memory


class Port(chip.Port):
    name = "esp32"
    memory = esp_memory
    max_segments = esp_memory.MAX_SEGMENTS

    @boot_only
    def prepare(self, document):
        super().prepare(document)  # the radio's driver takes its memory first
        esp_memory.prepare(document)

    def join(self, config):
        """Like chip.Port.join, but also raises OSError if the system is out of memory and so drops packets silently."""
        yield from super().join(config)
        if esp_memory.is_short():
            raise OSError(12)

    @boot_only
    def flash_region(self):
        for partition in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="journal"):
            return partition
        for partition in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs"):
            from ..storage import files

            return files.region(partition, common.JOURNAL_BLOCKS)
        raise OSError("no journal: the partition table has neither `journal` nor `vfs`, and FAT keeps no promises")

    def swap_reset_word(self, word):
        """Stores a number that survives a reset, and returns the previous one."""
        rtc = machine.RTC()
        previous = int.from_bytes(rtc.memory()[:4], "big")
        rtc.memory(word.to_bytes(4, "big"))
        return previous

    @boot_only
    def console(self):
        return chip.Console(64, 64)  # a UART's driver blocks while it sends: 64 bytes take 6 ms at 115,200 baud

    @boot_only
    def forget_console(self):
        """Frees the console classes, which a board without a cable never uses. Every KB counts on an ESP32."""
        del chip.Console, common.Console

    def power_off(self):
        machine.deepsleep()  # memory is lost; only the reset pin or the supply wakes it
