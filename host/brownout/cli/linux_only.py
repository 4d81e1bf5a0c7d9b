"""Refuses the commands that need Linux on other systems, before they import what is missing there.

Commands that take any kind of rig, such as `run`, leave this to the rig: see `needs_linux` of LabConfig.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from ..util.operating_system import require_linux
from .help import iter_leaf_commands

# A group stands for all of its commands.
LINUX_COMMANDS = frozenset({
    "backup", "benchmark", "chip write", "console", "flash", "heal", "lab", "link", "new outage", "power",
    "request", "restore", "rig discover", "rig lock", "rig new", "rig qualify", "rig set-aside", "rig setup",
    "rig setup-gateway", "rig take-back", "rig unlock", "rig who",
})  # fmt: skip


def guard_linux_commands(name: str, command: click.Command) -> None:
    """Makes this command, or those of this group, check the system first if they need Linux. --help still works."""
    for full_name, leaf_command in iter_leaf_commands(command, (name,)):
        if leaf_command.callback is not None and not LINUX_COMMANDS.isdisjoint((name, full_name)):
            leaf_command.callback = _with_linux_check(full_name, leaf_command.callback)


def _with_linux_check(full_name: str, callback: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(callback)
    def check_then_run(*args: Any, **options: Any) -> Any:
        require_linux(f"`brownout {full_name}`")
        return callback(*args, **options)

    return check_then_run
