"""`_thread`, with the chip's limits. It also counts the program's threads, since they go on when main.py has ended."""

import _thread
from _thread import LockType, allocate_lock, exit, get_ident  # noqa: F401

from . import chip, settings, stepped
from .stack import call_with_stack

_RESERVED_STACK_BYTES = 512  # both chips keep at least this much of a thread's stack for themselves
running = []  # the function of each
names = {}  # by a thread's identifier, as FUNCTION#NUMBER
_stack_bytes = _thread_count = 0


def start_new_thread(function, arguments, options=None):
    if len(running) >= chip["max_threads"]:
        raise OSError(chip["thread_error"])
    if not isinstance(options, (dict, type(None))):
        raise TypeError("expecting a dict for keyword args")
    stack_bytes = max(_stack_bytes, chip["thread_stack_bytes"]) - _RESERVED_STACK_BYTES
    call = function, tuple(arguments), options or {}, stack_bytes
    running.append(function)
    return _thread.start_new_thread(_run, call)


def _run(function, arguments, options, stack_bytes):
    global _thread_count
    _thread_count += 1
    name = getattr(function, "__name__", "thread")
    names[get_ident()] = "%s#%d" % (name, _thread_count)
    if stepped and name in settings.get("output_threads", ()):
        stepped.threads.allow_naps()
    try:
        call_with_stack(stack_bytes, lambda: function(*arguments, **options))
    finally:
        names.pop(get_ident(), None)
        running.remove(function)


def stack_size(size=0):
    """Sets what later threads may use. The host's stacks stay larger, for 64 bits and the stand-ins."""
    global _stack_bytes
    earlier_bytes, _stack_bytes = _stack_bytes, size
    return earlier_bytes
