"""Advances the chips and the engine's time in lockstep, one USB frame at a time, with chips in parallel on all cores.

During a frame, a chip receives nothing that was sent in that frame. So the chips cannot affect each other within it,
and their order does not matter. A sleeping chip is skipped until it wakes up or gets input. Must not interpret the
chips' output.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol

from ..simulated.engine import Engine

FRAME_NS = 1_000_000
NEVER_NS = 2**64 - 1


class Member(Protocol):
    """due_ns: when it must next run."""

    due_ns: int

    def work(self, from_ns: int, until_ns: int) -> None:
        """Advances its time. Runs in parallel with other members, so it may touch only its own state."""

    def report(self) -> None:
        """Delivers the results of `work`, and updates `due_ns`."""


class Lockstep:
    """cores: how many members may run at once; by default, as many as this machine has cores."""

    def __init__(self, engine: Engine, cores: int | None = None) -> None:
        self._engine = engine
        self._members: list[Member] = []
        self._next_ns = NEVER_NS
        self._cores = cores or os.cpu_count() or 1
        self._pool: ThreadPoolExecutor | None = None

    def join(self, member: Member) -> None:
        self._members.append(member)

    def wake(self, member: Member, at_ns: int) -> None:
        """Runs the member in the frame that contains `at_ns`, or in the next frame if that one has already begun."""
        member.due_ns = min(member.due_ns, at_ns)
        self._look(member.due_ns)

    def _look(self, due_ns: int) -> None:
        """Makes sure that a frame is scheduled for work that is due at this time."""
        if due_ns >= NEVER_NS:
            return
        first_ns = -(-self._engine.now_ns // FRAME_NS) * FRAME_NS
        frame_ns = max(first_ns, due_ns // FRAME_NS * FRAME_NS)
        if frame_ns < self._next_ns:
            self._next_ns = frame_ns
            self._engine.at(frame_ns, self._frame, frame_ns)

    def _frame(self, frame_ns: int) -> None:
        if frame_ns != self._next_ns:
            return  # an earlier frame was inserted and has rescheduled
        self._next_ns = NEVER_NS
        until_ns = frame_ns + FRAME_NS
        due = [member for member in self._members if member.due_ns < until_ns]
        for member in due:
            member.due_ns = NEVER_NS
        self._work(due, frame_ns, until_ns)
        for member in due:
            member.report()
        due_ns = min((member.due_ns for member in self._members), default=NEVER_NS)
        self._look(max(due_ns, until_ns))

    def _work(self, due: Sequence[Member], from_ns: int, until_ns: int) -> None:
        def several(members: Sequence[Member]) -> None:
            for member in members:
                member.work(from_ns, until_ns)

        count = min(self._cores, len(due))
        if count < 2:
            several(due)
            return
        if self._pool is None:
            self._pool = ThreadPoolExecutor(self._cores - 1, "chips")
        others = [self._pool.submit(several, due[place::count]) for place in range(1, count)]
        several(due[::count])
        for other in others:
            other.result()

    def close(self) -> None:
        if self._pool is not None:
            self._pool.shutdown()
            self._pool = None
