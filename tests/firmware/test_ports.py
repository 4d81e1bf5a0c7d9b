"""The ports, executed by the real MicroPython: unix on itself, esp32 and rp2 on stand-ins of their hardware modules."""

from __future__ import annotations

import ast
import re

import pytest
from brownout.util import resources

# A journal on the port's region that lives through reboots and through many times its size; then on a blank region.
JOURNAL_SCRIPT = """
from brownout_node.core import schema
from brownout_node.storage.journal import Journal, format_genesis

device = port.flash_region()
format_genesis(device, 7, 1)
journal = Journal(device)
journal.open()
assert journal.condition == schema.JOURNAL_VALID
for number in range(1500):
    journal.append([(0x300 + number % 30, b"%d" % number * 8)])
    journal.maintain()
again = Journal(port.flash_region())
again.open()
assert again.condition == schema.JOURNAL_VALID
for key in range(30):
    number = 1470 + key
    assert again.get(0x300 + key) == b"%d" % number * 8, key
print("journal", device.ioctl(4, 0), device.ioctl(5, 0))
"""

ESP32_PREAMBLE = "from brownout_node.ports.esp32 import Port\nimport esp32, machine\nport = Port()\n"
RP2_PREAMBLE = "from brownout_node.ports.rp2 import Port\nimport rp2, machine\nport = Port()\n"
ON_BOTH_CHIPS = pytest.mark.parametrize("preamble", [ESP32_PREAMBLE, RP2_PREAMBLE], ids=["esp32", "rp2"])


def test_platform_selects_port(run_micropython):
    output = run_micropython("from brownout_node import ports\nprint(ports.load().name)")
    assert output == "unix\n"


# unix


def test_unix_stores_journal_in_file(run_micropython, tmp_path):
    output = run_micropython("from brownout_node.ports.unix import Port\nport = Port()\n" + JOURNAL_SCRIPT)
    assert output == "journal 32 4096\n"
    assert (tmp_path / "journal.bin").stat().st_size == 32 * 4096


def test_unix_pads_truncated_journal_file(run_micropython, tmp_path):
    """Power goes on a Raspberry Pi too; a file that ends early would read as something else than blank flash."""
    (tmp_path / "journal.bin").write_bytes(b"\xff" * 1000)
    run_micropython("from brownout_node.ports.unix import Port\nPort().flash_region()")
    assert (tmp_path / "journal.bin").read_bytes() == b"\xff" * 32 * 4096


def test_unix_port_implements_port_interface(run_micropython):
    output = run_micropython(
        "from brownout_node.ports.unix import Port\nimport asyncio\nport = Port()\n"
        "assert len({port.entropy() for _ in range(20)}) > 15 and 0 <= port.entropy() < 1 << 24\n"
        "asyncio.run(port.connect_network(None))\n"
        "port.watchdog(100)()\n"
        "assert isinstance(port.unique_id(), bytes)\n"
        "port.console().write(b'through the console\\n')\n"
        "port.release()\n"
        "print(port.reset_cause())\n"
        "port.power_off()\n",
        check=False,
    )
    assert output == "through the console\nstart\n"


BOOT_ROM_SCRIPT = """
class Rom:
    class flash:
        journal = "the journal"
    reset_cause = "cut"
    def power_off():
        print("off")
        raise SystemExit
    def reset(cause):
        print("reset:", cause)
        raise SystemExit
    def ticks_ms():
        return 1234
sys.modules["brownout_rom"] = Rom
from brownout_node.ports.unix import Port
port = Port()
print(port.flash_region(), port.reset_cause(), port.ticks_ms())
port.power_off()
"""


def test_unix_port_delegates_to_boot_rom(run_micropython):
    assert run_micropython(BOOT_ROM_SCRIPT) == "the journal cut 1234\noff\n"


@pytest.mark.parametrize("port", ["unix", "esp32", "rp2"])
def test_port_has_each_method_that_the_shell_may_call(port):
    """The package's docstring lists them. Some are called only after minutes without a broker."""
    folder = resources.firmware_directory() / "brownout_node/ports"
    required_methods = set(re.findall(r"port\.(\w+)\(", (folder / "__init__.py").read_text(encoding="utf-8")))
    modules = [port] if port == "unix" else [port, "chip"]
    trees = [ast.parse((folder / f"{module}.py").read_text(encoding="utf-8")) for module in modules]
    methods = {node.name for tree in trees for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}
    assert "stop_radio" in required_methods and required_methods - methods == set()


