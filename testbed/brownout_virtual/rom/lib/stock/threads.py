"""`_thread`, which also counts the program's threads, since they go on when main.py has ended."""

import _thread
from _thread import LockType, allocate_lock, exit, get_ident  # noqa: F401

running = []  # the function of each


def start_new_thread(function, arguments, options=None):
    running.append(function)
    return _thread.start_new_thread(_run, (function, tuple(arguments), options or {}))


def _run(function, arguments, options):
    try:
        function(*arguments, **options)
    finally:
        running.remove(function)


def stack_size(size=0):
    """Changes nothing: a size that suits a board is too small for 64 bits and the stand-ins."""
    return 0
