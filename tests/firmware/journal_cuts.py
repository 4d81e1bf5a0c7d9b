# ruff: noqa: F401, F821, I001, PTH123, PTH208 - MicroPython has no pathlib; host_folders comes first
"""Runs on MicroPython: cuts power at every tick of a run of appends to a journal in files, and mounts and reads again.

The test sets PORT, SEED and CUTS (at least so many). Prints how many cuts left the old state, how many the new, and how
often the journal erased a block of its own accord.
Now and then the next append starts from what a cut has left, so that power also goes while that is being mended.
"""

import host_folders
import os
import random

import vfs
from brownout_node.core import schema
from brownout_node.storage import files
from brownout_node.storage.journal import Journal, format_genesis
from nor import BLOCK, FlashPowerCutError

if PORT == "rp2":
    import rp2
    from brownout_node.ports.rp2 import FlashRegion

    chip = rp2.chip
    littlefs_options = {"progsize": 256}

    def open_flash():
        return rp2.Flash()

    def journal_device():
        return FlashRegion(0, len(chip.data))
else:
    import esp32

    chip = esp32.chip
    littlefs_options = {}

    def open_flash():
        return esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs")[0]

    journal_device = open_flash

BLOCKS = 8  # the fewest that a journal takes
USER_FILE_TEXT = "these bytes are a file of somebody else\n" * 20


def boot_and_open_journal():
    """Power comes, the file system is mounted, the journal is opened."""
    vfs.umount("/")
    vfs.mount(vfs.VfsLfs2(open_flash(), **littlefs_options), "/")
    journal = Journal(files.region(journal_device(), BLOCKS))
    journal.open()
    return journal


def journal_state(journal):
    return {key: journal.get(key) for key in journal.keys(0, 1 << 28)}


def random_records():
    """The records of an append: one to three as small as a vote, now and then one that is larger than a page."""
    if random.randrange(12) == 0:
        return [(random.randrange(2, 30), bytes(random.randrange(256, 300)))]
    records = []
    for _ in range(random.choice((1, 1, 2, 3))):
        size = random.randrange(4, 48)
        value = None if random.randrange(10) == 0 else bytes([random.randrange(256) for _ in range(size)])
        records.append((random.randrange(2, 30), value))
    return records


def state_after_append(state, records):
    changed = dict(state)
    for key, value in records:
        changed.pop(key, None)
        if value is not None:
            changed[key] = value
    return changed


def main():
    random.seed(SEED)
    vfs.VfsLfs2.mkfs(open_flash(), **littlefs_options)
    vfs.umount("/")
    vfs.mount(vfs.VfsLfs2(open_flash(), **littlefs_options), "/")
    with open("/main.py", "w") as file:
        file.write(USER_FILE_TEXT)
    format_genesis(files.region(journal_device(), BLOCKS), 7, 1)
    snapshot = bytearray(chip.data)
    torn_snapshot = bytearray(chip.data)
    journal = boot_and_open_journal()
    erases = 0
    while erases == journal.erases or erases < BLOCKS + 1:  # around the ring, then up to the next append that erases
        erases = journal.erases
        snapshot[:] = chip.data
        records = [(random.randrange(2, 30), bytes(range(200)))]  # few and large: they are read at every boot
        if erases > BLOCKS:
            records = random_records()
        journal.append(records)
    chip.data[:] = snapshot
    chip.power_on()
    state = journal_state(boot_and_open_journal())
    old_state_count = new_state_count = erase_count = 0
    while old_state_count + new_state_count < CUTS:
        expected = state_after_append(state, records)
        snapshot[:] = chip.data
        torn_tick = None
        tick = 0
        while True:
            tick += 1
            chip.data[:] = snapshot
            chip.power_on()
            chip.cut_at = tick
            try:
                journal = boot_and_open_journal()
                journal.append(records)
                erase_count += journal.erases
                assert journal_state(journal) == expected
                break  # acknowledged before power went
            except FlashPowerCutError:
                pass
            chip.power_on()
            if random.randrange(20) == 0:
                torn_snapshot[:] = chip.data
                torn_tick = tick
            journal = boot_and_open_journal()
            recovered = journal_state(journal)
            assert journal.condition == schema.JOURNAL_VALID, (SEED, tick)
            assert recovered in (state, expected), (SEED, tick, records)
            old_state_count += recovered == state
            new_state_count += recovered == expected
            if torn_tick == tick:
                torn_state = recovered
        chip.power_on()
        assert journal_state(boot_and_open_journal()) == expected, SEED
        state = expected
        records = random_records()
        if torn_tick is not None and random.randrange(2):
            chip.data[:] = torn_snapshot
            state = torn_state
    with open("/main.py") as file:
        assert file.read() == USER_FILE_TEXT
    assert len(os.listdir("/brownout_journal")) == BLOCKS and len(chip.data) % BLOCK == 0
    print(old_state_count, new_state_count, erase_count)


main()
