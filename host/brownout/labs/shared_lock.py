"""Gives real boards to one user at a time. A gateway holds their lock, so that it binds every copy of the rig file.

Boards at this machine have only the lock beside their rig file (config/rig/lock.py). A process takes that one in any
case, since earlier releases know no other. Must not touch a board.
"""

from __future__ import annotations

import hashlib
import os
import posixpath
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Any

from ..config.rig.file import Rig
from ..config.rig.ledger import SafetySpec, WearLedger
from ..config.rig.lock import (
    POLL_INTERVAL_S,
    BenchInUseError,
    BenchLock,
    BenchLoss,
    acquire_lock,
    current_lock,
    current_locks,
    describe_lock,
    describe_queue,
    describe_wait,
    describe_waiters,
    hold_bench_lock,
    in_use_error,
    not_next_error,
    process_start_time,
    release_lock,
    remove_unreadable_locks,
    user_name,
    wait_for_lock,
)
from ..errors import RigError, RunSupersededError
from ..hardware.gateway.connection import GatewayUnreachableError, SshGateway
from ..hardware.gateway.lock_session import LockSession, repeat_in_background
from ..on_gateway.lock_agent import SILENCE_S, was_used_by_another
from .bench import BenchSpec

RENEWAL_INTERVAL_S = 2.0
LockGuard = Callable[[], None]  # raises RigError if the lock has gone to somebody else


def find_lock_file(rig: Rig) -> tuple[str, str] | None:
    """(gateway, path) of the rig's lock; None if all of it is at this machine."""
    names = [name for name, spec in rig.gateways.items() if spec.transport == "ssh" and name not in rig.computers]
    if isinstance(rig.place, BenchSpec) and rig.place.links.gateway in names:
        return rig.place.links.gateway, posixpath.normpath(f"{rig.place.links.control}/../../lock.json")
    for name in names:  # several desks may share a gateway
        ports = sorted(board.port for board in rig.boards if board.gateway == name)
        switches = sorted(spec.device for spec in rig.place.outlets.values() if spec.gateway == name)
        if ports or switches:
            outlets = sorted(board.outlet.rpartition("/")[2] for board in rig.boards)
            digest = hashlib.sha256(repr(ports or (switches, outlets)).encode()).hexdigest()[:16]
            return name, f".brownout/lock-{digest}.json"
    return None


@contextmanager
def _open_session(rig: Rig) -> Iterator[LockSession | None]:
    place = find_lock_file(rig)
    if place is None:
        yield None
        return
    with closing(SshGateway(rig.gateways[place[0]])) as gateway:
        session = LockSession(gateway, place[1])
        try:
            yield session
        finally:
            session.release()


def _describe_self(purpose: str, *, for_process: bool) -> dict[str, Any]:
    pid = os.getpid() if for_process else 0
    started = process_start_time(pid) if pid else ""
    return {
        "owner": user_name(),
        "host": socket.gethostname(),
        "purpose": purpose,
        "pid": pid,
        "started": started,
    }


def _read_locks(state: dict[str, Any]) -> list[BenchLock]:
    """The process's lock and the reservation, with this machine's time."""
    return [
        BenchLock(
            **{key: entry[key] for key in ("owner", "host", "purpose", "pid", "started")},
            until=entry["until"] - state["now"] + time.time() if "until" in entry else 0.0,
        )
        for entry in (state["process"], state["reservation"])
        if entry is not None
    ]


def _refusal_error(rig: Rig, state: dict[str, Any]) -> BenchInUseError:
    if locks := _read_locks(state):
        return in_use_error(rig.source, locks[0])
    return not_next_error(rig.source, state["queue"][0]["owner"], state["queue"][0]["host"])


def _describe_use(use: dict[str, Any]) -> str:
    return f"{use['owner']} on {use['host']} has used the boards since: {use['purpose']}"


def _require_no_other_use(rig: Rig, last_use: dict[str, Any] | None, who: dict[str, Any]) -> None:
    if rig.use and rig.use.is_continued and last_use and was_used_by_another(last_use, who):
        raise RunSupersededError(_describe_use(last_use))


def _record_local_use(rig: Rig, who: dict[str, Any]) -> None:
    ledger, boards = WearLedger(rig.source, SafetySpec()), [board.name for board in rig.boards]
    for last_use in ledger.list_last_uses(boards):
        _require_no_other_use(rig, last_use, who)
    ledger.record_use(boards, who)


class _HeldLock:
    """A process's turn. After a break it is taken again, unless somebody else has the boards, or has used them."""

    def __init__(self, rig: Rig, session: LockSession, who: dict[str, Any]) -> None:
        self._rig, self._session, self._who = rig, session, who
        self._loss = ""
        self._confirmed_s = time.time()  # unlike the monotonic clock, this one goes on while a laptop sleeps
        self._confirmed_ns = time.monotonic_ns()
        self._failed_s = 0.0
        state = session.request("hold", who=who, is_continued=bool(rig.use and rig.use.is_continued))
        if not state["granted"]:
            _require_no_other_use(rig, state["last_use"], who)
            raise _refusal_error(rig, state)

    def renew(self) -> None:
        if self._loss:
            return
        asked_s, asked_ns = time.time(), time.monotonic_ns()
        state = self._session.request("hold", who=self._who, is_continued=True)
        if state["granted"]:
            self._confirmed_s, self._confirmed_ns = asked_s, asked_ns
            return
        if locks := _read_locks(state):
            reason = ", ".join(map(describe_lock, locks))
        elif was_used_by_another(state["last_use"], self._who):
            reason = _describe_use(state["last_use"])
        else:
            reason = "somebody has unlocked it"
        self._loss = f"{self._rig.source}: this command has lost the bench ({reason})"
        if self._rig.use is not None:
            self._rig.use.loss = BenchLoss(self._loss, self._confirmed_ns)

    def require_held(self) -> None:
        """Asks the gateway if the turn may have expired. Call it once the connection for a command stands."""
        if time.time() - max(self._confirmed_s, self._failed_s) > SILENCE_S:
            for _attempt in range(2):  # the first finds the old session dead
                with suppress(GatewayUnreachableError):
                    self.renew()
                    break
            else:  # only the lock's gateway is away, so nobody else can have taken the lock either
                self._failed_s = time.time()
        if self._loss:
            raise BenchInUseError(self._loss)


