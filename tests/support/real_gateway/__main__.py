"""Runs the README's bench commands against a real Debian gateway, and then nights with mishaps: `make real-gateway`.

    python -m real_gateway [--for TIME] [--step NAME]... FOLDER

It needs root. FOLDER keeps the guest's image from one time to the next, and the files of the last test. Everything but
the building of the image happens in a network namespace that reaches nothing outside. Exits with 1 if a step fails.
Steps without `setup` go on with the gateway as the last test has left it, so that must not have ended with `removal`.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from patched_firmware import copy_and_patch_firmware

from .hardware import BOARD_PORTS
from .image import README_PACKAGES, GuestImage
from .owner import Owner

README = Path(__file__).resolve().parents[3] / "README.md"
SEEDS = (1, 2)
STEPS = ("setup", "soaks", "reset", "loss", "removal")
# The reset comes after the first isolation, so the second finds that the gateway has lost its table of nftables.
RESET_CAMPAIGN = """
fault = [
    { kind = "isolate", select = ["b1"], at_s = 6, for_s = 2 },
    { kind = "isolate", select = ["b2"], at_s = 17, for_s = 2 },
]
[campaign]
name = "reset"
duration_s = 20
voters = 5
[workload]
operations_per_s = 0.8
rumours_per_s = 0.5
[checks]
unjudged_faults_percent = 50
"""
BLACKOUT_CAMPAIGN = """
fault = [{ kind = "blackout", at_s = 10, for_s = 1 }]
[campaign]
name = "loss"
duration_s = 14
voters = 5
[workload]
operations_per_s = 0.5
rumours_per_s = 4
"""
# With this, a board keeps the gossip store only in its memory.
LOSING_BUG = ("core/gossip.py", "self.node.persist(schema.JOURNAL_ITEM + slot, codec.pack(_ITEM_SPEC, update))", "pass")


def list_readme_commands():
    """Those that set a bench up. The first installs packages, which the guest has, since it reaches no mirror."""
    block = re.search(r"```sh bench\n(.*?)```", README.read_text(encoding="utf-8"), re.DOTALL)[1]
    installation, *commands = (line.partition("#")[0].strip() for line in block.splitlines())
    assert f"apt install -y {README_PACKAGES}'" in installation, "the image lacks a package that the README names"
    return commands


class Steps:
    """Each raises AssertionError if Brownout does not do what it should."""

    def __init__(self, owner, hardware_pid):
        self._owner, self._hardware_pid = owner, hardware_pid

    def _succeed(self, command):
        outcome = self._owner.type(command)
        assert outcome.exit_code == 0, f"`{command}` has ended with {outcome.exit_code}"
        return outcome.output

    def _run_campaign(self, arguments, on_line=lambda _line: None):
        """Returns the run's output, and its verdict.json."""
        earlier_verdicts = set(self._owner.home.glob("runs/*/verdict.json"))
        outcome = self._owner.type(f"brownout run {arguments} --plain", on_line)
        new_verdicts = set(self._owner.home.glob("runs/*/verdict.json")) - earlier_verdicts
        assert new_verdicts, f"the run has ended with {outcome.exit_code}, and without a verdict"
        document = json.loads(new_verdicts.pop().read_text())
        assert document["metrics"]["bench_delay"], "the gateway's delay was not measured"
        return outcome.output, document

    def set_up(self):
        output = "".join(map(self._succeed, list_readme_commands()))
        assert output.count(" proven ") == len(BOARD_PORTS)
        assert re.search(r"can carry \d+ messages a second", output)
        self._succeed("brownout rig doctor")

    def soak(self, duration):
        verdicts = [self._soak_with_seed(seed, duration) for seed in SEEDS]
        assert "valid" in verdicts, "no soak is valid"
        return ", ".join(verdicts)

    def _soak_with_seed(self, seed, duration):
        output, document = self._run_campaign(f"soak --for {duration} --resume --seed {seed}")
        has_warned = "the gateway is too slow" in output.partition("campaign soak")[0]
        assert document["verdict"] == "valid" or (has_warned and document["verdict"] == "unknown"), document["verdict"]
        return document["verdict"]

    def outlast_reset(self):
        def reset_after_first_fault(line):
            if " f01 isolate " in line:  # that fault is over
                os.kill(self._hardware_pid, signal.SIGUSR1)

        (self._owner.home / "reset.toml").write_text(RESET_CAMPAIGN)
        _output, document = self._run_campaign("reset.toml --seed 1", reset_after_first_fault)
        assert any("was out of reach" in mishap["text"] for mishap in document["mishaps"])
        assert "f02" not in document["judged"]["unjudged_faults"]
        assert document["verdict"] == "valid", document["verdict"]

    def find_lost_data(self):
        shutil.rmtree(self._owner.home / "broken", ignore_errors=True)
        copy_and_patch_firmware(self._owner.home / "broken", *LOSING_BUG)
        (self._owner.home / "loss.toml").write_text(BLACKOUT_CAMPAIGN)
        _output, document = self._run_campaign("loss.toml --seed 1 --firmware broken")
        assert any("lost" in check.get("kinds", ()) for check in document["checks"]), document["verdict"]

    def remove(self):
        assert "brownout-broker.service" in self._succeed("brownout rig setup --remove")


def run_steps(steps, names, duration):
    """Prints a line after each step, and returns them all. Without the setup, no other step can work."""
    actions = (steps.set_up, lambda: steps.soak(duration), steps.outlast_reset, steps.find_lost_data, steps.remove)
    lines = []
    for name, action in zip(STEPS, actions, strict=True):
        if name not in names:
            continue
        started_s = time.monotonic()
        try:
            result, detail = "passed", action()
        except AssertionError as error:
            result, detail = "FAILED", error
        lines.append(f"{result}  {name:8} {(time.monotonic() - started_s) / 60:4.1f} min  {detail or ''}".rstrip())
        print(f"\n{lines[-1]}\n", flush=True)
        if (result, name) == ("FAILED", "setup"):
            break
    return lines


def test_in_namespace(image, state, names, duration):
    if "setup" in names:
        shutil.rmtree(state, ignore_errors=True)
    owner = Owner(state)
    owner.move_in(image)
    hardware = subprocess.Popen([sys.executable, "-m", "real_gateway.hardware", image.folder, state])
    try:
        owner.wait_for_gateway()
        lines = run_steps(Steps(owner, hardware.pid), names, duration)
        owner.sync_gateway()
    finally:
        hardware.kill()
        hardware.wait()
    print("", *lines, f"the runs are in {owner.home}", sep="\n")
    return int(any(line.startswith("FAILED") for line in lines))


def main():
    parser = argparse.ArgumentParser(prog="real_gateway", description=__doc__.splitlines()[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--for", dest="duration", default="60s", help="of each soak, before it is stretched")
    parser.add_argument("--step", dest="steps", action="append", choices=STEPS, help="by default, all of them")
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if os.geteuid():
        parser.error("it needs root, for the guest's disk and its network")
    image = GuestImage(options.folder / "image")
    names, state = options.steps or STEPS, options.folder.resolve() / "state"
    if "setup" not in names and not (state / "home/rig.toml").exists():
        parser.error("no gateway has been set up in that folder; begin with the step `setup`")
    if options.in_namespace:
        return test_in_namespace(image, state, names, options.duration)
    image.build_if_outdated()
    argv = ["unshare", "--net", "--mount", sys.executable, "-m", "real_gateway", "--in-namespace", *sys.argv[1:]]
    return subprocess.run(argv, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
