"""Finds the processes that a test has started, and waits for them to end."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from brownout_virtual.process import process_state
from mqtt_bed import wait_until

GONE_WITHIN_S = 60.0


def children(pid: int) -> list[int]:
    found: list[int] = []
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has ended meanwhile
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                found += map(int, (thread / "children").read_text().split())
    return found


def descendants(pid: int) -> dict[int, str]:
    """Returns the command line of every process below this one, by process id."""
    found: dict[int, str] = {}
    for child in children(pid):
        with suppress(FileNotFoundError, ProcessLookupError):
            found[child] = Path(f"/proc/{child}/cmdline").read_bytes().replace(b"\0", b" ").decode()
        found |= descendants(child)
    return found


def is_gone(pid: int) -> bool:
    """A zombie counts as gone."""
    return process_state(pid) in (None, "Z", "X")


def see_gone(pids: Iterable[int]) -> None:
    for pid in pids:
        wait_until(lambda pid=pid: is_gone(pid), f"process {pid} is gone", GONE_WITHIN_S)
