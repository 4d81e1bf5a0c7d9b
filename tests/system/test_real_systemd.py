"""Our units and the owner's script under a real systemd, which the benches of other tests replace with a stand-in."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from brownout.cli import main
from owner_rig import RIG

pytestmark = [pytest.mark.system, pytest.mark.needs("systemctl")]
WITHIN_S = 120.0
PINS = '[power.pins]\ndriver = "gpioset"\ngateway = "east"\ndevice = "gpiochip0"\n'


def under_systemd(root: Path, machine: Path, program: str, *words: str) -> Any:
    """Runs a program of tests/support beside a systemd of its own, and returns the JSON that it writes."""
    assert os.geteuid() == 0, "a systemd of its own needs namespaces: run the tests as root"
    tests, found, log = root / "tests/support", machine / "found.json", machine / "log"
    command = ["sh", str(tests / "real_systemd.sh"), str(machine), str(root), "/usr/bin/env", f"PYTHONPATH={tests}"]
    path = os.pathsep.join([str(Path(sys.executable).parent), os.defpath, "/usr/sbin", "/sbin"])
    ended = subprocess.run(
        ["unshare", "-m", *command, sys.executable, str(tests / program), *words, str(found)],
        env={"PATH": path}, capture_output=True, text=True, timeout=WITHIN_S, check=False,
    )  # fmt: skip
    assert found.exists(), (ended, log.read_text() if log.exists() else "no log")
    return json.loads(found.read_text())


def test_a_real_user_manager_runs_what_is_laid_down(root: Path, tmp_path: Path) -> None:
    found = under_systemd(root, tmp_path, "under_systemd.py")
    assert found["board"]["first"][-1] == "gateway pi: brownout-board.service started"
    assert found["links"]["first"][-1] == "gateway pi: brownout-links.service started"
    assert (found["board"]["again"], found["links"]["again"]) == ([], [])
    assert found["board"]["processes"] == 7


@pytest.mark.needs("udevadm", "pkaction", "mosquitto")
def test_the_owner_s_script_lets_its_user_do_what_campaigns_need_and_nothing_else(root: Path, tmp_path: Path) -> None:
    switches = RIG.format(port=8883, plain=1883).replace('"west"\ndevice', '"east"\ndevice')
    (tmp_path / "rig.toml").write_text(switches.replace("[[board]]", PINS + "[[board]]"))
    assert main(["rig", "setup", "--rig", str(tmp_path / "rig.toml")]) == 0
    script = (tmp_path / "keys" / "owner-east.sh").read_bytes()
    assert all(subsystem in script for subsystem in (b'"usb"', b'"hidraw"', b'"gpio"')), "all drivers' rules are tried"
    machine = tmp_path / "machine"
    machine.mkdir()
    (machine / "owner.sh").write_bytes(script)
    found = under_systemd(root, machine, "owner_under_systemd.py", str(machine / "owner.sh"))
    assert found["first"][0] == 0, found["first"]
    assert found["again"] == [0, "", ""], "a second call changes nothing"
    assert found["went_on"], "mosquitto is not restarted by it"
    assert "dialout" in found["groups"]
    assert found["lingers"] == "yes"
    assert found["rules"] == ["Reading rules file: /etc/udev/rules.d/95-brownout.rules"], "udev finds no fault in them"
    assert found["restart"] == "no"
    assert (found["may_kill"], found["may_start"], found["may_kill_others"]) == (True, True, False)
    assert found["lives"] == 9, "systemd's limit of starts is no campaign's"
