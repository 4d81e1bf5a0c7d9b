"""Notes the outages that clients meet around heals, for the further round. The analysis measures them anew.

The round lets an outage end before its next fault comes. And it repeats a fault at its full length only if that sort
of fault causes an outage which no heal under load has shown in full. Must not send anything, and must not judge.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from statistics import median_low

from ...config.campaign.further_round import name_sort
from ...config.campaign.workload import AFTERMATH_S
from ...config.faults.planned import PlannedFault
from ...history.types import FaultRecord, FaultStage
from ..faults.injector import FaultInjector
from ..load.around_faults import STORE_OPERATIONS, choose_probes
from ..load.requests import PendingOperation, RequestLoop

# A shorter time without an answer is an ordinary wait. Fewer requests may just have gone to the wrong boards.
MIN_OUTAGE_S, MIN_OUTAGE_IN_LATENCIES, MIN_UNSERVED_COUNT = 0.05, 4, 3
LATENCY_SAMPLE_COUNT = 9
MAX_RECENT_FAULTS = 20  # an outage can belong only to one of these, so a long run needs no search through all


@dataclass
class Service:
    """One class of operations, such as those of the log. Its counts begin again with each answer."""

    names: Collection[str]
    first_sent_s: float = math.inf
    sent_count: int = 0
    has_served: bool = False
    latencies_s: deque[float] = field(default_factory=lambda: deque(maxlen=LATENCY_SAMPLE_COUNT))
    patience_s: float = MIN_OUTAGE_S

    def is_overdue(self, now_s: float) -> bool:
        return now_s - self.first_sent_s >= self.patience_s


@dataclass
class SeenFault:
    """A fault that has begun, and what the clients have met at its heal.

    met_outage: one lasted until its heal, or followed that. is_cut_short: the next fault came during that outage.
    """

    fault: PlannedFault
    began_s: float
    met_outage: bool = False
    is_cut_short: bool = False

    @property
    def ended_s(self) -> float:
        return self.began_s + self.fault.length_s


class ServiceWatch:
    """Its listeners run in the clients' task, and its questions may come from any task.

    limit_s: the boards' time to serve again after a heal.
    """

    def __init__(self, loop: RequestLoop, injector: FaultInjector, limit_s: float) -> None:
        self._loop, self._injector, self._limit_s = loop, injector, limit_s
        # If no operation is known to be a write, each of them shows that the boards serve.
        classes = list(choose_probes(loop).values()) or [loop.plan.mix.keys() - STORE_OPERATIONS]
        self._services = [Service(names) for names in classes]
        self._faults: list[SeenFault] = []  # in the order in which they began
        loop.start_listeners.append(self._on_operation_start)
        loop.end_listeners.append(self._on_operation_end)
        injector.stage_listeners.append(self._on_fault_record)

    def wait_for_service(self, wait_while: Callable[[Callable[[], bool]], None]) -> None:
        """Returns once no outage is going on, or the boards' time is over. The checks judge a missed deadline."""
        task = self._loop.task
        deadline_s = task.now_s() + self._limit_s

        def should_wait() -> bool:
            now_s = task.now_s()
            is_down = any(service.has_served and service.is_overdue(now_s) for service in self._services)
            return is_down and now_s < deadline_s and not self._injector.stop.is_set()

        wait_while(should_wait)

    def is_downtime_open(self, fault: PlannedFault) -> bool:
        """Whether this sort of fault causes an outage at its heal, and none was seen in full after so long a fault."""
        of_sort = [seen for seen in self._faults if seen.met_outage and name_sort(seen.fault) == name_sort(fault)]
        seen_in_full = [
            seen.fault
            for seen in of_sort
            if not seen.is_cut_short and seen.fault.id not in self._injector.quiet_from_ns
        ]
        return bool(of_sort) and all(other.length_s < fault.length_s for other in seen_in_full)

    def _on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task."""
        if record.stage is FaultStage.APPLIED:
            task = self._loop.task
            task.call_soon(partial(self._faults.append, SeenFault(fault, task.now_s())))

    def _find_service(self, pending: PendingOperation) -> Service | None:
        if pending.operation.purpose:
            return None
        return next((service for service in self._services if pending.operation.operation in service.names), None)

    def _on_operation_start(self, pending: PendingOperation) -> None:
        if service := self._find_service(pending):
            service.first_sent_s = min(service.first_sent_s, pending.sent_s)
            service.sent_count += 1

    def _on_operation_end(self, pending: PendingOperation) -> None:
        service = self._find_service(pending)
        if service is None or pending.operation.status not in ("ok", "mismatch"):
            return
        now_s = self._loop.task.now_s()
        if service.is_overdue(now_s) and service.sent_count >= MIN_UNSERVED_COUNT:
            self._note_outage(service.first_sent_s, now_s)
        elif service.sent_count:  # otherwise it is one of many that have waited through the same outage
            service.latencies_s.append(now_s - pending.sent_s)
            service.patience_s = max(MIN_OUTAGE_S, MIN_OUTAGE_IN_LATENCIES * median_low(service.latencies_s))
        service.first_sent_s, service.sent_count, service.has_served = math.inf, 0, True

    def _note_outage(self, from_s: float, until_s: float) -> None:
        """It belongs to each fault that ended during it, and to the last one that had ended shortly before it."""
        next_began_s = -math.inf  # of the faults that came later than the one in hand
        for seen in reversed(self._faults[-MAX_RECENT_FAULTS:]):
            is_superseded = seen.ended_s < next_began_s <= from_s
            if seen.ended_s <= until_s and from_s <= seen.ended_s + AFTERMATH_S and not is_superseded:
                seen.met_outage = True
                seen.is_cut_short |= self._faults[-1].began_s > max(seen.ended_s, from_s)
            next_began_s = seen.began_s
