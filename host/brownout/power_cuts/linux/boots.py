"""One start of a Linux command on a terminal: bare, or traced for a recorder. Must not know what the storage is."""

from __future__ import annotations

import math
import os
import re
import select
import signal
import threading
import time
import tty
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Protocol

from ...errors import UsageError
from ...history.consoles.lines import LINE_ENDINGS, apply_escape_sequences, clean_raw_line
from ..target import CRASHED, FAILED, Damage, Moment, Operation, Recording
from ..tracing.folder_filter import FolderCallFilter
from ..tracing.ptrace import skip_call
from ..tracing.qemu_filter import QemuCallFilter
from ..tracing.qemu_scheduler import POLL_S, read_proc_file
from ..tracing.stack_copies import StackCopier
from ..tracing.syscalls import ARCHITECTURES, I386, Syscall, read_syscall_stop
from ..tracing.tracer import EVENT_EXEC, EVENT_SECCOMP, PTRACE_ADVICE, SYSCALL_STOP, Tracer
from .processes import kill_by_pidfd, list_threads, open_pidfd, read_stat, spawn_on_terminal

MAX_LINE_BYTES = 1 << 16
PLAIN_REPORT = re.compile(rb"(?:found|saving|promised) [ -~]*")
MAX_READS = 64  # in one go, which is more than a terminal holds
EXIT_TIMEOUT_MS = 2000
GATE_NAME = "brownout-start"
GATE_ARGV = ("/bin/sh", "-c", 'read -r _ && exec "$@"', GATE_NAME)  # waits until it is traced
FIRST_WAIT_S, MAX_WAIT_S = 0.004, 0.05  # after each wait without output, it is checked whether the program sleeps


class Recorder(Protocol):
    """Follows one storage. All methods but `finish` are called by the tracing thread, while `thread` is stopped."""

    needs_all_calls: bool  # also those that cannot change a file

    @property
    def operations(self) -> Sequence[Operation]: ...

    def enter_call(self, call: Syscall) -> bool:
        """Returns whether the call can change the storage. Such calls run one at a time."""

    def leave_call(self, call: Syscall, result: int) -> None: ...

    def handle_fault(self, thread: int) -> None:
        """Called for each SIGSEGV, which may be of the recorder's making."""

    def finish(self, reasons: Sequence[str], *, is_interrupted: bool) -> Recording:
        """reasons: why the recording is incomplete. is_interrupted: a change may have been made but not seen."""


RecorderFactory = Callable[[Tracer, Callable[[], Moment]], Recorder]


