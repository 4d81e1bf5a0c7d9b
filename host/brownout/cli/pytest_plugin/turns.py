"""Lets the workers of pytest-xdist take turns on a rig whose boards exist only once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any

import pytest

from .options import read_rig

LOCK_FILE = "brownout-rig.lock"


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Any:
    """A worker waits before its test begins, so that the wait takes nothing from the test's time limit."""
    with _hold_turn(item.config) if _needs_turn(item) else nullcontext():
        yield


def _needs_turn(item: pytest.Item) -> bool:
    if not hasattr(item.config, "workerinput") or "brownout_rig" not in getattr(item, "fixturenames", ()):
        return False
    try:
        return not read_rig(item.config).place.creates_boards
    except pytest.UsageError:  # the test's fixture reports it
        return False


@contextmanager
def _hold_turn(config: pytest.Config) -> Iterator[None]:
    import portalocker

    # The workers' temporary folders have one parent. The lock ends with the file, also if a worker is killed.
    with (Path(config.option.basetemp).parent / LOCK_FILE).open("ab") as lock_file:
        portalocker.lock(lock_file, portalocker.LOCK_EX)
        yield
