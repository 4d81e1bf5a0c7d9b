"""Holds a program to the stack of its chip.

The interpreter's own limit cannot be lowered, since the stand-ins need stack too, where a chip has machine code. So the
depth is checked in the calls that a retry makes: sleeping, joining a network, and opening a socket.
"""

from _thread import get_ident

from micropython import stack_use

from . import chip

_CHECK_BYTES = 1000  # what the stand-in's own calls take before the check
_limits = {}  # by thread


def call_with_stack(chip_bytes, function, *arguments):
    """Calls a program's function, which may use so much of a chip's stack."""
    thread = get_ident()
    outer_limit = _limits.get(thread)
    _limits[thread] = stack_use() + int(chip_bytes * chip["host_stack_factor"]) + _CHECK_BYTES
    try:
        return function(*arguments)
    finally:
        if outer_limit is None:
            del _limits[thread]
        else:
            _limits[thread] = outer_limit


def check_stack():
    if stack_use() > _limits.get(get_ident(), 1 << 30):
        raise RuntimeError("maximum recursion depth exceeded")


def check_before(function):
    """Returns a function of one argument that checks the depth first."""
    return lambda argument: check_stack() or function(argument)
