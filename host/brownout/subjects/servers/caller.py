"""Calls the functions of the user's client, in a process of its own, with one thread for each call.

    caller.py CLIENT_FILE TIMEOUT_S
    reads    [board, address, client, request, operation, key, value, expected]
    writes   [client, request, status, value, null, board]    status: ok, mismatch, busy, or error (value: its text)

A client that hangs or crashes thus cannot take the run with it, and on virtual boards the process can join their
network. It ends with its standard input, and so do the commands that the client has started. Must not import Brownout.
"""

from __future__ import annotations

import json
import os
import queue
import runpy
import signal
import socket
import sys
import threading
from datetime import datetime
from pathlib import Path
from typing import Any

MAX_CALLS = 512  # in progress at once; further requests are refused without a call
MAX_LOGGED_ERRORS = 100_000
MAX_ERROR_LENGTH = 300
ERROR = "error"


def call_client(functions: dict[str, Any], address: str, operation: str, *arguments: Any) -> tuple[str, str | None]:
    """Returns (status, value). Raises whatever the client raises, and TypeError for a result of the wrong type."""
    key, value, expected = arguments
    if operation == "put":
        functions["put"](address, key, value)
        return "ok", None
    if operation == "cas":
        has_matched = functions["cas"](address, key, expected, value)
        if has_matched not in (True, False):
            raise TypeError(f"`cas` must return True or False, not {has_matched!r}")
        return "ok" if has_matched else "mismatch", None
    result = functions["get"](address, key)
    if not isinstance(result, str | bytes | None):
        raise TypeError(f"`get` must return a string or None, not {result!r}")
    return "ok", result.decode() if isinstance(result, bytes) else result


def read_requests(descriptor: int, requests: queue.SimpleQueue[str]) -> None:
    """Ends the process when the host has gone, also while the client hangs in its import."""
    with os.fdopen(descriptor, encoding="utf-8") as lines:
        for line in lines:
            requests.put(line)
    os.killpg(os.getpid(), signal.SIGKILL)  # the host has made this process the leader of a group


class Caller:
    def __init__(self, client_file: str) -> None:
        # A command that the client starts inherits the standard input, and must not read the requests from it.
        self._requests: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=read_requests, args=(os.dup(0), self._requests), daemon=True).start()
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        # What the client prints goes to the log, and not between the replies.
        self._replies = os.fdopen(os.dup(1), "w", encoding="utf-8")
        os.dup2(2, 1)
        sys.path[0] = str(Path(client_file).parent)
        self._functions = runpy.run_path(client_file, run_name=Path(client_file).stem)
        self._lock = threading.Lock()
        self._error_count = 0

    def run(self) -> None:
        while True:
            board, address, client, request, *call = json.loads(self._requests.get())
            if threading.active_count() > MAX_CALLS:
                self._reply(client, request, "busy", None, board)
            else:
                threading.Thread(target=self._serve, args=(board, address, client, request, call), daemon=True).start()

    def _serve(self, board: str, address: str, client: int, request: int, call: list[Any]) -> None:
        try:
            status, value = call_client(self._functions, address, *call)
        except Exception as error:
            status, value = ERROR, " ".join(f"{type(error).__name__}: {error}".split())[:MAX_ERROR_LENGTH]
            self._error_count += 1
            if self._error_count <= MAX_LOGGED_ERRORS:
                now = datetime.now().astimezone().isoformat(timespec="milliseconds")
                os.write(2, f"{now} client {client}: {call[0]} of {call[1]} at {board}: {value}\n".encode())
        self._reply(client, request, status, value, board)

    def _reply(self, client: int, request: int, status: str, value: str | None, board: str) -> None:
        with self._lock:
            print(json.dumps([client, request, status, value, None, board]), file=self._replies, flush=True)


if __name__ == "__main__":
    socket.setdefaulttimeout(float(sys.argv[2]))  # for a client that sets none
    Caller(sys.argv[1]).run()
