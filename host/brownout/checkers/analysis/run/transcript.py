"""Prepares a run's transcript for display: inserts faults and crashes, and marks the verdict's evidence.

Parses both line formats, Brownout's and Maelstrom's, just far enough to recognise a message and find the line that sent
it. This module must not judge a run: the verdict names the evidence.
"""

from __future__ import annotations

import heapq
import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from ....execution.recording import transcript
from ....execution.recording.transcript import NOTE, READ, TranscriptLine
from ....history.evidence_types import EvidenceType, evidence_type
from ....history.manifest import Manifest
from ....history.types import FaultStage, History

MESSAGE, CLIENT, OTHER = "message", "client", "other"
BROADCAST = "all"
MAX_LABEL_LENGTH = 18


class ParsedTranscriptLine(NamedTuple):
    """kind: MESSAGE, CLIENT or OTHER. label: a short name to display.
    match_key: shared by the lines that sent and read a message; for a client, (client, request).
    to: the board that a message is addressed to, if `match_key` does not include that.
    """

    kind: str
    label: str = ""
    match_key: Any = None
    to: str = BROADCAST


def annotated_lines(folder: Path, history: History) -> Iterator[TranscriptLine]:
    """All lines in time order, with a note for each fault and crash."""
    notes = [
        TranscriptLine(record.at_ns, board, NOTE, f"{record.id} {record.kind.replace('_', ' ')} {record.stage}")
        for record in history.faults
        if record.stage in (FaultStage.APPLIED, FaultStage.HEALED)
        for board in (record.boards if len(record.boards) < len(Manifest.of(history).roster) else ()) or ("",)
    ]
    notes += [
        TranscriptLine(crash["at_ns"], crash["board"], NOTE, crash["error"]) for crash in Manifest.of(history).crashes
    ]
    return heapq.merge(transcript.read_transcript(folder), sorted(notes), key=lambda line: line.at_ns)


def parse_transcript_line(line: TranscriptLine) -> ParsedTranscriptLine:
    try:
        document = None if line.direction == NOTE else json.loads(line.text)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict) or not document:
        return ParsedTranscriptLine(OTHER)
    body = document.get("body")
    if "src" in document and isinstance(body, dict):  # Maelstrom's
        peer = str(document["src"] if line.direction == READ else document.get("dest"))
        if peer[:1] == "c" and peer[1:].isdecimal():
            return ParsedTranscriptLine(
                CLIENT, _message_label(body), (int(peer[1:]), str(body.get("in_reply_to", body.get("msg_id"))))
            )
        return ParsedTranscriptLine(MESSAGE, _message_label(body), line.text)
    if "send" in document or document.get("input") == "message":
        match_key = str(document.get("from", line.board)), json.dumps(body)
        return ParsedTranscriptLine(MESSAGE, _message_label(body), match_key, str(document.get("send", BROADCAST)))
    if "reply" in document or document.get("input") == "request":
        client = document.get("client") if type(document.get("client")) is int else None
        return ParsedTranscriptLine(
            CLIENT,
            _message_label(document.get("operation") or document.get("reply")),
            (client, str(document.get("request"))),
        )
    return ParsedTranscriptLine(OTHER, _message_label(document.get("input") or next(iter(document))))


def _message_label(body: Any) -> str:
    """A label for a message body: its type, or else its first word."""
    if isinstance(body, dict):
        type_values = [value for key, value in body.items() if key.lower() in ("type", "kind")]
        body = type_values or [*(value for value in body.values() if isinstance(value, str)), *body]
    if isinstance(body, list):
        body = body[0] if body else ""
    return str(body).partition(" ")[0][:MAX_LABEL_LENGTH]


def match_reads_to_sends(
    lines: Sequence[TranscriptLine], parsed_lines: Sequence[ParsedTranscriptLine]
) -> dict[int, int]:
    """Maps the index of each line that reads a message to the index of the line that sent it, if that is in `lines`.

    Among identical messages it picks the latest that this board has not read yet; for a duplicate, simply the latest.
    """
    send_indexes: dict[Any, list[int]] = defaultdict(list)
    consumed: set[tuple[int, str]] = set()
    send_by_read = {}
    for index, (line, parsed) in enumerate(zip(lines, parsed_lines, strict=True)):
        if parsed.kind != MESSAGE:
            continue
        if line.direction != READ:
            send_indexes[parsed.match_key, parsed.to].append(index)
        elif candidates := sorted(
            [*send_indexes[parsed.match_key, line.board][-16:], *send_indexes[parsed.match_key, BROADCAST][-16:]]
        ):
            send_by_read[index] = next(
                (candidate for candidate in reversed(candidates) if (candidate, line.board) not in consumed),
                candidates[-1],
            )
            consumed.add((send_by_read[index], line.board))
    return send_by_read


class EvidenceMatcher:
    """Identifies the lines that the verdict refers to: the requests and replies of its operations, and crashes.

    first_violation_ns: None if no check failed, or the time is unknown.
    """

    def __init__(self, verdict: Mapping[str, Any], zero_ns: int) -> None:
        first_violation = verdict.get("first") or {}
        invalid_checks = [check for check in verdict["checks"] if check["verdict"] == "invalid"]
        entries = [entry for check in invalid_checks for entry in check["evidence"]]
        self._requests = {
            (entry["client"], str(entry["request"]))
            for entry in entries
            if evidence_type(entry) is EvidenceType.OPERATION
        }
        self._clients = {str(client) for client, _ in self._requests}
        self._errors = {entry["error"] for entry in entries if "error" in entry}
        self.first_violation_ns = (
            None if first_violation.get("at_s") is None else zero_ns + round(first_violation["at_s"] * 1e9) + 1000
        )

    def is_evidence(self, line: TranscriptLine) -> bool:
        if line.direction == NOTE:
            return line.text in self._errors
        if not any(client in line.text for client in self._clients):
            return False
        parsed = parse_transcript_line(line)
        return parsed.kind == CLIENT and parsed.match_key in self._requests
