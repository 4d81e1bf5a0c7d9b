"""A board that runs any command, such as an emulator. Its standard I/O is the console, and a file is its flash.

Power-off kills every process that the command has started; power-on runs it again with the same file. A command that
exits by itself is restarted, like a chip after a reset. The serial port remains while the power is off, as with an
external adapter. A failure of the supervisor or a deleted flash file is recorded as the lab's own. Must not know what
the command is.
"""

from __future__ import annotations

import asyncio
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from brownout.history.consoles import notices
from brownout.history.types import InfrastructureFailure
from brownout.labs.components.console_cable import ConsoleCable
from brownout.labs.components.process import LabError, describe_exit, process_state, session_pids, spawn, start_time
from brownout.on_gateway import board_agent
from brownout.power_cuts.tracing.qemu_scheduler import read_proc_file
from brownout.power_cuts.tracing.tracer import PTRACE_ADVICE

from .flash_file import FlashFile

SUPERVISOR_ARGV = (sys.executable, "-P", "-m", "brownout_virtual.command.supervisor")
RESPONSE_TIMEOUT_S = 15.0
RESTART_DELAY_S = 0.5  # a command that fails at once must not take the whole processor
LARGE_FLASH_BYTES = 16 << 20  # comparing a larger file holds up a traced command noticeably
MAX_FAILURES = 100


