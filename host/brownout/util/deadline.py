"""Interrupts the main thread when a command's time limit is over, wherever it then is."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

REPEAT_S = 0.25  # the simulator holds a signal back until a board's step is over, unless a second one comes


class TimeIsUp(KeyboardInterrupt):
    """It is cleaned up after like Ctrl-C."""


@contextmanager
def interrupt_at(deadline_s: float | None) -> Iterator[None]:
    """Raises TimeIsUp once. deadline_s: in time.monotonic(). Without an alarm, as on Windows, it does nothing."""
    if (
        deadline_s is None
        or not hasattr(signal, "SIGALRM")
        or threading.current_thread() is not threading.main_thread()
    ):
        yield
        return

    def interrupt(*_signal: object) -> None:
        if signal.setitimer(signal.ITIMER_REAL, 0)[1]:  # otherwise it has been raised already
            raise TimeIsUp

    started_s = time.monotonic()
    earlier_handler = signal.signal(signal.SIGALRM, interrupt)
    earlier_delay_s, _interval_s = signal.setitimer(signal.ITIMER_REAL, max(1e-3, deadline_s - started_s), REPEAT_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, earlier_handler)
        if earlier_delay_s:  # such as the time limit of a test
            signal.setitimer(signal.ITIMER_REAL, max(1e-3, earlier_delay_s - (time.monotonic() - started_s)))
