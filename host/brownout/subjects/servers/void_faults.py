"""Finds the faults that missed their aim, by what the client saw. This is part of the check `faults`.

The agent's word that it has stopped the server's processes is not enough: a daemon may run the server in their place.
"""

from __future__ import annotations

from collections.abc import Iterator

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.boots import Outage
from ...checkers.evidence import Findings
from ...config.faults.kinds import FOLLOWER, RUN_TIME_SELECTORS
from ...history.examination import all_operations
from ...history.types import FaultStage, Operation
from .manifest_keys import (
    ASKS_OTHERS_KEY,
    HOST_FILES_KEY,
    KEPT_CACHE_KEY,
    NO_LEADER_KEY,
    UNSYNCED_FILES_KEY,
    UNWATCHED_KEY,
)
from .subject import CUT_KINDS

STOPPING_KINDS = ("pause", "cut", "cycle", "blackout")
RECORDING_NS = 500_000_000  # a fault is recorded within this time of the choice of its boards


def report_void_faults(run: Run, findings: Findings) -> list[str]:
    """Returns their ids."""
    if ASKS_OTHERS_KEY not in run.history.manifest:  # an earlier release, or the run has not ended
        return []
    fault_ids = []
    answered = [operation for operation in all_operations(run.history) if operation.answered]
    kept_files = [path for path, is_read_back in run.history.manifest.get(HOST_FILES_KEY, {}).items() if is_read_back]
    for outage in run.outages_in_piece:
        problem = f"fault {outage.fault} ({outage.kind}) could not be proven"
        if _has_missed_leader(run, outage):
            is_for_follower = run.planned_faults[outage.fault]["select"] == FOLLOWER
            consequence = "may have hit it" if is_for_follower else "hit the first board"
            findings.open(
                f"{problem}: the client named no leader, so the fault {consequence}",
                outage.applied,
                remedy="look for errors of the `leader` function in clients.log, or let the fault begin later",
            )
        elif answer := next(_iter_answers_of_stopped_boards(run, outage, answered), None):
            findings.open(
                f"{problem}: {answer.answered} answered a {answer.operation} while it lasted. Either the server is not"
                " among the processes of `start`, or the client does not ask the board whose address it is given",
                outage.applied,
                answer,
                remedy="start the server's own program with `exec`, and let the client ask only the given address",
            )
        elif kept_files and outage.kind in CUT_KINDS:
            findings.open(
                f"{problem}: the server keeps data in {kept_files[0]}, on this computer's disk, so durability was not"
                " tested",
                outage.applied,
                remedy="let the server keep its data in BROWNOUT_FOLDER",
            )
        elif outage.kind in CUT_KINDS and (reason := _explain_harmless_cut(run, outage)):
            findings.open(
                f"{problem}: {reason}, so durability was not tested",
                outage.applied,
                remedy="run Brownout as root, on a computer with e2fsprogs, loop devices and fanotify",
            )
        else:
            continue
        fault_ids.append(outage.fault)
    return fault_ids


def _explain_harmless_cut(run: Run, outage: Outage) -> str:
    """Why the server may owe its survival to the rig; empty if it does not."""
    manifest = run.history.manifest
    if manifest.get(UNWATCHED_KEY):
        return "this computer cannot tell where the server keeps its data"
    # Runs of earlier releases, which lack the list of the host's files, keep their verdict and its note.
    if not manifest.get(KEPT_CACHE_KEY) or HOST_FILES_KEY not in manifest:
        return ""
    if paths := manifest.get(UNSYNCED_FILES_KEY):
        return f"the server read {paths[0]} again, which it had not synced. The boards have no disks of their own"
    # A cut of some boards also tests how the others carry on. Once all are off, only their disks are under test.
    periods = run.timeline.periods_between(outage.from_ns, run.undone_ns(outage))
    were_all_off = outage.boards.issuperset(run.boards) or any(not period.running for period in periods)
    return "all boards were off, but they have no disks of their own" if were_all_off else ""


def _has_missed_leader(run: Run, outage: Outage) -> bool:
    if run.planned_faults.get(outage.fault, {}).get("select") not in RUN_TIME_SELECTORS:
        return False
    chosen_ns = run.fault_records[outage.fault][0].at_ns
    return any(0 <= chosen_ns - at_ns <= RECORDING_NS for at_ns in run.history.manifest[NO_LEADER_KEY])


def _iter_answers_of_stopped_boards(run: Run, outage: Outage, answered: list[Operation]) -> Iterator[Operation]:
    """Yields the requests that began after the fault was proven, and were answered before it gave their board back."""
    records = run.fault_records[outage.fault]
    proven_ns = next((record.at_ns for record in records if record.stage is FaultStage.PROVEN), None)
    if outage.kind not in STOPPING_KINDS or proven_ns is None:
        return
    returns_ns = (change.earliest_ns for change in outage.changes if not change.is_taken)
    until_ns = min(returns_ns, default=run.undone_ns(outage))
    # A client may get its answer from another board. That is certain after a cut, which the board's cable proves.
    may_ask_others = run.history.manifest[ASKS_OTHERS_KEY] or outage.kind != "pause"
    for operation in answered:
        board, finished_ns = operation.answered or "", operation.finished_ns or until_ns
        if board not in outage.boards or not proven_ns < operation.invoked_ns < finished_ns < until_ns:
            continue
        if next(run.begun(board, outage.from_ns), until_ns) <= finished_ns:
            continue  # another fault has restarted it
        periods = run.timeline.periods_between(operation.invoked_ns, finished_ns)
        if not (may_ask_others and any(period.running - period.frozen - outage.boards for period in periods)):
            yield operation
