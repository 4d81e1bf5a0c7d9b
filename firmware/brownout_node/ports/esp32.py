"""ESP32 boards: where the journal lies in their flash, and deep sleep as the nearest thing to no power.

The journal lives on the data partition labelled "journal" (128 KiB). Stock images have none; there it lies in files of
the partition "vfs" (storage/files.py), where the firmware is. Must not touch "romfs", which is somebody's read-only
file system.
"""

import esp32
import machine

from . import chip, common, esp_memory


class Port(chip.Port):
    name = "esp32"
    memory = esp_memory

    def join(self, config):
        """As of any chip; and OSError where the system has no memory: packets are then lost without a word."""
        yield from super().join(config)
        if esp_memory.is_short():
            raise OSError(12)

    def flash_region(self):
        for partition in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="journal"):
            return partition
        for partition in esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs"):
            from ..storage import files

            return files.region(partition, common.JOURNAL_BLOCKS)
        raise OSError("no journal: the partition table has neither `journal` nor `vfs`, and FAT keeps no promises")

    def console(self):
        return chip.Console(64, 64)  # a UART's driver waits for its line: 64 bytes take 6 ms at 115,200 baud

    def forget_console(self):
        """Free the code that a board without a cable never runs: each KB counts here."""
        del chip.Console, common.Console

    def power_off(self):
        machine.deepsleep()  # memory is lost; only the reset pin or the supply wakes it