def test_virtual_board_restarts_for_its_broker(run_micropython):
    script = BOOT_ROM_SCRIPT.replace("port.power_off()", "port.stop_radio()\nport.restart_for_broker()")
    assert run_micropython(script).endswith("reset: no broker\n")


def test_pipe_console_caps_writes_and_detects_eof(micropython, run_micropython, tmp_path):
    output = run_micropython(
        "import asyncio\nfrom brownout_node.ports.common import Console\n"
        "console = Console(64, 128)\n"
        "assert console.write(b'x' * 200) == 128\n"
        "assert asyncio.run(console.read()) == b''\n"  # the end of the input
    )
    assert output == "x" * 128


def test_inventory_lists_root_and_lib_files(run_micropython, tmp_path):
    for name in ("main.py", "notes.txt", "other.py", "brownout_node/shell.py", "lib/brownout_node/core/vote.mpy"):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("")
    (tmp_path / "lib/umqtt").mkdir()
    (tmp_path / "lib/umqtt/simple.py").write_text("")
    output = run_micropython("from brownout_node import inventory\nprint(*inventory.files())")
    assert output == "brownout_node/shell.py lib/brownout_node/core/vote.mpy main.py\n"


# esp32


def test_esp32_journal_stays_inside_partition(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE
        + "esp32.add_journal()\n"
        + JOURNAL_SCRIPT
        + "assert esp32.chip.data[: 48 * 4096] == b'\\xff' * 4096 * 48\n",
        standins=True,
    )
    assert output == "journal 32 4096\n"


# rp2


# A file system on the first blocks of the stand-in's flash, mounted as the frozen _boot.py does.
MOUNT_PREAMBLE = """
import vfs
from brownout_node.core import schema
from brownout_node.storage.journal import Journal, format_genesis

def mount(blocks):
    region = rp2.Flash(start=0, len=blocks * 4096)
    vfs.VfsLfs2.mkfs(region, progsize=256)
    vfs.umount("/")
    vfs.mount(vfs.VfsLfs2(region, progsize=256), "/")
"""


def test_rp2_journal_stays_at_end_of_flash(run_micropython):
    output = run_micropython(
        RP2_PREAMBLE
        + MOUNT_PREAMBLE
        + "mount(32)\nbefore = bytes(rp2.chip.data[: 32 * 4096])\n"
        + JOURNAL_SCRIPT
        + "assert rp2.chip.data[: 32 * 4096] == before\n",
        standins=True,
    )
    assert output == "journal 32 4096\n"


def test_only_rp2040_sets_voltage_then_clock(run_micropython):
    output = run_micropython(
        RP2_PREAMBLE
        + "for model, mhz in (('RP2040', 200), ('RP2040', 125), ('RP2040', None), ('RP2350', 200)):\n"
        + "    port, machine.log = Port(), []\n"
        + "    port.model = 'Raspberry Pi Pico with ' + model\n"
        + "    port.prepare({'clock_mhz': mhz} if mhz else {})\n"
        + "    print(machine.log, getattr(port, 'clock', ''))\n",
        standins=True,
    )
    assert output.splitlines() == [
        "['1150 mV', '200000000 Hz']  at 200 MHz",
        "['125000000 Hz']  at 125 MHz",
        "[] ",
        "[] ",
    ]


def test_rp2_partial_page_write_preserves_neighbours(run_micropython):
    output = run_micropython(
        "import rp2\nfrom brownout_node.ports.rp2 import FlashRegion\n"
        "region = FlashRegion(4096, 8192)\n"
        "region.writeblocks(1, b'left', 250)\n"  # across the border of two pages
        "region.writeblocks(1, b'right', 254)\n"
        "region.writeblocks(1, bytes(range(200)), 400)\n"
        "print(bytes(rp2.chip.data[8192 + 246 : 8192 + 264]), rp2.chip.programs)\n"
        "assert rp2.chip.data[8192 + 400 : 8192 + 600] == bytes(range(200))\n"
        "buf = bytearray(9)\n"
        "region.readblocks(1, buf, 250)\n"
        "print(bytes(buf), region.ioctl(4, 0), region.ioctl(5, 0))\n"
        "region.ioctl(6, 1)\n"
        "assert rp2.chip.data == b'\\xff' * len(rp2.chip.data)\n",
        standins=True,
    )
    assert output == "b'\\xff\\xff\\xff\\xffleftright\\xff\\xff\\xff\\xff\\xff' 5\nb'leftright' 2 4096\n"


