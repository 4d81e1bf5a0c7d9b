"""Makes sure that Ctrl-C ends a command as an interruption, wherever it strikes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ..errors import RigError
from ..util.dropped_interrupts import raise_dropped_interrupts


@contextmanager
def keep_interrupts() -> Iterator[None]:
    """Python drops an interrupt that strikes in a finaliser, so that one is raised again.

    An interrupt may also leave something half made, on which the clean-up then stumbles. Such an error becomes the
    interrupt again. A failure of the rig stays what it is, since it may mean that the rig is not healed.
    """
    try:
        with raise_dropped_interrupts():
            yield
    except Exception as error:
        is_wrapper = isinstance(error.__cause__, KeyboardInterrupt)
        if not isinstance(error, RigError) and _follows_interrupt(error):
            raise KeyboardInterrupt(str(error.__cause__) if is_wrapper else str(error)) from None
        raise


def _follows_interrupt(error: BaseException) -> bool:
    cause = error.__context__
    while cause is not None and not isinstance(cause, KeyboardInterrupt):
        cause = cause.__context__
    return cause is not None
