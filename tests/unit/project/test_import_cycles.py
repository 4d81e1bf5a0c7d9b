"""tools/import_cycles.py: which cycles it finds in packages made for it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

TYPE_CHECKING_PREFIX = "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    "


def run_import_cycles_tool(root: Path, folder: Path, **files: str) -> subprocess.CompletedProcess[str]:
    """What it says of a package with these files, which would not bear being imported."""
    package = folder / "made"
    package.mkdir()
    (package / "__init__.py").touch()
    for name, text in files.items():
        (package / f"{name}.py").write_text(f"{text}\nraise SystemExit('imported')\n")
    command = [sys.executable, str(root / "tools" / "import_cycles.py"), "made"]
    environment = {**os.environ, "PYTHONPATH": str(folder)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.long  # the package below has such files, too
def test_acyclic_imports_pass(root: Path, tmp_path: Path) -> None:
    result = run_import_cycles_tool(
        root, tmp_path, top="from . import middle, low", middle="from .low import x", low="import os"
    )
    assert (result.returncode, result.stdout, result.stderr) == (0, "", "")


@pytest.mark.rest
def test_cycle_is_reported_with_its_imports(root: Path, tmp_path: Path) -> None:
    """One import is for types alone, one inside a function; a module that only imports the cycle is no part of it."""
    result = run_import_cycles_tool(
        root,
        tmp_path,
        top="from . import a",
        a="from .b import x",
        b="def late():\n    from . import c",
        c=f"{TYPE_CHECKING_PREFIX}from .a import y",
    )
    assert (result.returncode, result.stderr) == (1, "")
    assert result.stdout == "made.a -> made.b; made.b -> made.c; made.c -> made.a\n"
