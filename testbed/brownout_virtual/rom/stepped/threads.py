"""The interpreter's `_thread`, whose threads take turns in a fixed order, so that a seed always gives the same run.

Only one runs at a time, until it waits or has computed for a turn. The board's turn ends when all have had theirs. The
interpreter counts branches only in the main thread; the others spend time in the stand-ins that they call.
"""

import _thread
import sys
from _thread import exit, get_ident  # noqa: F401

from . import turns

_LOCK_US = 20
_TURNS_BEFORE_NAPS, _NAP_US = 50, 2000000
_STACK_BYTES = 512 * 1024
_threads = []  # the running one first, and the others in the order of their turns


class _Thread:
    """has_news: what it waits for may have happened. It runs whenever its `baton` is released."""

    def __init__(self):
        self.until_us, self.has_news, self.has_run = 0, False, False
        self.is_watching = False  # it waits for something else than the time
        self.turns_until_naps = -1  # negative for a thread that takes none
        self.is_ready = None  # tells whether that has happened
        self.baton = _thread.allocate_lock()
        self.baton.acquire()


def _choose_next():
    """Puts the thread first that is to run now, and lets time pass until there is one."""
    while True:
        for _ in range(len(_threads)):
            _threads.append(_threads.pop(0))
            thread = _threads[0]
            if not thread.has_run and (thread.has_news or thread.until_us <= turns.now_us):
                thread.has_run, thread.has_news = True, False
                turns.begin_thread_turn()
                return thread
        # Before time passes, look whether one thread has done what another waits for, such as setting a flag.
        for thread in _threads:
            thread.has_news = thread.has_news or bool(thread.is_ready and thread.is_ready())
        turns.end_turn(max(turns.now_us, min(0 if one.has_news else one.until_us for one in _threads)))
        for thread in _threads:
            thread.has_run, thread.has_news = False, thread.is_watching or bool(turns.unwind)


def _switch(until_us, is_watching, is_ready):
    own = _threads[0]
    if own.turns_until_naps:
        own.turns_until_naps -= 1
    else:
        until_us, is_watching = max(until_us, turns.now_us + _NAP_US), False
    own.until_us, own.is_watching, own.is_ready = until_us, is_watching, is_ready
    _choose_next().baton.release()
    own.baton.acquire()


def allow_naps():
    """For the running thread, if nothing can notice what it does. It still runs now and then, since it may crash."""
    _threads[0].turns_until_naps = _TURNS_BEFORE_NAPS


def list_others():
    return _threads[1:]


def leave_for(thread):
    """Lets that thread run, and blocks this one for good."""
    never_released = _Thread().baton
    thread.baton.release()
    never_released.acquire()


def _run(own, has_started, function, arguments):
    has_started.release()
    own.baton.acquire()
    turns.release(False)
    try:
        function(*arguments)
    except BaseException as error:
        if not isinstance(error, SystemExit):
            print("Unhandled exception in thread")
            sys.print_exception(error)
    turns.hold()
    if turns.on_thread_end:
        turns.on_thread_end()
    _threads.remove(own)
    _choose_next().baton.release()


def start_new_thread(function, arguments):
    was_held = turns.hold()
    try:
        if not _threads:
            _threads.append(_Thread())
            turns.switch_thread = _switch
        thread, has_started = _Thread(), _threads[0].baton
        _thread.stack_size(_STACK_BYTES)
        identity = _thread.start_new_thread(_run, (thread, has_started, function, arguments))
        has_started.acquire()
        _threads.append(thread)
        return identity
    finally:
        turns.release(was_held)


class LockType:
    """Threads get it in the order in which they asked."""

    def __init__(self):
        self._tickets = []  # the first is the holder's

    def locked(self):
        return bool(self._tickets)

    def acquire(self, may_wait=True, timeout=-1):
        """Ignores the timeout, as MicroPython does."""
        turns.compute(_LOCK_US)
        ticket = object()
        self._tickets.append(ticket)
        if self._tickets[0] is ticket:
            return True
        if may_wait:
            return turns.wait(turns.FOREVER, lambda: self._tickets[0] is ticket)
        self._tickets.remove(ticket)
        return False

    def release(self):
        if not self._tickets:
            raise RuntimeError
        self._tickets.pop(0)

    __enter__ = acquire

    def __exit__(self, *error):
        self.release()


allocate_lock = LockType
