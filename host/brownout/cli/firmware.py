"""The --firmware option, which runs a command with firmware other than the installed one. Must not import firmware."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import click

from .common import FOLDER, CommandFunction
from .consent import confirm_code, confirm_code_of_run, trust_code_option


class FirmwareRestartError(Exception):
    """The command must be rerun in a new Python process that imports other firmware; `main` does that."""

    def __init__(self, firmware: Path) -> None:
        super().__init__(str(firmware))
        self.firmware = firmware


def firmware_option(help_sentence: str) -> Callable[[CommandFunction], CommandFunction]:
    """The option --firmware, and --trust-code, since it may name a run. help_sentence: without its full stop."""
    option = click.option(
        "--firmware",
        type=FOLDER,
        metavar="FOLDER",
        help=f"{help_sentence}. FOLDER is a copy of Brownout's `firmware/`, or a run that recorded its firmware.",
    )
    return lambda command: option(trust_code_option(command))


def import_firmware(folder: Path | None) -> None:
    """Like `import_firmware_to_read`, for a command that runs boards with that firmware."""
    _refuse_outdated(folder)
    import_firmware_to_read(folder)


def import_firmware_to_read(folder: Path | None) -> None:
    """Makes Python import firmware from this folder or run. Raises FirmwareRestartError if that is too late."""
    from ..execution.recording.firmware import is_imported

    if folder is not None and not is_imported(folder):
        from ..execution.recording.stored_code import list_recorded_firmware

        confirm_code(folder, list_recorded_firmware(folder))
        raise FirmwareRestartError(folder)


def prepare_to_execute(run: Path, firmware: Path | None) -> None:
    """Like `prepare_to_replay`, for a command that runs boards with that firmware."""
    _refuse_outdated(firmware)
    prepare_to_replay(run, firmware)


def prepare_to_replay(run: Path, firmware: Path | None) -> None:
    """Gets the user's consent to the run's code, and then imports that firmware."""
    confirm_code_of_run(run, firmware)
    import_firmware_to_read(firmware)


def _refuse_outdated(folder: Path | None) -> None:
    from ..execution.recording.firmware import refuse_outdated

    if folder is not None:
        refuse_outdated(folder)


def recorded_firmware_source(run: Path) -> Path | None:
    """Returns `run` as the argument for `import_firmware` if its firmware was recorded, otherwise None."""
    from ..execution.recording.firmware import has_recorded_firmware

    return run if has_recorded_firmware(run) else None
