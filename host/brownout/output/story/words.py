"""Puts a piece of evidence into words, and gives hashes and stamps short names. Must not judge.

Events of the default protocols have phrases of their own. Any other event, such as a user's, is told by its name and
its fields, with the codes among them replaced by names.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from string import ascii_uppercase
from typing import Any

from brownout_node.core import schema

from ...checkers.analysis.run.run import STATUS_NAMES
from ...history.evidence_types import MARK_KEYS
from ...protocols.registry import OPERATIONS

Entry = Mapping[str, Any]

LOCATION_KEYS = ("board", "boot", "sequence", "step", "at_s", "note", *MARK_KEYS)
# Fields of events that hold the number of a board.
BOARD_FIELDS = ("of_board", "writer", "proposer", "coordinator", "source", "origin", "miner", "leader", "successor")
MEMBER_STATES = {schema.ALIVE: "alive", schema.SUSPECT: "suspect", schema.DEAD: "dead"}
# (event, field) -> the name of each code, for the protocols that are bundled. A code named None is left out.
CODE_NAMES: Mapping[tuple[str, str], tuple[str | None, ...]] = {
    ("breaker", "state"): ("closed", "open", "half open"),
    ("breaker", "cause"): (None, "no quorum", "divergence", "errors", "operator", "value out of range"),
    ("mirrored", "type"): ("counter", "set", "register"),
}
MAX_VALUE_LENGTH, MAX_TRACE_LENGTH = 20, 160
HASH_PATTERN = re.compile(r"\b[0-9a-f]{16}\b")
STAMP_PATTERN = re.compile(r"\bstamp (\d+)\b(?: to (\d+)\b)?")
LONG_VALUE_PATTERN = re.compile(rf"(?<!\w)'([^'\s]{{{MAX_VALUE_LENGTH + 1},}})'")


class ShortNames:
    """Calls hashes A, B, C in the order in which they occur, and logical stamps T1, T2, T3 from the oldest on."""

    def __init__(self, texts: Iterable[str], board_names: Mapping[int, str]) -> None:
        text = "\n".join(texts)
        self.board_names = board_names
        self.hashes = {
            value: ascii_uppercase[index % 26] + "'" * (index // 26)
            for index, value in enumerate(dict.fromkeys(HASH_PATTERN.findall(text)))
        }
        stamps = sorted({int(stamp) for pair in STAMP_PATTERN.findall(text) for stamp in pair if stamp})
        self.stamps = {str(stamp): f"T{number}" for number, stamp in enumerate(stamps, start=1)}

    def shorten(self, text: str) -> str:
        """Also removes what Python adds when a check formats a list or a missing value."""
        text = HASH_PATTERN.sub(lambda match: self.hashes.get(match[0], match[0]), text)
        text = STAMP_PATTERN.sub(self._name_stamps, text)
        text = LONG_VALUE_PATTERN.sub(lambda match: f"'{_shorten_value(match[1])}'", text)
        text = re.sub(r"\bboard (\d+)\b", lambda match: self.board_names.get(int(match[1]), match[0]), text)
        text = re.sub(r"\[('[^']*'(?:, '[^']*')*)\]", self._unquote_boards, text)
        return re.sub(r"(?<!['\w])None(?!['\w])", "nothing", text)

    def _name_stamps(self, match: re.Match[str]) -> str:
        return "stamp " + " to ".join(self.stamps.get(stamp, stamp) for stamp in match.groups() if stamp)

    def _unquote_boards(self, match: re.Match[str]) -> str:
        names = match[1].replace("'", "")
        return names if set(names.split(", ")) <= set(self.board_names.values()) else match[0]


def _shorten_value(value: str) -> str:
    """Keeps both ends, since long values often differ in only one of them. The load pads values with dots."""
    return f"{value.rstrip('.')[:14]}…" if value.endswith("..") else f"{value[:10]}…{value[-4:]}"


def name_codes(entry: Entry, board_names: Mapping[int, str]) -> dict[str, Any]:
    """A copy of an event's evidence in which operations, statuses, boards and states have their names."""
    named = dict(entry)
    for field, value in entry.items():
        if type(value) is not int:
            continue
        names = CODE_NAMES.get((str(entry.get("step")), field), ())
        if field == "operation":
            named[field] = OPERATIONS.get(value, value)
        elif field == "status":
            named[field] = STATUS_NAMES.get(value, value)
        elif field in BOARD_FIELDS:
            named[field] = board_names.get(value, f"board {value}" if board_names else value)
        elif field == "state" and entry.get("step") == "member":
            named[field] = MEMBER_STATES.get(value, value)
        elif field == "journal" and entry.get("step") == "boot":
            named[field] = {schema.JOURNAL_VALID: "valid", schema.JOURNAL_MISSING: "missing"}.get(value, "invalid")
        elif field.endswith("round") and value < 0:
            named[field] = None
        elif 0 <= value < len(names):
            named[field] = names[value]
    return named


