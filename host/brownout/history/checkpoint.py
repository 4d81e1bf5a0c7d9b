"""The part of a run's folder that exists only while the run can be resumed. Must not judge.

resume/checkpoint.json   how far the run has got, and what its manifest will say of that time
resume/over              the boards are no longer needed; only verdict and report are missing
resume/logins.json       at a desk: the ports and passwords with which the boards were flashed
"""

from __future__ import annotations

import errno
import json
import os
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ..util.atomic_write import write_text
from . import integrity
from .stand_ins import StandIns
from .types import Gap

RESUME_FOLDER = "resume"
CHECKPOINT, OVER, LOGINS = (f"{RESUME_FOLDER}/{name}" for name in ("checkpoint.json", "over", "logins.json"))
BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")
UNSUPPORTED_ERRORS = (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS)


@dataclass(frozen=True)
class Checkpoint:
    """A moment up to which a run's files are complete."""

    at_ns: int  # on the run's clock
    wall_s: float  # the same moment, in seconds since 1970
    campaign_s: float = 0.0  # and on the campaign's clock
    operation_count: int = 0
    facts: dict[str, Any] = field(default_factory=dict)
    gaps: list[Gap] = field(default_factory=list)
    unsynced_in_boot: str = ""  # if the files are not synced: the boot of the host whose memory holds them


def read_boot_id() -> str:
    """Tells one boot of this computer from the next."""
    return BOOT_ID_FILE.read_text(encoding="utf-8").strip()


def write_checkpoint(folder: Path, checkpoint: Checkpoint) -> None:
    """Unless the checkpoint says otherwise, it reaches the disk only after all that it describes."""
    text = json.dumps(StandIns.read(folder).mask(checkpoint), default=vars)
    if checkpoint.unsynced_in_boot:  # a sync would hold up the run's other writes
        draft = folder / f"{CHECKPOINT}.draft"
        draft.write_text(text, encoding="utf-8")
        draft.replace(folder / CHECKPOINT)
        return
    sync_run_folder(folder)
    write_text(folder / CHECKPOINT, text)
    sync_path(folder / RESUME_FOLDER)


def sync_run_folder(folder: Path) -> None:
    for path in (*folder.glob("*"), *folder.glob("flight/*"), *folder.glob("serial/*"), folder, folder.parent):
        sync_path(path)


def sync_path(path: Path) -> None:
    """Writes a file to the disk, or a folder's list of names."""
    with suppress(FileNotFoundError):  # a draft that has been renamed
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        except OSError as error:
            # Some file systems, such as VirtualBox's shared folders, have no way to sync a folder.
            if error.errno not in UNSUPPORTED_ERRORS or not path.is_dir():
                error.filename = str(path)
                raise
        finally:
            os.close(descriptor)


def read_checkpoint(folder: Path) -> Checkpoint:
    document = integrity.read_json_object(folder, CHECKPOINT)
    with integrity.translate_read_errors(folder / CHECKPOINT):
        document["gaps"] = [Gap(**gap) for gap in document["gaps"]]
        return Checkpoint(**document)
