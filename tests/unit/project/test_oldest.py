"""tools/oldest.py: which Python it takes, and what it says where there is none. `make oldest` tests the rest."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from oldest import choose_other_python


def make_fake_pythons(folder: Path, *versions: str) -> Path:
    """Programs that answer as Pythons of these versions do."""
    for version in versions:
        program = folder / f"python{version.rpartition('.')[0]}"
        program.write_text(f"#!/bin/sh\necho {version.replace('.', ' ')}\n")
        program.chmod(0o755)
    return folder


def run_oldest_tool(root: Path, folder: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(root / "tools" / "oldest.py"), str(folder)]
    base_environment = {name: value for name, value in os.environ.items() if name != "CI"}
    return subprocess.run(
        command, env=base_environment | environment, capture_output=True, text=True, timeout=60, check=False
    )


def test_missing_older_python_is_explained(root: Path, tmp_path: Path) -> None:
    current_version = ".".join(map(str, sys.version_info[:3]))
    for versions, expected_text in (
        ((), "there is no such Python"),
        (("3.9.2", "3.99.1"), "Python 3.99.1 is the oldest"),
    ):
        result = run_oldest_tool(root, make_fake_pythons(tmp_path, *versions))
        assert result.returncode == 0
        assert (
            f"not run. In {tmp_path} {expected_text} from 3.11 on, and `make test` uses {current_version}"
            in result.stdout
        )


def test_missing_older_python_fails_in_ci(root: Path, tmp_path: Path) -> None:
    result = run_oldest_tool(root, tmp_path, CI="1")
    assert result.returncode == (sys.version_info[:2] != (3, 11)), result.stdout


def test_proxy_is_tested_under_the_python_that_the_other_tests_lack(tmp_path, monkeypatch):
    newer = (make_fake_pythons(tmp_path, "3.11.7") / "python3.11").rename(tmp_path / "python3")
    monkeypatch.setenv("PATH", str(tmp_path))
    oldest = (3, 11, 2), Path("/usr/bin/python3")
    assert choose_other_python(oldest, (3, 11, 7)) == oldest
    assert choose_other_python(oldest, (3, 11, 2)) == ((3, 11, 7), newer)
    assert choose_other_python(((3, 11, 7), newer), (3, 11, 7)) is None
