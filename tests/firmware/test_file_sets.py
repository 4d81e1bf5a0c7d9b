"""Each model's own file set, as it is flashed, starts under the real MicroPython and ticks: no module is missing.

The stand-ins of tests/firmware/standins take the place of what only the chip has.
"""

from __future__ import annotations

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing.build import build_firmware
from brownout.util import resources

pytestmark = pytest.mark.rest

STANDINS = Path(__file__).with_name("standins")
TICK_COUNT = 100
# Chips have one LittleFS over all of their storage, as a stock image leaves them.
STORAGE_SETUP = {
    "unix": "",
    "esp32": "import esp32\ndevice = esp32.Partition.find(esp32.Partition.TYPE_DATA, label='vfs')[0]\noptions = {}\n",
    "rp2": "import rp2\ndevice = rp2.Flash()\noptions = {'progsize': 256}\n",
}
MOUNT_SCRIPT = """
import vfs
vfs.VfsLfs2.mkfs(device, **options)
vfs.umount("/")
vfs.mount(vfs.VfsLfs2(device, **options), "/")
"""
RUN_SCRIPT = """
from brownout_node import startup
from brownout_node.storage.journal import format_genesis

class Enough(Exception):
    pass

class Port(__import__("brownout_node.ports." + sys.argv[1], None, None, ("Port",)).Port):
    ticks = 0

    def watchdog(self, timeout_ms):
        feed = super().watchdog(timeout_ms)
        def count():
            feed()
            self.ticks += 1
            if self.ticks == {ticks}:
                raise Enough
        return count

port = Port()
format_genesis(port.flash_region(), 7, 1)
document = {document}
try:
    startup.boot(document, port).run()
except Enough:
    assert "asyncio" not in sys.modules, "boards have no heap to spare for it"
    print("ticks", port.ticks, file=sys.stderr)
"""


def make_config(mesh: str) -> dict[str, Any]:
    config: dict[str, Any] = {
        "cluster": 7, "board": 1, "name": "b1", "bed": "bed", "seed": 1, "roster": [[1, "b1", 1], [2, "b2", 1]],
        "mesh": "serial" if mesh == "serial" else "mqtt", "telemetry": "serial", "tick_ms": 10,
    }  # fmt: skip
    if mesh == "routes":
        config["routes"] = [["north"], ["south", "127.0.0.1", 1], ["serial"]]
    if mesh != "serial":
        config["mqtt"] = {"host": "127.0.0.1", "port": 1}
        config["wifi"] = {"ssid": "lab", "password": "secret"}
    return config


@pytest.mark.parametrize("mesh", ["serial", "mqtt", "routes"])
@pytest.mark.parametrize("name", resources.toml_names_in(resources.board_models_directory()))
@pytest.mark.repeats(keep=11)
def test_flashed_files_suffice_for_each_model(name: str, mesh: str, micropython: str, tmp_path: Path) -> None:
    model = load_board_model(name)
    folder = tmp_path / "board"
    for file in build_firmware(replace(model, architecture=None)).files:  # machine code for a chip runs on none other
        target = folder / file.path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(file.data)
    storage_setup = STORAGE_SETUP[model.platform]
    preamble = f"import sys\nsys.path[:] = [{str(folder)!r}, {str(STANDINS)!r}, '.frozen']\n"
    preamble += f"import host_folders\n{storage_setup}{MOUNT_SCRIPT}" if storage_setup else ""
    (tmp_path / "run.py").write_text(preamble + RUN_SCRIPT.format(ticks=TICK_COUNT, document=make_config(mesh)))
    result = subprocess.run(
        [micropython, str(tmp_path / "run.py"), model.platform],
        cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, timeout=60,
    )  # fmt: skip
    output = (result.stdout[-2000:] + result.stderr).decode("latin-1")
    assert result.returncode == 0, output
    assert f"ticks {TICK_COUNT}" in result.stderr.decode("latin-1"), output
