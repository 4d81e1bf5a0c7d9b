"""A virtual lab with shortcuts for tests, and the host's end of a board's serial cable."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from brownout.labs.components.flash_image import Geometry, create
from brownout.labs.virtual.lab import LabOptions, VirtualLab
from brownout.util import resources

TIMEOUT_S = 60.0  # only so that what hangs ends: a busy machine is no failure
MPREMOTE = str(Path(sys.executable).with_name("mpremote"))


FilesByBoard = dict[str, dict[str, bytes]]  # board -> name -> content


@dataclass(frozen=True)
class LabTestOptions(LabOptions):
    """Most tests need no sshd, and one chooses the broker."""

    local_gateway: bool = True
    broker: str = ""


def start_lab(folder: Path, *boards: str, initial_files: FilesByBoard | None = None, **options: Any) -> LabUnderTest:
    """Starts a lab that ends with this process. options: see LabTestOptions."""
    for board, content in (initial_files or {}).items():
        (folder / "flash").mkdir(parents=True, exist_ok=True)
        create(folder / "flash" / f"{board}.bin", Geometry(), content)
    return LabUnderTest.start(folder, LabTestOptions(boards, **options))


class LabUnderTest(VirtualLab):
    def __enter__(self) -> LabUnderTest:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def write_rig(self, path: Path) -> None:
        """Writes a rig file that refers to this lab."""
        text = (resources.rigs_directory() / "lab.toml").read_text(encoding="utf-8")
        path.write_text(text.replace("[lab]", f'[lab]\ndirectory = "{self.directory}"'), encoding="utf-8")

    def run_labctl(self, *args: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.description["labctl"], *args], capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )

    def labctl_json(self, *args: str) -> Any:
        result = self.run_labctl(*args)
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def power_state(self, board: str) -> dict[str, Any]:
        return self.labctl_json("power", "state", board)[board]

    def run_mpremote(self, board: str, *args: str) -> str:
        port = self.serial_port(board)
        result = subprocess.run(
            [MPREMOTE, "connect", port, "resume", *args], capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout


class HostSerialPort:
    """A board's serial port, open."""

    def __init__(self, path: Path) -> None:
        self._fd = os.open(path, os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
        self.received = b""

    def read_until(self, marker: bytes, timeout_s: float = TIMEOUT_S) -> bytes:
        """Everything up to and including `marker`."""
        deadline = time.monotonic() + timeout_s
        while marker not in self.received:
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or not select.select([self._fd], [], [], remaining_s)[0]:
                raise AssertionError(f"not heard within {timeout_s} s: {marker!r}; heard {self.received[-2000:]!r}")
            self.received += os.read(self._fd, 65536)
        before, _, self.received = self.received.partition(marker)
        return before + marker

    def write(self, data: bytes) -> None:
        while data:
            if not select.select([], [self._fd], [], TIMEOUT_S)[1]:
                raise AssertionError("the port takes no more bytes")
            data = data[os.write(self._fd, data[:4096]) :]

    def drain(self) -> None:
        """Forget what has come so far."""
        while select.select([self._fd], [], [], 0)[0]:
            os.read(self._fd, 65536)
        self.received = b""

    def is_silent(self, for_s: float) -> bool:
        return not select.select([self._fd], [], [], for_s)[0]

    def has_hung_up(self) -> bool:
        """Whether the line has ended, as when a cable is pulled."""
        try:
            return not select.select([self._fd], [], [], TIMEOUT_S)[0] or os.read(self._fd, 65536) == b""
        except OSError:
            return True

    def close(self) -> None:
        os.close(self._fd)
