"""Makes Brownout's firmware start as slowly as on a chip, which takes seconds to load protocols and open its journal.

The time passes in the first read of the journal, which is in the middle of the firmware's start. Run by MicroPython.
"""

import time


def run(rom, names, load_ms):
    """As `rom.run`. Tells the supervisor when the time has passed."""
    journal = rom.flash.journal
    read_blocks = journal.readblocks

    def read_after_loading(block, buffer, offset):
        nonlocal load_ms
        if load_ms:
            time.sleep_ms(load_ms)
            load_ms = 0
            rom.power.write(b"loaded\n")
        read_blocks(block, buffer, offset)

    journal.readblocks = read_after_loading
    try:
        rom.run(names)
    finally:
        load_ms = 0  # whoever reads the journal from the prompt does not wait
