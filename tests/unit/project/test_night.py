"""tools/night.py: counts over all campaigns, an exit code that says whether anything broke, and how to replay it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from patched_firmware import copy_and_patch_firmware

pytestmark = pytest.mark.rest


def run_night_tool(root: Path, firmware: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, str(root / "tools" / "night.py"), "--jobs", "1", *arguments],
        env={**os.environ, "PYTHONPATH": str(firmware)},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.long
def test_campaigns_alternate_and_totals_are_printed(root: Path, tmp_path: Path) -> None:
    file = tmp_path / "night.json"
    result = run_night_tool(
        root, root / "firmware", "--only", "commit", "chips", "--seeds", "2", "--slice", "1", "--json", str(file)
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert [line.split()[0] for line in result.stdout.splitlines()] == ["commit", "chips", "commit", "chips", "4"]
    assert "4 seeds of 2 campaigns" in result.stdout
    counts = json.loads(file.read_text(encoding="utf-8"))
    assert counts["by_campaign"] == {"commit": 2, "chips": 2}
    assert (counts["violations"], counts["crashes"], counts["found"]) == (0, 0, [])


@pytest.mark.parametrize(
    ("old", "new", "crash_count"),
    [
        pytest.param("return 2 * weight > self.total_weight", "return 2 * weight >= 2", 0, marks=pytest.mark.long),
        ("return 2 * weight > self.total_weight", "return weight.total > 0", 1),
    ],
)
def test_violations_are_counted_with_replay_command(
    root: Path, tmp_path: Path, old: str, new: str, crash_count: int
) -> None:
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", old, new)
    result = run_night_tool(root, firmware, "--only", "split-brain", "--seeds", "1")
    assert result.returncode == 1, result.stdout + result.stderr
    assert "replay it: brownout explore split-brain --seed 1" in result.stdout
    assert f"1 violation, {crash_count} by a crash" in result.stdout.splitlines()[-1]


def test_no_seed_starts_after_time_limit(root: Path) -> None:
    result = run_night_tool(root, root / "firmware", "--only", "demo", "--hours", "0")
    assert result.returncode == 0, result.stdout + result.stderr
    assert result.stdout.startswith("0 seeds of 0 campaigns")
