"""Formats one piece of a check's evidence as text, for the page, the terminal and Markdown."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...history.evidence_types import MARK_KEYS, EvidenceType, evidence_type
from ..story.clock import RunClock
from ..story.words import format_fields, name_codes
from .proof_text import describe_fault_proof


def evidence_table_row(
    entry: Mapping[str, Any], board_names: Mapping[int, str] = {}, clock: RunClock | None = None
) -> dict[str, Any]:
    """Splits an entry (a step, an operation or a fault) into who, what, when, where, and the rest."""
    format_time = (clock or RunClock()).format
    entry_type = evidence_type(entry)
    entry = {key: value for key, value in entry.items() if key not in MARK_KEYS}
    remaining_fields = name_codes(entry, board_names) if entry_type is EvidenceType.EVENT else dict(entry)
    note = remaining_fields.pop("note", None)
    cells = {"who": remaining_fields.pop("board", ""), "what": "", "at": "", "where": ""}
    if isinstance(remaining_fields.get("at_s"), int | float):  # a user's own check may give an int or a float
        cells["at"] = format_time(remaining_fields.pop("at_s"))
    if entry_type is EvidenceType.EVENT:
        boot, sequence = remaining_fields.pop("boot"), remaining_fields.pop("sequence")
        cells |= {"event": f"{entry['board']} {boot} {sequence}", "where": f"boot {boot}, event {sequence}"}
        cells["what"] = remaining_fields.pop("step")
    elif entry_type is EvidenceType.OPERATION:
        invoked_s, finished_s = remaining_fields.pop("invoked_s"), remaining_fields.pop("finished_s")
        cells["what"] = remaining_fields.pop("operation")
        cells["at"] = f"{format_time(invoked_s)} to {'no answer' if finished_s is None else format_time(finished_s)}"
        cells["request"] = f"{remaining_fields['client']} {remaining_fields['request']}"
        cells["where"] = f"client {remaining_fields.pop('client')}, request {remaining_fields.pop('request')}"
    elif entry_type is EvidenceType.FAULT:
        cells |= {"who": ", ".join(entry["boards"]) or "broker", "what": f"{entry['kind']}, {entry['stage']}"}
        proof = describe_fault_proof(entry["evidence"], {}, {}, entry["boards"])
        return {**cells, "where": entry["fault"], "rest": proof, "note": note}
    elif entry.keys() == {"board", "at_s"}:
        cells["what"] = "the check fails here"
    elif all(isinstance(entry.get(key), int) for key in ("from_ns", "until_ns")):
        # These count from the host's start, not the campaign's. The finding's own text says when it was.
        duration_ns = remaining_fields.pop("until_ns") - remaining_fields.pop("from_ns")
        cells["what"] = str(remaining_fields.pop("said", ""))
        remaining_fields["lasted"] = f"{duration_ns / 1e9:.1f} s"
    return {**cells, "rest": format_fields(remaining_fields), "note": note}


def format_evidence_line(entry: Any) -> str:
    """Formats an entry as one line: when, who, what and the details, then its location in the record."""
    if not isinstance(entry, Mapping):
        return str(entry)
    cells = evidence_table_row(entry)
    head = "  ".join(part for part in (cells["at"], cells["who"], cells["what"].replace("_", " ")) if part)
    description = ": ".join(part for part in (head, cells["rest"]) if part)
    return " ".join([description, *(f"({part})" for part in (cells["where"], cells["note"]) if part)])
