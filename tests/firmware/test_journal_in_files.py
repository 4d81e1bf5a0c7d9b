"""The journal of boards with a stock image: in files of their LittleFS, durable at every byte, and never in memory."""

from __future__ import annotations

from pathlib import Path

import pytest
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

POWER_CUT_SCRIPT = (Path(__file__).resolve().parent / "journal_cuts.py").read_text()

# A board as its stock image leaves it: one LittleFS over all of its storage, with somebody's file in it.
BOARD_PREAMBLE = """
import os
import vfs
from brownout_node.core import schema
from brownout_node.core.errors import JournalError
from brownout_node.storage import files
from brownout_node.storage.journal import Journal, format_genesis
from nor import FlashPowerCutError

TEXT = "these bytes are a file of somebody else\\n" * 200

def mount():
    vfs.umount("/")
    vfs.mount(vfs.VfsLfs2(flash(), **options), "/")

def opened():
    journal = Journal(port.flash_region())
    journal.open()
    return journal

def refused():
    before = bytes(chip.data)
    try:
        port.flash_region()
    except OSError as error:
        print(error)
    assert chip.data == before, "a refusal writes nothing"

def whole():
    with open("/main.py") as file:
        return file.read() == TEXT

vfs.VfsLfs2.mkfs(flash(), **options)
mount()
with open("/main.py", "w") as file:
    file.write(TEXT)
"""
ESP32_PREAMBLE = """
import host_folders
import esp32
from brownout_node.ports.esp32 import Port
port = Port()
chip = esp32.chip
options = {}
def flash():
    return esp32.Partition.find(esp32.Partition.TYPE_DATA, label="vfs")[0]
device = flash
"""
RP2_PREAMBLE = """
import host_folders
import rp2
from brownout_node.ports.rp2 import FlashRegion, Port
port = Port()
chip = rp2.chip
options = {"progsize": 256}
flash = rp2.Flash
def device():
    return FlashRegion(0, len(chip.data))
"""
ON_BOTH_CHIPS = pytest.mark.parametrize(
    "preamble", [ESP32_PREAMBLE + BOARD_PREAMBLE, RP2_PREAMBLE + BOARD_PREAMBLE], ids=["esp32", "rp2"]
)


@ON_BOTH_CHIPS
def test_append_costs_same_as_on_raw_region(run_micropython, preamble):
    output = run_micropython(
        preamble
        + """
format_genesis(port.flash_region(), 7, 1)
journal = opened()
assert journal.condition == schema.JOURNAL_VALID
programs, erases = chip.programs, chip.erases
for number in range(1500):
    journal.append([(0x300 + number % 30, b"%d" % number * 8)])
    journal.maintain()
print((chip.programs - programs) / 1500, (chip.erases - erases) / 1500 < 0.02)
mount()
again = opened()
assert again.condition == schema.JOURNAL_VALID and whole()
assert [again.get(0x300 + key) for key in range(30)] == [b"%d" % (1470 + key) * 8 for key in range(30)]
""",
        standins=True,
    )
    assert output == "1.0 True\n"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("port", ["esp32", "rp2"])
def test_power_cut_leaves_old_or_new_state(run_micropython, port):
    min_cut_count = quick_or_long(40, 100)
    output = run_micropython(f"PORT, SEED, CUTS = {port!r}, 1, {min_cut_count}\n" + POWER_CUT_SCRIPT, standins=True)
    old_state_count, new_state_count, erase_count = map(int, output.split())
    assert old_state_count + new_state_count >= min_cut_count
    assert erase_count > 0  # the run has cuts inside an erase too


