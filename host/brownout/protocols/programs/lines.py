"""The JSON lines between a board and its program: one line in, then one line out per effect, then "done".

    in   {"now_ms": 1250, "input": "request", "client": 1003, "request": 7, "operation": "put", "key": "k1", ..}
    out  {"store": {"k1": "c1003-7"}}
         {"reply": "ok", "client": 1003, "request": 7}
         "done"

docs/guides/programs.md lists all of them. Pure: must not know how a program is started or reached.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

MAX_ANSWER_BYTES = 4 << 20  # for all effects of one input together
DONE = b'"done"'
HANG_MESSAGE = f"did not write {DONE.decode()}"
DEFAULT_STORE_BYTES = 40_000  # the default limit for all values and their names; a board's journal holds 53 KB
MAX_STORE_BYTES = 4_000_000
MAX_NAME_LENGTH = 64  # of a stored value
MAX_BODY_BYTES = 25_600
MAX_EVENT_BYTES = 400
REPLY_CHUNK_BYTES = 64  # how much of an answer fits in one reply
MAX_CHUNKS = 1023
# The operations of workload models, other than put, get and cas.
MODEL_OPERATIONS = (
    *("add", "read", "append", "next", "echo", "txn"),
    *("send", "poll", "commit_offsets", "list_committed_offsets", "acquire", "release"),
)


@dataclass(frozen=True)
class LineSpec:
    """One kind of input or effect. other_keys: None for any. example, description: its documentation."""

    other_keys: tuple[str, ...] | None
    example: str
    description: str


INPUTS = {
    "boot": LineSpec(
        ("board", "boards", "life", "seed", "stored"),
        '{"now_ms":0,"input":"boot","board":"b1","boards":["b1","b2","b3"],"life":2,"seed":713,"stored":{"k1":"x"}}',
        "The board has booted; `life` is the number of this boot. In the simulator the process survives a power cut, "
        "so discard all state. `stored` holds the values that you stored. If the board lost its storage, `stored` is "
        "null and `life` goes on from a large random number. If the campaign has a topology, `neighbours` lists the "
        "boards to which this one has a link.",
    ),
    "message": LineSpec(
        ("from", "body"),
        '{"now_ms":81,"input":"message","from":"b2","body":[1,"x"]}',
        "A message from another board. Messages may be delayed, duplicated or lost.",
    ),
    "request": LineSpec(
        ("client", "request", "operation", "key", "value", "expected"),
        '{"now_ms":93,"input":"request","client":1003,"request":7,"operation":"put","key":"k1","value":"x"}',
        "A client request. It may reach several boards, so execute each pair of `client` and `request` only once. "
        "A compare-and-set (`cas`) also has `expected`, the value that the key must hold. "
        "A missing `value` or `expected` means null.",
    ),
    "wake": LineSpec((), '{"now_ms":250,"input":"wake"}', "The timer that you set with `wake_ms` has expired."),
}
EFFECTS = {
    "store": LineSpec(
        (),
        '{"store":{"k1":"x","term":3}}',
        "Stores the values durably and atomically; null deletes a key. "
        f"The whole store holds at most `[program] store_bytes`, by default {DEFAULT_STORE_BYTES:,} bytes.",
    ),
    "send": LineSpec(
        ("body",),
        '{"send":"b2","body":[1,"x"]}',
        f"Sends `body` to one board, or to `all` others. It can be any JSON of up to {MAX_BODY_BYTES:,} bytes.",
    ),
    "reply": LineSpec(
        ("client", "request", "value"),
        '{"reply":"ok","client":1003,"request":7,"value":"x"}',
        "Replies to a client with `ok`, with `mismatch` if a compare-and-set (`cas`) found a different value, "
        "or with `refused` if the request has not taken effect and never will.",
    ),
    "wake_ms": LineSpec(
        (),
        '{"wake_ms":150}',
        "Requests a `wake` after this many milliseconds, rounded up to the next tick (`[timing] tick_ms`). "
        "It replaces any pending timer.",
    ),
    "tell": LineSpec(
        None,
        '{"tell":"elected","term":3}',
        f'Reports an event of up to {MAX_EVENT_BYTES} bytes, which your own check reads with `run.of("elected")`.',
    ),
    "digest": LineSpec((), '{"digest":"any text"}', "Summarises the board's state, to check that all boards converge."),
    "holds": LineSpec(
        ("version", "writer", "kind"),
        '{"holds":"k1","version":3}',
        "Says that the board now has this update, for exact [convergence metrics](../concepts/convergence.md). "
        "`version` is 1 by default, `writer` breaks ties, and `kind` names the kind of data. After a boot, repeat it "
        "for what you had stored.",
    ),
    "observe": LineSpec(
        (),
        '{"observe":{"term":3,"leads":false}}',
        "Shows the board's state to the [invariants and metrics](../reference/protocol-api.md#observations) of your "
        "check. It replaces the previous one; repeat it after a boot.",
    ),
    "leads": LineSpec((), '{"leads":true}', "Says that the board has become the leader, to measure fail-over."),
}
TELL_EVENT = "program_told"  # the event that carries a program's `tell` effect
LEADS_EVENT = "program_leads"
MAX_SHOWN_LENGTH = 120  # characters of an invalid line to show
_NAME_PATTERN = re.compile(r"[a-z][a-z0-9_]{0,31}")

# Matches the start of most effects. Their values are passed on without re-encoding, which saves a tenth of search time.
_EFFECT_PREFIX = re.compile(r'\{"(?:send":"([\w-]+)","body|store":\{"([^"\\]+))":')
_decode_value_at = json.JSONDecoder().raw_decode  # (text, index) -> (the value that starts there, its end index)
_encode = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode

Effect = dict[str, Any]


class EncodedJson(str):
    """A value that is already encoded as JSON."""


class ProgramError(Exception):
    """A program misbehaved. output: its last lines of output, if any. is_hung: it hung, and may hang again."""

    def __init__(self, message: str, output: str = "", *, is_hung: bool = False) -> None:
        super().__init__(message)
        self.output = output
        self.is_hung = is_hung


def encode_json(value: Any) -> str:
    """Encodes a value as JSON without spaces."""
    return value if type(value) is EncodedJson else _encode(value)


def encode_boot_fields(
    board: str,
    boards: Iterable[str],
    boot_number: int,
    seed: int,
    stored: Mapping[str, str] | None,
    neighbours: Sequence[str] = (),
) -> str:
    """Returns the fields of a `boot` input. stored: name -> value as JSON; None if the board lost its storage."""
    stored_json = "null"
    if stored is not None:
        stored_json = "{" + ",".join(f"{encode_json(name)}:{value}" for name, value in sorted(stored.items())) + "}"
    encoded = encode_json({"input": "boot", "board": board, "boards": list(boards), "life": boot_number, "seed": seed})
    neighbours_json = f',"neighbours":{encode_json(neighbours)}' if neighbours else ""
    return f'{encoded[1:-1]}{neighbours_json},"stored":{stored_json}'


def encode_message_line(now_ms: int, source: str, body: bytes) -> bytes:
    """Returns a complete `message` line in one step, since most inputs are messages. body: already JSON."""
    return b'{"now_ms":%d,"input":"message","from":"%b","body":%b}\n' % (now_ms, source.encode(), body)


def encode_request_fields(
    client: int, request: int, operation: str, key: str, value: str | None, expected: str | None
) -> str:
    """Returns the fields of a `request` input. `value` and `expected` are omitted if they are None."""
    fields = {"input": "request", "client": client, "request": request, "operation": operation, "key": key}
    fields |= {name: argument for name, argument in (("value", value), ("expected", expected)) if argument is not None}
    return encode_json(fields)[1:-1]


WAKE_FIELDS = '"input":"wake"'


def encode_input_line(now_ms: int, fields: str) -> bytes:
    """Builds a complete line from WAKE_FIELDS, or from the result of encode_boot_fields or encode_request_fields."""
    return f'{{"now_ms":{now_ms},{fields}}}\n'.encode()


def parse_effects(answer: bytes) -> list[Effect]:
    """Parses the lines of an answer, without the final "done". Raises ValueError for a line that is not an effect."""
    return [_parse_effect(line) for line in answer.decode(errors="replace").split("\n") if line and not line.isspace()]


def _strip_separator_spaces(line: str) -> str:
    """Removes the spaces that Python's json and other encoders put after commas and colons, if that is safe.

    The line's values can then be passed on without re-encoding. Lines with a space or an escape inside a string are
    left unchanged.
    """
    if " " not in line or "\\" in line or " " in "".join(line.split('"')[1::2]):
        return line
    compact = line.replace(", ", ",").replace(": ", ":")
    return line if " " in compact else compact


def _parse_effect(raw_line: str) -> Effect:
    line = _strip_separator_spaces(raw_line)
    prefix = _EFFECT_PREFIX.match(line)
    if prefix is not None:
        start = prefix.end()
        try:
            end = _decode_value_at(line, start)[1]
        except ValueError:
            end = 0  # invalid JSON, which _parse_json_line reports
        recipient, name = prefix.groups()
        remainder = line[end:]
        if recipient and remainder == "}":
            return {"send": recipient, "body": EncodedJson(line[start:end])}
        if name and remainder == "}}":
            value = line[start:end]
            return {"store": {name: None if value == "null" else EncodedJson(value)}}
    effect = _parse_json_line(raw_line)
    _validate_effect(effect)
    if "reply" in effect and float in (type(effect.get("client")), type(effect.get("request"))):
        effect = json.loads(line, parse_float=_parse_float_as_int)  # some languages write every number as 1003.0
    return effect


def _parse_float_as_int(text: str) -> int | float:
    number = float(text)
    return int(number) if number.is_integer() else number


def _parse_json_line(line: str) -> Any:
    try:
        return json.loads(line)
    except ValueError:
        raise ValueError(f"wrote a line that is not JSON: {_truncate_text(line)}") from None


def _validate_effect(effect: Any) -> None:
    if type(effect) is dict and effect:
        kind = next(iter(effect))
        if kind not in EFFECTS:
            kind = next((name for name in EFFECTS if name in effect), "")
        if kind:
            other_keys = EFFECTS[kind].other_keys
            if other_keys is None or len(effect) == 1 or all(key == kind or key in other_keys for key in effect):
                return
    raise ValueError(f"wrote a line that is not an effect: {format_effect(effect)}; allowed: {', '.join(EFFECTS)}")


def is_valid_name(text: object) -> bool:
    """Whether this is a valid name for an event."""
    return type(text) is str and _NAME_PATTERN.fullmatch(text) is not None


def decode_tell_event(name: str, fields: bytes) -> tuple[str, dict[str, Any]]:
    """Converts the values of a TELL_EVENT event into the (name, fields) that checks see."""
    decoded = json.loads(fields)
    if not is_valid_name(name) or type(decoded) is not dict:
        raise ValueError(f"{TELL_EVENT} of {name!r} without fields")
    return name, decoded


def format_effect(effect: Any) -> str:
    """Formats an effect for an error message."""
    return _truncate_text(encode_json(effect))


def _truncate_text(text: str) -> str:
    return text if len(text) <= MAX_SHOWN_LENGTH else text[:MAX_SHOWN_LENGTH] + ".."


def split_answer_into_replies(text: str | None, answer_id: int) -> list[tuple[str | None, int]]:
    """Splits an answer into replies, each a (chunk, height), which the client joins.

    Programs have no heights, so that field encodes which chunk of which answer this is. answer_id: a number that is
    unique among the run's answers to this request.
    """
    # characters of up to four bytes
    chunk_length = REPLY_CHUNK_BYTES if text is None or text.isascii() else REPLY_CHUNK_BYTES // 4
    if text is None or len(text) <= chunk_length:
        return [(text, 0)]
    chunks = [text[offset : offset + chunk_length] for offset in range(0, len(text), chunk_length)]
    if len(chunks) > MAX_CHUNKS:
        raise ProgramError(f"answers with {len(text)} characters; {MAX_CHUNKS * chunk_length} are allowed")
    return [(chunk, answer_id << 20 | len(chunks) << 10 | index) for index, chunk in enumerate(chunks)]


class AnswerAssembler:
    """Reassembles answers from their chunks."""

    def __init__(self) -> None:
        self._partial_answers: dict[tuple[int, int, str | None, int], dict[int, str]] = {}

    def add_chunk(self, client: int, request: int, board: str | None, chunk: str, height: int) -> str | None:
        """Adds a chunk. Returns the whole answer once all chunks have arrived, otherwise None."""
        answer_id, chunk_count, chunk_index = height >> 20, height >> 10 & 1023, height & 1023
        key = client, request, board, answer_id
        chunks = self._partial_answers.setdefault(key, {})
        chunks[chunk_index] = chunk
        if len(chunks) < chunk_count:
            return None
        del self._partial_answers[key]
        return "".join(chunks[position] for position in range(chunk_count))
