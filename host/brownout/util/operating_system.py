"""Tells the operating systems apart. The simulator, emulated chips and checks run on all; live boards need Linux."""

from __future__ import annotations

import sys

from ..errors import UsageError

IS_LINUX = sys.platform == "linux"
IS_WINDOWS = sys.platform == "win32"


def require_linux(feature: str, alternative: str = "") -> None:
    """Raises UsageError on other systems. Call it before importing what they lack, such as termios."""
    if not IS_LINUX:
        advice = f"; {alternative}" if alternative else ""
        raise UsageError(f"{feature} needs Linux{', such as WSL' if IS_WINDOWS else ''}{advice}")
