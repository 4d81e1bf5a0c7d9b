"""Whether the host keeps up, and whether its broker is there.

It measures how long what boards tell waits between the broker and the host's record.

A message that the host sends itself through the broker, at QoS 1 as events come, waits in the same queues behind the
same events and is taken by the same thread. So its delay is theirs, whatever faults the boards are under. A broker that
is down or stalled delays it too; checkers know of that fault. The thread that sends it also notes when it did not run
itself: then the host stood still, or the machine was suspended. Must not judge.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from ..history.types import Trouble

PERIOD_S = 0.25
GONE_S = 0.5  # a connection that was away for less may have been renewed
BOUND_S = 2.0  # what is seen later than that says little about when it happened
MOST_UNDER_WAY = 64
STOPPED = "there and did not answer"

Late = tuple[int, int]  # (sent, taken), nanoseconds of the run


class HostLag:
    """publish(data): sends it to where `arrived` is called with it; False where it cannot. clock: as telemetry's.

    Without `publish`, only the host and the machine are watched.
    answers(): whether the broker takes a new connection, which tells one that has stopped from a host that is slow.
    """

    def __init__(
        self, publish: Callable[[bytes], bool] | None, clock: Callable[[], int], bound_s: float = BOUND_S
    ) -> None:
        self.bound_ns = int(bound_s * 1e9)
        self.answers: Callable[[], bool] = lambda: True
        self._publish = publish
        self._clock = clock
        self._lock = threading.Lock()
        self._under_way: dict[bytes, int] = {}
        self._worst_ns = 0
        self._late: list[Late] = []
        self._troubles: list[Trouble] = []
        self._gone_ns: int | None = None  # since when there is no connection
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="host lag", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def close(self) -> None:
        self._stop.set()
        if self._thread.is_alive():
            self._thread.join()

    def arrived(self, data: bytes) -> None:
        """In the thread that takes events. What is not one of ours changes nothing."""
        with self._lock:
            sent_ns = self._under_way.pop(data, None)
            if sent_ns is not None:
                self._took(sent_ns, self._clock())
                # They come in order: what was sent before and is not here went with a connection or a broker.
                self._under_way = {other: at_ns for other, at_ns in self._under_way.items() if at_ns > sent_ns}

    def took(self, from_ns: int, until_ns: int) -> None:
        """What came from then on was taken no sooner: of another way than the broker's."""
        with self._lock:
            self._took(from_ns, until_ns)

    def lost(self) -> None:
        """The connection is gone, and what was under way with it."""
        with self._lock:
            self._under_way.clear()

    def found(self) -> tuple[int, list[Late]]:
        """The longest delay so far, and each spell in which it was above the bound; what is still under way counts."""
        with self._lock:
            now_ns = self._clock()
            for sent_ns in self._under_way.values():
                if now_ns - sent_ns > self.bound_ns:
                    self._took(sent_ns, now_ns)
            return self._worst_ns, list(self._late)

    def _took(self, sent_ns: int, now_ns: int) -> None:
        self._worst_ns = max(self._worst_ns, now_ns - sent_ns)
        if now_ns - sent_ns <= self.bound_ns:
            return
        if self._late and sent_ns <= self._late[-1][1]:
            self._late[-1] = (min(self._late[-1][0], sent_ns), max(self._late[-1][1], now_ns))
        else:
            self._late.append((sent_ns, now_ns))

    def troubles(self) -> list[Trouble]:
        """When the broker was gone, and when this host stood still or slept."""
        with self._lock:
            now_ns = self._clock()
            is_gone = self._gone_ns is not None and now_ns - self._gone_ns >= GONE_S * 1e9
            return self._troubles + ([Trouble("broker", "gone", self._gone_ns or 0, now_ns)] if is_gone else [])

    def _stopped(self, since_ns: int) -> None:
        with self._lock:
            if self._troubles and self._troubles[-1].how == STOPPED and since_ns <= self._troubles[-1].until_ns:
                since_ns = self._troubles.pop().from_ns
            self._troubles.append(Trouble("broker", STOPPED, since_ns, self._clock()))

    def _run(self) -> None:
        before_ns, slept_ns = self._clock(), _slept_ns()
        while not self._stop.wait(PERIOD_S):
            now_ns, now_slept_ns = self._clock(), _slept_ns()
            self.woke(before_ns, now_ns, now_slept_ns - slept_ns)
            self.probe()
            before_ns, slept_ns = now_ns, now_slept_ns

    def woke(self, before_ns: int, now_ns: int, slept_ns: int) -> None:
        """The thread runs again. slept_ns: how long the machine was suspended, which `clock` does not count."""
        if slept_ns > self.bound_ns:
            how = f"asleep for {slept_ns / 1e9:.0f} s"
            with self._lock:
                self._troubles.append(Trouble("machine", how, before_ns, now_ns))
        elif now_ns - before_ns > self.bound_ns:
            with self._lock:
                self._troubles.append(Trouble("host", "at a standstill", before_ns, now_ns))

    def probe(self) -> None:
        """Send one; as often as every PERIOD_S once it is started."""
        if self._publish is None:
            return
        sent_ns = self._clock()
        data = b"%d" % sent_ns
        with self._lock:
            self._under_way[data] = sent_ns
            if len(self._under_way) > MOST_UNDER_WAY:
                del self._under_way[next(iter(self._under_way))]
            waits_ns = sent_ns - min(self._under_way.values())
        if waits_ns > self.bound_ns // 2 and not self.answers():
            self._stopped(sent_ns - waits_ns)
        is_there = self._publish(data)
        if not is_there:
            self.lost()
        with self._lock:
            if not is_there:
                self._gone_ns = sent_ns if self._gone_ns is None else self._gone_ns
            elif self._gone_ns is not None:
                if sent_ns - self._gone_ns >= GONE_S * 1e9:
                    self._troubles.append(Trouble("broker", "gone", self._gone_ns, sent_ns))
                self._gone_ns = None


def _slept_ns() -> int:
    """How long this machine has been suspended since it started; 0 where the system does not say."""
    if not hasattr(time, "CLOCK_BOOTTIME"):
        return 0
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) - time.clock_gettime_ns(time.CLOCK_MONOTONIC)
