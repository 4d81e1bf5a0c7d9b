"""Judges one part of the closing examination: a board writes and deletes more keys than its gossip store holds."""

from __future__ import annotations

from collections import Counter

from ..consistency.protocols.gossip import FREE_ROOM
from ..history.types import CLOSING, DELETIONS_KEY, EXAMINATION_KEY, Check
from ..util.plurals import join_names
from .analysis.run.run import Run
from .evidence import Findings
from .examination import report_failures

WRONG = "the gossip store did not free the room of deleted keys"


def check(run: Run) -> Check:
    findings, record = Findings("deletions"), run.history.manifest[EXAMINATION_KEY]
    if obstacle := record[DELETIONS_KEY]:
        return findings.not_tested(obstacle)
    report_failures(run, findings, [failure for failure in record.get("failures", ()) if failure["must"] == FREE_ROOM])

    closing = (one for one in run.whole.history.operations if one.purpose == CLOSING)
    counts = Counter(one.board for one in closing if one.operation == "delete" and one.status == "ok")
    store_keys = record["cluster"]["settings"]["store_keys"]
    for board, count in counts.most_common(1):
        if count > store_keys:
            return findings.check(f"{board} wrote and deleted {count} keys, in a store for {store_keys}")

    # Whether the campaign can do without those boards is for the check `faults` to say.
    if run.lost_boards:
        return findings.not_tested(f"the others keep deleted keys for the lost {join_names(sorted(run.lost_boards))}")
    if "failures" not in record or record["failures"]:
        return findings.not_tested("the final reads did not get that far")
    return findings.not_tested("the clients' keys may have filled the store")
