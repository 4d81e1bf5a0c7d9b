"""Makes sure that Ctrl-C ends a command as an interruption, wherever it strikes."""

from __future__ import annotations

import _thread
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ..errors import RigError

REPEAT_AFTER_S = 0.05


@contextmanager
def keep_interrupts() -> Iterator[None]:
    """Python drops an interrupt that strikes in a finaliser, so that one is sent again.

    An interrupt may also leave something half made, on which the clean-up then stumbles. Such an error becomes the
    interrupt again. A failure of the rig stays what it is, since it may mean that the rig is not healed.
    """
    earlier_hook = sys.unraisablehook

    def repeat_interrupt(dropped: Any) -> None:
        if not isinstance(dropped.exc_value, KeyboardInterrupt):
            earlier_hook(dropped)
            return
        timer = threading.Timer(REPEAT_AFTER_S, _thread.interrupt_main)
        timer.daemon = True
        timer.start()

    sys.unraisablehook = repeat_interrupt
    try:
        yield
    except Exception as error:
        is_wrapper = isinstance(error.__cause__, KeyboardInterrupt)
        if not isinstance(error, RigError) and _follows_interrupt(error):
            raise KeyboardInterrupt(str(error.__cause__) if is_wrapper else str(error)) from None
        raise
    finally:
        sys.unraisablehook = earlier_hook


def _follows_interrupt(error: BaseException) -> bool:
    cause = error.__context__
    while cause is not None and not isinstance(cause, KeyboardInterrupt):
        cause = cause.__context__
    return cause is not None
