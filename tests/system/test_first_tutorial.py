"""docs/tutorials/start.md works in a fresh copy, from the installation on."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.minutes, pytest.mark.timeout(1200)]

ROOT = Path(__file__).resolve().parents[2]
COMMAND_BLOCK = re.compile(r"^```sh[^\n]*\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def test_commands_lead_from_a_fresh_copy_to_a_faithful_replay(tmp_path):
    clone = tmp_path / "clone"
    shutil.copytree(ROOT, clone, ignore=shutil.ignore_patterns(".*", "runs", "build", "__pycache__", "node_modules"))
    page, _, bug_section = (ROOT / "docs/tutorials/start.md").read_text(encoding="utf-8").partition("## Catch a bug")
    # The commands that find the bug exit with 1.
    script = "".join([*COMMAND_BLOCK.findall(page), "set +e\n", *COMMAND_BLOCK.findall(bug_section)])
    result = subprocess.run(["bash", "-ec", script], cwd=clone, capture_output=True, text=True, check=False)
    assert result.returncode == 1 and (clone / "minimal.toml").exists(), result.stdout + result.stderr
    assert len(list(clone.glob("runs/*-demo-1/report.html"))) == 2  # on virtual boards, and in the simulator
    assert "\nfaithful" in result.stdout and "\nINVALID (campaign split-brain, seed 1)" in result.stdout
