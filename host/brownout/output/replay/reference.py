"""Replays a run with its own firmware in another process, as the reference for a replay with other firmware."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from ...execution.recording import firmware, stored_code
from ...execution.recording.recording import read_recording
from .effects import EffectWriter
from .engine import RunReplay

# As in `firmware.run_with_firmware`, the firmware is selected before anything imports the installed one.
SCRIPT = """
import sys
from brownout.execution.recording.firmware import select_firmware
with select_firmware():
    from brownout.output.replay.reference import write_effects
    write_effects(*sys.argv[1:])
"""


def uses_other_firmware(run: Path) -> bool:
    return firmware.has_recorded_firmware(run) and not firmware.is_imported(run)


@contextmanager
def replay_own_firmware(run: Path, program_folder: Path | None, *, is_trusted: bool) -> Iterator[Path | None]:
    """Yields a folder with the effects of all steps. None if that firmware fails, or is new to this user."""
    if not is_trusted and stored_code.select_new_code(stored_code.list_recorded_firmware(run)):
        yield None
        return
    with tempfile.TemporaryDirectory(prefix="brownout-replay-") as folder:
        command = [sys.executable, "-P", "-c", SCRIPT, str(run), folder, str(program_folder or "")]
        environment = {**os.environ, firmware.FIRMWARE_VARIABLE: str(run.resolve())}
        result = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        yield None if result.returncode else Path(folder)


def write_effects(run: str, folder: str, program_folder: str) -> None:
    replay = RunReplay(read_recording(Path(run), Path(program_folder) if program_folder else None))
    with ExitStack() as stack:
        for board in replay.boards.values():
            board.on_effects = stack.enter_context(closing(EffectWriter(Path(folder), board.record.number))).add_step
        replay.run()
