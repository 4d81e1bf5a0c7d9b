"""Runs commands on gateways, the hosts that control power switches and links. Only this imports Fabric and invoke.

LocalGateway runs commands on this machine through invoke's Context; SshGateway runs them remotely through Fabric's
Connection. Both quote every argument, enforce the time limit on the gateway too (`timeout`), and record every command.
By default Fabric accepts unknown hosts, uses any key that an agent offers, and leaves commands running after a timeout;
this module does none of that. How long it waits for another machine is the rule of patience.py. Must not know what the
commands do.
"""

from __future__ import annotations

import contextlib
import logging
import os
import shlex
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from weakref import WeakValueDictionary

import fabric
import invoke
import paramiko
from fabric.runners import Remote
from invoke.exceptions import CommandTimedOut, ThreadException
from invoke.runners import Local
from paramiko.ssh_exception import IncompatiblePeer

from ...config.rig.boards import GatewaySpec
from ...contracts import CommandResult, Gateway
from ...errors import GatewayToolError, RigError, UsageError
from ...util.clock import Clock, WallClock
from .debug_log import log_command
from .login_errors import LOGIN_TIMEOUT_S, explain_login_error
from .login_keys import LoginKeys, TooManyKeysError, is_login_timeout
from .login_shell import MARKER, drop_greeting, wrap_for_login_shell
from .patience import GatewayUnreachableError as GatewayUnreachableError
from .patience import OverdueError, Patience, Places
from .proxy_command import ProxySocket
from .ssh_config import ADDRESS_FAMILIES, SshLogin, parse_destination, resolve_login
from .ssh_keys import HostKeyMismatchError, KnownHostPolicy, RevokedHostKeyError, UnknownHostError

CONNECT_TIMEOUT_S = 5.0
MAX_HANDSHAKE_TIMEOUT_S = 60.0  # for a login that goes on after its caller has given up
CHANNEL_TIMEOUT_S = 5.0  # on a dead link a new command would otherwise wait for an hour
KEEP_ALIVE_S = 5
KILL_GRACE_S = 1  # between SIGTERM and SIGKILL, for a command that has timed out
HOST_TIMEOUT_MARGIN_S = 3.0  # extra time before the host gives up; the gateway should have killed the command by then
SIGN_OF_LIFE_TIMEOUT_S = 2.5  # the last part of that margin, in which sshd is asked whether it is still there
MAX_SESSIONS = 8  # concurrent sessions per connection; sshd allows ten
SESSION_RETRY_S = 0.02
MAX_JUMP_HOSTS = 8
CONNECTION_ADVICE = "is its link up, is sshd running, or did it restart? Run brownout rig doctor to check"
# The delays between refused logins. OpenSSH 9.8 and later adds a 5 s penalty for each, and blocks a client at 15 s.
MIN_BACKOFF_S, MAX_BACKOFF_S = 1.0, 8.0
MAX_GREETING_BYTES = 500  # of what a login shell prints, so much is kept for an error message
TIMEOUT_EXIT_CODES = (124, 137)
MAX_ARGUMENT_CHARACTERS = 60  # characters of each argument shown in an error; a driver's arguments may be whole scripts
# Debian installs uhubctl, nft and hostapd_cli in folders that are not on an ordinary user's PATH.
GRANTS_FOLDER = "/usr/local/lib/brownout"  # where the setup script puts an nft and a tc that this user may run
PATH_ASSIGNMENT = f'PATH="{GRANTS_FOLDER}:$PATH:/usr/local/sbin:/usr/sbin:/sbin"'
_READER_CHECK_INTERVAL_S = 0.5  # between checks whether a thread that reads the command's output has failed
_POLL_S = 0.001  # by default, invoke polls for the end of a command every 10 ms
RUN_OPTIONS = {"hide": True, "warn": True, "echo": False, "in_stream": False, "encoding": "utf-8"}  # how commands run
Result = TypeVar("Result")
_patience_by_machine: WeakValueDictionary[tuple[object, ...], Patience] = WeakValueDictionary()

# The errors raised here repeat what paramiko logs. Without a handler, its tracebacks would be printed.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class UnknownNameError(GatewayUnreachableError):
    """Its host name does not resolve. A name such as pi.local appears only some time after its machine has booted."""


class LoginRefusedError(RigError):
    """The gateway answered but refused the login."""


class _CommandNotStartedError(Exception):
    """The connection failed before the command could have started."""


