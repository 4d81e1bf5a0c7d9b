"""Ends a simulated program, to tell the lab where each of its tasks and threads was.

MicroPython shows a stack only in a traceback, so an exception is thrown into each of them. A program may catch that.
It then gets another wherever it next waits, which may show the callers that the first did not reach. The lab's
simulated/stacks.py reads what this module writes.

The lab gives the same signal when a test first drives a pin, and then the program goes on. Code that every board loads
for that purpose would move the garbage collections, so that a test and the campaign that it saves would differ.
"""

import sys

from . import host_files, settings, stepped

_MAX_THROWS = 12  # into one thread
_turns = stepped.turns
_ask_lab = _turns.ask_lab
_thrown = []  # into the thread that is being unwound
_other_threads = []


class Stop(BaseException):
    """Neither `except Exception` nor asyncio catches it."""


def begin(is_spinning):
    """Reports the tasks, and raises in the thread that calls it."""
    if not settings["watched"] and _is_any_pin_driven():
        settings["watched"] = {"expressions": [], "quiet_boards": []}
        _turns.unwind = None
        _turns.schedule(_start_watch, None)
        return
    _other_threads.extend(stepped.threads.list_others())
    _replace_waits(_refuse_wait)
    stepped.caught_errors.report()
    stepped.tasks.drop_ended_tasks()
    for function, (number, last_turn_ms) in stepped.tasks.returned_tasks.items():
        _turns.requests.write("returned %d %d %s\n" % (number, last_turn_ms, function))
    for task in stepped.tasks.known_tasks:
        _report_task(task.number, task)
    _replace_waits(_throw)
    _turns.unwind, _turns.on_thread_end = _begin_thread, _end_thread
    _begin_thread(is_spinning)


def _is_any_pin_driven():
    with host_files.open(settings["pins_file"], "r") as changes:
        return bool(changes.read(1))


def _start_watch(_argument):
    from .watch import Watch

    Watch({})


def _replace_waits(function):
    _turns.wait = _turns.compute = _turns.rest = _turns.end_turn = _turns.switch_thread = _turns.ask_lab = function


def _refuse_wait(*_arguments):
    raise Stop


def _report_task(number, task):
    """The task that runs just now refuses the exception. It is part of its thread's stack."""
    stop = Stop()
    try:
        task.coro.throw(stop)
    except BaseException:  # whatever the task has made of it
        pass
    _turns.requests.write("stack task %d\n" % number)
    sys.print_exception(stop, _turns.requests)


def _begin_thread(is_spinning):
    _turns.requests.write("stack spins\n" if is_spinning else "stack waits\n")
    _throw()


def _throw(*_arguments):
    if len(_thrown) == _MAX_THROWS:
        _end_thread()
    _thrown.append(Stop())
    raise _thrown[-1]


def _end_thread():
    """Reports this thread, and lets the next one run. It does not return."""
    while _thrown:
        sys.print_exception(_thrown.pop(0), _turns.requests)
    if _other_threads:
        stepped.threads.leave_for(_other_threads.pop())
    _ask_lab(_turns.HALT, 0, 0)
