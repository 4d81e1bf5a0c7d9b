"""Measures the cost of a run of Maelstrom nodes: messages per operation, and the time until all nodes hold a value.

The broadcast challenges of Gossip Glomers are graded by these figures.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any

from ...checkers.analysis.stats.distribution import summarise_distribution
from ...consistency.workloads import MODELS
from ...consistency.workloads.model import ok_operations
from ...consistency.workloads.set import SET, parse_element_spans
from ...history.manifest import Manifest
from ...history.stored_plan import StoredPlan
from ...history.types import History, Operation

NODE_MESSAGES_KEY = "node_messages"  # manifest key: how many the nodes sent to each other or exchanged with services


def node_metrics(history: History) -> dict[str, Any]:
    """Empty for other kinds of run. starved: nodes had to wait for a processor, which adds latency and retries."""
    manifest = Manifest.of(history)
    facts = manifest.examination.get("load_facts", history.manifest)
    message_count, operations = facts.get(NODE_MESSAGES_KEY), history.operations
    if message_count is None or not operations:
        return {}
    starved_periods = (manifest.processor or {}).get("spells", ())
    metrics = {
        "messages": message_count,
        "messages_per_operation": round(message_count / len(operations), 2),
        "starved": any(until_ns > operations[0].invoked_ns for _from_ns, until_ns, _percent in starved_periods),
    }
    if MODELS.get(StoredPlan.of(history).workload.model or "") is SET:
        metrics["stable_latency_ms"] = summarise_distribution(stable_latencies_ms(operations))
    return {"nodes": metrics}


def stable_latencies_ms(operations: Sequence[Operation]) -> Iterator[float]:
    """For each acknowledged element, yields the time from its addition to the last read on any board that lacked it.

    Goes through the reads backwards, and searches only the gaps between their ranges. Elements that are missing from a
    board's last read are skipped, because they never became stable.
    """
    added_ns = {int(str(operation.value)): operation.invoked_ns for operation in ok_operations(operations, "add")}
    never_missed = sorted(added_ns)
    reads = sorted(ok_operations(operations, "read"), key=lambda read: -read.invoked_ns)
    last_read_by_board = {read.board: read for read in reversed(reads)}
    for read in reads:
        gap_start: float = 0
        for first, last in (*sorted(parse_element_spans(read)), (inf, inf)):
            if gap_start < first:
                missed = slice(bisect_left(never_missed, gap_start), bisect_left(never_missed, first))
                if read is not last_read_by_board[read.board]:
                    yield from (max(0, read.invoked_ns - added_ns[element]) / 1e6 for element in never_missed[missed])
                del never_missed[missed]
            gap_start = max(gap_start, last + 1)
    yield from (0.0 for _ in never_missed if reads)
