"""Manages one program process per board, and reuses it across boots: starting one takes longer than most runs.

A `boot` line is the only indication to a program that its board lost power. The processes exit with their parent,
however it ends. Must not know what the lines mean.
"""

from __future__ import annotations

import atexit
import codecs
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from math import inf
from pathlib import Path
from time import monotonic, sleep
from typing import Protocol

from ...util.operating_system import IS_WINDOWS
from .command import Program
from .exit_reason import STDERR_TAIL_BYTES, LineListener, find_exit_reason, stderr_excerpt
from .lines import DONE, HANG_MESSAGE, MAX_ANSWER_BYTES, Effect, ProgramError, parse_effects

START_TIMEOUT_S = 30.0  # real time allowed for the first answer
ANSWER_TIMEOUT_S = 10.0  # for each later answer
WATCHDOG_INTERVAL_S = 0.5  # the interval between checks for hung programs
MIN_SUSPENSION_S = 2.0  # after so long a gap between checks, as with Ctrl-Z, answers may be waiting unread
MAX_STDERR_BYTES = 1 << 20  # of a program's standard error to keep
_ANSWER_END = b"\n" + DONE + b"\n"

# a program's folder, and its files with their modification times
ProgramVersion = tuple[str, tuple[tuple[str, int], ...]]

_programs: dict[int, tuple[Program, ProgramVersion]] = {}  # by the program's number in the boards' configuration
# programs that never answered -> the error, so other boards can fail at once
_unresponsive_programs: dict[Program, str] = {}
_thread_state = threading.local()  # runs in different threads do not share processes
_live_processes: set[ProgramProcess] = set()


class ProgramProcess:
    """One process. It has start_timeout_s to answer its first input, and answer_timeout_s for each later one."""

    def __init__(
        self, program: Program, answer_timeout_s: float = ANSWER_TIMEOUT_S, start_timeout_s: float = START_TIMEOUT_S
    ) -> None:
        environment = {**os.environ, "PYTHONHASHSEED": "0", "PYTHONUNBUFFERED": ""}
        command = [program.executable or program.run[0], *program.run[1:]]
        self.name = " ".join(program.run)
        self._program = program
        if program in _unresponsive_programs:
            raise ProgramError(_unresponsive_programs[program], is_hung=True)
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115  # an unread pipe would block the program
        self._stderr_tail = ""  # the end of its standard error, once it has been stopped

        def start_process() -> subprocess.Popen[bytes]:
            return subprocess.Popen(
                [*die_with_parent_prefix(), *command],
                bufsize=0,
                cwd=program.folder,
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._stderr,
                process_group=0,  # Ctrl-C should reach only brownout, which stops its programs itself
            )

        try:
            self._process = _executor_for_spawning().submit(start_process).result()
        except OSError as error:
            self._stderr.close()
            raise ProgramError(f"`{self.name}` does not start: {error}") from None
        assert self._process.stdin is not None and self._process.stdout is not None
        self._stdin_fd, self._stdout_fd = self._process.stdin.fileno(), self._process.stdout.fileno()
        self._timeout_s, self._answer_timeout_s = start_timeout_s, answer_timeout_s
        self._has_answered = False
        self.deadline_s = inf  # the deadline for its answer
        self.is_hung = False
        self.listener: LineListener | None = None
        _live_processes.add(self)
        _start_watchdog()

    def send_input(self, line: bytes) -> list[Effect]:
        """Sends one input and returns its effects. If the process misbehaves, stops it and raises ProgramError."""
        answer, complete_line = b"", line
        self.deadline_s = monotonic() + self._timeout_s
        try:
            while line:
                line = line[os.write(self._stdin_fd, line) :]
            while not (answer.endswith(_ANSWER_END) or answer == _ANSWER_END[1:]):
                chunk = os.read(self._stdout_fd, 1 << 16)
                if not chunk:
                    raise BrokenPipeError
                answer += chunk
                if not (self._has_answered and answer.endswith(_ANSWER_END)):
                    answer = _normalize_answer(answer)
                if len(answer) > MAX_ANSWER_BYTES:
                    reason = f"answered one input with more than {MAX_ANSWER_BYTES >> 20} MiB"
                    raise self.stop_with_error(reason, answer, is_hung=True)
            self.deadline_s = inf
            self._timeout_s = self._answer_timeout_s
            self._has_answered = True
            return parse_effects(answer[: -len(_ANSWER_END)])
        except BrokenPipeError:
            if self.is_hung:
                reason = f"{HANG_MESSAGE} within {self._timeout_s:g} s"
                if self._has_answered:
                    raise self.stop_with_error(reason, answer, is_hung=True) from None
                error = self.stop_with_error(f"{reason}; it may have to flush its output", answer, is_hung=True)
                _unresponsive_programs[self._program] = str(error)
                raise error from None
            raise self.stop_with_error(f"ended with exit code {self._process.wait()}", answer) from None
        except ValueError as error:
            raise self.stop_with_error(str(error), answer) from None
        except BaseException:  # an interrupt: any remaining output would be mistaken for the next answer
            self.stop()
            raise
        finally:
            if self.listener is not None:
                self.listener(complete_line, False)
                for answer_line in answer.split(b"\n"):
                    self.listener(answer_line, True)

    def stop_with_error(self, reason: str, answer: bytes = b"", *, is_hung: bool = False) -> ProgramError:
        """Stops a misbehaving process, and returns the error to raise."""
        self.stop()
        stderr = self._stderr_tail
        exit_note = f"; its last output: {find_exit_reason(stderr)}" if stderr else ""
        return ProgramError(
            f"`{self.name}` {reason}{exit_note}",
            stderr_excerpt(stderr or answer.decode(errors="replace")),
            is_hung=is_hung,
        )

    def truncate_stderr(self) -> None:
        """Truncates the captured standard error when it grows large, so that it cannot fill the disk."""
        if not self._stderr.closed and os.fstat(self._stderr.fileno()).st_size > MAX_STDERR_BYTES:
            self._stderr.truncate(0)

    @property
    def has_ended(self) -> bool:
        return self not in _live_processes

    def kill_as_hung(self) -> None:
        """Kills a hung process while another thread waits for its answer."""
        self.is_hung = True
        self._kill_with_children()

    def _kill_with_children(self) -> None:
        """A wrapper such as `sh -c` has a child that would keep the pipes open."""
        with contextlib.suppress(OSError):
            if not IS_WINDOWS and self._process.returncode is None:  # after that, its id may be reused
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.kill()

    def stop(self) -> None:
        _live_processes.discard(self)
        self._kill_with_children()
        self._process.wait()
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                pipe.close()
        if not self._stderr.closed:
            with self._stderr as stderr:
                size = stderr.seek(0, os.SEEK_END)
                stderr.seek(max(0, size - STDERR_TAIL_BYTES))
                self._stderr_tail = stderr.read().decode(errors="replace").strip()


