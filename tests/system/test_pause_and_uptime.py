"""`pause` and `uptime` on virtual boards: our firmware, a user's MicroPython program, and a board that is a command."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest
from cli_runner import run_brownout_json
from slow_host import findings_by_check

pytestmark = [pytest.mark.system, pytest.mark.rest]
OWN_FIRMWARE = """
[campaign]
name = "old"
duration_s = 5
voters = 3
[[fault]]
kind = "uptime"
select = ["b1", "b2"]
at_s = 0.2
for_s = 2
[[fault]]
kind = "pause"
select = ["b3"]
at_s = 3.5
for_s = 1.5
"""
UNDER_TEST = """
[campaign]
name = "old"
duration_s = 5
boards = {boards}
[under_test]
{program}
works = {{ line = "^tick" }}
every_s = 0.5
back_within_s = 3
[[fault]]
select = "all"
at_s = 0.5
{fault}
"""
# b1 subtracts, and its twin b2 does not.
TICKER = """
import asyncio, time
IS_SOUND = open("name").read() == "b2"
async def main():
    last = time.ticks_ms()
    while True:
        now = time.ticks_ms()
        if (time.ticks_diff(now, last) if IS_SOUND else now - last) >= 200:
            last = now
            print("tick", now, time.ticks_us())
        await asyncio.sleep_ms(10)
asyncio.run(main())
"""


def run_campaign(folder: Path, text: str, rig: str = "virtual") -> tuple[dict[str, Any], Path]:
    (folder / "old.toml").write_text(text)
    verdict = run_brownout_json(folder, "run", "old.toml", "--rig", rig, "--seed", "1", allowed_codes=(0, 1, 3))
    return verdict, next(folder.glob("runs/*-old-1"))


def failed_checks(verdict: dict[str, Any]) -> dict[str, str]:
    return {check["name"]: check["detail"] for check in verdict["checks"] if check["verdict"] != "valid"}


@pytest.mark.long
def test_own_firmware_survives_a_wrap_and_a_pause(tmp_path: Path) -> None:
    verdict, run = run_campaign(tmp_path, OWN_FIRMWARE)
    assert failed_checks(verdict) == {}
    records = [json.loads(line) for line in (run / "faults.jsonl").read_text().splitlines()]
    proofs = {record["kind"]: record["evidence"] for record in records if record["stage"] == "proven"}
    assert proofs["pause"] == {"b3": {"stopped": True, "silent": True}}
    assert proofs["uptime"]["b1"]["counted_past_wrap_s"] > 0


@pytest.mark.long
def test_subtracting_ticks_is_invalid_and_ticks_diff_is_not(tmp_path: Path) -> None:
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(TICKER)
    program = 'program = "app"\nfiles = { name = "{board}" }'
    fault = 'kind = "uptime"\ncounter = "ticks_ms"\nfor_s = 2.5'
    verdict, run = run_campaign(tmp_path, UNDER_TEST.format(boards=2, program=program, fault=fault))
    findings = findings_by_check(verdict["checks"])
    assert (verdict["verdict"], list(findings)) == ("invalid", ["comes back"]), findings
    (detail,) = findings["comes back"]
    assert detail.startswith("b1 did not work from") and "`ticks_ms` wrapped at" in detail
    lines = [line.partition("tick ")[2] for line in (run / "serial" / "b2.log").read_text().splitlines()]
    ticks_ms = [int(line.split()[0]) for line in lines if line]
    assert 2**30 - 500 < max(ticks_ms) < 2**30 and ticks_ms[-1] < 60_000


@pytest.mark.long
def test_command_board_is_paused(tmp_path: Path) -> None:
    (tmp_path / "tick.py").write_text("import time\nwhile True:\n    print('tick', flush=True)\n    time.sleep(0.2)\n")
    (tmp_path / "rig.toml").write_text(
        f'[rig]\nname = "own"\nrung = "virtual"\n[virtual]\nrun = "{sys.executable} {tmp_path / "tick.py"}"\n'
    )
    fault = 'kind = "pause"\nfor_s = 2\n[[fault]]\nkind = "cycle"\nat_s = 4'
    verdict, _run = run_campaign(tmp_path, UNDER_TEST.format(boards=1, program="", fault=fault), "rig.toml")
    assert failed_checks(verdict) == {}
