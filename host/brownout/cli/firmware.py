"""--firmware: another firmware than the installed one, for every command that runs some. Must not load any itself."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import click

from .common import FOLDER, Command


class Elsewhere(Exception):
    """This command needs a Python that imports another firmware; `main` starts it."""

    def __init__(self, firmware: Path) -> None:
        super().__init__(str(firmware))
        self.firmware = firmware


def firmware_option(what: str) -> Callable[[Command], Command]:
    """The option --firmware. what: the first sentence of its help, without the full stop."""
    return click.option(
        "--firmware",
        type=FOLDER,
        metavar="FOLDER",
        help=f"{what}. FOLDER is a copy of `firmware/`, or a run whose firmware you want.",
    )


def import_firmware(folder: Path | None) -> None:
    """Lets Python import the firmware of that folder or run. If it cannot any more, another Python does."""
    from ..recording.firmware import in_place

    if folder is not None and not in_place(folder):
        raise Elsewhere(folder)


def firmware_of(run: Path) -> Path | None:
    """The run, as an argument for `import_firmware`, if it was recorded."""
    from ..recording.firmware import is_recorded

    return run if is_recorded(run) else None
