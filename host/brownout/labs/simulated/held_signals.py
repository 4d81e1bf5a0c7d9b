"""Lets Ctrl-C, or a test's time limit, take effect between two calls of the engine.

Inside a call it would tear a board's step. The run goes on to heal its faults, and the board would be blamed for what
it then does.
"""

from __future__ import annotations

import signal
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from types import FrameType
from typing import Any

import greenlet

from ...checkers.custom import fails_own_check
from ...errors import STOP_SIGNALS
from ...util.time_limits import ALARM_SIGNALS
from .engine import SimEngine

SAME_SIGNAL_WITHIN_S = 0.1  # `timeout` sends its signal twice: to the command, and to the command's group


def _is_in_own_check(frame: FrameType | None) -> bool:
    return any(caller.f_code is fails_own_check.__code__ for caller, _line in traceback.walk_stack(frame))


@contextmanager
def hold_signals(engine: SimEngine) -> Iterator[None]:
    """Leaves the signals' handlers to the engine. A second signal does not wait, as a call may never end."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    handlers: dict[int, Callable[[int, FrameType | None], Any]] = {}
    held_since_s = 0.0
    hub = greenlet.getcurrent()

    def on_signal(number: int, frame: FrameType | None) -> None:
        nonlocal held_since_s
        # No step can be torn while the run waits for the code that drives it, or for the user's check.
        if greenlet.getcurrent() is hub.parent or _is_in_own_check(frame):
            handlers[number](number, frame)
        elif engine.urgent_call is None:
            held_since_s = time.monotonic()
            engine.urgent_call = partial(handlers[number], number, None)
        elif time.monotonic() - held_since_s >= SAME_SIGNAL_WITHIN_S:
            engine.make_urgent_call()

    try:
        for stop_signal in (*STOP_SIGNALS, *ALARM_SIGNALS):
            handler = signal.getsignal(stop_signal)
            if callable(handler):
                handlers[stop_signal] = handler
                signal.signal(stop_signal, on_signal)
        yield
    finally:
        for number, original in handlers.items():
            if signal.getsignal(number) is on_signal:  # a handler may have put another in its place
                signal.signal(number, original)
        engine.make_urgent_call()
