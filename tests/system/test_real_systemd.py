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
from owner_rig import TWO_GATEWAY_RIG

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("systemctl")]
TIMEOUT_S = 120.0
GPIO_POWER_CONFIG = '[power.pins]\ndriver = "gpioset"\ngateway = "east"\ndevice = "gpiochip0"\n'


def run_under_systemd(root: Path, machine_dir: Path, program: str, *args: str) -> Any:
    """Runs a program of tests/support beside a systemd of its own, and returns the JSON that it writes."""
    assert os.geteuid() == 0, "a systemd of its own needs namespaces: run the tests as root"
    support_dir, result_file, log = root / "tests/support", machine_dir / "found.json", machine_dir / "log"
    command = [
        "sh",
        str(support_dir / "real_systemd.sh"),
        str(machine_dir),
        str(root),
        "/usr/bin/env",
        f"PYTHONPATH={support_dir}",
    ]
    own_folders = [Path(sys.executable).parent, Path(sys.prefix, "conda", "bin"), Path(sys.prefix, "conda", "sbin")]
    path = os.pathsep.join([*map(str, own_folders), os.defpath, "/usr/sbin", "/sbin"])
    result = subprocess.run(
        ["unshare", "-m", *command, sys.executable, str(support_dir / program), *args, str(result_file)],
        env={"PATH": path}, capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    assert result_file.exists(), (result, log.read_text() if log.exists() else "no log")
    return json.loads(result_file.read_text())


@pytest.mark.long
def test_real_user_manager_runs_installed_units(root: Path, tmp_path: Path) -> None:
    results = run_under_systemd(root, tmp_path, "under_systemd.py")
    assert results["board"]["first"][-1] == "gateway pi: brownout-board.service started"
    assert results["links"]["first"][-1] == "gateway pi: brownout-links.service started"
    assert (results["board"]["again"], results["links"]["again"]) == ([], [])
    assert results["board"]["processes"] == 7


def test_guides_unit_restarts_a_night_until_its_verdict(root: Path, tmp_path: Path) -> None:
    starts = run_under_systemd(root, tmp_path, "night_under_systemd.py", str(root / "docs/guides/long-runs.md"))
    assert starts == {code: ["run soak --for 8h --resume --plain --notify ./page-me"] * 3 for code in "0123"}


@pytest.mark.long
@pytest.mark.needs("udevadm", "pkaction", "mosquitto")
def test_owner_script_grants_only_needed_permissions(root: Path, tmp_path: Path) -> None:
    rig_text = TWO_GATEWAY_RIG.format(port=8883, plain=1883).replace('"west"\ndevice', '"east"\ndevice')
    (tmp_path / "rig.toml").write_text(rig_text.replace("[[board]]", GPIO_POWER_CONFIG + "[[board]]"))
    assert main(["rig", "setup", "--rig", str(tmp_path / "rig.toml")]) == 0
    script = (tmp_path / "keys" / "owner-east.sh").read_bytes()
    assert all(subsystem in script for subsystem in (b'"usb"', b'"hidraw"', b'"gpio"')), "all drivers' rules are tried"
    machine_dir = tmp_path / "machine"
    machine_dir.mkdir()
    (machine_dir / "owner.sh").write_bytes(script)
    results = run_under_systemd(root, machine_dir, "owner_under_systemd.py", str(machine_dir / "owner.sh"))
    assert results["first"][0] == 0, results["first"]
    assert results["again"] == [0, "", ""], "a second call changes nothing"
    assert results["went_on"], "mosquitto is not restarted by it"
    assert "dialout" in results["groups"]
    assert results["lingers"] == "yes"
    assert results["outlives_session"] == [False, True], "before and after the script, with KillUserProcesses=yes"
    assert results["rules"] == ["Reading rules file: /etc/udev/rules.d/95-brownout.rules"], (
        "udev finds no fault in them"
    )
    assert results["restart"] == "no"
    assert (results["may_kill"], results["may_start"], results["may_kill_others"]) == (True, True, False)
    assert results["lives"] == 9, "systemd's limit of starts is no campaign's"
    assert results["failure"] == [1, True, []], "a failed setup is taken back"
    assert results["removal"] == [0, []]
    assert results["owners_events"] == ["Success"], "the client of the owner's broker was never disconnected"


@pytest.mark.long
@pytest.mark.needs("udevadm", "mosquitto")
def test_upgrade_at_port_1883_disables_the_earlier_broker(root: Path, tmp_path: Path) -> None:
    (tmp_path / "rig.toml").write_text(TWO_GATEWAY_RIG.format(port=1883, plain=1884))
    assert main(["rig", "setup", "--rig", str(tmp_path / "rig.toml")]) == 0
    machine_dir = tmp_path / "machine"
    machine_dir.mkdir()
    (machine_dir / "owner.sh").write_bytes((tmp_path / "keys" / "owner-east.sh").read_bytes())
    results = run_under_systemd(root, machine_dir, "upgrade_under_systemd.py", str(machine_dir / "owner.sh"))

    def expect(exit_code: int, unit: str, earlier_files: int = 0) -> dict[str, Any]:
        return {"exit_code": exit_code, "active": [unit], "enabled": [unit], "earlier_files": earlier_files}

    assert results["failed"] == expect(1, "mosquitto", earlier_files=2)
    assert results["upgraded"] == results["again"] == expect(0, "brownout-broker")
    assert results["removed"] == expect(0, "mosquitto")
