"""Finds MicroPython's interpreter on this machine, and runs its compiler."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import mpy_cross

from ..errors import RigError

COMPILE_TIMEOUT_S = 30.0


def locate_micropython() -> str | None:
    """Looks beside python, where `pip install` puts it, and then on the PATH."""
    beside_python = Path(sys.executable).with_name("micropython")
    return str(beside_python) if beside_python.exists() else shutil.which("micropython")


def run_mpy_cross(*args: str, check: bool = False) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            [mpy_cross.mpy_cross, *args],
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=check,
            timeout=COMPILE_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise RigError(
            f"cannot run mpy-cross ({error}); reinstall it: pip install --force-reinstall mpy-cross"
        ) from error
