"""Judges the closing examination (execution/examination.py): did every board do in time what it was asked?

Whether the answers were right is for answers.py, register.py and workload.py to say. Runs of earlier releases had no
examination, and have no such check.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ..config.faults.kinds import kinds_where
from ..consistency.protocols.gossip import FREE_ROOM
from ..history.finding_kinds import FindingKind
from ..history.types import CLOSING, DELETIONS_KEY, EXAMINATION_KEY, FORGOTTEN_KEY, Check, Operation
from ..util.plurals import format_count
from .analysis.run.run import Run
from .analysis.stats.interval_index import duration_excluding_ns
from .evidence import Findings

WRONG = (
    "in the [final reads](../reference/rules.md#what-clients-see), a board did not serve some operation within "
    "`progress_within_s`, did not return what the others return within `converge_within_s`, or did not regain its "
    "vote within the longer of the two. Or part of a simulated board's state would not survive a restart"
)
FLASH_DAMAGING_KINDS = kinds_where(lambda kind: kind.damages_flash)


def check(run: Run) -> Check:
    findings, record = Findings("examination"), run.history.manifest[EXAMINATION_KEY]
    if run.lacks_quorum or (run.lost_boards and run.whole.lacks_quorum):
        return findings.not_tested("too many voters are gone for good")
    if "failures" not in record:
        return findings.not_tested("the run ended before its final reads were over")
    whole = run.whole
    _report_forgotten_state(whole, findings)
    operations = [one for one in whole.history.operations if one.purpose == CLOSING]
    has_own_check = DELETIONS_KEY in record  # In runs of earlier releases, that duty is judged here.
    report_failures(run, findings, [one for one in record["failures"] if one["must"] != FREE_ROOM or not has_own_check])
    served = {(one.board, one.operation) for one in operations if one.status in ("ok", "mismatch")}
    board_count, kind_count = len({board for board, _ in served}), len({name for _, name in served})
    findings.metrics |= {"requests": len(operations), "boards": board_count, "kinds": kind_count}
    if not operations:
        return findings.not_tested("the boards have no operations that it knows")
    summary = (
        f"in the end {board_count} of {format_count(len(run.boards), 'board')} served"
        f" {format_count(kind_count, 'kind')} of operation"
    )
    if record["leader_only"]:
        summary += f"; only one board at a time served {', '.join(record['leader_only'])}, as a leader would"
    return findings.check(summary)


def report_failures(run: Run, findings: Findings, failures: Iterable[Mapping[str, Any]]) -> None:
    """failures: as the manifest has them."""
    whole = run.whole
    operations = {(one.client, one.request): one for one in whole.history.operations if one.purpose == CLOSING}
    for failure in (failure for failure in failures if failure["board"] not in run.lost_boards):
        evidence = [operations[client, request] for client, request in failure["requests"]]
        board, limit_ns = failure["board"], int(failure["limit_s"] * 1e9)
        detail = f"after the last fault, {board} did not {failure['must']} within {failure['limit_s']:g} s"
        detail += _describe_last_answer(evidence[-1]) if evidence else ""
        boot = whole.last_boot(board)
        if not evidence and (boot is None or not boot.is_whole):
            findings.open(f"{detail}, but some of its events are missing")
        elif duration_excluding_ns(failure["from_ns"], failure["from_ns"] + limit_ns, whole.slow_ns) < limit_ns:
            # The examination gave up at the limit, so it is not known whether the board would have done it later.
            findings.open(f"{detail}, while a gateway or this computer was slow", *evidence)
        else:
            events = () if evidence or boot is None else (boot.events[0], boot.events[-1])
            findings.overdue(
                whole,
                failure["from_ns"],
                limit_ns,
                detail,
                *evidence,
                *events,
                kind=FindingKind.REFUSAL if evidence else FindingKind.LATE,
                board=board,
            )


def _report_forgotten_state(run: Run, findings: Findings) -> None:
    """Reports what the simulator's trial boots have missed, unless a fault has harmed that board's flash."""
    for board, rows in run.history.manifest.get(FORGOTTEN_KEY, {}).items():
        if run.stretches.is_excused(board, causes=FLASH_DAMAGING_KINDS):
            continue
        for row in rows:
            note = (
                f"{row['protocol']}, {row['part']}: now {row['now']}, but {row['then']} after a boot from its journal"
            )
            trial = {"board": board, "at_s": row["at_ns"] / 1e9, "note": note}
            findings.wrong(f"{board} would not keep its state through a restart; {note}", trial, kind=FindingKind.LOST)


def _describe_last_answer(operation: Operation) -> str:
    if operation.answered is None:
        return "; it gave no answer"
    return f"; its last answer was {repr(operation.result) if operation.status == 'ok' else operation.status}"
