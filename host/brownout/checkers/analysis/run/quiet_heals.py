"""Tells from the record which heals were quiet, and whether a request may have helped the boards to catch up.

Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left
from functools import cache
from weakref import WeakKeyDictionary

from ....consistency.workloads import operation_definition
from ....consistency.workloads.model import end_time_ns
from ....history.examination import all_operations
from ....history.types import QUIET_FROM_NS, WITNESS, Operation
from ....protocols.operations import LOCAL_READ_OPERATIONS
from ..service.waiting import list_tries
from ..timeline.board_lives import NEVER_NS
from ..timeline.boots import Outage
from .run import Run

_sends_by_run: WeakKeyDictionary[Run, list[int]] = WeakKeyDictionary()


def find_quiet_from_ns(run: Run, fault: Outage) -> int | None:
    """When the clients fell silent for this fault's heal; None if they did not."""
    records = run.fault_records[fault.fault]
    return next((record.evidence[QUIET_FROM_NS] for record in records if QUIET_FROM_NS in record.evidence), None)


def list_recovered_faults(run: Run) -> list[Outage]:
    """The faults of the piece, without those that the further round heals under load, which give only a downtime."""
    faults = run.outages_in_piece
    return [fault for fault in faults if fault.fault not in run.further_ids or find_quiet_from_ns(run, fault)]


def find_unaided_until_ns(run: Run, fault: Outage) -> int:
    """Until when no request can have helped the boards after this fault.

    Under a random load only a quiet heal counts. Of the others, just the quickest would come before the next request.
    """
    if run.plan.workload.has_random_load and find_quiet_from_ns(run, fault) is None:
        return -NEVER_NS
    if run not in _sends_by_run:
        _sends_by_run[run] = _list_sends_ns(run)
    sends_ns = _sends_by_run[run]
    index = bisect_left(sends_ns, run.date_end(fault).earliest_ns)
    return sends_ns[index] if index < len(sends_ns) else NEVER_NS


def _list_sends_ns(run: Run) -> list[int]:
    """When each try was sent that may make boards talk, in order. The reads by which we watch boards do not count."""
    is_read = cache(lambda name: operation_definition(run.plan.workload.model, name).is_read)
    local_reads = LOCAL_READ_OPERATIONS if "gossip" in run.protocols else ()
    sends_ns: list[int] = []
    for operation in all_operations(run.history):
        if operation.operation in local_reads or (operation.purpose == WITNESS and is_read(operation.operation)):
            continue
        sends_ns += (sent_ns for sent_ns, _board in (*list_tries(operation), *operation.repeated))
    return sorted(sends_ns)


def find_last_effect_ns(run: Run, write: Operation) -> int:
    """Until when a write may give the boards new work. In a quiet heal, a client that only waits gives them none."""
    if run.plan.workload.quiet_heals and write.finished_ns is None:
        return list_tries(write)[-1][0]
    return end_time_ns(write)