class CommandBoard:
    """Offers the same power switch and cable as Chip. folder: where the command runs. seed: for torn writes."""

    def __init__(self, name: str, argv: Sequence[str], folder: Path, flash: FlashFile, port: Path, seed: int) -> None:
        self.name = name
        self.image = flash.path
        self.cable = ConsoleCable(port)
        self.cable.plug()
        self.cable.detach(powered=True)
        self.on = False
        self.is_paused = False
        self.starts = 0
        # of the lab; `how` is a sentence, and times are on the monotonic clock
        self.failures: list[InfrastructureFailure] = []
        self._flash = flash
        self._argv = argv
        self._folder = folder
        self._seed = seed
        self._process: subprocess.Popen[bytes] | None = None
        self._socket: socket.socket | None = None
        # The supervisor's standard error must stay off the console. Conda's Python has no os.memfd_create.
        self._stderr_fd, stderr_path = tempfile.mkstemp()
        Path(stderr_path).unlink()
        self._last_message: dict[str, Any] = {}  # the supervisor's last message
        self._restart_timer: asyncio.TimerHandle | None = None
        self._armed_cut: dict[str, int] | None = None
        self._last_cut: dict[str, Any] | None = None
        self._last_exit: str | None = None
        self._flash_change_counts = {"seen": 0, "cut": 0}
        self._polled_ns = 0  # when the supervisor was last known to run
        self._start_time_by_pid: dict[int, str | None] = {}  # the command's processes at that time -> their start times
        self._was_flash_missing = False  # the flash file, at that time

    @property
    def pid(self) -> int | None:
        """The id of the supervisor process, which lives as long as any process of the command."""
        return None if self._process is None else self._process.pid

    def _threads_by_process(self) -> dict[int, list[int]]:
        """Maps the supervisor and its descendants to their threads, if the kernel lists children."""
        threads: dict[int, list[int]] = {}
        pids = [] if self.pid is None else [self.pid]
        for pid in pids:
            with suppress(OSError):  # it has already ended
                for task in Path(f"/proc/{pid}/task").iterdir():
                    threads.setdefault(pid, []).append(int(task.name))
                    pids += map(int, (task / "children").read_text(encoding="ascii").split())
        return threads

    def thread_ids(self) -> list[int]:
        return [thread for threads in self._threads_by_process().values() for thread in threads]

    def is_suspended(self) -> bool:
        """Whether one of its processes is stopped, other than by the supervisor, which announces that first."""
        is_stopped = any(process_state(pid) == "T" for pid in self._threads_by_process())
        return is_stopped and self._socket is not None and not select.select([self._socket], [], [], 0)[0]

    def set_paused(self, is_paused: bool) -> None:
        """Stops the command's processes, or lets them go on. The supervisor keeps running."""
        if is_paused and self._armed_cut is not None:
            raise LabError(f"{self.name} cannot be paused while a cut waits for its next write")
        for pid in list(self._threads_by_process())[1:]:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP if is_paused else signal.SIGCONT)
        self.is_paused = is_paused and self.on

    def tracing_delay_ns(self) -> int:
        """How long the supervisor has held up this boot of the command, if a large flash file makes that matter."""
        if self.pid is None or self._flash.byte_count <= LARGE_FLASH_BYTES:
            return 0
        return int(read_proc_file(self.pid, "schedstat").partition(b" ")[0] or 0)

    def poll(self) -> None:
        """Call it periodically. A flash file that is gone for only a moment is being replaced by the command."""
        if self._process is not None and self._process.poll() is None:
            self._polled_ns = time.monotonic_ns()
            self._start_time_by_pid = {pid: start_time(pid) for pid in self._threads_by_process()}
        is_missing = self._flash.is_missing()
        if is_missing and self._was_flash_missing:
            self._record_deleted_flash()
        self._was_flash_missing = is_missing

    def _record_deleted_flash(self) -> None:
        assert self._flash.last_seen_ns is not None
        self._record_failure(f"the flash file of {self.name} was deleted", self._flash.last_seen_ns)

    def _record_failure(self, description: str, from_ns: int) -> None:
        is_duplicate = any((failure.how, failure.from_ns) == (description, from_ns) for failure in self.failures)
        if not is_duplicate and len(self.failures) < MAX_FAILURES:
            self.failures.append(InfrastructureFailure("lab", description, from_ns, time.monotonic_ns()))

    def power_on(self) -> None:
        if not self.on:
            self._start_supervisor()

    def pull(self) -> None:
        """Cuts the power without waiting; `power_off` must follow."""
        self.on = self.is_paused = False
        if self._restart_timer is not None:
            self._restart_timer.cancel()
            self._restart_timer = None
        if self._process is not None and self._socket is not None:
            self._socket.shutdown(socket.SHUT_WR)
            self._process.send_signal(signal.SIGCONT)  # in case it was suspended

    def power_off(self) -> None:
        self.pull()
        self._reap_supervisor()

    def reset(self) -> None:
        self.power_off()
        self._start_supervisor()

    def _start_supervisor(self) -> None:
        if self._flash.is_missing():
            self._record_deleted_flash()
            self._flash.create()
        master, slave = board_agent.open_raw_pty()
        terminal_path = os.ttyname(slave)
        # it stays blocking if the command unblocks its input
        output_fd = os.open(terminal_path, os.O_RDWR | os.O_NOCTTY)
        lab_socket, supervisor_socket = socket.socketpair(type=socket.SOCK_SEQPACKET)
        lab_socket.settimeout(RESPONSE_TIMEOUT_S)
        os.ftruncate(self._stderr_fd, 0)
        os.lseek(self._stderr_fd, 0, os.SEEK_SET)
        self.starts += 1
        args = (str(supervisor_socket.fileno()), str(self.image), str(self._seed + self.starts), *self._argv)
        with supervisor_socket:
            stdio: dict[str, Any] = {"stdin": slave, "stdout": output_fd, "stderr": self._stderr_fd}
            self._process = spawn(
                [*SUPERVISOR_ARGV, *args], folder=self._folder, pass_fds=(supervisor_socket.fileno(),), **stdio
            )
        self.on, self._socket, self._last_message, self._restart_timer = True, lab_socket, {}, None
        self._polled_ns, self._start_time_by_pid = time.monotonic_ns(), {}
        self.cable.attach(master, terminal_path, self._process.pid)
        self.cable.listen()
        os.close(slave)
        os.close(output_fd)
        if self._armed_cut is not None:
            self.arm_cut(**self._armed_cut)

    def _receive_message(self) -> dict[str, Any] | None:
        """The supervisor's next message; None once it has ended."""
        assert self._socket is not None
        try:
            data = self._socket.recv(4096)
        except ConnectionResetError:  # it exited without reading a request; its own messages follow
            return self._receive_message()
        except TimeoutError:
            raise LabError(f"the processes of {self.name} do not respond within {RESPONSE_TIMEOUT_S:g} s") from None
        if not data:
            return None
        self._last_message = json.loads(data)
        self._flash_change_counts["seen"] += self._last_message.get("changes", 0)
        return self._last_message

    def _reap_supervisor(self) -> None:
        """Waits until all its processes are gone, and records how they ended."""
        if self._process is None or self._socket is None:
            return
        while self._receive_message() is not None:
            continue
        self._socket.close()
        if exit_code := self._process.wait():
            self._kill_orphans(self._process.pid)
            last_error = os.pread(self._stderr_fd, 1 << 16, 0).decode(errors="replace").strip().rpartition("\n")[2]
            reason = last_error[:200] or describe_exit(exit_code)
            self._record_failure(f"Brownout's supervisor of {self.name} ended with {reason}", self._polled_ns)
        elif "interrupted_ns" in self._last_message:
            self._record_failure(f"arming a cut may have interrupted {self.name}", self._last_message["interrupted_ns"])
        self._last_exit = describe_exit(exit_code or self._last_message.get("exit", -9))
        self._process = self._socket = None
        self.cable.detach(powered=True)
        if "cut" in self._last_message:
            self.on, self._armed_cut, self._last_cut = False, None, {**self._last_message["cut"], "start": self.starts}
            self._flash_change_counts["cut"] += 1
            if self._last_message["cut"]["operation"] == "remove":  # the command's own doing
                self._flash.last_seen_ns = None

    def _kill_orphans(self, session: int) -> None:
        """Kills what a dead supervisor has left running, which would share the flash with the next boot."""
        surviving_pids = [
            pid for pid, started in self._start_time_by_pid.items() if started and start_time(pid) == started
        ]
        for pid in {*surviving_pids, *session_pids(session)}:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def check(self) -> None:
        """Called when a child has ended. If it was this board's, restarts the command, unless a cut ended it."""
        if self._process is None or self._process.poll() is None:
            return
        self._reap_supervisor()
        if not self.on:
            return
        if self._flash.is_missing():
            self._record_deleted_flash()
        if "exit" in self._last_message:
            self.cable.send_notices(f"{notices.COMMAND_ENDED}{self._last_exit}")
        self._restart_timer = asyncio.get_running_loop().call_later(RESTART_DELAY_S, self._restart_command)

    def _restart_command(self) -> None:
        self.cable.send_notices(notices.COMMAND_RESTARTS)
        self._start_supervisor()

    def arm_cut(self, operation: int, byte: int) -> None:
        """Arms a power cut after `byte` bytes of the `operation`-th change to the flash file from now; 0 disarms."""
        self._last_cut = None
        self._armed_cut = {"operation": operation, "byte": byte} if operation else None
        if self._socket is None:
            return
        with suppress(ConnectionError):  # it is exiting; the next start will be armed
            self._socket.send(json.dumps([operation, byte]).encode())
            if reason := (self._receive_message() or {}).get("error"):
                self._armed_cut = None
                advice = f"; {PTRACE_ADVICE}" if "ptrace" in reason else ""
                raise LabError(f"cannot cut {self.name} inside a write ({reason}){advice}")

    def state(self) -> dict[str, Any]:
        return {
            "on": self.on,
            "pid": self.pid,
            "process": process_state(self.pid),
            "starts": self.starts,
            "exit": self._last_exit,
            "armed": self._armed_cut,
            "cut": self._last_cut,
            "flash_changes": dict(self._flash_change_counts),
        }

    def close(self) -> None:
        self.power_off()
        self.cable.close()
        os.close(self._stderr_fd)
