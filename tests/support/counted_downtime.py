"""Holds each fault's downtime to a simple count over the clients' history, which shares no code with the product's."""

from __future__ import annotations

from itertools import pairwise
from math import inf

from brownout.measuring.metrics.fault_summary import list_own_faults
from brownout.measuring.metrics.figures import measure_run

WRITES = ("put", "cas", "add")


def count_gaps_ms(history, requests, statuses, from_ns, until_ns):
    """Returns the longest time without an answer, and the longest from a new request until any answer.

    Both count from `from_ns` until a request is served that was made after `until_ns`.
    """
    served = [request for request in requests if request.status in statuses]
    asked_ns = sorted(request.planned_ns or request.invoked_ns for request in requests)
    returns_ns = [request.finished_ns for request in served if (request.planned_ns or request.invoked_ns) >= until_ns]
    last_ns = min(returns_ns, default=history.manifest["ended_ns"])
    answers_ns = sorted(request.finished_ns for request in served if from_ns < request.finished_ns < last_ns)
    gaps_ns = list(pairwise([from_ns, *answers_ns, last_ns]))
    # If service never returns, clients are known to have waited only until their last request.
    waits_ns = [
        (end_ns if returns_ns else min(end_ns, asked_ns[-1])) - next((at for at in asked_ns if at >= start_ns), end_ns)
        for start_ns, end_ns in gaps_ns
    ]
    return max(end_ns - start_ns for start_ns, end_ns in gaps_ns) / 1e6, max(0, *waits_ns) / 1e6


def count_aftermath_gap_ms(history, requests, statuses, healed_ns):
    """Returns the longest time without an answer in the five seconds after a fault, or until the next one."""
    fault_starts_ns = [record.at_ns for record in history.faults if str(record.stage) == "planned"]
    load_end_ns = max(request.finished_ns or request.invoked_ns for request in requests)
    until_ns = min(healed_ns + 5 * 10**9, load_end_ns, *(at_ns for at_ns in fault_starts_ns if at_ns > healed_ns))
    answers_ns = sorted(request.finished_ns for request in requests if request.status in statuses)
    moments_ns = [healed_ns, *(at_ns for at_ns in answers_ns if healed_ns < at_ns < until_ns), until_ns]
    return max(later_ns - earlier_ns for earlier_ns, later_ns in pairwise(moments_ns)) / 1e6


def assert_downtimes_are_counted(history, names=WRITES):
    """names: the operations that show service. Returns (figure, at least, at most) for each fault, in ms."""
    requests = [operation for operation in history.operations if operation.operation in names]
    is_weak = history.plan["workload"].get("consistency") in ("eventual", "sequential")
    statuses = ("ok",) if is_weak else ("ok", "mismatch")
    rows = []
    for row in list_own_faults(measure_run(history).fault_rows()):
        at_ns = {str(record.stage): record.at_ns for record in history.faults if record.id == row["fault"]}
        # The fault began between its first two records, and had ended by its last.
        at_most_ms, _ = count_gaps_ms(history, requests, statuses, at_ns["planned"], at_ns["healed"])
        at_most_ms = max(at_most_ms, count_aftermath_gap_ms(history, requests, statuses, at_ns["healed"]))
        _, at_least_ms = count_gaps_ms(history, requests, statuses, at_ns["applied"], at_ns["applied"])
        figure = row["during"]["outage"]["log"] or {"ms": 0}
        # A request may have waited at a board that could not answer, which only the error has to cover.
        assert at_least_ms - 1 <= figure["ms"] + figure.get("error_ms", inf), (row["fault"], figure, at_least_ms)
        assert figure["ms"] <= at_most_ms + 1, (row["fault"], figure, at_most_ms)
        rows.append((figure, at_least_ms, at_most_ms))
    assert rows
    return rows
