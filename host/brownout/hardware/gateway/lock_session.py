"""Talks to on_gateway/lock_agent.py, which needs no installation. Must not decide who may use a bench."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from ...errors import RigError
from .connection import PATH_ASSIGNMENT, GatewayUnreachableError, SshGateway, SshStream
from .patience import OverdueError, Places
from .setup import ON_GATEWAY_FOLDER

ANSWER_TIMEOUT_S = 10.0


def _ask_keeper(stream: SshStream, request: dict[str, Any]) -> dict[str, Any]:
    """Raises OSError or ValueError if the session ends first."""
    stream.send(json.dumps(request).encode() + b"\n")
    line = b""
    while not line.endswith(b"}\n") and (data := stream.receive()):
        line += data
    answer: dict[str, Any] = json.loads(line)
    return answer


class LockSession:
    """path: the agent's file on the gateway. A session that broke is replaced at the next request."""

    def __init__(self, gateway: SshGateway, path: str) -> None:
        self._gateway, self._path = gateway, path
        self._stream: SshStream | None = None
        self._place = Places(gateway.clock)

    def request(self, verb: str, **fields: Any) -> dict[str, Any]:
        """A keeper that is slow to answer is waited for, since a new one would only add to the gateway's load."""
        with self._place:
            is_new = self._stream is None
            if self._stream is None:
                program = (ON_GATEWAY_FOLDER / "lock_agent.py").read_text(encoding="utf-8")
                script = f'{PATH_ASSIGNMENT} exec python3 -IS -c "$@"'
                self._stream = self._gateway.open_stream(["sh", "-c", script, "sh", program, self._path])
            work = partial(_ask_keeper, self._stream, {"do": verb, **fields})
            limit_s = self._gateway.patience.stretch(ANSWER_TIMEOUT_S)
            try:
                answer = self._gateway.wait_for_answer("the lock's keeper", work, limit_s, starts_process=is_new)
            except (OSError, ValueError, OverdueError) as error:
                problem = "no answer" if isinstance(error, OverdueError) else "the session ended"
            else:
                return answer
            error_output = self._stream.read_stderr().strip().rpartition("\n")[2]
            self.close()
            self._gateway.close()  # its connection may be dead, as after a change of this computer's address
            error_class = RigError if error_output else GatewayUnreachableError
            raise error_class(f"gateway {self._gateway.name}: the lock {self._path}: {error_output or problem}")

    def release(self) -> None:
        """Ends the session in order. If the gateway does not answer, it ends the session by itself."""
        if self._stream is not None:
            with suppress(RigError):
                self.request("release")
        self.close()

    def close(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()


@contextmanager
def repeat_in_background(action: Callable[[], object], interval_s: float) -> Iterator[None]:
    """Calls `action` at intervals. A gateway that is away for a while does not end that."""
    has_ended = threading.Event()

    def repeat() -> None:
        while not has_ended.wait(interval_s):
            with suppress(RigError):
                action()

    thread = threading.Thread(target=repeat, name="signs of life", daemon=True)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


@contextmanager
def undo_if_host_dies(
    gateway: SshGateway, path: str, commands: Sequence[Sequence[str]], after_s: float
) -> Iterator[None]:
    """Makes the gateway run these commands if it hears nothing from this process for `after_s`."""
    session = LockSession(gateway, path)

    def renew() -> None:
        session.request("guard", undo=commands, after_s=after_s)

    try:
        renew()
        with repeat_in_background(renew, after_s / 4):
            yield
    finally:
        session.release()
