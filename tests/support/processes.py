"""Finds the processes that a test has started, and waits for them to end."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from brownout.labs.components.process import process_state
from mqtt_helpers import wait_until

EXIT_TIMEOUT_S = 60.0


def child_pids(pid: int) -> list[int]:
    pids: list[int] = []
    with suppress(FileNotFoundError, ProcessLookupError):  # the process has ended meanwhile
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                pids += map(int, (thread / "children").read_text().split())
    return pids


def descendant_commands(pid: int) -> dict[int, str]:
    """Returns the command line of every process below this one, by process id."""
    commands: dict[int, str] = {}
    for child in child_pids(pid):
        with suppress(FileNotFoundError, ProcessLookupError):
            commands[child] = Path(f"/proc/{child}/cmdline").read_bytes().replace(b"\0", b" ").decode()
        commands |= descendant_commands(child)
    return commands


def has_exited(pid: int) -> bool:
    """A zombie counts as gone."""
    return process_state(pid) in (None, "Z", "X")


def wait_for_exit(pids: Iterable[int]) -> None:
    for pid in pids:
        wait_until(lambda pid=pid: has_exited(pid), f"process {pid} is gone", EXIT_TIMEOUT_S)
