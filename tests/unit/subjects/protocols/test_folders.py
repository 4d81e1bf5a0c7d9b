"""A protocol that ships is one folder: what `brownout new protocol` makes, among the others, is found by everything."""

from __future__ import annotations

import ast
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.util import resources

pytestmark = pytest.mark.rest

MODULES = {
    name: file
    for name, file in resources.firmware_files(resources.firmware_package_directory()).items()
    if file.parent in resources.protocol_folders()
}
ALLOWED_IMPORTS = {"binascii", "hashlib", "micropython", "struct"}


@pytest.mark.parametrize("name", MODULES)
def test_protocol_imports_only_allowed_modules(name: str) -> None:
    """lint-imports holds the core to it, and sees no module that lies elsewhere."""
    nodes = list(ast.walk(ast.parse(MODULES[name].read_text(encoding="utf-8"))))
    imported = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    imported |= {str(node.module) for node in nodes if isinstance(node, ast.ImportFrom) and node.level != 1}
    assert imported <= ALLOWED_IMPORTS


@pytest.mark.long
def test_new_protocol_folder_is_discovered(root: Path, tmp_path: Path) -> None:
    for folder in ("host", "firmware"):
        shutil.copytree(root / folder, tmp_path / folder, ignore=shutil.ignore_patterns("*.pyc.*"))
    paths = os.pathsep.join(str(tmp_path / folder) for folder in ("host", "firmware"))

    def run_brownout(*args: str) -> str:
        command = [sys.executable, "-m", "brownout", *args]
        environment = {**os.environ, "PYTHONPATH": paths}
        result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    run_brownout("new", "protocol", "tally", "--out", "firmware/protocols/tally")
    report = json.loads(run_brownout("run", "tally", "--rig", "sim", "--seed", "1", "--json"))
    assert [check["verdict"] for check in report["checks"] if check["name"] == "tally"] == ["valid"]
    (run,) = (tmp_path / "runs").iterdir()
    plan = json.loads((run / "plan.json").read_text())
    assert (plan["protocols"], plan["checker"], plan["sources"]) == (["membership", "tally"], None, {})
