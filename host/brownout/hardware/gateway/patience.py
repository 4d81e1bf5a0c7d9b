"""The one rule by which Brownout waits for a gateway: for its logins, its commands and the keepers of its locks.

    1. Limits follow the speed that was last seen.
    2. An attempt that passes its limit is waited for, as long as the gateway shows that it is at work.
    3. Until such an attempt has ended, no process is started on that gateway, even if its caller has given up.
    4. From then on the gateway is in trouble, until it runs a command quickly again. A run waits meanwhile.

Each attempt costs a weak gateway time whether or not anybody waits for it. With fixed limits, the further attempts keep
a gateway that has just booted too busy for any of them to succeed. Must not know what is attempted.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import TypeVar

from ...errors import RigError
from ...util.clock import Clock

QUICK_S = 0.1  # a gateway at full speed runs the simplest command within this time
LIMIT_SHARE = 0.25  # limits grow until an attempt like the last would use only this share of its own
MAX_SLOWNESS = 8.0
MAX_OVERTIME_S = 120.0  # how long a gateway that is at work is waited for, beyond the limit
OVERTIME_POLL_S = 1.0
TURN_TIMEOUT_S = 5.0  # how long a new attempt waits for one that was given up
# A gateway is out of trouble once a command takes no longer than this, or than that multiple of its quickest.
RECOVERED_S, RECOVERED_FACTOR = 1.0, 3.0
MAX_SLOW_CHECKS = 20  # after so many, the gateway has not been recovering, but has become slower for good
Result = TypeVar("Result")


class GatewayUnreachableError(RigError):
    """The gateway is not answering. If it was just powered on, it may answer later."""


class OverdueError(Exception):
    """An attempt was given up. It may still be going on."""


@dataclass(eq=False)
class _Attempt:
    what: str
    started_ns: int
    is_given_up: bool = False


class Places:
    """Lets so many tasks in at a time. Unlike a semaphore, it also waits on a simulated clock."""

    def __init__(self, clock: Clock, count: int = 1) -> None:
        self._changed, self._free_count = clock.condition(), count

    def __enter__(self) -> None:
        with self._changed:
            while not self._changed.wait_for(lambda: self._free_count > 0):
                continue
            self._free_count -= 1

    def __exit__(self, *_exception: object) -> None:
        with self._changed:
            self._free_count += 1
            self._changed.notify_all()


class Patience:
    """What this process knows of one machine's speed. All connections to that machine share it. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.slowness = 1.0  # the factor by which limits are stretched
        self.in_trouble_since_ns: int | None = None
        self._changed = clock.condition()
        self._overdue: list[_Attempt] = []
        self._quickest_s: float | None = None
        self._slow_check_count = 0
        self._last_well_ns = 0  # when it last ran a command quickly, with no attempt overdue

    def stretch(self, limit_s: float) -> float:
        """limit_s: the limit for a gateway at full speed."""
        return limit_s * self.slowness

    def wait_for_turn(self, gateway: str) -> None:
        """Call it before a process is started. Raises GatewayUnreachableError if that would add to an overload."""
        with self._changed:
            while not self._changed.wait_for(lambda: not self._overdue, TURN_TIMEOUT_S):
                if attempt := next((attempt for attempt in self._overdue if attempt.is_given_up), None):
                    raise GatewayUnreachableError(
                        f"gateway {gateway}: no answer to {attempt.what} for {self._measure_s(attempt):.0f} s;"
                        " is the gateway overloaded, or does its sshd hang?"
                    )

    def attempt(
        self,
        what: str,
        work: Callable[[], Result],
        limit_s: float,
        is_at_work: Callable[[], bool],
        *,
        starts_process: bool = True,
    ) -> Result:
        """Returns what `work` returns. Raises its error, or OverdueError.

        work: has to end by itself if its connection does. limit_s: is stretched already.
        is_at_work: is asked now and then after the limit, and tells a slow gateway from one that is gone or hangs.
        starts_process: otherwise a quick answer proves nothing, since even an overloaded gateway wakes a process soon.
        """
        attempt, has_ended = _Attempt(what, self.clock.now_ns()), self.clock.signal()
        outcome: Future[Result] = Future()
        usual_s = LIMIT_SHARE * limit_s / self.slowness

        def carry_out() -> None:
            try:
                outcome.set_result(work())
            except Exception as error:
                outcome.set_exception(error)
            with self._changed:
                if attempt in self._overdue:
                    self._overdue.remove(attempt)
                if outcome.exception() is None:
                    self._note_speed(self._measure_s(attempt), usual_s, starts_process=starts_process)
                has_ended.set()
                self._changed.notify_all()

        self.clock.start(carry_out, f"waits for {what}")
        wait_s = limit_s
        try:
            while not has_ended.wait(wait_s):
                should_wait = is_at_work() and self._measure_s(attempt) < limit_s + MAX_OVERTIME_S
                with self._changed:
                    if has_ended.is_set():
                        break
                    self._note_overdue(attempt, usual_s)
                if not should_wait:
                    raise OverdueError(f"no answer after {self._measure_s(attempt):.1f} s")
                wait_s = OVERTIME_POLL_S
        finally:
            attempt.is_given_up = not has_ended.is_set()
        return outcome.result()

    def note_trouble(self, since_ns: int) -> None:
        """For a gateway that was away, and so may have to boot."""
        with self._changed:
            self._begin_trouble(since_ns)

    def note_check(self, started_ns: int) -> None:
        """The simplest command has ended just now. It takes as long as the gateway is slow, and no longer."""
        duration_s = (self.clock.now_ns() - started_ns) / 1e9
        with self._changed:
            self.slowness = min(MAX_SLOWNESS, max(1.0, duration_s / QUICK_S))
            if self._is_quick(duration_s):
                return
            self._slow_check_count += 1
            if self._slow_check_count < MAX_SLOW_CHECKS:
                self.in_trouble_since_ns = self.in_trouble_since_ns or started_ns
            else:
                self._quickest_s, self.in_trouble_since_ns = duration_s, None

    def _begin_trouble(self, since_ns: int) -> None:
        self._slow_check_count = 0
        if self.in_trouble_since_ns is None:
            self.in_trouble_since_ns = since_ns

    def _note_overdue(self, attempt: _Attempt, usual_s: float) -> None:
        if attempt not in self._overdue:
            self._overdue.append(attempt)
        # An attempt may have hung on a dead connection for minutes, while the gateway served others on a new one.
        self._begin_trouble(max(attempt.started_ns, self._last_well_ns))
        self._note_speed(self._measure_s(attempt), usual_s, starts_process=False)

    def _note_speed(self, duration_s: float, usual_s: float, *, starts_process: bool) -> None:
        """A long attempt may have had much to do, so it only bounds the slowness from both sides."""
        if starts_process:
            self.slowness = min(self.slowness, duration_s / QUICK_S)
            if self._is_quick(duration_s) and not self._overdue:
                self.in_trouble_since_ns, self._slow_check_count = None, 0
                self._last_well_ns = self.clock.now_ns()
            self._quickest_s = min(duration_s, self._quickest_s or duration_s)
        self.slowness = min(MAX_SLOWNESS, max(1.0, self.slowness, duration_s / usual_s))

    def _is_quick(self, duration_s: float) -> bool:
        return duration_s <= max(RECOVERED_S, RECOVERED_FACTOR * (self._quickest_s or 0.0))

    def _measure_s(self, attempt: _Attempt) -> float:
        return (self.clock.now_ns() - attempt.started_ns) / 1e9
