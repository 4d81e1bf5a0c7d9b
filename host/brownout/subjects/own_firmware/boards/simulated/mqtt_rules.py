"""The mistakes for which mosquitto closes a connection of MQTT 3.1 or 3.1.1. Each function raises PacketError.

tests/system/test_broker_model.py holds these rules to the real broker.
"""

from __future__ import annotations

import re

from .....on_gateway import mqtt_packets
from .....on_gateway.devices.packets import USER_FLAG, WILL_FLAG, FieldReader, Login
from .....on_gateway.mqtt_packets import UNSUBSCRIBE, PacketError

PUBREL, PUBCOMP, UNSUBACK, PINGRESP = 6, 7, 11, 13
MQTT_3_1 = 3
RESERVED_FLAG, PASSWORD_FLAG = 0x01, 0x40
MAX_TOPIC_SEPARATORS = 200
# Control characters, and what Unicode calls noncharacters (MQTT 3.1.1, section 1.5.3).
_PLANE_ENDS = "".join(chr(plane << 16 | code) for plane in range(17) for code in (0xFFFE, 0xFFFF))
FORBIDDEN_CHARACTER = re.compile(f"[\x00-\x1f\x7f-\x9f\ufdd0-\ufdef{_PLANE_ENDS}]")


def require_text(data: bytes) -> None:
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise PacketError("malformed UTF-8") from None
    if FORBIDDEN_CHARACTER.search(text):
        raise PacketError("a control character")


def require_filter(topic_filter: bytes) -> None:
    """A wildcard must be a whole level, and `#` the last."""
    require_text(topic_filter)
    *levels, last = topic_filter.split(b"/")
    names = b"".join(level for level in (*levels, b"" if last == b"#" else last) if level != b"+")
    if not topic_filter or b"+" in names or b"#" in names or len(levels) > MAX_TOPIC_SEPARATORS:
        raise PacketError("a malformed topic")


def require_topic(topic: bytes) -> None:
    require_filter(topic)
    if b"+" in topic or b"#" in topic:
        raise PacketError("a wildcard in a topic")


def require_login(first_byte: int, login: Login) -> None:
    is_strict = login.level != MQTT_3_1
    if is_strict and (first_byte & 0x0F or login.flags & RESERVED_FLAG):
        raise PacketError("a reserved flag is set")
    if login.flags >> 3 & 3 == 3:
        raise PacketError("a will with QoS 3")
    require_text(login.client_id)

    # The flags say which fields follow the client's id. Nothing else may follow it.
    reader = FieldReader(login.after_client_id)
    if login.flags & WILL_FLAG:
        require_topic(reader.read_string())
        reader.read_string()
    elif is_strict and login.flags & 0x38:
        raise PacketError("the QoS or the retain flag of a will that is not there")
    if not is_strict:  # MQTT 3.1 allows a user or a password to be announced, and then left out
        return
    if login.flags & USER_FLAG:
        require_text(reader.read_string())
    if login.flags & PASSWORD_FLAG:
        if not login.flags & USER_FLAG:
            raise PacketError("a password without a user")
        reader.read_string()
    if reader.read_rest():
        raise PacketError("bytes after the last field")


def require_header(first_byte: int, body: bytes, level: int) -> None:
    """Checks the flags and the packet id of any packet after the login."""
    kind, flags = first_byte >> 4, first_byte & 0x0F
    if kind in (mqtt_packets.SUBSCRIBE, UNSUBSCRIBE, PUBREL) and flags != 2 and level != MQTT_3_1:
        raise PacketError("wrong reserved flags")
    if kind == mqtt_packets.DISCONNECT and (body or (flags and level != MQTT_3_1)):
        raise PacketError("a malformed DISCONNECT")
    if mqtt_packets.PUBACK <= kind <= UNSUBSCRIBE and not FieldReader(body).read_integer(2):
        raise PacketError("the packet id 0")
