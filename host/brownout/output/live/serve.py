"""Runs the web server, either standalone (`brownout serve`) or alongside one run (`brownout run --live`).

Alongside a run it is a separate process, so that neither a slow browser nor the server's own work can delay the run. It
outlives the run while it has viewers, so that the page can be reloaded and link to the report. Must not read a run.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

import uvicorn

from ...errors import RigError, UsageError
from . import guard
from .app import WebApp
from .control import RigControl
from .run_registry import RunRegistry

LOOPBACK = "127.0.0.1"
NICE_INCREMENT = 5  # give the run priority if there are few cores
FINAL_READ_TIMEOUT_S = 3.0  # time to read the end of the run, for the viewers
FIRST_VIEWER_TIMEOUT_S = 15.0  # how long after starting the server waits for a first viewer, if the run was shorter
RELOAD_GRACE_S = 30.0  # how long a closed page can still be reopened
MAX_LINGER_S = 3600.0  # the longest that the server outlives the run, even if a page stays open
CHILD_START_TIMEOUT_S = 60.0


def open_listening_socket(bind_address: str, port: int) -> socket.socket:
    """Returns a listening socket. Raises UsageError if the address is not available."""
    family = socket.AF_INET6 if ":" in bind_address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        sock.bind((bind_address, port))
        sock.listen(64)
    except (OSError, OverflowError) as error:
        sock.close()
        raise UsageError(f"cannot serve at {bind_address} port {port} ({error}); use another port or --bind") from None
    return sock


def server_url(sock: socket.socket) -> str:
    host, port = sock.getsockname()[:2]
    if host in ("0.0.0.0", "::"):
        host = socket.gethostname()
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


class LiveServer(uvicorn.Server):
    """Notifies the pages that it is stopping before it waits for them to disconnect."""

    def __init__(self, web_app: WebApp) -> None:
        # No access log: it would have a line for every request, and viewers' addresses are private.
        config = uvicorn.Config(
            web_app.build_asgi_app(), log_level="warning", access_log=False, timeout_graceful_shutdown=3, lifespan="on"
        )
        super().__init__(config)
        self.web_app = web_app

    def handle_exit(self, sig: int, frame: FrameType | None) -> None:
        self.web_app.notify_closing()
        super().handle_exit(sig, frame)


def serve_runs_folder(
    runs_folder: Path,
    sock: socket.socket,
    rig_name: str | None,
    print_line: Callable[[str], None],
    *,
    is_terminal: bool,
) -> None:
    """Serves until interrupted.

    rig_name: also offer that rig's switches to anyone who has the token.
    is_terminal: whether a person reads the output. If not, it may end up in a log, so the token is not printed.
    """
    control = RigControl(rig_name) if rig_name is not None else None
    base_url = server_url(sock)
    print_line(f"runs      {base_url}/")
    print_line(f"live      {base_url}/live")
    url_file: Path | None = None
    if control is not None:
        url = f"{base_url}/control#token={control.token}"
        if not is_terminal:
            url_file = guard.write_private_url_file(url, f"switches-{sock.getsockname()[1]}.url")
        print_line(f"switches  {url if url_file is None else f'address in {url_file}, which only you can read'}")

    async def main() -> None:
        await LiveServer(WebApp(RunRegistry(runs_folder), control)).serve(sockets=[sock])

    try:
        asyncio.run(main())
    finally:
        if url_file is not None:
            url_file.unlink(missing_ok=True)


# Alongside a run.


class LiveServerProcess:
    """The live page of the runs of this process; use as a context manager around them."""

    def __init__(self, runs_folder: Path, bind_address: str, port: int) -> None:
        self.runs_folder, self.bind_address, self.port = runs_folder, bind_address, port
        self.url = ""

    def __enter__(self) -> LiveServerProcess:
        command = [
            sys.executable,
            "-m",
            "brownout.output.live.serve",
            str(self.runs_folder),
            self.bind_address,
            str(self.port),
        ]
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8", errors="replace"
        )
        startup_reply = self._read_startup_reply()
        if "url" not in startup_reply:
            timed_out = self._process.poll() is None
            problem = (
                f"did not start within {CHILD_START_TIMEOUT_S:.0f} s" if timed_out else "ended before it had started"
            )
            self._stop_process()
            if "usage" in startup_reply:
                raise UsageError(startup_reply["usage"])
            raise RigError(f"the live page {problem}; run again without --live")
        self.url = startup_reply["url"]
        return self

    def _read_startup_reply(self) -> dict[str, Any]:
        """The server's first line; empty if it never starts."""
        assert self._process.stdout is not None
        readable, _, _ = select.select([self._process.stdout], [], [], CHILD_START_TIMEOUT_S)
        line = self._process.stdout.readline() if readable else ""
        return json.loads(line) if line.strip() else {}

    def __exit__(self, *_exception: object) -> None:
        """Detaches from the server, which keeps running while it has viewers."""
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.close()
        self._process.stdout.close()
        self._process.returncode = self._process.poll() or 0  # or Popen warns that the process is still running

    def _stop_process(self) -> None:
        try:
            self._process.communicate(timeout=FINAL_READ_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.communicate()


def main(arguments: list[str]) -> int:
    """The server process for `run --live`. Follows its parent's runs until the parent closes our standard input."""
    runs_folder, bind_address, port = Path(arguments[0]), arguments[1], int(arguments[2])
    os.nice(NICE_INCREMENT)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the run's process handles Ctrl-C; we show the outcome
    try:
        sock = open_listening_socket(bind_address, port)
    except UsageError as error:
        print(json.dumps({"usage": str(error)}), flush=True)
        return 2
    registry = RunRegistry(runs_folder, only_pid=os.getppid())
    print(json.dumps({"url": f"{server_url(sock)}/live"}), flush=True)
    asyncio.run(_serve_alongside_run(registry, sock))
    return 0


async def _serve_alongside_run(registry: RunRegistry, sock: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    server = LiveServer(WebApp(registry, single_run=True))
    parent_detached = asyncio.Event()

    def wait_for_stdin_eof() -> None:
        sys.stdin.buffer.read()
        loop.call_soon_threadsafe(parent_detached.set)

    threading.Thread(target=wait_for_stdin_eof, name="end", daemon=True).start()
    # no signal handlers: this process ends with the run
    server_task = asyncio.create_task(server._serve(sockets=[sock]))
    await parent_detached.wait()
    _detach_standard_outputs()
    deadline_s = loop.time() + FINAL_READ_TIMEOUT_S
    while (follower := registry.newest_follower()) is not None and not follower.has_ended and loop.time() < deadline_s:
        await asyncio.sleep(0.05)
    if follower is not None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(
                server.web_app.snapshot_sent.wait(), max(0.0, started_s + FIRST_VIEWER_TIMEOUT_S - loop.time())
            )
        await _wait_for_viewers_to_leave(server.web_app)
    server.web_app.notify_closing()
    server.should_exit = True
    await server_task


def _detach_standard_outputs() -> None:
    """Closes the stdout and stderr inherited from the run, since their reader waits until all writers are gone."""
    null_descriptor = os.open(os.devnull, os.O_WRONLY)
    for descriptor in (1, 2):
        os.dup2(null_descriptor, descriptor)
    os.close(null_descriptor)


async def _wait_for_viewers_to_leave(web_app: WebApp) -> None:
    deadline_s = time.monotonic() + MAX_LINGER_S
    while web_app.snapshot_sent.is_set() and time.monotonic() < deadline_s:
        if not web_app.viewers and time.monotonic() - web_app.last_activity_s > RELOAD_GRACE_S:
            return
        await asyncio.sleep(0.2)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
