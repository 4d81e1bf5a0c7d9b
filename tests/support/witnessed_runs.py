"""Runs faults on boards in real time, while the lab and the boards log what really happens.

They share this machine, and so its monotonic clock. Neither log passes through Brownout's telemetry.
"""

import os
from pathlib import Path
from random import Random

from brownout import load_campaign, run
from patched_firmware import copy_and_patch_firmware

# Kind -> its keys in a campaign.
FAULTS = {
    "split": 'shape = "majority-minority"\nfor_s = 1.2',
    "cut": "for_s = 0.8",
    "isolate": "for_s = 1.2",
    "link_flap": "for_s = 1.5\ntimes = 2",
    "cycle": "",
    "one_way": 'from = ["b1", "b2"]\nto = ["b3"]\nfor_s = 1.2',
    "power_flap": "times = 2",
    "loss": "percent = 50\nfor_s = 1.2",
    "blackout": "for_s = 0.5",
    "delay": "ms = 150\nfor_s = 1.2",
    "reset": "",
    "bandwidth": "bytes_per_s = 1000\nfor_s = 1.2",
    "cut_mid_write": "",
    "roaming": "for_s = 1.2",
    "sag": "to_v = 1.5\nfor_s = 0.5",
    "uplink": 'site = "north"\nselect = ["b2"]\nfor_s = 1.2',
}
SITES = '[sites]\nboards = { north = ["b1", "b2"], south = ["b3"] }\n'
# On the unix port of MicroPython, `ticks_us` is the machine's monotonic clock.
BOARD_WITNESS = """
import time
import vfs

_witness_log = vfs.VfsPosix().open({folder!r} + "/boards.log", "a")


def witness(node, *words):
    _witness_log.write("%d000 %s %s\\n" % (time.ticks_us(), node.config.name, " ".join([str(word) for word in words])))
"""
# (file, a line of it, what the board logs right after that line)
WITNESSED_LINES = (
    ("shell.py", "        Replica.begin(self, node, waited_ms)\n", "node, 'boot'"),
    ("shell.py", "    def on_connected(self):\n", "self.node, 'join'"),
    ("core/gossip.py", "        self.items[key] = (update, slot)\n", "self.node, 'store', key, *update[2:4]"),
    (
        "core/gossip.py",
        "                self.items[update[_KEY]] = (update, slot)\n",
        "self.node, 'store', update[0], *update[2:4]",
    ),
    (
        "core/register.py",
        "        self.next_height, self.base, self.floor, self._bank = state\n",
        "node, 'log', '-', self.next_height",
    ),
    ("core/register.py", "        self.next_height = height + 1\n", "self, 'log', '-', self.next_height"),
    ("core/register.py", "            self.next_height = self.base = height\n", "self, 'log', '-', self.next_height"),
)


def make_lab_environment(folder):
    """The environment variables with which a lab logs its switches into that folder."""
    paths = [str(Path(__file__).with_name("lab_witness")), os.environ.get("PYTHONPATH")]
    return {"WITNESS_FOLDER": str(folder), "PYTHONPATH": os.pathsep.join(filter(None, paths))}


def write_witnessing_firmware(folder):
    firmware = copy_and_patch_firmware(folder / "firmware")
    package = firmware / "brownout_node"
    with (package / "core" / "errors.py").open("a") as file:
        file.write(BOARD_WITNESS.format(folder=str(folder)))
    for name, line, words in WITNESSED_LINES:
        text = (package / name).read_text()
        assert text.count(line) == 1, line
        indent = " " * (len(line) - len(line.lstrip()) + 4 * line.endswith(":\n"))
        (package / name).write_text(text.replace(line, f"{line}{indent}witness({words})\n"))
    for name in {name for name, _, _ in WITNESSED_LINES}:
        with (package / name).open("a") as file:
            file.write(f"\nfrom {'.' if name.startswith('core/') else '.core.'}errors import witness\n")
    return firmware


def run_witnessed(folder, rig, kinds, seed, spacing_s):
    """Runs these kinds of fault one after the other, in a shuffled order. Returns the run's folder."""
    text = f'[campaign]\nname = "witnessed"\nvoters = 3\nduration_s = {1 + spacing_s * len(kinds)}\n'
    text += "[workload]\noperations_per_s = 8\nrumours_per_s = 4\n" + SITES * ("uplink" in kinds)
    for index, kind in enumerate(Random(seed).sample(kinds, len(kinds))):
        text += f'[[fault]]\nkind = "{kind}"\nat_s = {1 + spacing_s * index}\njitter_s = 0.3\n{FAULTS[kind]}\n'
    (folder / "witnessed.toml").write_text(text)
    campaign = load_campaign(str(folder / "witnessed.toml"))
    return run(campaign, rig, seed, folder / "runs", firmware=write_witnessing_firmware(folder)).folder
