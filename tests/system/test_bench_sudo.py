"""The bench of the manual's first lines, as sudo starts it: with root's home and path alone."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.rest, pytest.mark.system]
SECURE_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"  # Debian's secure_path
FAKE_SUDO_SCRIPT = f'#!/bin/sh\nexec env -i HOME=/root USER=root SUDO_USER=somebody PATH={SECURE_PATH} "$@"\n'


@pytest.mark.long
def test_documented_bench_commands_work_under_sudo(root: Path, tmp_path: Path) -> None:
    assert os.geteuid() == 0, "a bench makes network namespaces: run the tests as root"
    match = re.search(r"```sh root\n(.*?)```", (root / "docs/guides/bench.md").read_text(), re.DOTALL)
    assert match is not None
    up_command, run_command, down_command = match[1].replace("/var/tmp/bench", str(tmp_path / "bench")).splitlines()
    assert " run demo " in run_command
    (tmp_path / ".venv").symlink_to(sys.prefix)
    (tmp_path / "sudo").write_text(FAKE_SUDO_SCRIPT)
    (tmp_path / "sudo").chmod(0o700)
    outputs = []
    for command in (
        up_command,
        run_command.replace("run demo", "power state b1"),
        down_command,
    ):  # campaigns on benches have tests of their own
        environment = {"PATH": f"{tmp_path}:{SECURE_PATH}"}
        result = subprocess.run(
            command, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, (command, result.stderr)
        outputs.append(result.stdout)
    assert f"next: sudo .venv/bin/brownout run demo --rig {tmp_path}/bench/rig.toml" in outputs[0]
    assert outputs[1].startswith("b1           on")
