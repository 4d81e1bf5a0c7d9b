"""Knows which releases of MicroPython Brownout's firmware needs, and says so of an older one."""

from __future__ import annotations

import re
from collections.abc import Sequence

MIN_MICROPYTHON_VERSION = (1, 24)
OLDEST_LOADING_VERSION = (1, 19)  # earlier releases cannot load the modules that today's mpy-cross compiles
# This works on every release. `sys.version` names the release only from 1.19 on.
PRINT_RELEASE_CODE = "import sys\nprint('MicroPython v%d.%d.%d' % tuple(sys.implementation.version[:3]))\n"
_RELEASE_PATTERN = re.compile(r"MicroPython v((\d+)\.(\d+)(?:\.\d+)?)")
_VERSION_WITHOUT_RELEASE = "3.4.0"  # all of `sys.version` before 1.19
_BUILD_DATE_PATTERN = re.compile(r" on \d{4}-\d\d-\d\d$")


def name_interpreter(version_text: str, release: Sequence[object]) -> str:
    """Returns a name such as "MicroPython v1.27.0 on 2025-12-09", from `sys.version` and `sys.implementation.version`.

    A build that was not made from a tag has its commit in place of the release, and one before 1.19 has neither.
    """
    name = version_text.split("; ")[-1]
    if _RELEASE_PATTERN.search(name) or len(release) < 3:
        return name
    preview_text = "-preview" if "preview" in release else ""
    build_date = _BUILD_DATE_PATTERN.search(name)
    return "MicroPython v{}.{}.{}".format(*release) + preview_text + (build_date[0] if build_date else "")


def remove_build_date(interpreter_name: str) -> str:
    return _BUILD_DATE_PATTERN.sub("", interpreter_name)


def is_older_than(version_text: str, version: tuple[int, int]) -> bool:
    """version_text: a banner, `sys.version`, or what PRINT_RELEASE_CODE prints. An unknown release is not older."""
    match = _RELEASE_PATTERN.search(version_text)
    if match is None:
        return version_text == _VERSION_WITHOUT_RELEASE
    return (int(match[2]), int(match[3])) < version


def describe_old_release(version_text: str, install_advice: str) -> str:
    """Names the release, the one that is needed, and how to get it. Returns "" if the release is recent enough."""
    if not is_older_than(version_text, MIN_MICROPYTHON_VERSION):
        return ""
    match = _RELEASE_PATTERN.search(version_text)
    release = match[1] if match else "before {}.{}".format(*OLDEST_LOADING_VERSION)
    needed = "{}.{}".format(*MIN_MICROPYTHON_VERSION)
    problem = f"MicroPython {release} is too old for Brownout's firmware; {needed} or later is needed"
    return f"{problem}. {install_advice}" if install_advice else problem
