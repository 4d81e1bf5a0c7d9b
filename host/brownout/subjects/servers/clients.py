"""The host's end of the process that calls the user's client (caller.py). Must not judge."""

from __future__ import annotations

import itertools
import json
import math
import os
import queue
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from statistics import multimode
from typing import IO

from ...errors import CannotStartError
from ...execution.load.wire import ClientReply, RequestFields
from ...hardware.transport.mqtt import MessageHandler
from ...protocols.programs.exit_reason import STDERR_TAIL_BYTES, stderr_excerpt
from .caller import ASKS_OTHERS, ERROR, FIND_LEADER
from .campaign import ServerTable

CALLER_FILE = Path(__file__).with_name("caller.py")
LOG_FILE = "clients.log"
CLOSE_TIMEOUT_S = 5.0
POLL_INTERVAL_S = 0.1
LEADER_TIMEOUT_S = 5.0  # a fault may come during an election
FIRST_LEADER_CALL_TIMEOUT_S = 0.5  # short, so that a board that is silent hardly delays the fault
TRIAL_CLIENT = 0  # makes the calls that are not recorded


def _has_room(pipe: IO[bytes]) -> bool:
    poll = select.poll()
    poll.register(pipe, select.POLLOUT)
    return bool(poll.poll(0))


class ClientProcess:
    """Is also the workload's connection: a request for the topic .../BOARD becomes a call with that board's address."""

    def __init__(
        self, prefix: Sequence[str], server: ServerTable, timeout_s: float, addresses: Mapping[str, str], folder: Path
    ) -> None:
        client_file, settings = server.client_path, json.dumps({"addresses": addresses, **server.optional_names})
        self.asks_others = False  # the client has connected to another address than it was given
        self._client_file, self._log_path = client_file, folder / LOG_FILE
        self._handler: MessageHandler = lambda _topic, _payload: None
        self._trial_numbers = itertools.count(1)
        self._trial_replies: dict[int, queue.SimpleQueue[ClientReply]] = {}  # by request, while it is awaited
        self._lock = threading.Lock()
        environment = {**os.environ, "no_proxy": "*", "NO_PROXY": "*"}  # a web proxy cannot reach the boards
        with self._log_path.open("ab") as log:
            self._process = subprocess.Popen(
                [*prefix, sys.executable, "-B", "-u", str(CALLER_FILE), str(client_file), str(timeout_s), settings],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=client_file.parent,
                env=environment,
                start_new_session=True,
            )
        self._reader = threading.Thread(target=self._read_replies, name="replies", daemon=True)
        self._reader.start()

    def _read_replies(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            reply = ClientReply(*json.loads(line))
            if reply.status == ASKS_OTHERS:
                self.asks_others = True
            elif reply.client != TRIAL_CLIENT:
                self._handler(f"re/{reply.client}", line)
            elif (replies := self._trial_replies.get(reply.request)) is not None:
                replies.put(reply)

    def connect(self, _subscriptions: object, handler: MessageHandler) -> ClientProcess:
        self._handler = handler
        return self

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool:
        assert self._process.stdin is not None
        board = topic.rpartition("/")[2]
        line = json.dumps([board, *json.loads(payload)]).encode() + b"\n"
        with self._lock, suppress(OSError, ValueError):  # it has ended, which `check` reports
            if not _has_room(self._process.stdin):  # a client that never releases the interpreter has let it fill up
                return False
            self._process.stdin.write(line)
            self._process.stdin.flush()
            return True
        return False

    def try_call(self, board: str, request_fields: RequestFields, timeout_s: float) -> ClientReply:
        """Makes one call that is not recorded, and waits for its result."""
        number = next(self._trial_numbers)
        replies = self._trial_replies[number] = queue.SimpleQueue()
        try:
            self.publish(board, json.dumps([TRIAL_CLIENT, number, *request_fields]).encode())
            for _ in range(math.ceil(timeout_s / POLL_INTERVAL_S)):
                self.check()
                with suppress(queue.Empty):
                    return replies.get(timeout=POLL_INTERVAL_S)
        finally:
            del self._trial_replies[number]
        return ClientReply(TRIAL_CLIENT, number, ERROR, f"it did not return within {timeout_s:g} s")

    def try_calls(self, requests: Mapping[str, RequestFields], timeout_s: float) -> dict[str, ClientReply]:
        """The same for several boards at once."""
        with ThreadPoolExecutor(max(1, len(requests))) as pool:
            calls = {board: pool.submit(self.try_call, board, requests[board], timeout_s) for board in requests}
        return {board: call.result() for board, call in calls.items()}

    def find_leader(self, boards: Sequence[str]) -> str | None:
        """The board that most of these name as their leader. None if no one board has the most votes in time."""
        deadline_s, timeout_s = time.monotonic() + LEADER_TIMEOUT_S, FIRST_LEADER_CALL_TIMEOUT_S
        while time.monotonic() < deadline_s:
            replies = self.try_calls(dict.fromkeys(boards, (FIND_LEADER, "the cluster", None, None)), timeout_s)
            leaders = multimode(reply.value for reply in replies.values() if reply.status == "ok" and reply.value)
            if len(leaders) == 1:
                return leaders[0]
            timeout_s = min(2 * timeout_s, LEADER_TIMEOUT_S / 2)
            time.sleep(POLL_INTERVAL_S)
        return None

    def check(self) -> None:
        """Raises CannotStartError if the process has ended, as it does if the client cannot be imported."""
        if self._process.poll() is not None:
            output = self._log_path.read_bytes()[-STDERR_TAIL_BYTES:].decode(errors="replace")
            # The frames before the client's own are Brownout's.
            own_output = output[max(0, output.rfind(f'  File "{self._client_file}"')) :]
            raise CannotStartError(f"the client {self._client_file.name} has ended:\n{stderr_excerpt(own_output)}")

    def close(self) -> None:
        assert self._process.stdin is not None and self._process.stdout is not None
        with self._lock, suppress(OSError):
            self._process.stdin.close()
        try:
            self._process.wait(CLOSE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._reader.join(CLOSE_TIMEOUT_S)
        if not self._reader.is_alive():
            self._process.stdout.close()
