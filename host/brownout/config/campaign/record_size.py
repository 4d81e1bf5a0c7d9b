"""Estimates what a run needs of this machine's memory and disk, and refuses it before hours are spent in vain.

The costs are measured on runs of `soak`, as in docs/performance.md. Must not know how checks work.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ...errors import UsageError
from ...protocols.registry import filter_protocols
from ...util.operating_system import IS_WINDOWS
from ..faults.kinds import FOR_GOOD
from .check_table import Needs, select_rows
from .planner import Plan
from .workload import AFTERMATH_S, ONSET_LEAD_S, ONSET_S

# A long run is judged in pieces. The judge holds about so many events, or faults, at a time.
WINDOW_EVENTS, WINDOW_FAULTS = 150_000, 200
MARGINS_S = 60  # what the judge holds around a fault

BYTES_PER_EVENT, BYTES_PER_OPERATION = 1100, 1000  # of memory, while they are judged
ALWAYS_ACCEPTED_EVENTS = 8_600_000  # earlier releases ran this much on any machine, so it draws at most a warning
DISK_BYTES_PER_EVENT = 300  # until the run ends and the events are compressed
DISK_BYTES_PER_BOARD_S = 2000  # the recording for replay, without any load
MIN_MENTIONED_DISK_BYTES = 1 << 29
EVENTS_PER_VOTE, EVENTS_PER_LEARNING = 4, 2  # per board: a voter votes twice, and each board decides and applies
IDLE_EVENTS_PER_S = 2  # per board, regardless of load: digests and metrics
CONTAINER_MEMORY_LIMIT = Path("/sys/fs/cgroup/memory.max")


def can_judge_in_pieces(plan: Mapping[str, Any]) -> bool:
    """plan: as in plan.json."""
    # A check file never needs the whole run in memory, and finding its rows would execute it.
    rows = select_rows({**plan, "checker": None}, {})
    return all(row.needs is not Needs.EVERYTHING for row in rows) and not has_lasting_faults(plan)


def has_lasting_faults(plan: Mapping[str, Any]) -> bool:
    """Then it is known only at the end which boards are the survivors."""
    return any(fault.get("parameters", {}).get(FOR_GOOD) for fault in plan.get("faults", ()))


def _estimate_request_counts(plan: Plan) -> tuple[float, float]:
    """(operations, rumours)."""
    workload = plan.workload
    if workload.get("operations"):
        loaded_s = sum(period["for_s"] for period in workload.get("loads", ()))
        random_count = workload["operations_per_s"] * loaded_s
        return len(workload["operations"]) + random_count, workload["rumours_per_s"] * loaded_s
    full_load_s = min(plan.duration_s, workload.get("full_s") or plan.duration_s)
    operation_count = workload["operations_per_s"] * full_load_s
    if operation_count and (around_faults_per_s := workload.get("around_faults_per_s")):
        probed_s = sum(fault.for_s + AFTERMATH_S for fault in plan.faults)
        operation_count += around_faults_per_s * min(plan.duration_s, probed_s)
    if operation_count and (onset_per_s := workload.get("onset_per_s")):
        dense_s = 2 * len(plan.faults) * (ONSET_LEAD_S + ONSET_S)
        operation_count += onset_per_s * min(plan.duration_s, dense_s)
    return operation_count, workload["rumours_per_s"] * full_load_s


def estimate_event_count(plan: Plan) -> int:
    """Estimates how many events the boards will report."""
    operation_count, rumour_count = _estimate_request_counts(plan)
    events_per_operation = len(plan.boards)
    if filter_protocols(lambda protocol: protocol.decides, plan.protocols):
        events_per_operation = sum(EVENTS_PER_VOTE if board.weight else EVENTS_PER_LEARNING for board in plan.boards)
    other_count = len(plan.boards) * (rumour_count + IDLE_EVENTS_PER_S * plan.duration_s)
    return round(events_per_operation * operation_count + other_count)


def is_long_plan(plan: Plan) -> bool:
    """Whether its run has so many events that it is judged in pieces while it goes on."""
    return estimate_event_count(plan) >= WINDOW_EVENTS and can_judge_in_pieces(plan.to_document())


def estimate_memory_bytes(plan: Plan, *, is_held_whole: bool = False) -> float:
    """is_held_whole: the caller keeps all events, as a study does."""
    event_count = estimate_event_count(plan)
    if is_held_whole or not is_long_plan(plan):
        return event_count * BYTES_PER_EVENT
    window_s = 2 * (max((fault.for_s for fault in plan.faults), default=0.0) + MARGINS_S)
    window_count = max(WINDOW_EVENTS, event_count * min(1.0, window_s / plan.duration_s))
    needs_operations = any(row.needs is not Needs.PIECE for row in select_rows(plan.to_document(), {}))
    operation_count = sum(_estimate_request_counts(plan)) if needs_operations else 0
    return window_count * BYTES_PER_EVENT + operation_count * BYTES_PER_OPERATION


def estimate_disk_bytes(plan: Plan) -> float:
    return (
        estimate_event_count(plan) * DISK_BYTES_PER_EVENT + len(plan.boards) * plan.duration_s * DISK_BYTES_PER_BOARD_S
    )


def read_usable_memory_bytes() -> int:
    """Three quarters of what this machine, or its container, has."""
    if IS_WINDOWS:
        import psutil

        return int(psutil.virtual_memory().total) * 3 // 4
    total_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    with suppress(OSError, ValueError):  # no container, or one without a limit
        total_bytes = min(total_bytes, int(CONTAINER_MEMORY_LIMIT.read_bytes()))
    return total_bytes * 3 // 4


def fits_in_memory(event_count: int) -> bool:
    return event_count * BYTES_PER_EVENT <= read_usable_memory_bytes()


def require_checkable_size(plan: Plan, out: Path | None = None) -> list[str]:
    """Raises UsageError if the run would not fit. Returns notes for the user.

    out: where the run is to be stored; None if it stays in memory.
    """
    needs = [
        ("memory to be judged", estimate_memory_bytes(plan, is_held_whole=out is None), read_usable_memory_bytes())
    ]
    notes = []
    if out is not None and (disk_bytes := estimate_disk_bytes(plan)) >= MIN_MENTIONED_DISK_BYTES:
        free_bytes = shutil.disk_usage(next(filter(Path.exists, (out, *out.absolute().parents)))).free
        needs.append((f"disk in {out}", disk_bytes, free_bytes))
        notes.append(f"the run needs about {disk_bytes / 2**30:.1f} GiB of disk; {free_bytes / 2**30:.0f} GiB are free")
    for what, needed_bytes, available_bytes in needs:
        if needed_bytes <= available_bytes:
            continue
        problem = (
            f"campaign {plan.campaign}: its boards would report about {estimate_event_count(plan) / 1e6:.0f} million"
            f" events in {plan.duration_s:g} s, which need {needed_bytes / 2**30:.1f} GiB of {what}; this machine has"
            f" {available_bytes / 2**30:.1f} GiB for that. Use at most"
            f" {plan.duration_s * available_bytes / needed_bytes:.0f} s, or a smaller operations_per_s"
        )
        if estimate_event_count(plan) > ALWAYS_ACCEPTED_EVENTS:
            raise UsageError(f"{problem}, or --force")
        notes.append(f"warning: {problem}")
    return notes
