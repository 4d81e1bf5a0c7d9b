"""What `Lab.send` and `Lab.load` return. The docstrings are written for users."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from types import TracebackType
from typing import Any, Self

from ..errors import UsageError
from ..history.types import Outcome
from .clients import DrivenClients
from .driver import Driver, format_keys

__tracebackhide__ = True  # pytest then shows the line of the test that has failed, and not this file


@dataclass(frozen=True)
class Reply:
    """How a request has ended.

    ok: whether the board has carried it out.
    status: the board's answer, such as "ok", "mismatch" or "refused". After "timeout", it may still take effect.
    value: what the board has returned, if anything.
    """

    ok: bool
    status: str
    value: str | None


class Call:
    """A request that has been sent. It goes on whenever the lab waits, be it for this answer or for something else."""

    def __init__(self, driver: Driver, board: str, operation: str, keys: Mapping[str, Any]) -> None:
        session = _require_clients(driver, board)
        try:
            entry = session.read_request(board, operation, keys)
        except UsageError as error:
            raise error.with_traceback(None) from None
        self._driver, self._script = driver, session.injector
        self._index = len(self._script.operations)
        self._action = f"ask {board}: {operation} {format_keys(keys)}"
        driver.take_step(partial(self._script.send, entry), self._action, self._describe_outcome)

    def __repr__(self) -> str:
        return f"<{self._action} -> {self._describe_outcome()}>"

    def __bool__(self) -> bool:
        """Raises UsageError, since `assert lab.send(...)` could never fail."""
        raise UsageError("a call is neither true nor false; ask for call.wait().ok, or for call.done")

    @property
    def done(self) -> bool:
        """Whether the answer has come, or the request has timed out."""
        return self._find_reply() is not None

    def wait(self) -> Reply:
        """Waits for the answer, at most until the campaign's `operation_timeout_s` after the request was sent."""
        while (reply := self._find_reply()) is None:
            self._driver.do(partial(self._script.wait_for_answer, self._index))
        return reply

    def _find_reply(self) -> Reply | None:
        ended = self._script.find_ended(self._index)
        return None if ended is None else Reply(ended.outcome is Outcome.OK, str(ended.status), ended.result)

    def _describe_outcome(self) -> str:
        if (reply := self._find_reply()) is None:
            return "no answer yet"
        text = reply.status if reply.value is None else f"{reply.status} {reply.value!r}"
        ended = self._script.find_ended(self._index)
        return f"{text}, sent {len(ended.tried)} times" if ended and len(ended.tried) > 1 else text


class Load:
    """The campaign's random load, which is on. It ends with `stop`, with its `with` block, or with the run."""

    def __init__(self, driver: Driver) -> None:
        session = _require_clients(driver, driver.session.testbed.names[0])
        session.require_load()
        self._driver, self._script = driver, session.injector
        self._index = len(self._script.loads)
        driver.take_step(self._script.begin_load, "begin the load")

    def stop(self) -> None:
        """Turns the load off, and waits until its last requests have an answer or have timed out."""
        if self._driver.handover.is_running and self._index in self._script.open_loads:
            self._driver.take_step(partial(self._script.end_loads, [self._index]), "end the load")

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _traceback: TracebackType | None
    ) -> None:
        self._driver.leave_block(error, self.stop)


def _require_clients(driver: Driver, board: str) -> DrivenClients:
    driver.require_own_thread()
    if not isinstance(driver.session, DrivenClients):
        raise UsageError(
            "the campaign does not say how to ask these boards; add [under_test.requests] to it, or use lab.publish,"
            f' lab["{board}"].type and lab["{board}"].expect'
        )
    return driver.session
