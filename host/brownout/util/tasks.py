"""Reports the start and the end of a task that has no steps to count."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def report_task(progress: Callable[[str, int, int], None], what: str) -> Iterator[None]:
    """Also reports the end of a task that fails, so that its row does not stay on the screen."""
    progress(what, 0, 1)
    try:
        yield
    finally:
        progress(what, 1, 1)