class CommandBoot:
    """A bare start, in a session of its own. If this process is killed, the terminal hangs up on the command."""

    def __init__(self, argv: Sequence[str], environment: Mapping[str, str]) -> None:
        self.lines: list[str] = []
        self._argv, self._environment = argv, environment
        self._partial_line = self._unsent_input = b""
        self._exit_code: int | None = None
        self._has_ended = self._is_stopped = False
        self._console_lock = threading.Lock()
        self._master_fd, self._slave_fd = os.openpty()
        tty.setraw(self._slave_fd)
        os.set_blocking(self._master_fd, False)
        self._started_s = time.monotonic()
        self.slept_s = self._starved_s = 0.0
        self._pid = 0
        self._wakeup_fd = -1  # readable once the program has ended
        self._lines_fd = -1  # readable once another thread has read lines

    def launch(self) -> None:
        self._spawn(self._argv)
        self._wakeup_fd = open_pidfd(self._pid)

    def _spawn(self, argv: Sequence[str]) -> None:
        self._pid = spawn_on_terminal(argv, self._environment, os.ttyname(self._slave_fd))

    @property
    def operations(self) -> Sequence[Operation]:
        return ()

    @property
    def now_s(self) -> float:
        return time.monotonic() - self._started_s

    @property
    def starved_s(self) -> float:
        for threads in list_threads(self._pid).values() if self._pid else ():
            self._starved_s = max([self._starved_s, *map(_read_starved_s, threads)])
        return self._starved_s

    def read_console(self) -> None:
        with self._console_lock, suppress(BlockingIOError):
            for _ in range(MAX_READS):
                *lines, rest = LINE_ENDINGS.split(self._partial_line + os.read(self._master_fd, 1 << 16))
                self._partial_line = rest[-MAX_LINE_BYTES:]
                self.lines += [line for raw_line in lines for line in _clean_line(raw_line)]

    def send_input(self, data: bytes) -> None:
        self._unsent_input += data
        with suppress(BlockingIOError):
            self._unsent_input = self._unsent_input[os.write(self._master_fd, self._unsent_input) :]

    def run_until(self, until_s: float) -> None:
        line_count, wait_s = len(self.lines), FIRST_WAIT_S
        poller = select.poll()
        for descriptor in {self._master_fd, self._wakeup_fd, self._lines_fd} - {-1}:
            poller.register(descriptor, select.POLLIN)
        while not self._has_ended and len(self.lines) == line_count:
            if self._unsent_input:
                self.send_input(b"")
            began_s = self.now_s
            ready = dict(poller.poll(math.ceil(1000 * min(max(0.0, until_s - began_s), wait_s))))
            if not ready and len(self.lines) == line_count and self._pid and _is_asleep(self._pid):
                self.slept_s += min(self.now_s - began_s, wait_s)
            wait_s = min(2 * wait_s, MAX_WAIT_S)
            if self._wakeup_fd in ready:
                self._end_processes()
                self.read_console()
                self.lines += _clean_line(self._partial_line)
                self._has_ended = True
            elif self._lines_fd in ready:
                os.eventfd_read(self._lines_fd)
                break
            elif ready:
                self.read_console()
            if self.now_s >= until_s:
                break

    def program_end_status(self) -> tuple[bool, Damage | None]:
        if not self._has_ended or not self._exit_code:
            return self._has_ended, None
        if self._exit_code > 0:
            return True, (FAILED, f"exit code {self._exit_code}")
        names = {number.value: number.name for number in signal.Signals}
        return True, (CRASHED, names.get(-self._exit_code, f"signal {-self._exit_code}"))

    def _end_processes(self) -> None:
        """Kills the process group and all descendants, and waits until they can no longer write."""
        if not self._pid:
            return
        os.killpg(self._pid, signal.SIGSTOP)  # so that none of them can start another
        descendant_fds = []
        for pid in list_threads(self._pid).keys() - {self._pid}:
            with suppress(ProcessLookupError):
                descendant_fds.append(open_pidfd(pid))
                kill_by_pidfd(descendant_fds[-1])
        os.killpg(self._pid, signal.SIGKILL)
        pid, self._pid = self._pid, 0
        self._exit_code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        for descriptor in descendant_fds:
            _wait_for_event(descriptor, select.POLLIN)
            os.close(descriptor)

    def stop(self) -> Recording | None:
        if not self._is_stopped:
            self._end_processes()
            self._is_stopped = True
            self.read_console()
            os.close(self._slave_fd)
            _wait_for_event(self._master_fd, select.POLLHUP)  # until the group's orphans have died, too
            for descriptor in {self._master_fd, self._wakeup_fd, self._lines_fd} - {-1}:
                os.close(descriptor)
        return None