class _SessionLimitError(Exception):
    """sshd has reached its session limit. The connection itself is fine."""


_REFUSAL_ERRORS = (
    UnknownHostError, HostKeyMismatchError, RevokedHostKeyError, IncompatiblePeer, paramiko.AuthenticationException,
)  # fmt: skip


def _close_when_silent(transport: paramiko.Transport, timeout_s: float) -> None:
    """Does what `_set_dead_peer_timeout` does, for a connection through a jump host, which is not the kernel's."""
    while transport.is_active():
        timer = threading.Timer(timeout_s, transport.close)
        timer.daemon = True
        timer.start()
        with contextlib.suppress(paramiko.SSHException, EOFError, OSError):
            transport.global_request("keepalive@openssh.com")
        timer.cancel()
        time.sleep(timeout_s / 10)


def _set_dead_peer_timeout(connection: socket.socket, timeout_s: float) -> None:
    """Makes the kernel drop the connection once the peer has acknowledged nothing for `timeout_s`; see tcp(7).

    0 turns that off again.
    """
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        connection.setsockopt(socket.IPPROTO_TCP, option, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, bool(timeout_s))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(timeout_s * 1000))


class _FastLocalRunner(Local):
    input_sleep = _POLL_S

    def stop(self) -> None:
        """Closes the command's pipes. invoke leaves them to the garbage collector, which may let a thousand pile up."""
        super().stop()
        readers = getattr(self, "threads", {}).values()  # there are none if the command did not start
        if readers and not any(reader.is_alive() for reader in readers):
            for pipe in filter(None, (self.process.stdin, self.process.stdout, self.process.stderr)):
                pipe.close()


def _start_command(channel: paramiko.Channel, line: str) -> None:
    """Raises SSHException if sshd does not confirm the start in time.

    paramiko would wait for ever: if sshd hangs, and also if the connection ends just before the request is sent.
    """
    timer = threading.Timer(channel.transport.channel_timeout, channel.event.set)
    timer.daemon = True  # or the process would wait for it after Ctrl-C
    timer.start()
    try:
        channel.exec_command(wrap_for_login_shell(line))
    finally:
        timer.cancel()


class _FastRemoteRunner(Remote):
    """Waits on an event for the command to exit, instead of polling as Fabric does."""

    _due_s, _has_timed_out = 0.0, False

    def send_start_message(self, command: str) -> None:
        _start_command(self.channel, command)

    def start_timer(self, timeout: int) -> None:
        """Starts none. Closing the session would not end the command, but only hide when it ends."""
        self._due_s = time.monotonic() + timeout

    @property
    def timed_out(self) -> bool:
        return self._has_timed_out

    def wait(self) -> None:
        while not self.channel.status_event.wait(_READER_CHECK_INTERVAL_S) and not self.has_dead_threads:
            continue

        # The command has ended, but it may have left a process behind that keeps its output open.
        deadline_s = max(self._due_s, time.monotonic() + HOST_TIMEOUT_MARGIN_S)
        for reader in self.threads.values():
            reader.join(max(0.0, deadline_s - time.monotonic()))
        self._has_timed_out = any(reader.is_alive() for reader in self.threads.values())
        if self._has_timed_out:
            with contextlib.suppress(EOFError, OSError):  # the connection has broken meanwhile
                self.kill()


