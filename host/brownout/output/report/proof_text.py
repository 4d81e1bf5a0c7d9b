"""Puts evidence into words: what proved a fault.

Reads the evidence that `faults/` records; an unknown key is shown under its own name. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from ...history.types import CHANGES, NOTHING_TO_ACT_ON, UNDONE_NS
from ...util.plurals import format_count
from ..story.words import format_fields

EvidenceFields = Mapping[str, Any]


def _describe_interrupted_write(cut: EvidenceFields) -> str:
    return f"stopped after {cut['bytes']} of the {cut['of']} bytes of a write" if "bytes" in cut and "of" in cut else ""


def _describe_broker_state(state: Any) -> str:
    if not isinstance(state, Mapping) or "running" not in state:
        return ""
    return "the broker is running" if state["running"] else "the broker is down"


# Evidence key -> a phrase for its value. The phrase is empty if another key says it better.
PHRASE_BY_EVIDENCE_KEY: Mapping[str, Callable[[Any], str]] = {
    NOTHING_TO_ACT_ON: lambda missing: f"found nothing to act on: {missing}",
    "on": lambda on: "still on" if on else "off",
    "enumerated": lambda is_present: "serial port still there" if is_present else "serial port gone",
    "port_gone": lambda is_gone: "serial port gone" if is_gone else "serial port still there",
    "switch": lambda switch_state: f"the switch says {switch_state}",
    "exit": lambda exit_reason: f"process ended by {exit_reason}" if str(exit_reason).startswith("signal") else "",
    "silent": lambda silent: "silent" if silent else "still sending",
    "silent_s": lambda duration_s: f"no messages for {duration_s:g} s",
    "cut": _describe_interrupted_write,
    "link_gone": lambda is_gone: "link down" if is_gone else "link still up",
    "turned": lambda is_malicious: "reported turning malicious" if is_malicious else "did not report turning malicious",
    "sprung": lambda has_fired: "the trap fired" if has_fired else "the trap did not fire",
    "state": _describe_broker_state,
    "answers_a_connection": lambda accepts: "it accepts connections" if accepts else "it accepts no connections",
    "matched": lambda count: f"{format_count(count, 'message')} matched the rule",
    "booted": lambda booted: "" if booted else "did not boot again",
    "boot": lambda number: f"next boot {number}",
    "refused": lambda count: (
        f"{format_count(count, 'flash operation')} failed" if count else "no flash operation failed"
    ),
    "pressed": lambda was_full: "the heap was full" if was_full else "the heap did not fill",
    "the_board_said": lambda output: f"the board said: {output}",
    "stopped": lambda is_stopped: "processor stopped" if is_stopped else "processor still running",
    "counted_past_wrap_s": lambda past_s: (
        f"its counter ran until {abs(past_s):g} s {'after it wrapped' if past_s >= 0 else 'before it would wrap'}"
    ),
    "given_back": lambda was_restored: "its state was restored" if was_restored else "its state was not restored",
}
# Keys to leave out, because they prove nothing or repeat another key.
OMITTED_KEYS = {
    "pid",
    "process",
    "starts",
    "reset_cause",
    "flash",
    "held",
    "armed",
    "fault",
    "site",
    "journal",
    UNDONE_NS,
    CHANGES,
}


def describe_fault_proof(
    evidence: EvidenceFields, heal_evidence: EvidenceFields, silent_s: Mapping[str, float], boards: Sequence[str]
) -> str:
    """Puts a fault's proof into words. silent_s: each board's silent time."""
    boards_by_description: dict[str, list[str]] = {}
    for board in boards:
        entry, heal_entry = evidence.get(board), heal_evidence.get(board)
        if not isinstance(entry, Mapping):
            if entry is not None:
                boards_by_description.setdefault(str(entry), []).append(board)
            continue
        reboot_fields = (
            {key: heal_entry[key] for key in ("booted", "boot") if key in heal_entry}
            if isinstance(heal_entry, Mapping)
            else {}
        )
        boards_by_description.setdefault(
            _describe_board_proof({**entry, **reboot_fields}, silent_s.get(board)), []
        ).append(board)
    shared_evidence = {name: value for name, value in evidence.items() if name not in (*boards, "off_ns", "cuts_ns")}
    parts = [
        description if len(boards) == 1 else f"{', '.join(names)} {description}"
        for description, names in boards_by_description.items()
        if description
    ]
    return "; ".join([*parts, *_describe_shared_evidence(shared_evidence)])


def _describe_board_proof(entry: EvidenceFields, silent_s: float | None) -> str:
    phrases = _evidence_phrases(entry)
    if silent_s is not None and "silent" in phrases:
        phrases[phrases.index("silent")] = f"silent for {silent_s:.1f} s"
    head, *others = phrases or [""]
    return f"{head}: {', '.join(others)}" if others and "on" in entry else ", ".join(phrases)


def _evidence_phrases(entry: EvidenceFields) -> list[str]:
    """Returns phrases for known keys, in the order of their table, and then the other keys under their own names."""
    known_phrases = [
        PHRASE_BY_EVIDENCE_KEY[key](entry[key]) for key in PHRASE_BY_EVIDENCE_KEY if entry.get(key) is not None
    ]
    other_fields = {
        key: value for key, value in entry.items() if key not in PHRASE_BY_EVIDENCE_KEY and key not in OMITTED_KEYS
    }
    return [phrase for phrase in (*known_phrases, format_fields(other_fields)) if phrase]


def _describe_shared_evidence(evidence: EvidenceFields) -> Iterable[str]:
    """Describes evidence that belongs to no single board: the summed counters of all links, and any other keys."""
    if isinstance(evidence.get("leaked"), Mapping):
        yield "messages got through after the proof"
        evidence = {**evidence["leaked"], **{name: value for name, value in evidence.items() if name != "leaked"}}
    link_counters = {
        name: counters for name, counters in evidence.items() if " -> " in name and isinstance(counters, Mapping)
    }
    if link_counters:
        matched_count = sum(int(counters.get("matched", 0)) for counters in link_counters.values())
        passed_count = sum(int(counters.get("passed", 0)) for counters in link_counters.values())
        links_text = "one link" if len(link_counters) == 1 else f"{len(link_counters)} links"
        yield (
            f"{passed_count or 'none'} of {format_count(matched_count + passed_count, 'message')} got through,"
            f" over {links_text}"
        )
    description = ", ".join(
        _evidence_phrases({name: value for name, value in evidence.items() if name not in link_counters})
    )
    if description:
        yield description
