"""How often a test repeats itself: a few times on every change, many times where somebody has the time for it.

`make many-seeds` sets BROWNOUT_TESTS=long. What a quick run leaves out are further seeds of the same test, never a
kind of test.
"""

from __future__ import annotations

import os
from typing import TypeVar

Value = TypeVar("Value")
IS_LONG_RUN = os.environ.get("BROWNOUT_TESTS") == "long"


def quick_or_long(quick: Value, long: Value) -> Value:
    return long if IS_LONG_RUN else quick
