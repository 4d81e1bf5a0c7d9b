"""Recognises the error by which a test runner ends a test that takes too long.

pytest-timeout raises it in a handler of SIGALRM, wherever the main thread is. So it says nothing about that code.
"""

from __future__ import annotations

import signal
import traceback

ALARM_SIGNALS = [number for number in signal.Signals if number.name == "SIGALRM"]  # Windows has none


def is_from_time_limit(error: BaseException) -> bool:
    handler_codes = [getattr(signal.getsignal(number), "__code__", None) for number in ALARM_SIGNALS]
    return any(frame.f_code in handler_codes for frame, _line in traceback.walk_tb(error.__traceback__))