@pytest.mark.repeats(keep=1)
@ON_BOTH_CHIPS
def test_power_cut_during_file_creation_is_harmless(run_micropython, preamble):
    """The next start makes what is missing. Eight files, the fewest that a journal takes."""
    output = run_micropython(
        preamble
        + """
start = bytes(chip.data)
cuts = tick = 0
while True:
    tick += 1 + tick // 4  # densest while the folder is made; the files are alike
    chip.data[:] = start
    chip.power_on()
    mount()
    chip.cut_at = tick
    try:
        files.region(device(), 8)
        break
    except (FlashPowerCutError, OSError):  # the latter from a file that was to close without power
        assert chip.ticks == tick
        cuts += 1
    chip.power_on()
    mount()
    journal = Journal(files.region(device(), 8))
    journal.open()
    assert journal.condition == schema.JOURNAL_MISSING, tick
    assert whole() and len(os.listdir("/brownout_journal")) == 8
chip.power_on()
mount()
format_genesis(port.flash_region(), 7, 1)
assert opened().condition == schema.JOURNAL_VALID
print(cuts > 12)
""",
        standins=True,
    )
    assert output.endswith("True\n")  # files of boots that ended may say that they could not close


@ON_BOTH_CHIPS
def test_deleted_files_give_durable_learner_journal(run_micropython, preamble):
    """As after a wipe. What it writes from then on is there at its next start; a genesis record it never writes."""
    run_micropython(
        preamble
        + """
format_genesis(port.flash_region(), 7, 1)
assert opened().condition == schema.JOURNAL_VALID
for name in os.listdir("/brownout_journal"):
    os.remove("/brownout_journal/" + name)
os.rmdir("/brownout_journal")
journal = opened()
assert journal.condition == schema.JOURNAL_MISSING
journal.append([(0x300, b"written by a learner")])
mount()
journal = opened()
assert journal.get(0x300) == b"written by a learner" and journal.get(schema.JOURNAL_GENESIS) is None
assert whole()
""",
        standins=True,
    )


@ON_BOTH_CHIPS
def test_erasing_region_blocks_wipes_journal(run_micropython, preamble):
    run_micropython(
        preamble
        + """
region = port.flash_region()
format_genesis(region, 7, 1)
first = len(chip.data) // 4096 - device().ioctl(4, 0)  # of the file system, on the chip
for place in region.places:
    chip.erase((first + place) * 4096)
mount()
assert opened().condition == schema.JOURNAL_MISSING and whole()
assert list(port.flash_region().places) == list(region.places)
""",
        standins=True,
    )


@ON_BOTH_CHIPS
def test_restored_files_are_located_at_new_blocks(run_micropython, preamble):
    """Somebody saves the folder, deletes it, lets other files take its blocks, and brings it back."""
    run_micropython(
        preamble
        + """
format_genesis(port.flash_region(), 7, 1)
journal = opened()
journal.append([(0x300, b"saved")])
places = port.flash_region().places
saved = {}
for name in os.listdir("/brownout_journal"):
    with open("/brownout_journal/" + name, "rb") as file:
        data = file.read()
    saved[name] = data if data.strip(b"\\xff") else None
    os.remove("/brownout_journal/" + name)
with open("/other", "wb") as file:
    for _ in range(9):
        file.write(b"other" * 819)
for name in sorted(saved):
    with open("/brownout_journal/" + name, "wb") as file:
        for at in range(0, 4096, 256):
            file.write(saved[name][at : at + 256] if saved[name] else b"\\xff" * 256)
mount()
assert port.flash_region().places != places
journal = opened()
assert journal.condition == schema.JOURNAL_VALID and journal.get(0x300) == b"saved"
for number in range(2000):
    journal.append([(0x301, b"%d" % number * 20)])
mount()
assert opened().get(0x301) == b"1999" * 20 and whole()
with open("/other", "rb") as file:
    assert file.read() == b"other" * 819 * 9
""",
        standins=True,
    )


@ON_BOTH_CHIPS
def test_file_system_and_journal_do_not_interfere(run_micropython, preamble):
    run_micropython(
        preamble
        + """
format_genesis(port.flash_region(), 7, 1)
journal = opened()
for turn in range(60):
    with open("/notes%d" % (turn % 3), "w") as file:
        file.write(str(turn) * (turn * 40))
    for number in range(10):
        journal.append([(0x300 + number, b"%d" % turn * 30)])
mount()
journal = opened()
assert [journal.get(0x300 + number) for number in range(10)] == [b"59" * 30] * 10
for turn in (57, 58, 59):
    with open("/notes%d" % (turn % 3)) as file:
        assert file.read() == str(turn) * (turn * 40)
assert whole()
""",
        standins=True,
    )


