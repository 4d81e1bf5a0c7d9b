"""Runs beside the server on each board. It starts, pauses and kills the server for the host, and passes on its output.

    agent.py serve FOLDER    talks through a socket in that folder: the service of a Raspberry Pi
    agent.py attach FOLDER   connects standard input and output to that socket: the host's SSH session

On a virtual board, virtual_boot.py runs the class `Agent` on standard input and output, until they end.
Both sides send one JSON object a line. The server starts only when the host says so, since link faults that began
before a boot have to be put back first. Must run on Python 3.9, with no other module.
"""

from __future__ import annotations

import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

SOCKET_NAME = "agent.sock"
HOST_GONE_AFTER_S = 30.0  # a service that hears nothing from its host for this long kills the server
POLL_INTERVAL_S = 0.1
SIGNAL_TIMEOUT_S = 5.0  # a process that waits for its disk takes no signal meanwhile
CHUNK_BYTES = 1 << 16
MAX_UNSENT_BYTES = 1 << 20  # beyond this, the server's output is dropped
PR_SET_CHILD_SUBREAPER = 36
RUNNING, PAUSED, DOWN = "running", "paused", "down"


def read_state_and_parent(stat_file: Path) -> tuple[str, int]:
    """Raises OSError or ValueError if that process or thread has ended meanwhile."""
    state, parent = stat_file.read_bytes().rpartition(b")")[2].split()[:2]
    return state.decode(), int(parent)


def read_state_of_remaining_thread(pid: int) -> str:
    """A process is shown as ended (Z) once its first thread has. Another one may still hold its ports and locks."""
    with suppress(OSError):
        for path in Path(f"/proc/{pid}/task").glob("*/stat"):
            with suppress(OSError, ValueError):
                if (state := read_state_and_parent(path)[0]) not in "ZX":
                    return state
    return "Z"


def read_descendants() -> dict[int, str]:
    """Process id -> its state as in ps(1), for the living processes below this one."""
    children: dict[int, dict[int, str]] = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError, ValueError):
            pid, (state, parent) = int(path.parent.name), read_state_and_parent(path)
            children.setdefault(parent, {})[pid] = read_state_of_remaining_thread(pid) if state == "Z" else state
    descendants: dict[int, str] = {}
    parents = [os.getpid()]
    while parents:
        found = children.get(parents.pop(), {})
        descendants.update(found)
        parents += found
    return {pid: state for pid, state in descendants.items() if state != "Z"}


def signal_descendants(number: signal.Signals, wanted_states: str) -> None:
    """Signals the server's processes until each is in one of these states. One may have forked in between."""
    deadline_s = time.monotonic() + SIGNAL_TIMEOUT_S
    while pids := [pid for pid, state in read_descendants().items() if state not in wanted_states]:
        for pid in pids:
            with suppress(OSError):
                os.kill(pid, number)
        if time.monotonic() > deadline_s:
            return
        time.sleep(0.002)


def read_processor_waits(pids: list[int]) -> dict[str, int]:
    """Thread -> how many nanoseconds it has waited for a processor."""
    waits_ns = {}
    for pid in pids:
        with suppress(OSError, ValueError, IndexError):
            for path in Path(f"/proc/{pid}/task").glob("*/schedstat"):
                waits_ns[path.parent.name] = int(path.read_bytes().split()[1])
    return waits_ns