def format_fields(fields: Entry) -> str:
    """Lists the fields of an event or operation as names and values, leaving out empty and false ones."""
    parts = []
    for name, value in fields.items():
        label = name.replace("_", " ").removesuffix(" id")
        if value is None or value is False or value == "" or value == [] or value == {}:
            continue
        parts.append(label if value is True else f"{label} {_format_value(value)}")
    return ", ".join(parts)


def _format_value(value: Any) -> str:
    if isinstance(value, Mapping):
        return f"({format_fields(value)})"
    if isinstance(value, list | tuple):
        return " ".join(_format_value(part) for part in value)
    return f"{value:g}" if isinstance(value, float) and abs(value) < 1e15 else str(value)


def _quote(value: Any) -> str:
    return "nothing" if value is None else repr(value)


def _value(event: Entry) -> str:
    return str(event["value_id"] or "nothing")


def _place(event: Entry) -> str:
    attempt = "view" if "view" in event else "round"
    return f"at height {event['height']}, {attempt} {event[attempt]}"


def _describe_boot(event: Entry) -> str:
    parts = [f"booted (boot {event['boot']})"]
    if event["journal"] != "valid":
        parts.append("without a journal" if event["journal"] == "missing" else "with an invalid journal")
    if event["next_height"]:
        parts.insert(1, f"at height {event['next_height']}")
        parts += [] if event["may_vote"] else ["with no right to vote"]
    return " ".join(parts[:2]) + "".join(f", {part}" for part in parts[2:])


def _describe_decision(event: Entry) -> str:
    if event["caught_up"]:
        return f"adopted {_value(event)} at height {event['height']} while catching up"
    return f"decided {_value(event)} {_place(event)}, on votes of weight {event['weight']}"


def _describe_update(event: Entry) -> str:
    is_delete = event["value"] is None
    if event["step"] == "written":
        action = f"deleted {event['key']}" if is_delete else f"wrote {event['key']} = {_quote(event['value'])}"
        return f"{action} (its update {event['number']}, stamp {event['stamp']})"
    update = f"the deletion of {event['key']}" if is_delete else f"{event['key']} = {_quote(event['value'])}"
    return f"merged {update} (written by {event['writer']}, stamp {event['stamp']})"


def _describe_applied(event: Entry) -> str:
    request = f"{describe_request(event)} (client {event['client']}, request {event['request']})"
    return f"applied {request} at height {event['height']}: {describe_answer(event)}"


def _describe_digest(event: Entry) -> str:
    if event["protocol"] == "vote":
        return f"had the state {event['digest']} at height {event['height']}"
    return f"had the {event['protocol']} state {event['digest']}"


def _describe_byzantine_vote(event: Entry) -> str:
    return f"voted {_value(event)} in phase {event['phase']} {_place(event)}"


PHRASES: Mapping[str, Callable[[Entry], str]] = {
    "boot": _describe_boot,
    "line": lambda event: f'printed "{event["text"]}"',
    "proposed": lambda event: f"proposed {_value(event)} {_place(event)}",
    "prevoted": lambda event: f"prevoted {_value(event)} {_place(event)}",
    "precommitted": lambda event: f"precommitted {_value(event)} {_place(event)}",
    "decided": _describe_decision,
    "round": lambda event: f"entered round {event['round']} of height {event['height']}, led by {event['proposer']}",
    "admitted": lambda event: f"noted that {event['of_board']} may vote from height {event['height']} on",
    "caught_up": lambda event: f"caught up from height {event['first']} to {event['next']}",
    "submitted": lambda event: f"accepted a {event['operation']} of client {event['client']}",
    "applied": _describe_applied,
    "written": _describe_update,
    "merged": _describe_update,
    "forgotten": lambda event: f"dropped {event['key']} (written by {event['writer']}, stamp {event['stamp']})",
    "digest": _describe_digest,
    "member": lambda event: f"saw {event['of_board']} as {event['state']} (incarnation {event['incarnation']})",
    "degraded": lambda event: f"stopped taking part: {event['reason']}",
    "byzantine_voted": _describe_byzantine_vote,
    "byzantine_decided": _describe_decision,
    "byzantine_applied": _describe_applied,
}