# Both chips


def test_esp32_reports_reset_cause(run_micropython):
    output = run_micropython(
        ESP32_PREAMBLE
        + "for machine.cause in (1, 2, 3, 4, 5, 9):\n    print(port.reset_cause())\nprint(port.unique_id().hex())\n",
        standins=True,
    )
    assert output.split() == ["pwron", "hard", "wdt", "deepsleep", "soft", "unknown", "e6610001"]


@pytest.mark.parametrize(("model", "registers"), [("RP2040", 0x40058000), ("RP2350", 0x400D8000)])
def test_rp2_distinguishes_requested_from_watchdog_reset(run_micropython, model, registers):
    """MicroPython calls both WDT_RESET."""
    output = run_micropython(
        RP2_PREAMBLE + f"port.model = 'Raspberry Pi with {model}'\nmachine.model = {registers}\n"
        "print(port.reset_cause())\n"
        "machine.cause = 3\n"
        "for machine.reason in (1, 2):\n"
        "    print(port.reset_cause())\n",
        standins=True,
    )
    assert output.split() == ["pwron", "wdt", "hard"]


@ON_BOTH_CHIPS
def test_watchdog_pauses_at_prompt_until_restart(run_micropython, preamble):
    output = run_micropython(
        preamble + "port.watchdog(0)()\nport.release()\nassert machine.log == []\n"
        "port.watchdog(6000)()\nmachine.elapse(5999)\n"
        "port.release()\nmachine.elapse(60000)\n"
        "Port().watchdog(6000)\n"
        "try:\n    machine.elapse(6000)\nexcept machine.WatchdogResetError:\n    print(*machine.log, sep=', ')\n",
        standins=True,
    )
    release_entry = "watchdog 536870912" if preamble == ESP32_PREAMBLE else "watchdog ends"
    assert output == f"watchdog 6000, fed, {release_entry}, watchdog 6000\n"


def test_unreferenced_timer_stops_after_gc(run_micropython):
    """Why no timer feeds a watchdog here, and that the stand-in would show it."""
    output = run_micropython(
        "import gc, rp2, machine\n"
        "def start():\n"
        "    feed = machine.WDT(timeout=6000).feed\n"
        "    machine.Timer(-1).init(period=2000, callback=lambda _timer: feed())\n"
        "def other():\n"
        "    return [index for index in range(100)]\n"
        "start()\nother()\nmachine.elapse(60000)\ngc.collect()\n"
        "try:\n    machine.elapse(60000)\nexcept machine.WatchdogResetError:\n    print('bitten')\n",
        standins=True,
    )
    assert output == "bitten\n"


@ON_BOTH_CHIPS
def test_power_off_halts_chip(run_micropython, preamble):
    output = run_micropython(
        preamble + "try:\n    port.power_off()\nexcept machine.ChipHaltedError:\n    print(*machine.log)\n",
        standins=True,
    )
    assert output == ("deepsleep\n" if preamble == ESP32_PREAMBLE else "reset\n")


@ON_BOTH_CHIPS
def test_chip_console_writes_small_chunks(run_micropython, preamble):
    output = run_micropython(preamble + "assert port.console().write(b'x' * 1000) in (64, 256)\n", standins=True)
    assert set(output) == {"x"}


def test_esp32_without_cable_unloads_console(run_micropython):
    output = run_micropython(
        "from brownout_node.ports import chip, common, esp32\n"
        "port = esp32.Port()\nport.console()\nport.forget_console()\n"
        "print([hasattr(module, 'Console') for module in (chip, common)])\n",
        standins=True,
    )
    assert output == "[False, False]\n"
