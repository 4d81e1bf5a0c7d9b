"""The interpreter's `_thread`. Locks work, but the order in which threads run is not the simulator's to choose."""

from _thread import LockType, allocate_lock, exit, get_ident, stack_size  # noqa: F401

from . import turns


def start_new_thread(*arguments):
    turns.request_and_halt("unsupported starts a thread\n")
