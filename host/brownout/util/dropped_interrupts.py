"""Python drops an exception that is raised in a finalizer, even one by which a signal was to stop the program."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


@contextmanager
def raise_dropped_interrupts() -> Iterator[None]:
    """Raises such an interrupt again, in the code that has set off the finalizer.

    Sending the signal again would not do: a program that spends its time in finalizers would drop that too.
    """
    earlier_hook = sys.unraisablehook

    def raise_at_next_instruction(dropped: Any) -> None:
        interrupt, frame = dropped.exc_value, sys._getframe().f_back
        if not isinstance(interrupt, KeyboardInterrupt) or frame is None:
            earlier_hook(dropped)
            return

        # What a trace function raises reaches the traced code, and ends the tracing.
        def raise_interrupt(*_event: object) -> None:
            raise interrupt

        frame.f_trace, frame.f_trace_opcodes = raise_interrupt, True
        sys.settrace(lambda *_event: None)

    sys.unraisablehook = raise_at_next_instruction
    try:
        yield
    finally:
        sys.unraisablehook = earlier_hook
