"""Reads what an MQTT broker records: mosquitto's own log, and payloads in JSON. Must not read files."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress

from ...util.text_table import Line, Row
from .log_states import Doubt, is_plain_state
from .outage_events import find_meaning

_PREFIX = (
    r"(?:.{1,160}? [\w.@/-]+(?:\[\d+\])?: )??"  # journalctl, syslog
    r"(?:\S+ +\|\S* +|\[\S+\] )?"  # docker compose, kubectl
    r"(?:\d{4}-\d\d-\d\dT\S+ (?:std(?:out|err) [FP] )?)?"  # a container's own time
)
# A line begins with Unix seconds, or with what `log_timestamp_format` gives. That time counts, and not a prefix's.
_LINE_PATTERN = re.compile(_PREFIX + r"(\d[\d\-/.:T +Z]*): (\D.*)")
_CONNECTED_PATTERN = re.compile(r"New (?:client|bridge) connected from \S+ as (.+?)(?: \(.*\))?\.?")
_CLIENT = r"Client (.+?)(?: \[\S+\])?"  # some versions add its address
_LOST_PATTERNS = [
    re.compile(_CLIENT + r" (?:has exceeded timeout|closed its connection|disconnected(?::|,| due to)).*"),
    re.compile(r"(?:Socket error|Bad socket read/write) on client (.+?)(?:, disconnecting|: ).*"),
]
_LEFT_PATTERN = re.compile(_CLIENT + r" disconnected\.")
_REPLACED_PATTERN = re.compile(
    _CLIENT + r" (?:already connected, closing old connection|disconnected: session taken over)\.?"
)
_BROKER_PATTERN = re.compile(r"mosquitto version \S+ (starting|terminating)")
_NAMELESS_PATTERN = re.compile(r"<unknown>|auto-[\dA-F-]{36}|mosq[-/]\w{18}")  # ids that a broker or a tool makes up
STATE_KEYS = ("availability", "state", "status", "event")
FLAG_KEYS = ("online", "available", "connected")


def read_mosquitto_log(lines: Sequence[Line]) -> tuple[list[Row], list[Doubt]]:
    """Rows with a time, a client and `online` or `offline`. There are none if this is no such log."""
    rows: list[Row] = []
    doubts: list[Doubt] = []
    takeovers: dict[str, tuple[int, str]] = {}  # by client: line and time, until its new connection is logged
    away_clients: set[str] = set()
    for line, text in lines:
        if not (parts := _LINE_PATTERN.fullmatch(text.strip())):
            continue
        time, message = parts.groups()
        lost = next(filter(None, (pattern.fullmatch(message) for pattern in _LOST_PATTERNS)), None)
        connected, left = _CONNECTED_PATTERN.fullmatch(message), _LEFT_PATTERN.fullmatch(message)
        if match := _REPLACED_PATTERN.fullmatch(message):
            takeovers[match[1]] = line, time
            if match[1] not in away_clients:  # otherwise it only takes up the session that the broker has kept
                remark = f"{match[1]!r} was back before the broker missed it, so that outage is left out"
                doubts.append(Doubt(line, remark))
        elif match := connected or lost or left:
            if _NAMELESS_PATTERN.fullmatch(match[1]):
                doubts.append(Doubt(line, "a client without a name of its own is left out"))
                continue
            takeover_line, takeover_time = takeovers.pop(match[1], (-1, ""))
            if connected:
                away_clients.discard(match[1])
            elif line == takeover_line + 1 or time == takeover_time:
                continue  # some versions also log the end of the old connection
            else:
                away_clients.add(match[1])
            rows.append((line, [time, match[1], "online" if connected else "offline"]))
            if left:
                doubts.append(Doubt(line, f"{match[1]!r} has disconnected on purpose, which is taken for an outage"))
        elif (match := _BROKER_PATTERN.fullmatch(message)) and rows:
            doubts.append(Doubt(line, f"the broker is {match[1]}; its own outage is left out"))
        elif message.startswith("Client ") and "connect" in message and "sending" not in message.lower():
            doubts.append(Doubt(line, "this message about a client is not known, so it is left out"))
    return rows, doubts


def unwrap_payload(text: str) -> str:
    """Puts the state in place of a payload such as `{"state":"offline"}`, whose commas would split a line of CSV."""
    if not (match := re.search(r"\{.*\}", text)):
        return text
    # Within a quoted cell, each quotation mark is doubled or escaped.
    for payload in (match[0], match[0].replace('""', '"'), match[0].replace('\\"', '"')):
        with suppress(ValueError, RecursionError):
            state = re.sub(r'[\s,;|"]+', " ", _find_state(json.loads(payload)))
            return text[: match.start()] + state + text[match.end() :]
    return text


def _find_state(payload: dict[str, object]) -> str:
    """A device may report its relay and its availability at once. The latter counts."""
    values = {key.lower(): value for key, value in payload.items()}
    states = ["online" if values[key] else "offline" for key in FLAG_KEYS if values.get(key) in (True, False)]
    states += [str(values[key]) for key in STATE_KEYS if isinstance(values.get(key), str | int | float)]
    clear_states = (state for state in states if find_meaning(state) and not is_plain_state(state))
    return next(clear_states, states[0] if states else "{…}")