class _SingleOpenConnection(fabric.Connection):
    """A connection that opens only once. Fabric would reopen a dead one from all its threads at the same time."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        # Plain assignment would write into the configuration, which is copied for each command.
        self._set(was_opened=False)
        # Only one thread opens a session at a time, because paramiko stores the reason for a refusal in shared state.
        self._set(opening=threading.Lock())
        self._set(peer_watchers=[], peer_lock=threading.Lock())

    def open(self) -> Any:
        if self.was_opened:
            if not self.is_connected:
                raise _CommandNotStartedError("the connection had died")
            return None
        self._set(was_opened=True)
        return super().open()

    def create_session(self) -> Any:
        try:
            with self.opening:
                return super().create_session()
        except paramiko.ChannelException as error:
            raise _SessionLimitError(str(error)) from error
        except (paramiko.SSHException, EOFError, OSError) as error:
            raise _CommandNotStartedError(str(error) or type(error).__name__) from error

    def is_answering(self, timeout_s: float) -> bool:
        """Asks sshd for a session in which nothing is started. A refusal is an answer too."""
        try:
            with self.opening:
                self.transport.open_session(timeout=timeout_s).close()
        except paramiko.ChannelException:
            return True
        except (paramiko.SSHException, EOFError, OSError):
            return False
        return True

    @property
    def has_exchanged_keys(self) -> bool:
        transport = self.client.get_transport()
        return transport is not None and bool(transport.initial_kex_done)

    @contextlib.contextmanager
    def watch_peer(self) -> Iterator[None]:
        """Has the kernel end the connection if the machine goes meanwhile. Even a slow one acknowledges at once."""
        peer = self.connect_kwargs.get("sock")

        def set_timeout() -> None:
            if isinstance(peer, socket.socket) and hasattr(socket, "TCP_USER_TIMEOUT"):
                with self.peer_lock, contextlib.suppress(OSError):  # it has been closed
                    _set_dead_peer_timeout(peer, CHANNEL_TIMEOUT_S if self.peer_watchers else 0.0)

        self.peer_watchers.append(None)
        set_timeout()
        try:
            yield
        finally:
            self.peer_watchers.pop()
            set_timeout()


def shell_line_with_timeout(argv: Sequence[str], timeout_s: float) -> str:
    """Returns a POSIX shell line that runs exactly `argv`, with a time limit and no input."""
    _validate_argv(argv)
    return f"{PATH_ASSIGNMENT} {shlex.join(['timeout', '-k', str(KILL_GRACE_S), f'{timeout_s:g}', *argv])} </dev/null"


def interactive_shell_line(argv: Sequence[str]) -> str:
    """Like `shell_line_with_timeout`, but the command has no time limit, and reads the session's input.

    The first word is always quoted. Otherwise a shell would read `PATH=/x/tool` as an assignment and run the next word.
    """
    _validate_argv(argv)
    quoted_program = "'" + argv[0].replace("'", "'\"'\"'") + "'"
    return " ".join([quoted_program, *(shlex.quote(argument) for argument in argv[1:])])


def _validate_argv(argv: Sequence[str]) -> None:
    for argument in argv:
        if "\0" in argument or any("\ud800" <= character <= "\udfff" for character in argument):
            raise UsageError(f"a command's argument cannot contain a NUL or a lone surrogate: {argument!r}")
    if not argv:
        raise UsageError("an empty command cannot be run")


class _CommandRunner:
    """Runs commands for both gateways: quotes them, limits their time, checks exit codes, records them."""

    transport = ""

    def __init__(self, name: str, clock: Clock | None = None) -> None:
        self.name = name
        self.clock = clock or WallClock()
        self.commands: list[CommandResult] = []
        self._lock = threading.Lock()
        self.guard: Callable[[], None] = lambda: None

    def run(self, argv: Sequence[str], *, timeout_s: float = 10.0, check: bool = True) -> CommandResult:
        """Runs a command. Raises RigError if the gateway is unreachable, on timeout, or (with `check`) on failure."""
        result = self._run_within(argv, timeout_s, timeout_s)
        return self._check_result(result) if check else result

    def _run_within(self, argv: Sequence[str], usual_limit_s: float, limit_s: float) -> CommandResult:
        """Raises GatewayToolError only if the gateway has ended the command at its limit."""
        line = shell_line_with_timeout(argv, limit_s)
        start_ns = self.clock.now_ns()

        def measure_s() -> float:
            return (self.clock.now_ns() - start_ns) / 1e9

        try:
            outcome = self._execute_shell_line(line, limit_s + KILL_GRACE_S + HOST_TIMEOUT_MARGIN_S)
        except RigError as error:
            log_command(self.name, argv, f"failed after {measure_s():.3f} s", str(error))
            raise
        except (CommandTimedOut, ThreadException, OverdueError) as error:
            log_command(self.name, argv, f"no answer after {measure_s():.3f} s")
            raise RigError(
                f"{self._describe(argv)}: no answer after {measure_s():.1f} s "
                f"({type(error).__name__}); is the gateway overloaded, or its link down?",
                definite=False,
            ) from error
        duration_s = measure_s()
        log_command(self.name, argv, f"exit {outcome.exited} after {duration_s:.3f} s", outcome.stdout + outcome.stderr)
        result = CommandResult(
            tuple(argv), outcome.exited, outcome.stdout, outcome.stderr, duration_s * 1000, self.name
        )
        with self._lock:
            self.commands.append(result)
        if result.exit_code in TIMEOUT_EXIT_CODES and duration_s >= limit_s:
            extension = f", and {limit_s - usual_limit_s:.1f} s more for a slow gateway" * (limit_s > usual_limit_s)
            message = f"{self._describe(argv)}: timed out after {usual_limit_s:g} s{extension}"
            raise GatewayToolError(message, result.stdout)
        return result

    def _check_result(self, result: CommandResult) -> CommandResult:
        if result.exit_code:
            output = (result.stderr.strip() or result.stdout.strip() or "no output")[-500:]
            message = f"{self._describe(result.argv)}: exit code {result.exit_code}: {output}"
            raise GatewayToolError(message, result.stdout)
        return result

    def _describe(self, argv: Sequence[str]) -> str:
        command_text = shlex.join(
            argument if len(argument) <= MAX_ARGUMENT_CHARACTERS else f"{argument[:MAX_ARGUMENT_CHARACTERS]}..."
            for argument in argv
        )
        return f"gateway {self.name}: {command_text}"

    def _execute_shell_line(self, line: str, host_timeout_s: float) -> Any:
        raise NotImplementedError

    def close(self) -> None:
        """Closes the connection to the gateway, if there is one."""


class LocalGateway(_CommandRunner):
    """Runs commands on this machine, through invoke."""

    transport = "local"

    def __init__(self, name: str = "local") -> None:
        super().__init__(name)
        settings = {"run": {"shell": "/bin/sh"}, "runners": {"local": _FastLocalRunner}}
        self._context = invoke.Context(invoke.Config(overrides=settings, lazy=True))

    def _execute_shell_line(self, line: str, host_timeout_s: float) -> Any:
        self.guard()
        return self._context.run(line, timeout=host_timeout_s, **RUN_OPTIONS)

    def open_stream(self, argv: Sequence[str]) -> CommandStream:
        """Starts a long-running interactive command. Raises OSError if it cannot."""
        own_end, command_end = socket.socketpair()
        with command_end:
            descriptor = command_end.fileno()
            process = subprocess.Popen(argv, stdin=descriptor, stdout=descriptor, stderr=subprocess.DEVNULL)
        threading.Thread(target=process.wait, daemon=True).start()
        return CommandStream(own_end)


class CommandStream:
    """The input and output of a long-running command. Closing the stream ends the command's input."""

    def __init__(self, channel: Any) -> None:
        self._channel = channel

    def receive(self, most: int = 65536) -> bytes:
        """Waits for data. Returns empty bytes once the command has ended."""
        return self._channel.recv(most)

    def set_timeout(self, timeout_s: float) -> None:
        """Makes `receive` and `send` raise TimeoutError after this long."""
        self._channel.settimeout(timeout_s)

    def send(self, data: bytes) -> None:
        """Sends all the data. Raises OSError if the session has ended."""
        try:
            self._channel.sendall(data)
        except (EOFError, paramiko.SSHException) as error:  # what paramiko raises when the connection breaks
            raise BrokenPipeError(f"the session has ended: {error}") from error

    def close(self) -> None:
        with contextlib.suppress(EOFError, OSError):  # the connection has broken
            self._channel.close()


