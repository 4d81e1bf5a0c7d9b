"""Adds the check `search` to a verdict. Its result is stored with the run, since it is no part of the run's history."""

from __future__ import annotations

from pathlib import Path

from ..checkers import check_to_json
from ..history.search_record import COUNTEREXAMPLE_FOLDER, SEARCH_CHECK, read_search_record
from ..history.types import NOT_TESTED, Check, Verdict
from ..history.verdict import FirstViolation, VerdictDocument


def add_search_check(document: VerdictDocument, folder: Path) -> VerdictDocument:
    """Returns the document as it is if the run had no search."""
    record = read_search_record(folder)
    if record is None:
        return document
    is_find = record["status"] == Verdict.INVALID
    check = Check(
        SEARCH_CHECK,
        Verdict.INVALID if is_find else Verdict.VALID,
        record["detail"],
        metrics=record.get("metrics", {}),
        tested=record["status"] != NOT_TESTED,
        kind=record.get("kind", ""),
    )
    other_checks = [other for other in document["checks"] if other["name"] != SEARCH_CHECK]
    document = document | {"checks": [*other_checks, check_to_json(check)]}
    if "note" in record:
        document["notes"] = [*dict.fromkeys([*document.get("notes", ()), record["note"]])]
    if is_find and document["verdict"] != Verdict.INVALID:
        document["verdict"] = str(Verdict.INVALID)
        document["first"] = FirstViolation(
            check=SEARCH_CHECK,
            kind=check.kind,
            at_s=None,
            detail=check.detail,
            when="",
            faults=[],
            folder=COUNTEREXAMPLE_FOLDER,
        )
    return document
