"""Reads from the sentences of earlier releases what today's runs store as fields.

No other code may take anything from Brownout's own wording. The texts here were stored, and never change.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from .evidence_types import OFFENCE_KEY, acting_board, find_offending_board
from .verdict import FindingFields

OFFENCE_NOTES = ("no order explains this one", "no other board agrees")
NAMED_FAULT = re.compile(r" s (?:after|into) [\w ,-]+ \((f\d+)\)")
CIRCUMSTANCES = re.compile(r"(?:within|, at) \d.*|: power went.*|\([a-z_]+\)")  # when, and under which fault
WORD = re.compile(r"[\w-]+")


def may_hide_safety_events(gap_reason: str) -> bool:
    return not gap_reason.endswith("none of them a safety event")


def was_tested(check_detail: str) -> bool:
    return not check_detail.startswith("not tested")


def mark_offences(proof: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return [{**entry, OFFENCE_KEY: True} if entry.get("note") in OFFENCE_NOTES else entry for entry in proof]


def read_finding(sentence: str, proof: Sequence[Mapping[str, Any]], boards: Collection[str]) -> FindingFields:
    named = [word for word in WORD.findall(sentence) if word in boards]
    board = find_offending_board(proof)
    # "b2 forgot ..." accuses b2, while "b1 and b2 differ" and "b1's ring" leave it to the evidence.
    is_accusation = named and re.match(rf"{re.escape(named[0])}(?![\w,']| and )", sentence)
    if is_accusation or (named and not any(map(acting_board, proof))):
        board = named[0]
    fault = NAMED_FAULT.search(sentence)
    return {
        "board": board,
        "peers": [name for name in dict.fromkeys(named) if name != board],
        "rule": WORD.sub(lambda word: "" if word[0] in boards else word[0], CIRCUMSTANCES.sub("", sentence)),
        "fault": fault[1] if fault else "",
    }