class SshStream(CommandStream):
    """The stream of a command on another machine, without the greeting of the login shell."""

    def __init__(self, channel: Any) -> None:
        super().__init__(channel)
        self._has_begun = False
        self._unread = b""  # until the marker has come, the end of the greeting

    def receive(self, most: int = 65536) -> bytes:
        while not self._has_begun:
            if not (data := super().receive()):
                return b""
            greeting, marker, rest = (self._unread + data).partition(MARKER.encode())
            self._has_begun = bool(marker)
            self._unread = rest if marker else greeting[-MAX_GREETING_BYTES:]
        data, self._unread = self._unread[:most], self._unread[most:]
        return data or super().receive(most)

    def read_stderr(self) -> str:
        """What the command has written there so far; or, if it has not begun, what the login shell has said."""
        output = b"" if self._has_begun else self._unread
        while self._channel.recv_stderr_ready():
            output += self._channel.recv_stderr(65536)
        return drop_greeting(output.decode(errors="replace"))


class SshGateway(_CommandRunner):
    """Runs commands on another machine through Fabric. All threads share one connection, opened on first use."""

    transport = "ssh"

    def __init__(
        self, spec: GatewaySpec, jump_hosts: Sequence[str] | None = None, depth: int = 0, clock: Clock | None = None
    ) -> None:
        """jump_hosts: instead of those in ~/.ssh/config. depth: how many hosts are reached through this one."""
        super().__init__(spec.name, clock)
        self.spec = spec
        self.login = resolve_login(spec)
        if jump_hosts is not None:
            self.login = replace(self.login, jump_hosts=tuple(jump_hosts), proxy_command="")
        self._jump_host = _open_jump_host(spec.name, self.login, depth)
        self._address = f"{self.login.host}:{self.login.port}"
        machine = (self._address, self.login.jump_hosts, self.login.proxy_command, clock)
        self.patience = _patience_by_machine.setdefault(machine, Patience(self.clock))
        self._connection_lock = threading.Lock()  # never held while waiting for the gateway
        self._login_place, self._session_places = Places(self.clock), Places(self.clock, MAX_SESSIONS)
        self._close_count = 0
        self._connection: _SingleOpenConnection | None = None
        self._refusal_reason = ""  # why the last login was refused
        self._backoff_s = MIN_BACKOFF_S
        self._retry_at_s = 0.0  # when to try to connect next
        self._proxy: ProxySocket | None = None  # of the latest login
        self._unfinished_login: tuple[_SingleOpenConnection, int] | None = None  # with the start of its handshake

    def run(self, argv: Sequence[str], *, timeout_s: float = 10.0, check: bool = True) -> CommandResult:
        """timeout_s: the limit for a gateway at full speed. A slow gateway is never reported as a failed tool."""
        _validate_argv(argv)
        try:
            self._prepare_command(argv)
            result = self._run_within(argv, timeout_s, self.patience.stretch(timeout_s))
        except GatewayToolError as error:
            self.check_speed()
            if self.patience.in_trouble_since_ns is None:
                raise
            raise GatewayUnreachableError(f"{error}; the gateway is overloaded", definite=False) from error
        except RigError:
            if self._connection is None:  # the run must know at once that no board is to blame for this
                self.patience.note_trouble(self.clock.now_ns())
            raise
        return self._check_result(result) if check else result

    def check_speed(self) -> None:
        """Times the simplest command, which tells `patience` whether the gateway is in trouble. Raises RigError."""
        self._prepare_command(["true"])
        try:
            result = self._run_within(["true"], CHANNEL_TIMEOUT_S, self.patience.stretch(CHANNEL_TIMEOUT_S))
        except GatewayToolError as error:
            self.patience.note_trouble(self.clock.now_ns())
            raise GatewayUnreachableError(f"{error}; the gateway is overloaded") from error
        self.patience.note_check(self.clock.now_ns() - round(result.duration_ms * 1e6))

    def _prepare_command(self, argv: Sequence[str]) -> None:
        """Comes before its limit is set, since the speed that is seen meanwhile counts for that."""
        started_ns = self.clock.now_ns()
        try:
            self._prepare_start()
        except RigError as error:
            log_command(self.name, argv, f"failed after {(self.clock.now_ns() - started_ns) / 1e9:.3f} s", str(error))
            raise

    def _prepare_start(self) -> _SingleOpenConnection:
        """Waits until a process may be started."""
        self.patience.wait_for_turn(self.name)
        return self._ensure_connection()

    def wait_for_answer(self, what: str, work: Callable[[], Result], limit_s: float, *, starts_process: bool) -> Result:
        """For `work` that waits on the open connection, by the rule of `Patience.attempt`. limit_s: is stretched.

        The connection is closed if the attempt is given up, which ends the work.
        """
        connection = self._connection
        if connection is None:  # another thread has closed it, so the work fails at once
            return work()

        def is_answering() -> bool:
            return connection.is_answering(self.patience.stretch(SIGN_OF_LIFE_TIMEOUT_S))

        try:
            with self._stretch_limits(connection):
                return self.patience.attempt(
                    what, work, limit_s - SIGN_OF_LIFE_TIMEOUT_S, is_answering, starts_process=starts_process
                )
        except OverdueError:
            self._discard_connection(connection)
            raise

    def _stretch_limits(self, connection: _SingleOpenConnection) -> contextlib.AbstractContextManager[None]:
        """Gives a slow sshd more time. A machine that has gone is then noticed by the kernel, and no later."""
        connection.transport.channel_timeout = self.patience.stretch(CHANNEL_TIMEOUT_S)
        needs_watch = self.patience.slowness > 1 and not self.spec.gone_after_s
        return connection.watch_peer() if needs_watch else contextlib.nullcontext()

    def _execute_shell_line(self, line: str, host_timeout_s: float) -> Any:
        with self._session_places:
            with contextlib.suppress(
                _CommandNotStartedError
            ):  # the connection is dead, or another thread closed it: try a new one
                return self._execute_shell_line_once(line, host_timeout_s)
            try:
                return self._execute_shell_line_once(line, host_timeout_s)
            except _CommandNotStartedError as error:
                message = f"{self._address} no longer answers ({error}); {CONNECTION_ADVICE}"
                raise GatewayUnreachableError(f"gateway {self.name}: {message}") from error

    def _execute_shell_line_once(self, line: str, host_timeout_s: float) -> Any:
        connection = self._prepare_start()
        self.guard()
        work = partial(self._run_when_session_is_free, connection, line, host_timeout_s)
        try:
            outcome = self.wait_for_answer("a command", work, host_timeout_s, starts_process=True)
        except (_CommandNotStartedError, CommandTimedOut, ThreadException):
            self._discard_connection(connection)
            raise
        except (paramiko.SSHException, EOFError, OSError) as error:
            self._discard_connection(connection)
            raise RigError(
                f"gateway {self.name}: lost {self._address}: {error}; {CONNECTION_ADVICE}", definite=False
            ) from error
        if outcome.exited < 0:  # paramiko's exit code if the connection ended before the command did
            self._discard_connection(connection)
            raise RigError(
                f"gateway {self.name}: lost {self._address} in the middle of a command; {CONNECTION_ADVICE}",
                definite=False,
            )
        if MARKER not in outcome.stdout:
            output = " ".join((outcome.stdout + outcome.stderr).split())[-MAX_GREETING_BYTES:] or "no output"
            raise RigError(
                f"gateway {self.name}: the login shell of {self.login.user} did not run our command ({output}); "
                "check that shell's start-up files, and any `ForceCommand` of sshd or `command=` of the key"
            )
        outcome.stdout, outcome.stderr = drop_greeting(outcome.stdout), drop_greeting(outcome.stderr)
        return outcome

    def _run_when_session_is_free(self, connection: _SingleOpenConnection, line: str, host_timeout_s: float) -> Any:
        """Runs a command, retrying at sshd's session limit: a finished session counts until its process is reaped."""
        timeout_s = self.patience.stretch(CHANNEL_TIMEOUT_S)
        deadline = time.monotonic() + timeout_s
        while True:
            try:
                return connection.run(line, timeout=host_timeout_s, **RUN_OPTIONS)
            except _SessionLimitError as error:
                if time.monotonic() > deadline:
                    raise RigError(
                        f"gateway {self.name}: {self._address} did not open a session ({error}) "
                        f"within {timeout_s:.0f} s; check MaxSessions in its sshd_config"
                    ) from error
                time.sleep(SESSION_RETRY_S)

    def _find_live_connection(self) -> _SingleOpenConnection | None:
        connection = self._connection
        if connection is not None and not connection.is_connected:
            self._discard_connection(connection)
            return None
        return connection

    def _ensure_connection(self) -> _SingleOpenConnection:
        if (connection := self._find_live_connection()) is not None:
            return connection
        with self._login_place:
            # A login that was given up goes on, and its connection serves whoever comes next.
            self.patience.wait_for_turn(self.name)
            return self._find_live_connection() or self._attempt_login()

    def _attempt_login(self) -> _SingleOpenConnection:
        limit_s, close_count = self.patience.stretch(self._connect_timeout_s), self._close_count

        def log_in() -> _SingleOpenConnection:
            connection = self._connect_with_backoff()
            with self._connection_lock:
                if close_count == self._close_count and self._connection is None:
                    self._connection = connection
                    return connection
            connection.close()
            raise GatewayUnreachableError(f"gateway {self.name}: its connection was closed during the login")

        def is_at_work() -> bool:
            """The steps before and after the handshake have limits of their own."""
            if (login := self._unfinished_login) is None:
                return True
            return login[0].has_exchanged_keys or self.clock.now_ns() - login[1] < (limit_s - 1) * 1e9

        try:
            return self.patience.attempt("a login", log_in, limit_s, is_at_work)
        except OverdueError as error:
            raise GatewayUnreachableError(self._explain_login_error(error)) from error

    def _explain_login_error(
        self, error: Exception, keys: LoginKeys | None = None, host_policy: KnownHostPolicy | None = None
    ) -> str:
        proxy_output = self._proxy.quote_last_lines() if self._proxy is not None else ""
        return explain_login_error(self.spec, self.login, error, keys, host_policy, proxy_output)

    @property
    def _connect_timeout_s(self) -> float:
        configured_timeout = self.login.option("connecttimeout")
        return max(CONNECT_TIMEOUT_S, int(configured_timeout) if configured_timeout.isdigit() else 0)

    def _connect_with_backoff(self) -> _SingleOpenConnection:
        """Logs in. For a while after a refusal, it raises the same error without contacting the gateway.

        A booting computer refuses all logins for a few seconds, and sshd 9.8 and later blocks clients that fail often.
        """
        if time.monotonic() < self._retry_at_s:
            raise LoginRefusedError(self._refusal_reason)
        try:
            connection = self._open_connection()
        except LoginRefusedError as error:
            self._refusal_reason = str(error)
            self._retry_at_s = time.monotonic() + self._backoff_s
            self._backoff_s = min(2 * self._backoff_s, MAX_BACKOFF_S)
            raise
        self._backoff_s = MIN_BACKOFF_S
        return connection

    def _open_connection(self) -> _SingleOpenConnection:
        spec, login = self.spec, self.login
        if spec.known_hosts and not Path(spec.known_hosts).is_file():
            raise RigError(f"gateway {self.name}: its known hosts file does not exist: {spec.known_hosts}")
        if login.proxy_command and login.option("proxyusefdpass"):
            raise RigError(
                f"gateway {self.name}: Brownout lacks ProxyUseFdpass; give {spec.host} a ProxyCommand that passes the "
                "data on, such as `nc %h %p`, and `ProxyUseFdpass no`"
            )
        known_hosts = [path for path in login.known_hosts if os.access(path, os.R_OK) and Path(path).is_file()]
        host_policy = KnownHostPolicy(known_hosts, login.host_key_names, login.revoked_host_keys)
        with contextlib.closing(LoginKeys(spec, login)) as keys:
            connection = self._log_in(keys, host_policy)
        transport = connection.transport
        if not login.is_indirect:
            transport.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if spec.gone_after_s and login.is_indirect:
            threading.Thread(target=_close_when_silent, args=(transport, spec.gone_after_s), daemon=True).start()
        elif spec.gone_after_s:
            _set_dead_peer_timeout(transport.sock, spec.gone_after_s)
        transport.set_keepalive(KEEP_ALIVE_S)
        transport.channel_timeout = CHANNEL_TIMEOUT_S
        return connection

    def _log_in(self, keys: LoginKeys, host_policy: KnownHostPolicy) -> _SingleOpenConnection:
        login = self.login
        timeout_s = self._connect_timeout_s
        handshake_timeout_s = max(timeout_s, MAX_HANDSHAKE_TIMEOUT_S)

        def create_transport(*arguments: Any, **options: Any) -> paramiko.Transport:
            transport = host_policy.create_transport(*arguments, **options)
            transport.handshake_timeout = handshake_timeout_s
            return transport

        connection = _SingleOpenConnection(
            login.host,
            user=login.user,
            port=login.port,
            connect_timeout=handshake_timeout_s,
            config=fabric.Config(
                overrides={"load_ssh_configs": False, "runners": {"remote": _FastRemoteRunner}}, lazy=True
            ),
            connect_kwargs={
                "auth_strategy": keys,
                "transport_factory": create_transport,
                "banner_timeout": handshake_timeout_s,
                "auth_timeout": self.patience.stretch(LOGIN_TIMEOUT_S),
                "channel_timeout": CHANNEL_TIMEOUT_S,
            },
        )
        connection.client.set_missing_host_key_policy(host_policy)
        if self._jump_host is not None:
            connection.connect_kwargs["sock"] = self._jump_host.open_tcp_channel(login.host, login.port)
        try:
            if login.proxy_command:
                connection.connect_kwargs["sock"] = self._proxy = ProxySocket(login.proxy_command)
            elif not login.is_indirect:
                connection.connect_kwargs["sock"] = _open_socket(login, timeout_s)
            self._shake_hands(connection)
        except Exception as error:
            # Fabric closes only connections that logged in. With ten failed ones left open, sshd refuses new ones.
            connection.client.close()
            if isinstance(error, TooManyKeysError) and keys.skip_to_files():
                return self._log_in(keys, host_policy)
            error_class = LoginRefusedError if isinstance(error, paramiko.AuthenticationException) else RigError
            is_refusal = isinstance(error, _REFUSAL_ERRORS) and not is_login_timeout(error)
            absence_class = UnknownNameError if isinstance(error, socket.gaierror) else GatewayUnreachableError
            message = self._explain_login_error(error, keys, host_policy)
            raise (error_class if is_refusal else absence_class)(message) from error
        return connection

    def _shake_hands(self, connection: _SingleOpenConnection) -> None:
        self._unfinished_login = connection, self.clock.now_ns()
        try:
            with connection.watch_peer():
                connection.open()
        finally:
            self._unfinished_login = None

    def open_stream(self, argv: Sequence[str]) -> SshStream:
        """Starts a long-running interactive command, in a separate session on the same connection."""
        line = f"exec {interactive_shell_line(argv)}"
        connection = self._prepare_start()
        self.guard()
        log_command(self.name, argv, "starts a stream")
        try:
            with self._stretch_limits(connection):
                channel = connection.transport.open_session()
                _start_command(channel, line)
        except (paramiko.SSHException, EOFError, OSError) as error:
            if not isinstance(error, paramiko.ChannelException):
                self._discard_connection(connection)
            message = f"gateway {self.name}: {argv[0]}: no session ({error}); is its link up?"
            raise GatewayUnreachableError(message) from error
        return SshStream(channel)

    def open_tcp_channel(self, host: str, port: int) -> Any:
        """Connects from this gateway to a TCP port. The result can be used like a socket."""
        connection = self._ensure_connection()
        try:
            with connection.opening, self._stretch_limits(connection):
                return connection.transport.open_channel("direct-tcpip", (host, port), ("127.0.0.1", 0))
        except (paramiko.SSHException, EOFError, OSError) as error:
            if not isinstance(error, paramiko.ChannelException):
                self._discard_connection(connection)
            raise GatewayUnreachableError(
                f"gateway {self.name}: {self._address} does not connect to {host}:{port} ({error}); is that machine"
                " on, and does sshd allow forwarding (AllowTcpForwarding)?"
            ) from error

    def _discard_connection(self, connection: _SingleOpenConnection) -> None:
        """Closes a broken connection, unless another thread has replaced it already."""
        with self._connection_lock:
            if connection is not self._connection:
                return
            self._connection = None
        connection.close()

    def close(self) -> None:
        with self._connection_lock:
            self._close_count += 1
        if (login := self._unfinished_login) is not None:
            login[0].client.close()
        if (connection := self._connection) is not None:
            self._discard_connection(connection)
        if self._jump_host is not None:
            self._jump_host.close()


