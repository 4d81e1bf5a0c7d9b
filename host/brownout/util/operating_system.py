"""Tells the operating systems apart. The simulator, emulated chips and checks run on all; live boards need Linux."""

from __future__ import annotations

import os
import sys

from ..errors import UsageError

IS_LINUX = sys.platform == "linux"
IS_WINDOWS = sys.platform == "win32"


def require_linux(feature: str, alternative: str = "") -> None:
    """Raises UsageError on other systems. Call it before importing what they lack, such as termios."""
    if not IS_LINUX:
        advice = f"; {alternative}" if alternative else ""
        raise UsageError(f"{feature} needs Linux{', such as WSL' if IS_WINDOWS else ''}{advice}")


def count_usable_cores() -> int:
    """Those on which this process may run, which `taskset` or a container can make fewer than the machine has."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
