"""`sys`, with the name of a board instead of Linux."""

import sys
from collections import namedtuple

from . import MACHINE, chip, settings, stepped

stdin = (stepped or sys).stdin
maxsize = 2**31 - 1
platform = settings["platform"]
implementation = namedtuple("implementation", "name version _machine _mpy _build")(
    "micropython", sys.implementation.version, MACHINE, sys.implementation._mpy, chip["build"]
)


def __getattr__(name):
    return getattr(sys, name)
