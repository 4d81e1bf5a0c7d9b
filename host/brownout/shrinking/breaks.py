"""Restates a resumed run as an unbroken one, in which a short blackout stands for each break.

A resume restarts the boards, and a violation may need that restart. It does not need the hours without a host.
"""

from __future__ import annotations

from dataclasses import replace

from ..config.faults.planned import PlannedFault
from ..history.manifest import Manifest
from ..history.types import FaultRecord, FaultStage, History, Operation

BLACKOUT_S = 1.0
# A break is shortened to this. It begins with the last requests before it, and ends with the blackout and the boots.
SHORT_BREAK_NS, RESTART_NS = 6_000_000_000, 3_000_000_000


def leave_out_breaks_ns(manifest: Manifest, at_ns: int) -> int:
    """A recorded time, as it would be with short breaks."""
    left_out_ns = 0
    for resume in manifest.resumes:
        idle_from_ns = resume["from_ns"] + SHORT_BREAK_NS - RESTART_NS
        left_out_ns += max(0, min(at_ns, resume["until_ns"] - RESTART_NS) - idle_from_ns)
    return at_ns - left_out_ns


def leave_out_breaks_s(manifest: Manifest, at_s: float | None) -> float | None:
    """The same for a time of the verdict."""
    if at_s is None or not manifest.resumes:
        return at_s
    began_ns = manifest.began_ns or 0
    return (leave_out_breaks_ns(manifest, began_ns + int(at_s * 1e9)) - began_ns) / 1e9


def replace_breaks(history: History) -> History:
    """The plan, the faults and the times of the requests are changed. Shrinking reads nothing else."""
    manifest = Manifest.of(history)
    if not manifest.resumes:
        return history
    boards = tuple(history.board_names().values())
    planned_faults, records = list(history.plan["faults"]), list(history.faults)
    for number, resume in enumerate(manifest.resumes, 1):
        fault = PlannedFault(f"break{number}", "blackout", resume["campaign_s"], BLACKOUT_S, boards)
        at_ns = resume["until_ns"] - RESTART_NS
        planned_faults.append(fault.to_json())
        records.append(FaultRecord(fault.id, fault.kind, FaultStage.APPLIED, at_ns, at_ns, boards, "physical", {}))

    def move(operation: Operation) -> Operation:
        repeated = [(leave_out_breaks_ns(manifest, at_ns), board) for at_ns, board in operation.repeated]
        return replace(operation, invoked_ns=leave_out_breaks_ns(manifest, operation.invoked_ns), repeated=repeated)

    examination = history.examination
    end_ns = manifest.healed_ns or max(record.at_ns for record in records)
    length_s = (leave_out_breaks_ns(manifest, end_ns) - (manifest.began_ns or 0)) / 1e9
    return replace(
        history,
        plan={**history.plan, "faults": sorted(planned_faults, key=lambda fault: fault["at_s"])},
        manifest={**history.manifest, "waited_s": max(SHORT_BREAK_NS / 1e9, length_s - history.plan["duration_s"])},
        faults=[replace(record, at_ns=leave_out_breaks_ns(manifest, record.at_ns)) for record in records],
        operations=list(map(move, history.operations)),
        examination=examination and replace(examination, operations=list(map(move, examination.operations))),
    )
