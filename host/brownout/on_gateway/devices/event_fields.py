"""Turns what a client and its broker have sent into the fields of events. Must not do any I/O."""

from __future__ import annotations

import zlib
from typing import Any

from .events import MAX_TEXT_BYTES
from .packets import MQTT_3_1_1, PROTOCOL_NAMES, SESSION_PRESENT_FLAG, Login


def decode_text(data: bytes) -> str:
    return data[:MAX_TEXT_BYTES].decode(errors="backslashreplace")


def describe_login(login: Login, connack: bytes, connection: int, *, is_websocket: bool) -> dict[str, Any]:
    """connack: the body of the broker's answer. connection: its number.

    `session_id` stands for the client identifier, which may be a secret. In MQTT 3.1, `has_session` is None.
    """
    return {
        "accepted": connack[1] == 0,
        "protocol": PROTOCOL_NAMES[login.level] + (" over WebSocket" if is_websocket else ""),
        "keep_alive_s": login.keep_alive_s,
        "will_topic": decode_text(login.will_topic),
        "will_text": decode_text(login.will_payload),
        "connection": connection,
        "session_id": zlib.crc32(login.client_id) if login.client_id else -connection,
        "keeps_session": login.keeps_session,
        "has_session": bool(connack[0] & SESSION_PRESENT_FLAG) if login.level >= MQTT_3_1_1 else None,
    }
