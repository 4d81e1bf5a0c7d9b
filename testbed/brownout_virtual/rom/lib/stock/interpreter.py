"""`micropython`, with what the unix port leaves out."""

import micropython


def alloc_emergency_exception_buf(size):
    """Does nothing: timers here may allocate."""


def __getattr__(name):
    return getattr(micropython, name)
