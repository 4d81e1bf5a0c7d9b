"""`micropython`, with what the unix port leaves out."""

import micropython

from . import chip
from . import schedule as schedule_on_host
from .stack import call_with_stack

_MAX_CALLBACKS = 8  # as on both chips; the unix port's own queue has room for four
_callbacks = []


def schedule(function, argument):
    if len(_callbacks) >= _MAX_CALLBACKS:
        raise RuntimeError("schedule queue full")
    _callbacks.append((function, argument))
    if len(_callbacks) == 1:
        _schedule_next()


def _schedule_next():
    try:
        schedule_on_host(_run_next, None)
    except RuntimeError:  # timers have filled the host's queue
        _callbacks.clear()
        raise


def _run_next(_argument):
    if _callbacks:
        function, argument = _callbacks.pop(0)
        if _callbacks:
            _schedule_next()
        # It may have interrupted a stand-in, whose calls must not count against it.
        call_with_stack(chip["stack_bytes"], function, argument)


def alloc_emergency_exception_buf(size):
    """Does nothing: timers here may allocate."""


def __getattr__(name):
    return getattr(micropython, name)
