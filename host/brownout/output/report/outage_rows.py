"""Shortens a table of the kinds of outage, in which one bug often fails many rows. Must not judge."""

from __future__ import annotations

from collections.abc import Sequence

from ...history.types import Verdict
from ...history.verdict import OutageRow

MIN_FOLDED_LENGTH = 60  # a shorter text is quicker to read again than to look up


def fold_repeated_details(rows: Sequence[OutageRow]) -> list[OutageRow]:
    """A row refers to an earlier one that has the same detail, the same beginning up to its remedy, or that remedy."""
    first_outages: dict[str, str] = {}  # by a text: the first row that has it
    folded_rows = []
    for row in rows:
        detail = row["detail"]
        if row["result"] in (Verdict.INVALID, Verdict.UNKNOWN):
            for text, label in _list_foldable_texts(row):
                if (first := first_outages.setdefault(text, row["outage"])) != row["outage"]:
                    detail = detail.replace(text, f"{label} as for '{first}'")
                    break
        folded_rows.append(row | {"detail": detail})
    return folded_rows


def _list_foldable_texts(row: OutageRow) -> list[tuple[str, str]]:
    """The longest first, each with the words that stand for it."""
    detail, remedy = row["detail"], row.get("remedy", "")
    texts = [(detail, "the same")]
    if remedy and remedy in detail:
        texts += [(detail.partition(remedy)[0] + remedy, "the same"), (remedy, "the same remedy")]
    return [(text, label) for text, label in texts if len(text) >= MIN_FOLDED_LENGTH]
