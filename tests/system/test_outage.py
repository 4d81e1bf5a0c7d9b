"""Firmware that Brownout has never seen: valid as it is, and each planted fault found by the check that is for it."""

from __future__ import annotations

import hashlib
import io
import re
import shutil
from pathlib import Path

import pytest
from brownout.hardware.transport.cable import open_port
from brownout.util import resources
from cli_runner import run_brownout_json, run_in_process
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

THERMOMETER_DIR = resources.bundled_outage_campaigns()["outage"].parent / "thermometer"
CAMPAIGN = """
[campaign]
name = "short"
duration_s = 16.0
boards = 4
[under_test]
program = "app"
works = { topic = "plant/{board}/degrees" }
alone = { line = "^measured " }
every_s = 1.5
back_within_s = 5
[under_test.files]
"settings.json" = '{"host": "{host}", "port": {port}, "name": "{board}"}'
[[fault]]
kind = "blackout"
at_s = 3.0
for_s = 1.0
[[fault]]
kind = "broker_kill"
at_s = 9.0
for_s = 4.5
"""
# What makers get wrong, each on a board of its own: (text of the program, what stands there instead).
PLANTED_BUGS = (
    ("store.save(count)", 'settings["name"] == "b1" or store.save(count)'),  # it promises what it has not stored
    (  # it starts and then hangs; a board that stayed silent would leave the blackout unproven for all
        "wlan.active(True)",
        'wlan.active(True)\nif settings["name"] == "b2" and "count.0" in os.listdir():'
        '\n    print("starting")\n    time.sleep(999)',
    ),
    (  # it tries again at once, or ends with an error
        "broker.close()",
        'broker.close()\n            if settings["name"] == "b3":\n                continue'
        '\n            if settings["name"] == "b4":\n                raise',
    ),
)

TICKER_PROGRAM = """
import time
n = 0
while True:
    n += 1
    print("tick", n, "at", time.ticks_ms())
    time.sleep_ms(300)
"""


def test_documented_example_is_valid_and_names_untried_kinds(tmp_path: Path) -> None:
    """The very command of docs/guides/own-firmware.md."""
    page = (resources.firmware_directory().parent / "docs" / "guides/own-firmware.md").read_text()
    (command,) = re.findall(r"^```sh runs-by-itself\nbrownout (.*)\n```$", page, re.MULTILINE)
    verdict = run_brownout_json(tmp_path, *command.split())
    checks = {check["name"]: check for check in verdict["checks"]}
    assert verdict["verdict"] == "valid", [check for check in verdict["checks"] if check["verdict"] != "valid"]
    assert {"comes back", "remembers", "works alone", "reconnects"} <= checks.keys()
    assert [row["why"][-1].split(":")[0] for row in verdict["provisions"]] == ["not tried"] * 3
    (folder,) = (tmp_path / "runs").iterdir()
    assert "EN 303 645" in (folder / "report.html").read_text()


@pytest.mark.long
@pytest.mark.parametrize("rig", ["sim", pytest.param("virtual", marks=pytest.mark.long)])
def test_each_planted_bug_is_found_by_its_check(tmp_path: Path, rig: str) -> None:
    shutil.copytree(THERMOMETER_DIR, tmp_path / "app")
    source = "import os\n" + (tmp_path / "app" / "main.py").read_text()
    for original, buggy in PLANTED_BUGS:
        assert source.count(original) == 1
        source = source.replace(original, buggy)
    (tmp_path / "app" / "main.py").write_text(source)
    (tmp_path / "short.toml").write_text(CAMPAIGN)
    verdict = run_brownout_json(tmp_path, "run", "short.toml", "--rig", rig, "--seed", "1")
    invalid_checks = [check for check in verdict["checks"] if check["verdict"] == "invalid"]
    invalid_details = {check["name"]: f"{check['detail']} {check['evidence']}" for check in invalid_checks}
    assert "b1 lost `count`" in invalid_details["remembers"]
    assert "b2 did not work again within 5 s" in invalid_details["comes back"]
    assert "b3 tried the broker" in invalid_details["reconnects"]
    assert "the firmware of b4 ended with OSError" in invalid_details["crashes"]


def test_soft_reboot_banner_follows_partial_line(tmp_path: Path) -> None:
    (tmp_path / "app").mkdir()
    program = 'import machine, time\nprint("first line")\ntime.sleep_ms(300)\nprint("torn", end="")\nmachine.reset()\n'
    (tmp_path / "app" / "main.py").write_text(program)
    with (
        start_lab(tmp_path / "boards", "b1", foreign=True, program=str(tmp_path / "app")) as lab,
        open_port(lab.serial_port("b1"), 115200, keep_input=True) as port,
    ):
        port.timeout = 10
        output = port.read_until(b"reboot\nfirst line\n")
    assert output == b"\nbrownout: the board starts\nfirst line\ntorn\nMPY: soft reboot\nfirst line\n"


@pytest.mark.long
def test_black_box_run_leaves_flash_unchanged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """From boards that run something else to a verdict by two commands; no byte on them has changed afterwards."""
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(TICKER_PROGRAM)
    with start_lab(tmp_path / "boards", "b1", "b2", foreign=True, program=str(tmp_path / "app")) as lab:
        ports_dir = Path(lab.serial_port("b1")).parent
        flash_images = [Path(board_template["flash"]) for board_template in lab.description["boards"].values()]
        hashes_before = [hashlib.sha256(flash.read_bytes()).hexdigest() for flash in flash_images]
        board_template = '[[board]]\nname = "%s"\nmodel = "pico"\nport = "%s"\nmesh = "serial"\n'
        board_tables = "".join(board_template % (name, ports_dir / name) for name in ("b1", "b2"))
        (tmp_path / "rig.toml").write_text(
            f'[rig]\nname = "desk"\nrung = "bench"\n[broker]\nhost = "127.0.0.1"\n{board_tables}'
        )
        # The first line shows that it works; nothing is saved.
        monkeypatch.setattr("sys.stdin", io.StringIO("1\nnone\n"))
        wizard_result = run_in_process("new", "outage", "--rig", "rig.toml", "--listen", "2.5", folder=tmp_path)
        assert wizard_result.returncode == 0, wizard_result.stderr
        assert "tick" in wizard_result.stderr.partition("Which line or topic says that a board works?")[2]
        campaign_text = re.sub("duration_s = .*", "duration_s = 11.0", (tmp_path / "outage.toml").read_text())
        (tmp_path / "outage.toml").write_text("[[fault]]".join(campaign_text.split("[[fault]]")[:2]))
        run_result = run_in_process("run", "outage.toml", "--rig", "rig.toml", "--seed", "1", "--json", folder=tmp_path)
        hashes_after = [hashlib.sha256(flash.read_bytes()).hexdigest() for flash in flash_images]
    assert run_result.returncode == 0, run_result.stdout
    assert hashes_after == hashes_before
    assert "reset" in wizard_result.stdout + run_result.stdout
