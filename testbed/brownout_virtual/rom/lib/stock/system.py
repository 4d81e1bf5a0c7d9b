"""`sys`, with the name of a board instead of Linux."""

import sys
from collections import namedtuple

from . import MACHINE, settings, stepped

stdin = (stepped or sys).stdin
platform = settings["platform"]
implementation = namedtuple("implementation", "name version _machine _mpy _build")(
    "micropython", sys.implementation.version, MACHINE, sys.implementation._mpy, settings["build"]
)


def __getattr__(name):
    return getattr(sys, name)
