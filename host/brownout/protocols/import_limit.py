"""Gives up the import of a protocol that does not end, as when the main loop of a script was left in its file.

The import runs in a thread of its own, since such a loop may wait for input, or catch every exception.
"""

from __future__ import annotations

import ctypes
import sys
import threading
import traceback
from collections.abc import Callable

from ..errors import UsageError

LIMIT_S = 5.0
SLICE_COUNT = 50  # the time is counted in slices, so that a process that was suspended has lost only one


def import_with_time_limit(file: str, execute: Callable[[], None]) -> None:
    """Calls `execute`, which runs that file. Raises what it raises, or UsageError with the line where it is stuck."""
    errors: list[BaseException] = []

    def execute_and_keep_error() -> None:
        try:
            execute()
        except BaseException as error:
            errors.append(error)

    thread = threading.Thread(target=execute_and_keep_error, name=f"import of {file}", daemon=True)
    thread.start()
    slice_count = 0
    while thread.is_alive():
        thread.join(LIMIT_S / SLICE_COUNT)
        slice_count += "pdb" not in sys.modules or not _is_in_debugger(thread)
        if slice_count >= SLICE_COUNT and (lines := _list_active_lines(thread, file)):
            # Otherwise it would keep a core busy, in a process that goes on with other tests.
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread.ident or 0), ctypes.py_object(SystemExit))
            caller = f" (called from line {lines[0]})" if len(lines) > 1 else ""
            raise UsageError(
                f"{file}:{lines[-1]}: its import has not ended after {LIMIT_S:g} s{caller}. Remove the loop: a protocol"
                " only defines its class, and does what recurs in `on_tick` or with `node.set_timer`"
            )
    if errors:
        raise errors[0]


def _read_stack(thread: threading.Thread) -> traceback.StackSummary:
    frame = sys._current_frames().get(thread.ident or 0)
    return traceback.extract_stack(frame) if frame is not None else traceback.StackSummary()


def _is_in_debugger(thread: threading.Thread) -> bool:
    return any(frame.filename.endswith("bdb.py") for frame in _read_stack(thread))


def _list_active_lines(thread: threading.Thread, file: str) -> list[int | None]:
    """The lines of that file that the thread is in, the outermost first."""
    return [frame.lineno for frame in _read_stack(thread) if frame.filename == file]
