"""`sys`, with the name of a board instead of Linux."""

import sys
from collections import namedtuple

from . import MACHINE, chip, settings, stepped

_VERSION = tuple(map(int, chip["release"].split("."))) + (0, "")
version = "3.4.0; MicroPython v%s.0 on 2026-01-01" % chip["release"]
stdin = (stepped or sys).stdin
maxsize = 2**31 - 1
platform = settings["platform"]
implementation = namedtuple("implementation", "name version _machine _mpy _build")(
    "micropython", _VERSION, MACHINE, sys.implementation._mpy, chip["build"]
)


def __getattr__(name):
    return getattr(sys, name)
