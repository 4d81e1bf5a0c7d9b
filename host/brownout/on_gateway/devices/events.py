"""What the proxy tells the host about users' own firmware. The checkers read the same names."""

from __future__ import annotations

from enum import Enum

MAX_TEXT_BYTES = 500  # of a topic or a payload in an event


class MqttEventKind(str, Enum):  # Python 3.9 has no StrEnum
    """What a user's own firmware did at its broker, or met there. Those from the link proxy have a field `ago_ms`."""

    ATTEMPT = "attempt"  # it began to connect
    LOGIN = "mqtt_login"  # the broker answered its CONNECT
    SUBSCRIBE = "mqtt_subscribe"
    UNSUBSCRIBE = "mqtt_unsubscribe"
    PUBLISH = "mqtt_publish"
    DELIVERY = "mqtt_delivery"  # the broker passed it a message
    ONLINE = "mqtt_online"  # it published something else than its will to the will's topic
    WILL = "mqtt_will"
    CUT = "mqtt_cut"  # a fault reset, closed or silenced its connection
    UNANSWERED = "mqtt_unanswered"  # it sent on a silenced connection for the first time; seen only of virtual boards
    STILL_SENDING = "mqtt_still_sending"  # it sent there again, seconds later; likewise
    PING = "mqtt_ping"  # its first ping on a connection
    RESUMED = "mqtt_resumed"  # a silenced connection carries data again
    RESET = "mqtt_reset"  # a silenced connection was reset, now that packets pass again
    EXPIRED = "mqtt_expired"  # the lab ended a dead connection `early_s` before the board's TCP would have
    CLOSED = "mqtt_closed"  # its connection ended, and no fault of the network did that
    WIPED = "mqtt_wiped"  # the broker lost its retained messages
    BROKER_LACKS = "mqtt_broker_lacks"  # it used a part of MQTT that the broker gets wrong
    UNSUPPORTED = "mqtt_unsupported"  # it spoke another protocol

    def __str__(self) -> str:
        return str(self.value)
