"""A campaign with `search_s` tries every state of its command's flash, and reports that as a check."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path
from typing import Any

import pytest
from cli_runner import run_brownout

pytestmark = pytest.mark.system

# It counts by clearing one byte for each count. With a bug, every third count is written anew after an erase.
PROGRAM = """
import os, socket, sys, time
flash, has_bug = os.open(sys.argv[1], os.O_RDWR), sys.argv[2] == "bug"
if sys.argv[3:]:
    socket.create_connection((sys.argv[3], int(sys.argv[4])))
count = 4096 - os.pread(flash, 4096, 0).count(255)
print(count, "is the loaded count", flush=True)
last_count = 4096 if has_bug else count + 3
while True:
    if count < last_count:
        count += 1
        if has_bug and count % 3 == 0:
            os.pwrite(flash, b"\\xff" * 4096, 0)
        os.pwrite(flash, bytes(count), 0)
        print(count, "is the stored count", flush=True)
    print("state ok", flush=True)
    time.sleep(0.05)
"""
CAMPAIGN = """
[campaign]
name = "search"
duration_s = 1
boards = 1
[under_test]
works = { line = "^state ok" }
every_s = 0.5
promised = '(?P<value>\\d+) is the stored (?P<key>\\w+)'
found = '(?P<value>\\d+) is the loaded (?P<key>\\w+)'
search_s = 600
[[fault]]
kind = "cut"
at_s = 0.5
for_s = 0.3
"""


def run_campaign(folder: Path, arguments: str) -> tuple[dict[str, Any], Path]:
    """Returns the check and the run's folder. The rig file is not in the working directory."""
    (folder / "device").mkdir()
    (folder / "device/app.py").write_text(PROGRAM)
    command = f"{shlex.quote(sys.executable)} -S app.py {{flash}} {arguments}"
    (folder / "device/rig.toml").write_text(f'[virtual]\nflash = "8k"\nrun = {json.dumps(command)}\n')
    (folder / "search.toml").write_text(CAMPAIGN)
    verdict = json.loads(run_brownout("run", "search.toml", "--rig", "device/rig.toml", "--json", folder=folder).stdout)
    (check,) = (check for check in verdict["checks"] if check["name"] == "power cuts")
    return check, next(folder.glob("runs/*"))


@pytest.mark.long
def test_search_finds_the_loss_in_an_erase(tmp_path: Path) -> None:
    check, run_folder = run_campaign(tmp_path, "bug")
    assert check["verdict"] == "invalid"
    assert 'href="power-cuts/report.html"' in (run_folder / "report.html").read_text()
    assert "erase of" in (run_folder / "power-cuts/report.html").read_text()
    run_brownout(*shlex.split(check["evidence"][0]["again"])[1:], folder=tmp_path, code=1)
    assert "power cuts" in run_brownout("check", str(run_folder), folder=tmp_path, code=1).stdout


def test_sound_program_is_searched_with_a_broker(tmp_path: Path) -> None:
    check, _ = run_campaign(tmp_path, "sound {host} {port}")
    assert (check["verdict"], check["tested"]) == ("valid", True)
    assert check["metrics"]["states_tried"] == check["metrics"]["states"] > 6


def test_rig_without_flash_is_refused(tmp_path: Path) -> None:
    (tmp_path / "rig.toml").write_text('[virtual]\nrun = "sleep 1"\n')
    (tmp_path / "search.toml").write_text(CAMPAIGN)
    result = run_brownout("run", "search.toml", "--rig", "rig.toml", folder=tmp_path, code=2)
    assert "`search_s` in [under_test] needs" in " ".join(result.stderr.split())