@contextmanager
def hold_rig(rig: Rig, purpose: str) -> Iterator[LockGuard]:
    """Holds the boards while this process uses them. Raises BenchInUseError, which names whoever has them."""
    with ExitStack() as stack:
        stack.enter_context(hold_bench_lock(rig.source, purpose))
        session = stack.enter_context(_open_session(rig))
        who = _describe_self(purpose, for_process=True)
        if rig.use is not None:
            who["use"] = rig.use.id
        if rig.use is not None and rig.use.run is not None:
            who["run"] = rig.use.run
        if session is None:
            if rig.use is not None:
                _record_local_use(rig, who)
            yield lambda: None
            return
        held_lock = _HeldLock(rig, session, who)
        stack.callback(_note_end_of_run, rig, session)
        stack.enter_context(repeat_in_background(held_lock.renew, RENEWAL_INTERVAL_S))
        yield held_lock.require_held


def _note_end_of_run(rig: Rig, session: LockSession) -> None:
    """Tells other computers, which cannot look into the run's folder, that nothing is left to resume."""
    if rig.use is not None and rig.use.is_over:
        with suppress(RigError):
            session.request("end_run")


def read_last_use(rig: Rig) -> dict[str, Any] | None:
    """Who has last changed what the boards hold, as `hold_rig` has described them."""
    with _open_session(rig) as session:
        if session is not None:
            last_use: dict[str, Any] | None = session.request("show")["last_use"]
            return last_use
    last_uses = WearLedger(rig.source, SafetySpec()).list_last_uses([board.name for board in rig.boards])
    return next(iter(last_uses), None)


def read_holders(rig: Rig) -> tuple[list[BenchLock], list[str]]:
    """The locks, a process's first, and a line for each user in the queue."""
    locks, queue_lines = current_locks(rig.source), describe_queue(rig.source)
    with _open_session(rig) as session:
        if session is None:
            return locks, queue_lines
        state = session.request("show")
    shared_locks = _read_locks(state)
    shared_holders = {(lock.owner, lock.host, lock.pid) for lock in shared_locks}
    locks = [*shared_locks, *(lock for lock in locks if (lock.owner, lock.host, lock.pid) not in shared_holders)]
    locks.sort(key=lambda lock: not lock.pid)
    waiters = [(entry["owner"], entry["host"], entry["purpose"], entry["for_s"]) for entry in state["queue"]]
    return locks, [*describe_waiters(next(iter(locks), None), waiters), *queue_lines]


def require_unused(rig: Rig) -> None:
    """Raises BenchInUseError if a process is using the boards, or if another user has reserved them."""
    for lock in read_holders(rig)[0]:
        if lock.pid or (lock.owner, lock.host) != (user_name(), socket.gethostname()):
            raise in_use_error(rig.source, lock)


def reserve_rig(rig: Rig, purpose: str, for_s: float, report_wait: Callable[[str], object] | None = None) -> BenchLock:
    """Reserves the boards for this user. With `report_wait`, waits in the queue and tells it who is ahead."""
    with _open_session(rig) as session:
        if session is None:
            if report_wait is None:
                return acquire_lock(rig.source, purpose, for_s)
            return wait_for_lock(rig.source, purpose, for_s, report_status=report_wait)
        if report_wait is None and (earlier_lock := current_lock(rig.source)):
            raise in_use_error(rig.source, earlier_lock)
        who, last_users = _describe_self(purpose, for_process=False), None
        while not (state := session.request("reserve", who=who, for_s=for_s, wait=bool(report_wait)))["granted"]:
            if report_wait is None:
                raise _refusal_error(rig, state)
            holder = next(iter(_read_locks(state)), None)
            ahead = [f"{entry['owner']} on {entry['host']}" for entry in state["queue"][: state["place"]]]
            if (users := (holder and (holder.owner, holder.host), ahead)) != last_users:
                last_users = users
                report_wait(describe_wait(holder, ahead))
            time.sleep(POLL_INTERVAL_S)
        return _read_locks(state)[-1]


def unlock_rig(rig: Rig, *, force: bool) -> list[BenchLock]:
    """Ends the reservation, whoever made it. Returns what has ended. force: also take the boards from a process."""
    remove_unreadable_locks(rig.source)
    locks = read_holders(rig)[0]
    ended_locks = [lock for lock in locks if force or not lock.pid]
    if locks and not ended_locks:
        raise in_use_error(rig.source, locks[0])
    for lock in current_locks(rig.source):
        if force or not lock.pid:
            release_lock(rig.source, lock)
    with _open_session(rig) as session:
        if session is not None:
            session.request("unlock", force=force)
    return ended_locks