def _open_socket(login: SshLogin, timeout_s: float) -> socket.socket:
    """Connects to the first of a host's addresses that answers, as AddressFamily and BindAddress allow."""
    family = ADDRESS_FAMILIES.get(login.option("addressfamily"), socket.AF_UNSPEC)
    source = (login.option("bindaddress"), 0) if login.option("bindaddress") else None
    addresses: list[Any] = [info[4] for info in socket.getaddrinfo(login.host, login.port, family, socket.SOCK_STREAM)]
    # The numeric form keeps the interface of a link-local address, as in fe80::1%eth0.
    *others, last = (socket.getnameinfo(address, socket.NI_NUMERICHOST)[0] for address in addresses)
    for host in others:
        with contextlib.suppress(OSError):
            return socket.create_connection((host, login.port), timeout_s, source)
    return socket.create_connection((last, login.port), timeout_s, source)


def _open_jump_host(name: str, login: SshLogin, depth: int) -> SshGateway | None:
    """The last of a login's jump hosts. As with ssh, only the first one's own jump hosts count."""
    if not login.jump_hosts:
        return None
    *earlier_hosts, last_host = login.jump_hosts
    spec = parse_destination(f"{name} (jump host {last_host})" if not depth else name, last_host)
    if spec is None or depth == MAX_JUMP_HOSTS:
        raise RigError(f"gateway {name}: `ProxyJump {last_host}` in ~/.ssh/config is no host, or leads in a circle")
    return SshGateway(spec, earlier_hosts or None, depth + 1)


def open_gateway(spec: GatewaySpec, guard: Callable[[], None] = lambda: None) -> Gateway:
    """guard: called before each command; raises RigError to forbid it."""
    gateway = LocalGateway(spec.name) if spec.transport == "local" else SshGateway(spec)
    gateway.guard = guard
    return gateway
