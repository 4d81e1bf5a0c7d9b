"""Finds MicroPython's interpreter on this machine, and runs its compiler."""

from __future__ import annotations

import subprocess

import mpy_cross

from ..errors import RigError
from .interpreter import find_interpreter

COMPILE_TIMEOUT_S = 30.0


def locate_micropython() -> str | None:
    """Returns the path of the interpreter that virtual boards would run, if there is one."""
    interpreter = find_interpreter()
    return None if interpreter is None else interpreter.path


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
