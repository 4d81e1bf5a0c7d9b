"""Asks the user before a command executes code from a run's folder that they have not run before."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..errors import UsageError
from .printing import echo_line

if TYPE_CHECKING:
    from ..execution.recording.stored_code import StoredCode

TRUST_META_KEY = "brownout.trusts_code"


def _note_trust(context: click.Context, _parameter: click.Parameter, is_trusted: bool) -> None:
    context.meta[TRUST_META_KEY] = is_trusted


trust_code_option = click.option(
    "--trust-code",
    is_flag=True,
    expose_value=False,
    callback=_note_trust,
    help="Execute the code in somebody else's run without asking.",
)


def is_code_trusted() -> bool:
    """Whether the command was given --trust-code."""
    context = click.get_current_context(silent=True)
    return context is not None and bool(context.meta.get(TRUST_META_KEY))


def confirm_code(run: Path, pieces: Iterable[StoredCode]) -> None:
    """Raises UsageError unless the code is known, --trust-code allows it this once, or the user says yes."""
    from ..execution.recording.stored_code import remember_code, select_new_code

    new_pieces = select_new_code(pieces)
    if not new_pieces or is_code_trusted():
        return
    names = ", ".join(dict.fromkeys(piece.name for piece in new_pieces))
    notice = f"{run}: this command executes code that you have not run before: {names}"
    is_at_terminal = sys.stdin is not None and sys.stdin.isatty() and sys.stderr.isatty()
    if not is_at_terminal:
        raise UsageError(f"{notice}. Nothing was executed; if you trust it, add --trust-code, or answer at a terminal")
    echo_line(notice, err=True)
    if not click.confirm("It gets your permissions. Execute it?", err=True):
        raise UsageError("nothing was executed; `brownout report` shows a run without its code")
    remember_code(new_pieces)


def confirm_code_of_run(run: Path, firmware: Path | None) -> None:
    """For a command that runs the boards' code again. firmware: the folder or run that it will import, if any."""
    from ..execution.recording.firmware import is_imported
    from ..execution.recording.stored_code import list_planned_code, list_recorded_firmware

    pieces = list_planned_code(run)
    if firmware == run and not is_imported(run):
        pieces += list_recorded_firmware(run)
    confirm_code(run, pieces)


def confirm_rig_files(path: Path) -> None:
    """For `heal`, which opens the rig that a run names. path: a run, or a folder of runs."""
    from ..execution.recording.stored_code import list_own_rig_file
    from ..history.folder import MANIFEST, TRIALS_FOLDER
    from ..history.runs import list_readable_runs

    for run in [path] if (path / MANIFEST).exists() else list_readable_runs(path):
        confirm_code(run, list_own_rig_file(run))
        confirm_rig_files(run / TRIALS_FOLDER)
