"""Measures work in lines of Python, which neither a slow nor a busy machine changes."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import CodeType, FrameType
from typing import Any


@contextmanager
def count_executed_lines() -> Iterator[Counter[CodeType]]:
    """How many lines of each function run meanwhile."""
    line_counts: Counter[CodeType] = Counter()

    def trace_line(frame: FrameType, event: str, _argument: Any) -> Callable[..., Any]:
        if event == "line":
            line_counts[frame.f_code] += 1
        return trace_line

    previous_tracer = sys.gettrace()
    sys.settrace(lambda *_: trace_line)
    try:
        yield line_counts
    finally:
        sys.settrace(previous_tracer)
