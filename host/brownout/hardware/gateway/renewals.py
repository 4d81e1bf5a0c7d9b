"""Renews the leases on gateways for as long as this process lives. This is the host's half of the dead man's switch.

Each renewal has its own thread, because a hung gateway blocks a thread for longer than a lease, and the leases on other
gateways must not expire meanwhile. Must not know what is being renewed.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

from ...contracts import Gateway
from ...errors import RigError

RENEWALS_PER_LEASE = 3
CLOSE_TIMEOUT_S = 2.0  # how long `close` waits for calls in progress
RETRY_INTERVAL_S = 0.5


class LeaseRenewal(NamedTuple):
    """renew: renews everything that shares one lease on the gateway, if there is anything."""

    gateway: Gateway
    renew: Callable[[], object]


class LeaseRenewer:
    """The renewal threads. `start` may be called more than once, and `close` leaves no thread running."""

    def __init__(self, lease_s: float, renewals: Iterable[LeaseRenewal]) -> None:
        self._interval_s = lease_s / RENEWALS_PER_LEASE
        self.break_count = 0  # goes up whenever a lease may have expired
        self._stop = threading.Event()
        self._failures: dict[LeaseRenewal, str] = {}
        self._renewals_by_thread = {
            threading.Thread(
                target=self._renew_periodically, args=(renewal,), name=f"leases of {renewal.gateway.name}", daemon=True
            ): renewal
            for renewal in renewals
        }
        self._start_lock = threading.Lock()  # taken by the first of several threads that start the leases at once

    def start(self) -> None:
        if self._start_lock.acquire(blocking=False):
            for thread in self._renewals_by_thread:
                thread.start()

    def _renew_periodically(self, renewal: LeaseRenewal) -> None:
        renewed_s = time.time()  # unlike the monotonic clock, this one goes on while a laptop sleeps
        while not self._stop.wait(self._interval_s):
            try:
                renewal.renew()
                self._failures.pop(renewal, None)
            except RigError as error:  # keep the first error: later ones only show that a lease expired
                self._failures.setdefault(renewal, str(error))
            previous_s, renewed_s = renewed_s, time.time()
            if renewal in self._failures or renewed_s - previous_s > (RENEWALS_PER_LEASE - 1) * self._interval_s:
                self.break_count += 1

    @property
    def failure_reason(self) -> str | None:
        """Why renewals are currently failing, for each gateway; None if all succeed."""
        return "; ".join(dict.fromkeys(self._failures.copy().values())) or None

    def close(self) -> None:
        """Stops renewing. Closes any hung gateway, to abort the call that is waiting for it."""
        self._stop.set()
        if not self._start_lock.locked():
            return
        deadline_s = time.monotonic() + CLOSE_TIMEOUT_S
        for thread in self._renewals_by_thread:
            thread.join(max(0.0, deadline_s - time.monotonic()))
        for thread, renewal in self._renewals_by_thread.items():
            while thread.is_alive():
                renewal.gateway.close()
                thread.join(RETRY_INTERVAL_S)
