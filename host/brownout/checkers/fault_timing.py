"""Says how a run's faults differed from its plan in time, and how well they are dated. Changes no verdict."""

from __future__ import annotations

from operator import or_
from typing import Any

from .analysis.run.run import Run
from .analysis.stats.distribution import UNCERTAIN_FROM_MS, round_error

MIN_NOTED_WAIT_S = 0.5


def measure_fault_timing(run: Run) -> dict[str, Any]:
    """Metrics of the check `faults`; empty where faults take no time, as in the simulator."""
    outages = [outage for outage in run.outages_in_piece if outage.changes]
    errors_ms = [max(run.date_beginning(outage).error_ms, run.date_end(outage).error_ms) for outage in outages]
    if not (worst_errors_ms := run.piece.add_up("faults.dated_within", sorted(errors_ms)[-1:], max)):
        return {}
    cut_times_ns = {outage.fault: [stops[0].earliest_ns for stops in outage.stops.values()] for outage in outages}
    apart_ms = {fault: round((max(times) - min(times)) / 1e6, 1) for fault, times in cut_times_ns.items() if times[1:]}
    return {
        "dated_within_ms": round_error(worst_errors_ms[0]),
        "cuts_apart_ms": run.piece.add_up("faults.cuts_apart", apart_ms, or_),
        "paused_s": run.manifest.paused_s,
        "waited_s": run.manifest.waited_s,
    }


def describe_fault_timing(timing: dict[str, Any]) -> str:
    """Clauses for the check's detail, for what is large enough to matter."""
    clauses = []
    if timing.get("paused_s"):
        clauses.append(f"the plan got {timing['paused_s']:g} s of pauses for slow switches and boots")
    if timing.get("waited_s", 0.0) >= MIN_NOTED_WAIT_S:
        clauses.append(f"the campaign paused for {timing['waited_s']:g} s until switches and boards were ready")
    if apart := {fault: ms for fault, ms in timing.get("cuts_apart_ms", {}).items() if ms >= UNCERTAIN_FROM_MS}:
        widest = sorted(sorted(apart, key=apart.__getitem__)[-3:])
        clauses.append(
            "boards lost power over " + ", ".join(f"{apart[fault] / 1000:.2f} s in {fault}" for fault in widest)
        )
    if timing.get("dated_within_ms", 0.0) >= UNCERTAIN_FROM_MS:
        clauses.append(f"each fault's time is known to within {timing['dated_within_ms']:.0f} ms")
    return "".join(f"; {clause}" for clause in clauses)
