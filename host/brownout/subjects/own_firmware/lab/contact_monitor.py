"""Lets a run wait until the boards hear each other again after an outage, or their time is up. Must not judge."""

from __future__ import annotations

import threading
from collections.abc import Sequence

from ....config.campaign.under_test import UnderTest
from ....history.types import BoardEvent
from ..checks.contacts import ContactLog, OwedContacts
from .observer import BoardObserver

MARGIN_NS = 2_000_000_000


class ContactMonitor:
    def __init__(self, observer: BoardObserver, under_test: UnderTest) -> None:
        self._now_ns, self._log = observer.now_ns, ContactLog(under_test)
        self._owed: OwedContacts | None = None
        self._healed_ns = 0
        self._lock = threading.Lock()
        observer.follow(self._on_events)

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            self._log.feed(events)

    def expect_contacts(self, first_fault_ns: int, *, is_partition: bool) -> None:
        """Call it when a fault has ended. What an overlapping fault has left owing stays owed."""
        with self._lock:
            owed = self._log.find_owed(first_fault_ns, is_partition=is_partition)
            self._owed = owed if owed.links else self._owed
            self._healed_ns = self._now_ns()

    def is_undecided(self) -> bool:
        with self._lock:
            owed, now_ns = self._owed, self._now_ns()
            has_time = owed is not None and now_ns < self._healed_ns + owed.timeout_ns + MARGIN_NS
            if not (owed and has_time and self._log.find_missing(owed, self._healed_ns, now_ns)):
                self._owed = None
            return self._owed is not None
