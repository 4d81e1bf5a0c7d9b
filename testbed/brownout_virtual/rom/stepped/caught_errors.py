"""Keeps the latest exceptions of a run that will be asked for its stacks, even those that the program swallows.

An exception collects its traceback on its way to the handler, so it can be printed later. One that a stand-in raises is
noted there. Any other is noted at a branch inside its handler, such as the test of `except OSError`.
"""

import sys

from . import turns

_MAX_KINDS = 8
_COPIES = 3  # of each kind, which show whether it comes again from the same line
_IGNORED_TYPES = ("StopIteration", "CancelledError", "GeneratorExit", "Stop")
_errors_by_kind = {}


def note(error):
    if turns.now_us < turns.KEEPS_ERRORS_FROM_US or type(error).__name__ in _IGNORED_TYPES:
        return
    was_held = turns.hold()
    number = error.args[0] if error.args and isinstance(error.args[0], int) else None
    kind = type(error), number
    if kind in _errors_by_kind or len(_errors_by_kind) < _MAX_KINDS:
        errors = _errors_by_kind.setdefault(kind, [])
        if error not in errors:
            errors.append(error)
            del errors[:-_COPIES]
    turns.release(was_held)


def _note_handled_error():
    if turns.now_us >= turns.KEEPS_ERRORS_FROM_US and (error := sys.exc_info()[1]) is not None:
        note(error)


def install():
    if turns.KEEPS_TASKS and hasattr(sys, "exc_info"):
        turns.call_at_each_branch(_note_handled_error)


def report():
    for errors in _errors_by_kind.values():
        for error in errors:
            turns.requests.write("stack caught\n")
            sys.print_exception(error, turns.requests)