def _normalize_answer(answer: bytes) -> bytes:
    """Strips what some runtimes add to an answer: a byte-order mark, CR before LF, and trailing blank lines."""
    if not answer.endswith(b"\n"):
        return answer
    return answer.removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n").rstrip(b"\n") + b"\n"


def register_program(program: Program, number: int | None = None) -> None:
    """Registers the program, so that boards can find it by the number in their configuration: by default its own."""
    _unresponsive_programs.pop(program, None)
    files = tuple((file, Path(file).stat().st_mtime_ns) for file in program.argv_files)
    _programs[program.numeric_id if number is None else number] = program, (program.folder, files)


class ProgramChannel(Protocol):
    """A board's interface to its program. ProgramProcess answers synchronously; others may answer later."""

    @property
    def has_ended(self) -> bool: ...

    def send_input(self, line: bytes) -> list[Effect]: ...

    def stop_with_error(self, reason: str) -> ProgramError: ...

    def truncate_stderr(self) -> None: ...

    def stop(self) -> None: ...


def assign_process_to_board(program_number: int, board: int, process: ProgramChannel) -> None:
    """Makes the board use this process from its next boot on."""
    _thread_processes()[program_number, board] = process, _programs[program_number][1]


def _thread_processes() -> dict[tuple[int, int], tuple[ProgramChannel, ProgramVersion]]:
    """Returns this thread's processes: (program, board) -> (process, the version that it runs)."""
    processes: dict[tuple[int, int], tuple[ProgramChannel, ProgramVersion]] = _thread_state.__dict__.setdefault(
        "children", {}
    )
    return processes


def get_or_start_process(program_number: int, board: int, listener: LineListener | None = None) -> ProgramChannel:
    """Returns the process for a board that is booting, and starts one if needed. listener: gets this boot's lines."""
    program, version = _programs[program_number]
    processes = _thread_processes()
    process, running_version = processes.get((program_number, board), (None, None))
    if process is not None and running_version != version:
        process.stop()
    if process is None or process.has_ended:
        process = ProgramProcess(program.with_board_number(board))
        processes[program_number, board] = process, version
    if isinstance(process, ProgramProcess):
        process.listener = listener
    process.truncate_stderr()
    return process


@atexit.register
def stop_all_processes() -> None:
    for process in list(_live_processes):
        process.stop()


@cache
def _executor_for_spawning() -> ThreadPoolExecutor:
    """Returns a thread that lives as long as this process, since Linux kills a child when its starting thread ends."""
    return ThreadPoolExecutor(1, "programs")


@cache
def _start_watchdog() -> threading.Thread:
    """Starts a thread that kills hung programs. A timeout on each read would cost an extra system call."""

    def kill_hung_processes() -> None:
        now_s = excused_until_s = monotonic()
        while True:
            sleep(WATCHDOG_INTERVAL_S)
            previous_s, now_s = now_s, monotonic()
            if now_s - previous_s > MIN_SUSPENSION_S:
                excused_until_s = now_s + ANSWER_TIMEOUT_S
            for process in list(_live_processes):
                if now_s > max(process.deadline_s, excused_until_s):
                    process.kill_as_hung()

    thread = threading.Thread(target=kill_hung_processes, name="programs that hang", daemon=True)
    thread.start()
    return thread


@cache
def die_with_parent_prefix() -> tuple[str, ...]:
    """Returns a command prefix that kills the child when this process ends, even by SIGKILL."""
    setpriv = shutil.which("setpriv")
    return (setpriv, "--pdeathsig", "KILL", "--") if setpriv else ()
