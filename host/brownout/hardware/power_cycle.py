"""Ends a power cycle: the boards are told "on", whatever has happened since they were told "off"."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from ..errors import RigError


@contextmanager
def switch_on_afterwards(boards: Sequence[str], switch_on: Callable[[Sequence[str]], None]) -> Iterator[None]:
    """Switches the boards on when the block ends, also by an error or Ctrl-C.

    If their switches do not confirm that, the RigError begins with the boards, since somebody has to see to them.
    """
    first_error: RigError | None = None
    try:
        yield
    except RigError as error:
        first_error = error
        raise
    finally:
        switch_on_or_say_so(boards, switch_on, first_error)


def switch_on_or_say_so(
    boards: Sequence[str], switch_on: Callable[[Sequence[str]], None], first_error: RigError | None = None
) -> None:
    try:
        _switch_on_twice_if_needed(boards, switch_on)
    except RigError as error:
        message = f"{', '.join(boards)} may have stayed off: {error}"
        if first_error is not None and str(first_error) != str(error):
            message += f"; before that: {first_error}"
        raise RigError(message, definite=False) from error


def _switch_on_twice_if_needed(boards: Sequence[str], switch_on: Callable[[Sequence[str]], None]) -> None:
    with suppress(RigError):  # the order may have been lost, and a second one does no harm
        return switch_on(boards)
    return switch_on(boards)
