"""Tells the clients when a request is safely recorded, and measures what waiting for that has cost.

A board must never hold a write that the record lacks, since the checks would take it for the board's invention. So a
request leaves only after its line has been written. If the run is to outlive a power cut of its host, the line must
also be synced. One sync serves all lines that were written before it, and runs in a task of its own. Clients that know
their next request write it `lead_s` ahead of its time, so that most requests do not wait.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import asdict
from statistics import median
from typing import Any

from ..history.disk_waits import DISK_STALL, DISK_WAITS_KEY, DiskWait
from ..history.types import InfrastructureFailure
from ..util.clock import Clock

SYNC_SAMPLE_COUNT = 9
LEAD_IN_SYNCS = 2.5  # A line may just miss one sync, and then needs the next. The rest is a margin.
MAX_LEAD_S = 1.0
MIN_NOTED_WAIT_NS = 10_000_000  # Handing a request from one thread to another may take this long on a busy host.
MAX_WAIT_GAP_NS = 1_000_000_000  # Waits that lie closer together are noted as one spell.
MAX_SPELL_NS = 5_000_000_000  # so that one long wait does not stand for minutes of short ones
STALL_NS = 2_000_000_000  # A longer sync silences the clients for so long that the boards cannot be judged.


class RequestGate:
    """The judge of whether a request may leave. Its methods may be called from any task.

    confirm: raises OSError if any write of the record has failed.
    sync: writes the recorded requests to the disk. None if they need not outlive the computer.
    on_change: is called, in another task, when further requests have become safe or the disk has failed.
    """

    def __init__(
        self,
        clock: Clock,
        now_ns: Callable[[], int],
        confirm: Callable[[], None],
        sync: Callable[[], None] | None = None,
    ) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self.lead_s = 0.0
        self._clock, self._now_ns, self._confirm, self._sync = clock, now_ns, confirm, sync
        self._lock = clock.condition()
        self._written_count = 0
        self._synced_count = 0
        self._is_syncing = False
        self._sync_began_ns: int | None = None
        self._sync_times_s: deque[float] = deque(maxlen=SYNC_SAMPLE_COUNT)
        self._waits: list[DiskWait] = []
        self._stalls_ns: list[tuple[int, int]] = []

    @property
    def has_failed(self) -> bool:
        """Whether the record has a hole. No request may leave from then on."""
        try:
            self._confirm()
        except OSError:
            return True
        return False

    def take_ticket(self) -> int:
        """Call it once a request's line is written. Returns the number to ask `is_safe` about."""
        if self._sync is None:
            return 0
        with self._lock:
            self._written_count += 1
            ticket, was_syncing, self._is_syncing = self._written_count, self._is_syncing, True
        if not was_syncing:
            self._clock.start(self._sync_until_done, "syncs requests")
        return ticket

    def is_safe(self, ticket: int) -> bool:
        """Whether the request's line is as safe as it has to be, unless the gate `has_failed`."""
        return ticket <= self._synced_count

    def _sync_until_done(self) -> None:
        assert self._sync is not None
        while True:
            with self._lock:
                written_count = self._written_count
                self._is_syncing = written_count > self._synced_count
                if not self._is_syncing:
                    return
                began_ns = self._sync_began_ns = self._now_ns()
            self._sync()
            with self._lock:
                self._note_sync(began_ns, self._now_ns())
                self._synced_count = written_count
            self.on_change()

    def _note_sync(self, began_ns: int, ended_ns: int) -> None:
        self._sync_began_ns = None
        self._sync_times_s.append((ended_ns - began_ns) / 1e9)
        self.lead_s = min(MAX_LEAD_S, LEAD_IN_SYNCS * median(self._sync_times_s))
        if ended_ns - began_ns >= STALL_NS:
            self._stalls_ns.append((began_ns, ended_ns))

    def note_wait(self, due_ns: int, sent_ns: int) -> None:
        """Notes that a request was due at one time, and could leave only at the other."""
        wait_ns = sent_ns - due_ns
        if wait_ns < MIN_NOTED_WAIT_NS:
            return
        with self._lock:
            last = self._waits[-1] if self._waits else None
            if last and due_ns - last.until_ns <= MAX_WAIT_GAP_NS and due_ns - last.from_ns <= MAX_SPELL_NS:
                self._waits[-1] = DiskWait(last.from_ns, sent_ns, max(last.longest_ns, wait_ns))
            else:
                self._waits.append(DiskWait(due_ns, sent_ns, wait_ns))

    def add_to_facts(self, facts: dict[str, Any]) -> dict[str, Any]:
        """Returns these entries for the manifest, together with the waits and the stalls of the disk."""
        with self._lock:
            waits, stalls_ns, began_ns = list(self._waits), list(self._stalls_ns), self._sync_began_ns
        if began_ns is not None and self._now_ns() - began_ns >= STALL_NS:
            stalls_ns.append((began_ns, self._now_ns()))
        entries = dict(facts)
        if waits:
            entries[DISK_WAITS_KEY] = [list(wait) for wait in waits]
        if stalls_ns:
            stalls = [asdict(InfrastructureFailure("host", DISK_STALL, *span_ns)) for span_ns in stalls_ns]
            entries["surroundings"] = [*facts.get("surroundings", ()), *stalls]
        return entries
