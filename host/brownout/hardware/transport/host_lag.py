"""Monitors whether the host keeps up with the boards' events, and whether its broker is reachable.

The host sends itself probes through the broker, at QoS 1 like events. A probe waits in the same queues and is handled
by the same thread, so its delay equals that of the events, whatever faults the boards are under. A broker that is down
or stalled also delays it; the checkers know about that fault. The sending thread also notes when it did not get to run,
which means that the host stalled or the machine was suspended, and when the boards sent far more than usual, which may
be the cause of any delay. Must not judge.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable

from ...history.absences import BROKER_STALLED
from ...history.host_lag import FLOOD_MESSAGES_PER_S
from ...history.types import InfrastructureFailure

PROBE_INTERVAL_S = 0.25
BROKER_PROBE_TIMEOUT_S = 0.5  # how long `is_broker_responsive` waits for a silent broker
MIN_OUTAGE_S = 0.5  # a shorter outage may be just a reconnection
MAX_LAG_S = 2.0  # with more delay, an event's arrival time says little about when it happened
MIN_STANDSTILL_S = 0.75  # between two wake-ups, which are PROBE_INTERVAL_S apart on a computer that keeps up
SERIES_S = 10.0  # brief standstills within this time count together
MAX_PROBES_IN_FLIGHT = 64
MAX_PERIODS = 1000  # of brief standstills, and of floods; the oldest are forgotten first

LagInterval = tuple[int, int]  # (sent, received), in nanoseconds since the run began


class HostLagMonitor:
    """Measures the host's lag, and records outages of the broker and the host.

    publish(data): sends a probe, which comes back through `on_probe_returned`; returns False if it cannot. Without
    `publish`, only the host and the machine are monitored.
    clock: as in Telemetry.
    is_broker_responsive(): whether the broker accepts a new connection, which distinguishes a stalled broker from a
    slow host.
    are_all_brokers_connected(): a probe needs only one of several brokers, so it does not show that another is gone.
    """

    def __init__(
        self, publish: Callable[[bytes], bool] | None, clock: Callable[[], int], bound_s: float = MAX_LAG_S
    ) -> None:
        self.bound_ns = int(bound_s * 1e9)
        self.is_broker_responsive: Callable[[], bool] = lambda: True
        self.are_all_brokers_connected: Callable[[], bool] = lambda: True
        self._publish_probe = publish
        self._clock = clock
        self._lock = threading.Lock()
        self._sent_ns_by_probe: dict[bytes, int] = {}
        self._max_lag_ns = 0
        self._lag_intervals: list[LagInterval] = []
        self._failures: list[InfrastructureFailure] = []
        self._brief_standstills: deque[LagInterval] = deque(maxlen=MAX_PERIODS)
        self._listed_until_ns = -1  # the brief standstills that ended by then are among the failures
        self._floods: deque[tuple[int, int, int]] = deque(maxlen=MAX_PERIODS)
        self._message_count = 0  # since the last wake-up
        self._disconnected_ns: int | None = None  # when the connection was lost
        self._last_wakeup: tuple[int, int] | None = None  # the clock, and the machine's total time asleep
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._monitor_loop, name="host lag", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join()

    def on_probe_returned(self, data: bytes) -> None:
        """Records a returned probe, and ignores other data. Called in the thread that receives events."""
        with self._lock:
            sent_ns = self._sent_ns_by_probe.pop(data, None)
            if sent_ns is not None:
                self._record_delay_locked(sent_ns, self._clock())
                # Probes arrive in order, so any earlier ones were lost with a connection or a broker.
                self._sent_ns_by_probe = {
                    other: other_sent_ns
                    for other, other_sent_ns in self._sent_ns_by_probe.items()
                    if other_sent_ns > sent_ns
                }

    def record_delay(self, from_ns: int, until_ns: int) -> None:
        """Records a delay on a channel other than the broker: input that came at `from_ns` waited until `until_ns`."""
        with self._lock:
            self._record_delay_locked(from_ns, until_ns)

    def count_message(self) -> None:
        """Called for each message from a board."""
        with self._lock:
            self._message_count += 1

    def list_floods(self) -> list[tuple[int, int, int]]:
        """(from, until, the number of messages) for each period with at least FLOOD_MESSAGES_PER_S."""
        with self._lock:
            return list(self._floods)

    def list_brief_standstills(self) -> list[LagInterval]:
        """Those of this host that are too short to be failures by themselves."""
        with self._lock:
            return list(self._brief_standstills)

    def discard_probes(self) -> None:
        """Forgets the probes in flight, because the connection was lost."""
        with self._lock:
            self._sent_ns_by_probe.clear()

    def lag_summary(self) -> tuple[int, list[LagInterval]]:
        """Returns the longest delay so far, and each period above the bound. Overdue probes in flight count too."""
        with self._lock:
            now_ns = self._clock()
            for sent_ns in self._sent_ns_by_probe.values():
                if now_ns - sent_ns > self.bound_ns:
                    self._record_delay_locked(sent_ns, now_ns)
            return self._max_lag_ns, list(self._lag_intervals)

    def _record_delay_locked(self, sent_ns: int, now_ns: int) -> None:
        self._max_lag_ns = max(self._max_lag_ns, now_ns - sent_ns)
        if now_ns - sent_ns <= self.bound_ns:
            return
        if self._lag_intervals and sent_ns <= self._lag_intervals[-1][1]:
            self._lag_intervals[-1] = (
                min(self._lag_intervals[-1][0], sent_ns),
                max(self._lag_intervals[-1][1], now_ns),
            )
        else:
            self._lag_intervals.append((sent_ns, now_ns))

    def infrastructure_failures(self) -> list[InfrastructureFailure]:
        """Returns the periods in which the broker was down or stalled, or this host was stalled or suspended."""
        with self._lock:
            now_ns = self._clock()
            failures = list(self._failures)
            if self._disconnected_ns is not None and now_ns - self._disconnected_ns >= MIN_OUTAGE_S * 1e9:
                failures.append(InfrastructureFailure("broker", "gone", self._disconnected_ns, now_ns))
            # Just after a stall of the host, the thread that asks may run before the one that records it.
            if self._thread.is_alive() and self._last_wakeup and now_ns - self._last_wakeup[0] > self.bound_ns:
                failures.append(InfrastructureFailure("host", "at a standstill", self._last_wakeup[0], now_ns))
            return failures

    def _record_broker_stall(self, since_ns: int) -> None:
        with self._lock:
            if self._failures and self._failures[-1].how == BROKER_STALLED and since_ns <= self._failures[-1].until_ns:
                since_ns = self._failures.pop().from_ns
            self._failures.append(InfrastructureFailure("broker", BROKER_STALLED, since_ns, self._clock()))

    def _ask_broker(self) -> bool:
        """The wait for a silent broker delays the next wake-up, and must not be taken for a standstill of the host."""
        asked_ns = self._clock()
        is_responsive = self.is_broker_responsive()
        if self._last_wakeup is not None:
            waited_ns = min(self._clock() - asked_ns, int(BROKER_PROBE_TIMEOUT_S * 1e9))
            woke_ns, suspended_ns = self._last_wakeup
            self._last_wakeup = woke_ns + waited_ns, suspended_ns
        return is_responsive

    def _monitor_loop(self) -> None:
        self.poll_clocks()
        while not self._stop.wait(PROBE_INTERVAL_S):
            self.poll_clocks()
            self.send_probe()

    def poll_clocks(self) -> None:
        """Notes whether the host has stalled, or the machine was suspended, since the last call."""
        now_ns, suspended_ns = self._clock(), _total_suspended_ns()
        if self._last_wakeup is not None:
            previous_ns, previously_suspended_ns = self._last_wakeup
            self.record_wakeup(previous_ns, now_ns, suspended_ns - previously_suspended_ns)
        self._last_wakeup = now_ns, suspended_ns

    def record_wakeup(self, previous_ns: int, now_ns: int, suspended_ns: int) -> None:
        """Records a late wake-up. suspended_ns: how long the machine was suspended, which `clock` does not count."""
        self._record_message_rate(previous_ns, now_ns)
        if suspended_ns > self.bound_ns:
            description = f"asleep for {suspended_ns / 1e9:.0f} s"
            with self._lock:
                self._failures.append(InfrastructureFailure("machine", description, previous_ns, now_ns))
        elif now_ns - previous_ns > self.bound_ns:
            with self._lock:
                self._failures.append(InfrastructureFailure("host", "at a standstill", previous_ns, now_ns))
        elif now_ns - previous_ns > MIN_STANDSTILL_S * 1e9:
            self._record_brief_standstill(previous_ns, now_ns)

    def _record_brief_standstill(self, from_ns: int, until_ns: int) -> None:
        """Once the latest ones add up to more than the bound, each of them is a failure."""
        with self._lock:
            self._brief_standstills.append((from_ns, until_ns))
            series = [span for span in self._brief_standstills if until_ns - span[1] <= SERIES_S * 1e9]
            if sum(end_ns - start_ns - PROBE_INTERVAL_S * 1e9 for start_ns, end_ns in series) > self.bound_ns:
                unlisted = (span for span in series if span[1] > self._listed_until_ns)
                self._failures += (InfrastructureFailure("host", "at a standstill", *span) for span in unlisted)
                self._listed_until_ns = until_ns

    def _record_message_rate(self, from_ns: int, until_ns: int) -> None:
        with self._lock:
            count, self._message_count = self._message_count, 0
            if not count or count < FLOOD_MESSAGES_PER_S * (until_ns - from_ns) / 1e9:
                return
            if self._floods and from_ns - self._floods[-1][1] <= self.bound_ns:
                from_ns, _, earlier_count = self._floods.pop()
                count += earlier_count
            self._floods.append((from_ns, until_ns, count))

    def send_probe(self) -> None:
        """Sends one probe. After `start`, this is called every PROBE_INTERVAL_S."""
        if self._publish_probe is None:
            return
        sent_ns = self._clock()
        data = b"%d" % sent_ns
        with self._lock:
            self._sent_ns_by_probe[data] = sent_ns
            if len(self._sent_ns_by_probe) > MAX_PROBES_IN_FLIGHT:
                del self._sent_ns_by_probe[next(iter(self._sent_ns_by_probe))]
            oldest_wait_ns = sent_ns - min(self._sent_ns_by_probe.values())
        if oldest_wait_ns > self.bound_ns // 2 and not self._ask_broker():
            self._record_broker_stall(sent_ns - oldest_wait_ns)
        is_connected = self._publish_probe(data)
        if not is_connected:
            self.discard_probes()
        is_connected = is_connected and self.are_all_brokers_connected()
        with self._lock:
            if not is_connected:
                self._disconnected_ns = sent_ns if self._disconnected_ns is None else self._disconnected_ns
            elif self._disconnected_ns is not None:
                if sent_ns - self._disconnected_ns >= MIN_OUTAGE_S * 1e9:
                    self._failures.append(InfrastructureFailure("broker", "gone", self._disconnected_ns, sent_ns))
                self._disconnected_ns = None


def _total_suspended_ns() -> int:
    """Returns how long this machine has been suspended since it booted, or 0 if the system does not report that."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.clock_gettime_ns(time.CLOCK_MONOTONIC)
