"""Tells the Python tracebacks that a user's program caught and logged from those that ended it. Must not judge.

An uncaught exception is followed by the interpreter's prompt, or by the lab's notice that the command has ended. It
never restarts a board, and the program does not go on working.
"""

from __future__ import annotations

import re
from bisect import bisect_left

from ....checkers.analysis.run.run import Run
from ....history.consoles import notices
from ....history.manifest import CrashEntry
from .uptime import sorted_board_events

TRACEBACK_ERROR = re.compile(r" \([^()]+:\d+\)$")  # as TracebackFinder words it


def find_logged_tracebacks(run: Run) -> list[CrashEntry]:
    """Those of the manifest's `crashes` that are none."""
    crashes = run.manifest.crashes
    logged = []
    for board in {crash["board"] for crash in crashes}:
        events = sorted_board_events(run, board, "line", "works", "boot", "crash")
        is_run_by_lab = any(event.fields.get("text") == notices.BOARD_STARTS for event in events)
        for crash in (crash for crash in crashes if crash["board"] == board and TRACEBACK_ERROR.search(crash["error"])):
            index = bisect_left(events, crash["at_ns"], key=lambda event: event.received_ns)
            has_gone_on, has_own_record_passed = is_run_by_lab, False
            for event in (events[later] for later in range(index, len(events))):
                if event.kind == "line" and notices.is_end_of_program(event.fields["text"]):
                    has_gone_on = False
                    break
                if event.kind == "crash" and not has_own_record_passed:
                    has_own_record_passed = True
                elif event.kind != "line" and has_own_record_passed:
                    has_gone_on = True
                    if event.kind != "works":  # the console's parser reports only the first of two close tracebacks
                        break
            logged += [crash] if has_gone_on else []
    return logged


def describe_caveats(run: Run, logged_count: int) -> str:
    """Clauses for the check `crashes`: the tracebacks that it left out, and the stand-ins that the program used."""
    stand_ins = run.manifest.stand_ins
    logged_text = f"; {logged_count} traceback{' was' if logged_count == 1 else 's were'} logged without a crash"
    return (logged_text if logged_count else "") + (f"; stubs used: {', '.join(stand_ins)}" if stand_ins else "")
