"""A board that runs any command, such as an emulator. Its standard I/O is the console, and a file is its flash.

Power-off kills every process that the command has started; power-on runs it again with the same file. A command that
exits by itself is restarted, like a chip after a reset. The serial port remains while the power is off, as with an
external adapter. Must not know what the command is.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from brownout.on_gateway import board_agent

from ..cable import Cable
from ..process import LabError, describe_exit, process_state, spawn

SUPERVISOR = (sys.executable, "-P", "-m", "brownout_virtual.command.supervisor")
ANSWERS_WITHIN_S = 15.0
REFUSES_WITHIN_S = 5.0  # a failure this soon after the first start means a wrong command line
RESTART_AFTER_S = 0.5  # a command that fails at once must not take the whole processor


def make_flash(path: Path, source: str, size: int) -> None:
    """Copies `source`, or writes `size` erased bytes. With neither, the command creates the file."""
    path.parent.mkdir(exist_ok=True)
    try:
        if source:
            shutil.copyfile(source, path)
        elif size:
            path.write_bytes(b"\xff" * size)
    except OSError as error:
        raise LabError(f"{error.filename or path}: {error.strerror}") from error


class CommandBoard:
    """Offers the same power switch and cable as Chip. folder: where the command runs. seed: for torn writes."""

    def __init__(self, name: str, words: Sequence[str], folder: Path, image: Path, port: Path, seed: int) -> None:
        self.name = name
        self.image = image
        self.cable = Cable(port)
        self.cable.plug()
        self.cable.detach(powered=True)
        self.on = False
        self.starts = 0
        self._words = words
        self._folder = folder
        self._seed = seed
        self._refuses_until_s = 0.0
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None
        self._end: dict[str, Any] = {}  # the supervisor's last message
        self._restart: asyncio.TimerHandle | None = None
        self._armed: dict[str, int] | None = None
        self._cut: dict[str, Any] | None = None
        self._exit: str | None = None

    @property
    def pid(self) -> int | None:
        """The id of the supervisor process, which lives as long as any process of the command."""
        return None if self._process is None else self._process.pid

    def threads(self) -> list[int]:
        """Returns the thread ids of all its processes, if the kernel lists children."""
        found: list[int] = []
        pids = [] if self.pid is None else [str(self.pid)]
        for pid in pids:
            with suppress(OSError):  # it has already ended
                for task in Path(f"/proc/{pid}/task").iterdir():
                    found.append(int(task.name))
                    pids += (task / "children").read_text(encoding="ascii").split()
        return found

    def power_on(self) -> None:
        if not self.on:
            self._start()

    def pull(self) -> None:
        """Cuts the power without waiting; `power_off` must follow."""
        self.on = False
        if self._restart is not None:
            self._restart.cancel()
            self._restart = None
        if self._socket is not None:
            self._socket.shutdown(socket.SHUT_WR)

    def power_off(self) -> None:
        self.pull()
        self._bury()

    def reset(self) -> None:
        self.power_off()
        self._start(b"\n")  # ends a line that was cut short, so that the next boot does not continue it

    def _start(self, first_line: bytes = b"") -> None:
        master, slave = board_agent.terminal()
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        ours.settimeout(ANSWERS_WITHIN_S)
        os.write(slave, first_line)
        self._refuses_until_s = 0.0 if self.starts else time.monotonic() + REFUSES_WITHIN_S
        self.starts += 1
        words = (str(theirs.fileno()), str(self.image), str(self._seed + self.starts), *self._words)
        with theirs:
            ends: dict[str, Any] = {"stdin": slave, "stdout": slave, "stderr": slave}
            self._process = spawn([*SUPERVISOR, *words], folder=self._folder, pass_fds=(theirs.fileno(),), **ends)
        self.on, self._socket, self._end, self._restart = True, ours, {}, None
        self.cable.attach(master, os.ttyname(slave), self._process.pid)
        self.cable.listen()
        os.close(slave)
        if self._armed is not None:
            self.arm_cut(**self._armed)

    def _hear(self) -> dict[str, Any] | None:
        """The supervisor's next message; None once it has ended."""
        assert self._socket is not None
        try:
            data = self._socket.recv(4096)
        except ConnectionResetError:  # it exited without reading a request; its own messages follow
            return self._hear()
        except TimeoutError:
            raise LabError(f"the processes of {self.name} do not respond within {ANSWERS_WITHIN_S:g} s") from None
        if not data:
            return None
        self._end = json.loads(data)
        return self._end

    def _bury(self) -> None:
        """Waits until all its processes are gone, and records how they ended."""
        if self._process is None or self._socket is None:
            return
        while self._hear() is not None:
            continue
        self._socket.close()
        self._exit = describe_exit(self._process.wait() or self._end.get("exit", -9))
        self._process = self._socket = None
        self.cable.detach(powered=True)
        if "cut" in self._end:
            self.on, self._armed, self._cut = False, None, {**self._end["cut"], "start": self.starts}

    def check(self) -> None:
        """Called when a child has ended. If it was this board's, restarts the command, unless a cut ended it."""
        if self._process is None or self._process.poll() is None:
            return
        self._bury()
        if self._end.get("exit", 0) > 0 and time.monotonic() < self._refuses_until_s:
            return  # a wrong command line, not a crash: its error message stays the console's last line
        if self.on:  # brownout/consoles/systems.py recognises these two lines
            self.cable.tell_host(f"\nbrownout: the command ended with {self._exit}\n".encode())
            again = b"brownout: the command starts again\n"
            self._restart = asyncio.get_running_loop().call_later(RESTART_AFTER_S, self._start, again)

    def arm_cut(self, operation: int, byte: int) -> None:
        """Arms a power cut after `byte` bytes of the `operation`-th change to the flash file from now; 0 disarms."""
        self._cut = None
        self._armed = {"operation": operation, "byte": byte} if operation else None
        if self._socket is None:
            return
        with suppress(ConnectionError):  # it is exiting; the next start will be armed
            self._socket.send(json.dumps([operation, byte]).encode())
            if why := (self._hear() or {}).get("error"):
                self._armed = None
                raise LabError(
                    f"cannot cut {self.name} inside a write ({why}); the command must not run under a debugger, and "
                    "this system has to allow ptrace (in a container: --cap-add SYS_PTRACE)"
                )

    def state(self) -> dict[str, Any]:
        return {
            "on": self.on,
            "pid": self.pid,
            "process": process_state(self.pid),
            "starts": self.starts,
            "exit": self._exit,
            "armed": self._armed,
            "cut": self._cut,
        }

    def close(self) -> None:
        self.power_off()
        self.cable.close()