class Agent:
    """listener: accepts the host's sessions; without it, the host is on standard input and output.

    prepare_server: runs in the server's new process, before its command.
    """

    def __init__(self, listener: socket.socket | None, prepare_server: Callable[[], None] | None = None) -> None:
        self._listener, self._prepare_server = listener, prepare_server
        self._from_host: int | None = None
        self._to_host: int | None = None
        self._received = self._unsent = b""
        self._heard_s = time.monotonic()
        self._server: subprocess.Popen[bytes] | None = None
        self._output, self._output_of_server = os.pipe()
        os.set_blocking(self._output, False)
        if listener is None:
            self._greet(0, 1)

    def run(self) -> None:
        while self._listener is not None or self._from_host is not None:
            sources = [source for source in (self._output, self._from_host, self._listener) if source is not None]
            targets = [self._to_host] if self._unsent and self._to_host is not None else []
            readable, writable, _ = select.select(sources, targets, [], POLL_INTERVAL_S)
            self._pass_on_output()
            try:
                if writable:
                    self._unsent = self._unsent[os.write(writable[0], self._unsent) :]
                if self._from_host in readable:
                    self._read_requests()
            except (ConnectionError, EOFError):
                self._hang_up()
            if self._listener is not None and self._listener in readable:
                self._hang_up()
                session = self._listener.accept()[0].detach()
                self._greet(session, session)
            self._collect_ended_processes()
            self._give_up_silent_host()

    # The host.

    def _give_up_silent_host(self) -> None:
        """Also ends the session. A host that was only suspended then attaches again, and starts the server anew."""
        is_silent = time.monotonic() - self._heard_s > HOST_GONE_AFTER_S
        if self._listener is not None and self._server is not None and is_silent:
            self._kill_server()
            self._hang_up()

    def _greet(self, from_host: int, to_host: int) -> None:
        self._from_host, self._to_host, self._received = from_host, to_host, b""
        os.set_blocking(to_host, False)
        greeting = json.dumps({"is_running": self._server is not None}).encode()
        self._unsent = b"\n" + greeting + b"\n" + self._unsent

    def _hang_up(self) -> None:
        if self._from_host is not None:
            os.close(self._from_host)
        self._from_host = self._to_host = None

    def _send(self, **fields: Any) -> None:
        self._unsent += json.dumps(fields).encode() + b"\n"

    def _read_requests(self) -> None:
        assert self._from_host is not None
        if not (data := os.read(self._from_host, CHUNK_BYTES)):
            raise EOFError
        self._heard_s = time.monotonic()
        *lines, self._received = (self._received + data).split(b"\n")
        for line in lines:
            self._carry_out(json.loads(line))

    def _carry_out(self, request: dict[str, Any]) -> None:
        """Each request, also `look`, is answered with the state of the server."""
        if request["do"] == "start":
            self._start_server(request)
        elif request["do"] == "kill":
            self._kill_server()
        elif request["do"] == "pause":
            signal_descendants(signal.SIGSTOP, "Tt")
        elif request["do"] == "resume":
            signal_descendants(signal.SIGCONT, "RSDI")
        states = read_descendants()
        state = DOWN if not states else PAUSED if set(states.values()) <= set("Tt") else RUNNING
        self._send(answers=request["number"], state=state, waits_ns=read_processor_waits(list(states)))

    # The server.

    def _start_server(self, request: dict[str, Any]) -> None:
        self._kill_server()
        self._server = subprocess.Popen(
            ["env", *request["argv"]],  # which says in the output if the command cannot be run
            cwd=request["folder"],
            env={**os.environ, **request["environment"]},
            stdin=subprocess.DEVNULL,
            stdout=self._output_of_server,
            stderr=self._output_of_server,
            start_new_session=True,
            preexec_fn=self._prepare_server,  # noqa: PLW1509 - it takes no lock that another thread could hold
        )
        self._send(started=request["cause"])

    def _kill_server(self) -> None:
        if self._server is not None:
            signal_descendants(signal.SIGKILL, "")
            self._server.poll()
            self._server = None

    def _pass_on_output(self) -> None:
        with suppress(BlockingIOError):
            data = os.read(self._output, CHUNK_BYTES)
            if len(self._unsent) < MAX_UNSENT_BYTES:
                self._send(output=data.decode("latin-1"))

    def _collect_ended_processes(self) -> None:
        """Orphans become this process's children. If the server itself has ended, the rest goes with it."""
        with suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if self._server is not None and ended[0] == self._server.pid:
                    self._kill_server()
                    self._pass_on_output()
                    self._send(exited=os.waitstatus_to_exitcode(ended[1]))


def attach() -> None:
    """Copies bytes between standard input and output and the service, until either side ends."""
    with socket.socket(socket.AF_UNIX) as service:
        service.connect(SOCKET_NAME)
        while True:
            for source in select.select([0, service.fileno()], [], [])[0]:
                if not (data := os.read(source, CHUNK_BYTES)):
                    return
                if source == 0:
                    service.sendall(data)
                else:
                    sys.stdout.buffer.write(data)
                    sys.stdout.buffer.flush()


def main(mode: str, folder: str = ".") -> None:
    os.chdir(folder)  # the full path of the socket might be too long for one
    if mode == "attach":
        attach()
        return
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    Path(SOCKET_NAME).unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(SOCKET_NAME)
    Path(SOCKET_NAME).chmod(0o600)
    listener.listen()
    Agent(listener).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
