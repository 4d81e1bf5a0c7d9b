"""Summarises a replay as a document, and runs the checks on the replayed boards' events.

Must not replay anything itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Any

from ... import verdicts
from ...execution.recording.recording import Recording
from ...hardware.transport.events import decode_events
from ...history.types import BoardEvent
from .engine import SHELL_EVENT_FIELDS, UNREPLAYED_EVENTS, BootReplayResult, RunReplay, sort_by_time


def replay_summary(recording: Recording, replay: RunReplay, results: Sequence[BootReplayResult]) -> dict[str, Any]:
    """Returns the document that `brownout replay --json` prints."""
    differences = [result.difference for result in sort_by_time(recording, results) if result.difference]
    incomplete = [result for result in results if result.why is not None]
    verdict = "differs" if differences else "unknown" if incomplete or recording.truncation_reason else "faithful"
    boots = [{**asdict(result), "difference": None} for result in results]
    return {
        "replay": verdict,
        "steps": sum(result.steps for result in results),
        "replayed": sum(result.replayed for result in results),
        "inputs": sum(result.inputs for result in results),
        "boards": list(recording.boards),
        "first": f"{differences[0].step} of {differences[0].board}" if differences else None,
        "differences": [to_json_value(asdict(difference)) for difference in differences],
        "violated": _find_violated_checks(recording, replay) if _has_verdict(recording, verdict) else None,
        "torn": recording.truncation_reason,
        "boots": boots,
    }


def _has_verdict(recording: Recording, outcome: str) -> bool:
    """The recorded inputs are the answers to what the run's code did, so they judge only code that does the same."""
    if recording.has_other_firmware:
        return outcome == "faithful" and recording.reference_folder is not None
    return outcome != "differs"


def _find_violated_checks(recording: Recording, replay: RunReplay) -> list[str]:
    """A long run is not judged again. Its own verdict holds, since the replay has made the same events."""
    if recording.events_on_disk is None:
        return violated_checks(recording, replay)
    return [
        check["name"] for check in verdicts.load_verdict(recording.folder)["checks"] if check["verdict"] == "invalid"
    ]


def violated_checks(recording: Recording, replay: RunReplay) -> list[str]:
    """Returns the checks that fail when the boards' events are replaced by the replayed ones."""
    history = recording.history
    replayed_events = _index_replayed_events(replay)
    events = [_substitute_replayed_event(event, replayed_events) for event in history.events]
    verdict = verdicts.check_history(replace(history, events=events))
    return [check["name"] for check in verdict["checks"] if check["verdict"] == "invalid"]


def _index_replayed_events(replay: RunReplay) -> dict[tuple[str, int, int], tuple[str, dict[str, Any]]]:
    """Returns the events of the replayed protocols, as (board, boot, sequence) -> (kind, fields)."""
    by_identity = {}
    for name, board in replay.boards.items():
        for boot, events in board.events_by_boot.items():
            for _boot, sequence, _now_ms, _stamp, kind, fields in decode_events(b"".join(events)):
                if fields.get("transport") != SHELL_EVENT_FIELDS[0]:
                    by_identity[name, boot, sequence] = (kind, fields)
    return by_identity


def _substitute_replayed_event(
    event: BoardEvent, replayed_events: dict[tuple[str, int, int], tuple[str, dict[str, Any]]]
) -> BoardEvent:
    replayed = replayed_events.get((event.board, event.boot, event.sequence))
    if replayed is None or event.kind in UNREPLAYED_EVENTS:
        return event
    return replace(event, kind=replayed[0], fields=replayed[1])


def to_json_value(value: Any) -> Any:
    """Converts a value for JSON: bytes become hexadecimal, and keys become strings."""
    if isinstance(value, dict):
        return {str(key.hex() if isinstance(key, bytes) else key): to_json_value(item) for key, item in value.items()}
    if isinstance(value, (list, tuple, set)):
        return [to_json_value(item) for item in value]
    if isinstance(value, (bytes, bytearray)):
        return bytes(value).hex()
    return value if isinstance(value, (int, str, float, type(None))) else repr(value)