def describe_event(entry: Entry, board_names: Mapping[int, str]) -> str:
    """What the board did, without its name: `precommitted 16b1df89fb702efc at height 3, round 0`."""
    event = name_codes(entry, board_names)
    try:
        return PHRASES[event["step"]](event)
    except KeyError:  # it has no phrase, or it is a user's event with the name of one of ours
        fields = {name: value for name, value in event.items() if name not in LOCATION_KEYS}
    # A flag that is off can be the whole point, as in "commit no". A text may be long, so it is quoted to be shortened.
    for name, value in fields.items():
        if value is False and name != "caught_up":
            fields[name] = "no"
        elif isinstance(value, str) and name in ("value", "result", "expected"):
            fields[name] = repr(value)
    details = format_fields({name.replace("of_board", "about"): value for name, value in fields.items()})
    return ": ".join(filter(None, (str(event["step"]).replace("_", " "), details)))


def label_event(entry: Entry) -> str:
    """The same in a word or two, for a picture."""
    name = "adopted" if entry.get("caught_up") is True else str(entry["step"]).replace("_", " ")
    if "value_id" in entry:
        is_decision = str(entry["step"]).endswith("decided")
        return f"{name.removeprefix('byzantine ')} {_value(entry)}" + f" at height {entry.get('height')}" * is_decision
    if name == "member" and entry.get("state") in MEMBER_STATES:
        return f"saw it as {MEMBER_STATES[entry['state']]}"
    subject = entry.get("digest") or entry.get("id") or entry.get("key") or ""
    if name == "boot" and str(entry.get("note")).startswith("with"):
        return f"booted {entry['note']}"
    if name == "boot":
        return f"booted at height {entry['next_height']}" if entry.get("next_height") else "booted"
    return f"{'state' if name == 'digest' else name} {subject}".strip()


def describe_request(operation: Entry) -> str:
    """`put k0 = 'x'`, for a client's operation or for the event that applied it."""
    request = f"{operation.get('operation', 'request')} {operation.get('key') or ''}".strip()
    if operation.get("operation") == "cas":
        return f"{request} from {_quote(operation.get('expected'))} to {_quote(operation.get('value'))}"
    return request if operation.get("value") is None else f"{request} = {_quote(operation['value'])}"


def describe_answer(operation: Entry) -> str:
    """`ok`, `ok, 'x'`, `busy`, or `no answer`."""
    if operation.get("outcome") == "info":
        return "no answer"
    status = str(operation.get("status") or operation.get("outcome"))
    if operation.get("result") is not None:
        return f"{status}, {_quote(operation['result'])}"
    return f"{status}, no value" if status == "ok" and operation.get("operation") in ("get", "bget", "read") else status


def describe_other(entry: Entry) -> str:
    """An entry that a check has made up itself. Its note, if it has one, follows this."""
    fields = {name: value for name, value in entry.items() if name not in (*LOCATION_KEYS, "trace", "at_ns")}
    if all(isinstance(fields.get(key), int) for key in ("from_ns", "until_ns")):
        fields["lasted"] = f"{(fields.pop('until_ns') - fields.pop('from_ns')) / 1e9:.1f} s"
    if "error" not in fields:
        return format_fields(fields)
    # The end of a traceback says where the firmware or program crashed.
    lines = str(entry.get("trace") or "").replace(str(fields["error"]), "").splitlines()
    telling_lines = (line for line in lines if line.strip(" ~^") and not str(fields["error"]).startswith(line))
    kept_lines = [" ".join(line.split()) for line in telling_lines]
    is_shortened = len(" ".join(kept_lines)) > MAX_TRACE_LENGTH
    while len(kept_lines) > 1 and len(" ".join(kept_lines)) > MAX_TRACE_LENGTH:
        del kept_lines[0]
    where = f"; {'…' * is_shortened}{' '.join(kept_lines)[-MAX_TRACE_LENGTH:]}" if kept_lines else ""
    return f"crashed: {fields['error']}{where}"
