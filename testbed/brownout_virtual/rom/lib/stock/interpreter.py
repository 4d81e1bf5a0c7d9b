"""`micropython`, with what the unix port leaves out."""

import micropython

from . import schedule  # noqa: F401


def alloc_emergency_exception_buf(size):
    """Does nothing: timers here may allocate."""


def __getattr__(name):
    return getattr(micropython, name)
