"""Whether a fault that was proven still stands: looked at now and then, and once right before it is healed.

A hub that gives power back by itself, or a service manager that starts a broker anew, ends a fault before its time, and
the run then shows less than was planned. What another fault of the same run has given back is nobody's lie. Must not
act, nor wait for anything but the fault's time: the run goes as it would if nobody looked.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ...clock import Signal
from ...contracts import PowerState
from ...errors import RigError
from ...history.types import ENDED_EARLY
from .testbed import FaultTestbed

MOST_LOOKS = 200  # at one fault: each may be a command on a gateway
BROKERS = "brokers/"  # the path of all that has to do with them


@dataclass(frozen=True)
class Back:
    """What no longer is as it was proven, and since when at the latest."""

    what: str
    since_ns: int


Poll = Callable[[], Back | None]


def keep_in_place(
    testbed: FaultTestbed, stop: Signal, for_s: float, look: Poll | None, unproven: Callable[[Mapping[str, Any]], None]
) -> None:
    """Let a fault stand for its time, or until `stop`; `unproven` is told once, with the evidence, where it did not.

    A look that fails says nothing, unless it is the last one: then nobody knows how the fault ended.
    """
    began_ns = testbed.now_ns()
    until_ns = began_ns + int(for_s * 1e9)
    left_s = for_s
    while not stop.wait(left_s if look is None else min(left_s, max(testbed.looks_every_s, for_s / MOST_LOOKS))):
        left_s = (until_ns - testbed.now_ns()) / 1e9
        if look is not None and (ended := _ended(look, began_ns, for_s, is_last=left_s <= 0)):
            unproven(ended)
            look = None
        if left_s <= 0:
            return


def _ended(look: Poll, began_ns: int, for_s: float, *, is_last: bool) -> dict[str, str]:
    """The evidence that the fault is over before its time; empty while it stands."""
    try:
        back = look()
    except RigError as error:
        return {"error": f"nobody could see whether it stood to its end: {error}"} if is_last else {}
    if back is None:
        return {}
    after_s = max(0.0, (back.since_ns - began_ns) / 1e9)
    return {ENDED_EARLY: f"{back.what} came back after {after_s:.1f} s of {for_s:.1f} s"}


@dataclass
class PowerHolds:
    """Which faults keep which boards without power; a board is switched on again when the last lets go."""

    holders: dict[str, set[str]] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def hold(self, fault: str, boards: Iterable[str]) -> list[str]:
        """Return the boards that had power until now."""
        with self.lock:
            fresh = [board for board in boards if not self.holders.get(board)]
            for board in boards:
                self.holders.setdefault(board, set()).add(fault)
            return fresh

    def release(self, fault: str, boards: Iterable[str]) -> list[str]:
        """Return the boards that nobody holds any more."""
        with self.lock:
            free = []
            for board in boards:
                holders = self.holders.get(board, set())
                if fault in holders:
                    holders.discard(fault)
                    if not holders:
                        free.append(board)
            return free

    def held(self) -> set[str]:
        with self.lock:
            return {board for board, holders in self.holders.items() if holders}

    def held_by(self, fault: str) -> list[str]:
        with self.lock:
            return [board for board, holders in self.holders.items() if fault in holders]


@dataclass
class Sags:
    """How low which faults want the supply of which board; the lowest counts."""

    own_v: dict[str, float] = field(default_factory=dict)  # board -> its voltage without a fault
    wanted: dict[str, dict[str, float]] = field(default_factory=dict)  # board -> fault -> volts
    lock: threading.Lock = field(default_factory=threading.Lock)

    def want(self, fault: str, volts: Mapping[str, float]) -> dict[str, float]:
        """board -> volts, as this fault wants them now; what they have to be, where that has changed."""
        changed = {}
        with self.lock:
            for board, wanted_v in volts.items():
                others = self.wanted.setdefault(board, {})
                before_v = min(others.values(), default=self.own_v[board])
                others[fault] = wanted_v
                if wanted_v >= self.own_v[board]:
                    del others[fault]
                now_v = min(others.values(), default=self.own_v[board])
                if now_v != before_v:
                    changed[board] = now_v
        return changed


def poll_power(testbed: FaultTestbed, boards: Sequence[str], dark: Mapping[str, PowerState]) -> Poll:
    """Looks at boards that a fault holds, so that no other one gives them power.

    dark: what their switches said when it was proven. Beside these it is the boards' own word that counts: power may
    come and go between two looks, and not every switch can be read.
    """
    before = testbed.watch.boots(boards)
    settled: dict[str, int] = {}  # what was told before the cut may arrive until the first look

    def look() -> Back | None:
        nonlocal settled
        now_ns, boots = testbed.now_ns(), testbed.watch.boots(boards)
        settled = settled or boots
        states = testbed.power.state(boards)
        back = [
            board
            for board in boards
            if has_power(dark.get(board), states[board]) or boots.get(board) != settled.get(board)
        ]
        if not back:
            return None
        told = [testbed.watch.boot(board) for board in back if boots.get(board) != before.get(board)]
        return Back(f"power of {', '.join(back)}", min([now_ns, *(boot.received_ns for boot in told if boot)]))

    return look


def has_power(was: PowerState | None, now: PowerState) -> bool:
    """Whether a board that was without power has it, or had it since.

    Its switch may have said "on" all the time: a board can let go of its power by itself. One that said "off" and now
    says "on" feeds a board that is about to start.
    """
    if now.on or was is None:
        return now.on
    switched = (was.evidence.get("switch"), now.evidence.get("switch")) == ("off", "on")
    return switched or was.evidence.get("starts") != now.evidence.get("starts")


def halts(
    testbed: FaultTestbed, boards: Sequence[str], states: Mapping[str, PowerState]
) -> tuple[dict[str, str], Callable[[], list[str]]]:
    """(things, back), as poll_removed has them, of boards that a trap has halted: silent until they start anew.

    states: what their switches said when it was proven. Beside the boards' own word that of switches counts that count
    starts.
    """
    boots, paths = testbed.watch.boots(boards), dict(zip(restart_keys(boards), boards, strict=True))

    def back() -> list[str]:
        now_boots, now = testbed.watch.boots(boards), testbed.power.state(boards)
        return [
            path
            for path, board in paths.items()
            if now_boots.get(board) != boots.get(board)
            or now[board].evidence.get("starts") != states[board].evidence.get("starts")
        ]

    return {path: f"{board}, which was halted," for path, board in paths.items()}, back


def restart_keys(boards: Iterable[str]) -> list[str]:
    """The paths that count as restored when these boards restart, which also ends a halt."""
    return [f"lives/{board}/" for board in boards]


# Brokers, bridges, links to them, cables, halts: several faults may have taken the same, and the first to heal gives it
# back.


@dataclass
class Restored:
    """What the faults of a run have given back, in that order: paths such as brokers/north/ and cables/b1/."""

    paths: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def note(self, paths: Iterable[str]) -> None:
        """To be called before it is done: whoever looks then may see it at once."""
        with self.lock:
            self.paths += paths

    def count(self) -> int:
        with self.lock:
            return len(self.paths)

    def since(self, count: int, path: str) -> bool:
        """Whether, after so many others, a fault gave back this, something of it or all that it is a part of."""
        with self.lock:
            return any(path.startswith(given) or given.startswith(path) for given in self.paths[count:])


def poll_removed(
    testbed: FaultTestbed,
    restored: Restored,
    things: Mapping[str, str],
    back: Callable[[], Iterable[str]],
    before: int | None,
) -> Poll:
    """things: path -> its name in a sentence. back: which of them are there again.

    before: how much had been given back when the fault began, where what is given back then comes only later.
    """
    since = restored.count() if before is None else before

    def look() -> Back | None:
        found = [path for path in back() if not restored.since(since, path)]
        return Back(", ".join(things[path] for path in found), testbed.now_ns()) if found else None

    return look


def serves(was: Mapping[str, Any], now: Mapping[str, Any]) -> bool:
    """Whether a broker that was killed or stalled serves, or did since."""
    return bool(now.get("running") and not now.get("stalled")) or was.get("starts") != now.get("starts")
