"""`uptime` and `pause` on emulated Picos, with an image in C that Brownout has never seen."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from brownout.config.faults.kinds import WRAP_US_BY_COUNTER
from brownout.hardware.flashing.uf2 import encode_uf2
from brownout_chip.chip import Chip
from cli_runner import run_brownout_json
from small_images import COMPILER, compile_image

pytestmark = [pytest.mark.rest, pytest.mark.needs(COMPILER)]
CAMPAIGN = """
[campaign]
name = "blinker"
duration_s = 9
boards = 1
[under_test]
program = "blinker.uf2"
works = { line = "^blink " }
every_s = 0.5
back_within_s = 3
starts = "^starting"
[[fault]]
at_s = 1
"""
UPTIME = 'kind = "uptime"\nfor_s = 3.2\n'
PAUSE = 'kind = "pause"\nfor_s = 2\n[[fault]]\nkind = "cycle"\nat_s = 5\n'


def run_blinker(folder: Path, fault: str, *flags: str) -> tuple[str, dict[str, Any]]:
    (folder / "blinker.uf2").write_bytes(encode_uf2(compile_image("blinker", folder, *flags), 0x10000000, "rp2040"))
    (folder / "blinker.toml").write_text(CAMPAIGN + fault)
    verdict = run_brownout_json(folder, "run", "blinker.toml", "--rig", "chip", "--seed", "1", allowed_codes=(0, 1, 3))
    return verdict["verdict"], {check["name"]: check["detail"] for check in verdict["checks"]}


@pytest.mark.parametrize("fault", [UPTIME, PAUSE], ids=["uptime", "pause"])
def test_sound_image_is_valid(tmp_path: Path, fault: str) -> None:
    verdict, details = run_blinker(tmp_path, fault)
    assert verdict == "valid", details


@pytest.mark.parametrize(
    ("flags", "symptom"),
    [
        (["-DCOMPARES"], "b1 did not work from "),
        (["-DRUSHES"], "health signals within 0.5 s"),
        (["-DHANGS", "-DWATCHDOG"], "b1 restarted"),
    ],
    ids=["waits", "rushes", "restarts"],
)
def test_comparing_timer_values_is_invalid(tmp_path: Path, flags: list[str], symptom: str) -> None:
    verdict, details = run_blinker(tmp_path, UPTIME + 'counter = "time_us_32"\n', *flags)
    assert verdict == "invalid", details
    assert "its counter `time_us_32` wrapped at 5." in details["comes back"]
    assert symptom in details["comes back"]


def test_counter_that_image_does_not_use_finds_nothing(tmp_path: Path) -> None:
    assert run_blinker(tmp_path, UPTIME + 'counter = "ticks_us"\n', "-DCOMPARES")[0] == "valid"


def test_watchdog_ends_a_pause(tmp_path: Path) -> None:
    verdict, details = run_blinker(tmp_path, PAUSE, "-DWATCHDOG")
    assert verdict == "valid", details
    (faults_file,) = tmp_path.glob("runs/*-blinker-1/faults.jsonl")
    records = map(json.loads, faults_file.read_text().splitlines())
    healed = next(record for record in records if record["stage"] == "healed")
    assert healed["evidence"]["b1"]["restarted"] is True


def test_timer_begins_where_it_was_set_for_one_boot(tmp_path: Path) -> None:
    chip, uptime_us = Chip(), WRAP_US_BY_COUNTER["millis"] - 1_000_000
    chip.write_flash(0, compile_image("blinker", tmp_path))
    chip.power_on()
    chip.set_uptime(uptime_us)
    chip.run(2_000_000_000)
    assert chip.take_serial().count(b"blink") == 10
    chip.pause(paused=True)
    chip.run(3_000_000_000)
    assert (chip.is_paused, chip.take_serial()) == (True, b"")
    chip.power_off()
    chip.power_on(4_000_000_000)
    chip.run(5_000_000_000)
    assert (chip.is_paused, chip.uptime_us) == (False, uptime_us + 3_000_000)
