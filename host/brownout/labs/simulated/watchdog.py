"""Ends a call of the firmware that never returns, as a chip's watchdog would. Virtual time stands still meanwhile.

It counts processor time, so neither a busy machine nor a debugger sets it off. It needs a signal, which Python offers
only to the main thread, and not on Windows.
"""

from __future__ import annotations

import atexit
import signal
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Protocol

from ...protocols.user_code import is_users_code

OBSERVING_MODULES = ("brownout.labs.simulated.observer", "brownout.search.quick.cluster")
STEP_MODULES = ("brownout_node.core.node", "brownout_node.hooks", *OBSERVING_MODULES)
INTERVAL_S = 0.25
LIMIT_S = 5.0  # a board is some hundred times slower than this machine
LIMIT_AFTER_HANG_S = 0.5  # the verdict stands by then, and the other boards have the same code
_limits_s: list[float] = []  # those that replace LIMIT_S for now

# Ctrl-C can come between starting the timer and the code that stops it. Python drops its signal handlers while it
# exits, so a timer that still runs would then kill the process.
if hasattr(signal, "setitimer"):
    atexit.register(signal.setitimer, signal.ITIMER_VIRTUAL, 0)


class CallCounter(Protocol):
    @property
    def executed_call_count(self) -> int: ...


class EndlessLoopError(Exception):
    """Raised inside the firmware, so that its traceback shows the loop."""


@contextmanager
def expect_endless_loop() -> Iterator[None]:
    """For a search, which takes a long step only as a suspicion, and then confirms it. Neither need wait for long."""
    _limits_s.append(LIMIT_AFTER_HANG_S)
    try:
        yield
    finally:
        _limits_s.pop()


@contextmanager
def interrupt_endless_loops(engine: CallCounter) -> Iterator[None]:
    if not hasattr(signal, "setitimer") or threading.current_thread() is not threading.main_thread():
        yield
        return
    call_count, stuck_s, limit_s = -1, 0.0, _limits_s[-1] if _limits_s else LIMIT_S

    def on_timer(_number: int, frame: FrameType | None) -> None:
        nonlocal call_count, stuck_s, limit_s
        stuck_s = stuck_s + INTERVAL_S if engine.executed_call_count == call_count and _is_in_node(frame) else 0.0
        call_count = engine.executed_call_count
        if stuck_s >= limit_s:
            stuck_s, limit_s = 0.0, LIMIT_AFTER_HANG_S
            raise EndlessLoopError("a step of the firmware does not end")

    previous_handler = signal.signal(signal.SIGVTALRM, on_timer)
    previous_timer = signal.setitimer(signal.ITIMER_VIRTUAL, INTERVAL_S, INTERVAL_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, *previous_timer)
        signal.signal(signal.SIGVTALRM, previous_handler)


def _is_in_node(frame: FrameType | None) -> bool:
    """A user's `digest` and rules are also called outside a step."""
    callers = [caller for caller, _line in traceback.walk_stack(frame)]
    return any(caller.f_globals.get("__name__") in STEP_MODULES or is_users_code(caller.f_code) for caller in callers)
