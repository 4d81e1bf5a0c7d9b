"""The commands of docs/tutorials/reproduce.md find its bug, and shrink it to a file that only the bug fails."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from manual_examples import code_blocks

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.minutes, pytest.mark.timeout(1800)]

ROOT = Path(__file__).resolve().parents[2]
# The start of each command -> its exit code, and what it prints.
OUTCOMES = {
    "brownout new example firmware": (0, "broken"),
    "sed -i": (0, ""),
    "brownout explore": (1, "1 violation"),
    "brownout shrink --rig virtual --verify 3": (1, "fails in 3 of 3 runs on virtual"),
    "brownout run minimal.toml --rig virtual --firmware": (1, "\nINVALID"),
    "brownout run minimal.toml": (0, "\nVALID"),
    "brownout export": (0, "test_lock.py"),
}


def test_commands_lead_from_a_search_to_a_regression_test(tmp_path):
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    blocks = [block for _tag, block in code_blocks(ROOT / "docs/tutorials/reproduce.md", "sh")]
    # The command with a time limit is for a failure that only a bench shows.
    commands = [line for block in blocks for line in block.splitlines() if line and "--time-limit" not in line]
    for command, (start, (exit_code, words)) in zip(commands, OUTCOMES.items(), strict=True):
        command = command.replace("rig.toml", "virtual")
        assert command.startswith(start) and "--seed" not in command
        result = subprocess.run(command, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert result.returncode == exit_code and words in result.stdout, command + result.stdout + result.stderr
    assert 'power = "off' in (tmp_path / "minimal.toml").read_text(encoding="utf-8")
