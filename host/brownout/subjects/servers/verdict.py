"""What servers add to the shared checks and figures."""

from __future__ import annotations

from collections.abc import Sequence

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.run.verdict_part import Demand, VerdictPart
from ...checkers.analysis.stats.distribution import Duration
from ...checkers.asked_for import LET_CLIENTS_WORK
from ...checkers.evidence import Findings
from ...history.fault_dates import Dated
from ...history.manifest import CrashEntry
from ...history.types import Check
from ...history.verdict import VerdictDocument
from .catch_up import measure_catch_up
from .manifest_keys import HOST_FILES_KEY, KEPT_CACHE_KEY, LINK_LIMIT_KEY
from .subject import CUT_KINDS, LINK_KINDS
from .void_faults import report_void_faults

KEPT_CACHE_NOTE = (
    "Durability under cuts was not tested: a cut only killed the server and spared the page cache, so a missing fsync"
    " loses nothing. The boards had no disks of their own, since {reason}."
)
HOST_FILES_NOTE = (
    "The server wrote {files}, in a folder that the boards share with this computer. No cut reaches that, so the"
    " durability of data there was not tested."
)
EARLIER_RELEASE = "an earlier release made this run"
CONSISTENCY_DEMAND = Demand(
    ("workload.consistency",),
    "`consistency`",
    "final_values",
    lambda run: run.plan.workload.consistency and not run.lacks_quorum,
    LET_CLIENTS_WORK,
)


class ServerVerdict(VerdictPart):
    def select_demands(self, shared_demands: Sequence[Demand]) -> Sequence[Demand]:
        return (*shared_demands, CONSISTENCY_DEMAND)

    def describe_crash(self, crash: CrashEntry) -> str:
        return f"{crash['board']}: {crash['error']}"

    def report_void_faults(self, run: Run, findings: Findings) -> list[str]:
        return report_void_faults(run, findings)

    def measure_catch_up(self, run: Run, recovery: Dated) -> Duration | None:
        catch_up = measure_catch_up(run, recovery.at_ns)
        return None if catch_up is None else catch_up.with_error(recovery.error_ms)

    def add_to_verdict(self, document: VerdictDocument, run: Run, checks: list[Check]) -> None:
        kinds, manifest, notes = set(document["coverage"]["faults"]), run.history.manifest, []
        reason = manifest.get(KEPT_CACHE_KEY, EARLIER_RELEASE)
        if kinds.intersection(CUT_KINDS) and document["rung"] == "virtual" and reason:
            notes.append(KEPT_CACHE_NOTE.format(reason=reason))
        if paths := list(manifest.get(HOST_FILES_KEY, ())):
            notes.append(HOST_FILES_NOTE.format(files=paths[0] + f" and {len(paths) - 1} more" * (len(paths) > 1)))
        if kinds.intersection(LINK_KINDS) and (limit := manifest.get(LINK_LIMIT_KEY)):
            notes.append(f"The link faults did not drop every packet: {limit}.")
        if notes:
            document["notes"] = [*document.get("notes", ()), *notes]


SUBJECT = ServerVerdict
