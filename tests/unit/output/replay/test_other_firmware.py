"""A replay with other firmware names the first step in which that does something else, and judges nothing after it."""

from __future__ import annotations

import json
import random
import subprocess
from pathlib import Path
from typing import Any

import pytest
from cli_runner import BROWNOUT_ARGV, run_brownout
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest
WRITE = '{{ board = "{board}", request = "write", key = "k{number}", value = "1" }},'
CAMPAIGN = """
step = [{writes} {{ board = "{board}", power = "off" }}, {{ board = "{board}", power = "on" }}]
campaign = {{ name = "number", duration_s = 0.5, voters = 3 }}
checks = {{ operations_at_least = 0 }}
"""


def run_in_new_process(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """With other firmware, a command needs a process of its own anyway."""
    return subprocess.run([*BROWNOUT_ARGV, *arguments], cwd=folder, capture_output=True, text=True, check=False)


def record_run(folder: Path, board: str, write_count: int, condition: str) -> None:
    """Runs firmware that stores the number of a write only if `condition` is false."""
    run_brownout("new", "example", "firmware", "--out", "other", code=0, folder=folder)
    gossip = folder / "other/brownout_node/core/gossip.py"
    before, line, after = gossip.read_text().partition("= number + 1\n")
    assert line
    gossip.write_text(before + line + after.replace("self", f"{condition} or self", 1))
    writes = "".join(WRITE.format(board=board, number=number) for number in range(write_count))
    (folder / "number.toml").write_text(CAMPAIGN.format(writes=writes, board=board))
    result = run_in_new_process(folder, "run", "number.toml", "--rig", "sim", "--seed", "1", "--firmware", "other")
    assert result.returncode in (0, 1), result.stderr


def replay(folder: Path, *options: str) -> dict[str, Any]:
    result = run_in_new_process(folder, "replay", "--json", *options)
    return {**json.loads(result.stdout), "exit_code": result.returncode, "stderr": result.stderr}


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("seed", range(quick_or_long(3, 12)))
def test_last_write_before_a_cut_is_named(tmp_path: Path, seed: int) -> None:
    """No checksum of the recording covers that step."""
    rng = random.Random(seed)
    board, write_count = rng.choice(["b1", "b2", "b3"]), rng.randint(2, 5)
    record_run(tmp_path, board, write_count, f"number == {write_count - 1}")
    report = replay(tmp_path, "--own-firmware")
    first = report["differences"][0]
    last_step = next(boot["steps"] for boot in report["boots"] if boot["board"] == board)
    assert (first["board"], first["boot"], first["step"], first["what"]) == (board, 1, last_step, "what it stored")
    assert first["replayed"] == f"stored JOURNAL_GOSSIP_NUMBER (0x20) = 81{write_count:02x}"
    assert (report["exit_code"], report["first"], report["violated"]) == (1, f"{last_step} of {board}", None)


@pytest.mark.long
def test_edit_that_changes_nothing_is_faithful(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    record_run(tmp_path, "b1", 2, "False")
    report = replay(tmp_path, "--own-firmware")
    assert (report["replay"], report["violated"]) == ("faithful", [])
    # Somebody else's firmware is not executed without consent, and checksums alone give no verdict.
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "another user"))
    report = replay(tmp_path, "--own-firmware")
    assert (report["replay"], report["violated"]) == ("faithful", None) and "--trust-code" in report["stderr"]
    assert replay(tmp_path, "--own-firmware", "--trust-code")["violated"] == []