@ON_BOTH_CHIPS
def test_no_space_error_reports_free_and_needed(run_micropython, preamble):
    output = run_micropython(
        preamble
        + """
with open("/big", "wb") as file:
    for _ in range((os.statvfs("/")[3] - 38) * 16):
        file.write(b"x" * 256)
refused()
os.remove("/big")
print(opened().condition == schema.JOURNAL_MISSING)
""",
        standins=True,
    )
    error_line, recovery_line = output.splitlines()
    tokens = error_line.split()
    assert error_line.startswith("no room for the journal: ") and error_line.endswith("needed; delete files")
    assert int(tokens[5]) < int(tokens[8]) == 40 * 4096
    assert recovery_line == "True"


@ON_BOTH_CHIPS
def test_fat_file_system_is_rejected(run_micropython, preamble):
    output = run_micropython(
        preamble
        + """
vfs.umount("/")
vfs.VfsFat.mkfs(flash())
vfs.mount(vfs.VfsFat(flash()), "/")
refused()
""",
        standins=True,
    )
    assert output == "no journal: only LittleFS keeps promises, and this board's flash holds another file system\n"


@ON_BOTH_CHIPS
def test_foreign_root_file_system_is_rejected(run_micropython, preamble):
    output = run_micropython(
        preamble
        + """
from nor import Nor, Region
card = Region(Nor(90), 0, 90 * 4096)
vfs.VfsLfs2.mkfs(card)
vfs.umount("/")
vfs.mount(vfs.VfsLfs2(card), "/")
refused()
print("journal" in os.listdir("/"))
""",
        standins=True,
    )
    assert output == "no journal: the file system at / is not the one of the board's flash\nFalse\n"


def test_esp32_with_only_fat_partition_is_rejected(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE + BOARD_PREAMBLE + "esp32.table[-1] = esp32.table[-1][:4] + ('ffat',)\nrefused()\n",
        standins=True,
    )
    assert output == ("no journal: the partition table has neither `journal` nor `vfs`, and FAT keeps no promises\n")


def test_esp32_romfs_is_not_used_as_journal(run_micropython):
    """It is a read-only file system of the board's owner."""
    run_micropython(
        ESP32_PREAMBLE
        + BOARD_PREAMBLE
        + """
esp32.table.insert(0, (1, 0x8F, 0, 8, "romfs"))
before = chip.data[: 8 * 4096]
format_genesis(port.flash_region(), 7, 1)
assert opened().condition == schema.JOURNAL_VALID and chip.data[: 8 * 4096] == before
""",
        standins=True,
    )


def test_file_journal_heap_overhead_is_small(run_micropython):
    """Beside a region of its own; 64-bit MicroPython, where boards take 0.7 of it. Code included."""
    output = run_micropython(
        RP2_PREAMBLE
        + """
import gc
import vfs
gc.collect()
before = gc.mem_alloc()
from brownout_node.storage import files
gc.collect()
code = gc.mem_alloc() - before
"""
        + BOARD_PREAMBLE
        + """
port.flash_region()
gc.collect()
before = gc.mem_alloc()
own = FlashRegion(4096 * 32, 4096 * 32)
gc.collect()
middle = gc.mem_alloc()
in_files = port.flash_region()
gc.collect()
print(code, code + (gc.mem_alloc() - middle) - (middle - before))
""",
        standins=True,
    )
    print(output)
    assert 0 < int(output.split()[1]) < 2600


@ON_BOTH_CHIPS
def test_folder_journal_is_used_only_if_it_is_a_whole_one(run_micropython, preamble):
    """Earlier releases kept the journal there, and a user may have a folder of that name."""
    run_micropython(
        preamble
        + """
os.mkdir("/journal")
with open("/journal/01", "wb") as file:
    file.write(b"mine" * 1024)
format_genesis(port.flash_region(), 7, 1)
with open("/journal/01", "rb") as file:
    assert file.read() == b"mine" * 1024
os.rename("/journal", "/mine")
os.rename("/brownout_journal", "/journal")
mount()
assert opened().condition == schema.JOURNAL_VALID and "brownout_journal" not in os.listdir("/")
""",
        standins=True,
    )