class TracedCommandBoot(CommandBoot):
    """A start that a thread of its own traces. No process can escape, even if this process is killed.

    on_group_left: called if a process leaves its process group, so that it could outlive a bare start.
    keeps_stacks, skips_sleeps: see `Target.start`.
    """

    def __init__(
        self,
        argv: Sequence[str],
        environment: Mapping[str, str],
        make_recorder: RecorderFactory | None,
        on_group_left: Callable[[], None],
        keeps_stacks: bool,
        skips_sleeps: bool,
    ) -> None:
        super().__init__(argv, environment)
        self._tracer = Tracer(kills_on_exit=True, can_skip_calls=self._can_skip_calls)
        self._filter = QemuCallFilter(self._tracer)
        self._recorder = make_recorder and make_recorder(self._tracer, self._read_moment)
        needs_all_calls = self._recorder is not None and self._recorder.needs_all_calls
        self._folder_filter = FolderCallFilter(self._tracer, is_wanted=not needs_all_calls)
        self._stacks, self._skips_sleeps = StackCopier() if keeps_stacks else None, skips_sleeps
        self._stopped_thread = self._architecture = 0
        self._skipped_at_count = -1  # how many operations there were when a sleep was last skipped
        self._recording: Recording | None = None
        self._on_group_left = on_group_left
        self._thread = threading.Thread(target=self._trace_command, name="tracer", daemon=True)
        self._is_launched = threading.Event()
        self._stop_lock = threading.Lock()  # no thread is killed while a recorder examines it
        self._is_ending = self._may_have_missed_change = False
        self._process_fd = -1
        self._error: Exception | None = None
        self._reasons: list[str] = []
        self._calls: dict[int, Syscall] = {}  # the call that each thread is in
        self._changing_threads: list[int] = []  # in calls that change the storage; all but the first are held

    def launch(self) -> None:
        self._wakeup_fd, self._lines_fd = os.eventfd(0), os.eventfd(0)
        self._thread.start()
        self._is_launched.wait()
        self._raise_error()

    @property
    def operations(self) -> Sequence[Operation]:
        return self._recorder.operations if self._recorder else ()

    def run_until(self, until_s: float) -> None:
        super().run_until(until_s)
        if self._has_ended:
            self._raise_error()

    @property
    def starved_s(self) -> float:
        return super().starved_s + _read_starved_s(self._thread.native_id or 0)

    def _read_moment(self) -> Moment:
        line_count = len(self.lines)
        self.read_console()
        if len(self.lines) > line_count and not self._stacks:  # the sooner a trial is judged, the less is traced
            os.eventfd_write(self._lines_fd, 1)
        is_stopped = threading.current_thread() is self._thread
        stack = (
            self._stacks.copy_stack(self._stopped_thread, self._architecture) if self._stacks and is_stopped else None
        )
        return Moment(self.now_s, len(self.lines), stack)

    def _raise_error(self) -> None:
        error, self._error = self._error, None
        if error is not None:
            raise error

    def _trace_command(self) -> None:
        try:
            self._spawn([*GATE_ARGV, *self._argv])
            self._process_fd = open_pidfd(self._pid)
            try:
                self._tracer.seize_thread(self._pid)
            except OSError as error:
                raise UsageError(f"--run: cannot record the command ({error.strerror}); {PTRACE_ADVICE}") from None
            os.write(self._master_fd, b"\n")
            self._is_launched.set()
            self._follow_threads()
        except Exception as error:
            self._error = error
        finally:
            self._kill_threads()
            self._is_launched.set()
            os.eventfd_write(self._wakeup_fd, 1)

    def _follow_threads(self) -> None:
        is_any_held = False
        while self._exit_code is None and (not self._is_ending or self._is_change_running):
            thread, status = self._tracer.wait_for_status(block=not is_any_held)
            if not thread:
                time.sleep(POLL_S)
            elif os.WIFSTOPPED(status):
                self._tracer.hold_thread(thread, status)
                with self._stop_lock, suppress(ProcessLookupError):  # it was killed, and its end is reported next
                    if self._handle_stop(thread, os.WSTOPSIG(status), status >> 16):
                        self._tracer.resume_thread(thread)
                        continue
            else:
                self._handle_exit(thread, status)
            if len(self._changing_threads) > 1 and read_stat(self._changing_threads[0])[:1] == [b"S"]:
                self._changing_threads.pop(0)  # it may be waiting for one of the others, as at a FIFO
            with self._stop_lock:
                if not self._is_ending and self._exit_code is None:
                    is_any_held = self._tracer.resume_threads(excluded_threads=self._changing_threads[1:])

    @property
    def _is_change_running(self) -> bool:
        """Whether a call may be changing the storage. One that is held on entry has not begun."""
        return any(not self._tracer.is_held(thread) for thread in self._changing_threads[:1])

    def _can_skip_calls(self, thread: int) -> bool:
        return thread not in self._calls and (self._folder_filter.is_active or self._filter.can_skip_calls(thread))

    def _handle_stop(self, thread: int, stop_signal: int, event: int) -> bool:
        """Returns whether the thread is at a futex and has woken no other, so that it need not wait for its turn."""
        is_call_stop = stop_signal == SYSCALL_STOP or (event == EVENT_SECCOMP and thread not in self._calls)
        self._stopped_thread = thread
        if event == EVENT_EXEC:
            self._calls.pop(thread, None)  # the new program has not made that call
            self._filter.on_exec(thread)
            self._folder_filter.on_exec(thread)
            if self._stacks:
                self._stacks.forget_code()
        elif stop_signal == signal.SIGSEGV and self._recorder:
            try:
                self._recorder.handle_fault(thread)
            except ProcessLookupError:
                self._may_have_missed_change = True
        elif not is_call_stop or (call_or_result := read_syscall_stop(thread)) is None:
            return False
        elif isinstance(call_or_result, Syscall):
            self._enter_call(call_or_result)
            return call_or_result.name == "futex"
        elif call := self._calls.pop(thread, None):
            self._filter.leave_call(call)
            self._folder_filter.leave_call(call)
            if self._recorder:
                self._recorder.leave_call(call, call_or_result)  # if it fails, the thread's end finds it in its turn
            self._end_turn(thread)
            return call.name == "futex" and call_or_result <= 0
        return False

    def _enter_call(self, call: Syscall) -> None:
        self._calls[call.thread], self._architecture = call, call.architecture
        if call.name == "setsid":
            self._on_group_left()
        elif call.name == "mmap" and self._stacks:
            self._stacks.forget_code()
        elif self._skips_sleeps and (call.name == "nanosleep" or (call.name == "select" and not call.args[0])):
            self._skip_sleep(call)
        elif call.architecture not in ARCHITECTURES and not self._reasons:
            self._reasons.append("its system calls cannot be followed; only those of x86 and aarch64 can")
        if self._recorder and self._recorder.enter_call(call):
            self._changing_threads.append(call.thread)

    def _skip_sleep(self, call: Syscall) -> None:
        """Only one after each write, since a loop may wait for the clock; and only if no other thread could go on."""
        other_calls = (self._calls.get(thread) for thread in self._tracer.threads - {call.thread})
        if len(self.operations) > self._skipped_at_count and all(
            other and other.name == "wait" for other in other_calls
        ):
            self._skipped_at_count = len(self.operations)
            skip_call(call.thread, is_32_bit=call.architecture == I386)

    def _end_turn(self, thread: int) -> None:
        if thread in self._changing_threads:
            self._changing_threads.remove(thread)

    def _handle_exit(self, thread: int, status: int) -> None:
        self._tracer.remove_thread(thread)
        self._filter.on_thread_exit(thread)
        self._may_have_missed_change |= thread in self._changing_threads[:1]
        self._end_turn(thread)
        if thread != self._pid:
            return
        self._exit_code = os.waitstatus_to_exitcode(status)
        self.read_console()
        if self._exit_code in (126, 127) and self.lines and self.lines[-1].startswith(GATE_NAME):
            raise UsageError(f"--run: cannot start {self._argv[0]}: {self.lines[-1].rpartition(': ')[2]}")
        if self._recorder and not self._exit_code and self._has_forked_away():
            raise UsageError(
                f"--run: {self._argv[0]} ended and left a process in the background; make it stay in the foreground"
            )

    def _has_forked_away(self) -> bool:
        """A script may leave its server behind, once it has done its work."""
        for thread in self._tracer.threads:
            fields = read_stat(thread)
            if fields and (int(fields[3]) != self._pid or not (self.lines and self.operations)):
                return True
        return False

    def _kill_threads(self) -> None:
        for thread in self._tracer.threads | ({self._pid} if self._pid and self._exit_code is None else set()):
            with suppress(ProcessLookupError):
                os.kill(thread, signal.SIGKILL)
        with suppress(ChildProcessError):
            while True:
                thread, status = self._tracer.wait_for_status(block=True)
                if os.WIFSTOPPED(status):  # it was being created
                    with suppress(ProcessLookupError):
                        os.kill(thread, signal.SIGKILL)

    def _end_processes(self) -> None:
        if self._thread.ident is None:
            return
        self._is_launched.wait()
        with self._stop_lock:
            self._is_ending = True
            is_change_running = bool(self._changing_threads)
        if is_change_running:  # let it return, so that the storage can be compared with the recording
            self._thread.join(EXIT_TIMEOUT_MS / 1000)
        if self._process_fd >= 0:
            with self._stop_lock:
                kill_by_pidfd(self._process_fd)
        self._thread.join()

    def stop(self) -> Recording | None:
        if not self._is_stopped:
            try:
                self._end_processes()
                if self._recorder:
                    is_interrupted = self._may_have_missed_change or self._is_change_running
                    self._recording = self._recorder.finish(self._reasons, is_interrupted=is_interrupted)
            finally:
                super().stop()
                if self._process_fd >= 0:
                    os.close(self._process_fd)
            self._raise_error()
        return self._recording


def _clean_line(raw_line: bytes) -> list[str]:
    """Cleans it like a board's line, but keeps a blank at the end, which comes before an empty value."""
    if PLAIN_REPORT.fullmatch(raw_line):  # much quicker
        return [raw_line.decode()]
    lines = clean_raw_line(raw_line)
    if lines and apply_escape_sequences(raw_line.decode(errors="replace")).endswith(" "):
        lines[-1] += " "
    return lines


def _read_starved_s(thread: int) -> float:
    return sum(map(int, read_proc_file(thread, "schedstat").split()[1:2])) / 1e9


def _is_asleep(root_pid: int) -> bool:
    threads = (thread for threads in list_threads(root_pid).values() for thread in threads)
    return all(read_stat(thread)[:1] in ([b"S"], [b"Z"]) for thread in threads)


def _wait_for_event(descriptor: int, event: int) -> None:
    poller = select.poll()
    poller.register(descriptor, event)
    poller.poll(EXIT_TIMEOUT_MS)
