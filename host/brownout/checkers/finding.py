"""One finding of a check, as a record. Its sentence is for people; code reads only its other fields."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from ..history.verdict import FindingFields
from ..util.plurals import format_count


@dataclass(frozen=True)
class Diagnosis:
    """What happened, with its usual cause and its remedy. `"b1 hung" + diagnosis` puts more words in front."""

    text: str = ""
    cause: str = ""
    remedy: str = ""
    rule: str = ""

    def __radd__(self, text: str) -> Diagnosis:
        return replace(self, text=text + self.text)

    def __str__(self) -> str:
        cause_text = f"; usual cause: {self.cause}" if self.cause else ""
        remedy_text = f"; to fix: {self.remedy}" if self.remedy else ""
        return self.text + cause_text + remedy_text


class Finding(NamedTuple):
    """A violation, which has a kind, or an open question. `FindingFields` explains the fields."""

    detail: str
    evidence: Sequence[Mapping[str, Any]] = ()
    remedy: str = ""
    kind: str = ""
    board: str = ""
    peers: Sequence[str] = ()
    rule: str = ""
    cause: str = ""
    fault: str = ""
    happened: str = ""
    other_count: int = 0  # of further findings for which it stands

    def to_fields(self) -> FindingFields:
        return {
            "kind": str(self.kind),
            "board": self.board,
            "peers": list(self.peers),
            "rule": str(self.rule),
            "cause": self.cause,
            "remedy": str(self.remedy),
            "fault": self.fault,
        }


def count_findings(findings: Sequence[Finding]) -> int:
    return sum(1 + finding.other_count for finding in findings)


def format_others(finding_count: int) -> str:
    """What follows the first of so many findings in the detail of their check."""
    return f" (and {format_count(finding_count - 1, 'more finding')})" if finding_count > 1 else ""
