"""The reader of any MQTT client's packets, against seeded streams and against rubbish."""

from __future__ import annotations

import contextlib

import pytest
from brownout.on_gateway.devices import packets
from brownout.on_gateway.mqtt_packets import PacketError, build_packet
from hypothesis import given
from hypothesis import strategies as st

BODY_SIZES = st.sampled_from([0, 1, 127, 128, packets.MAX_BODY_BYTES, packets.MAX_BODY_BYTES + 1, 20_000])
WILL = b"\0\6status\0\7offline"


@given(st.lists(st.tuples(st.integers(16, 255), BODY_SIZES), max_size=6), st.lists(st.integers(1, 9000), min_size=1))
def test_scanner_finds_packets_in_any_chunks(shapes, chunk_sizes):
    sent = [(first_byte, bytes([index]) * size) for index, (first_byte, size) in enumerate(shapes)]
    stream, scanner, scanned = b"".join(build_packet(*packet) for packet in sent), packets.PacketScanner(), []
    for size in [*chunk_sizes, len(stream)]:
        scanned += scanner.feed(stream[:size])
        stream = stream[size:]
    read_whole = (packets.SUBSCRIBE, packets.UNSUBSCRIBE)
    assert scanned == [
        (head, body if head >> 4 in read_whole else body[: packets.MAX_BODY_BYTES]) for head, body in sent
    ]


@pytest.mark.parametrize(
    "body",
    [
        b"\0\6MQIsdp\3\6\0\0" + b"\0\3a/b" + WILL,
        b"\0\4MQTT\4\6\0\0" + b"\0\3a/b" + WILL,
        b"\0\4MQTT\5\6\0\0\3\x21\0\x0a" + b"\0\3a/b" + b"\2\1\1" + WILL,
    ],
)
def test_login_is_read_and_adapted_in_every_version(body):
    login = packets.parse_login(body)
    assert (login.client_id, login.keep_alive_s, login.will_topic, login.will_payload) == (
        b"a/b",
        0,
        b"status",
        b"offline",
    )
    adapted = packets.parse_login(login.build_for_iotcore()[2:])
    assert (adapted.client_id, adapted.keep_alive_s, adapted.will_payload) == (b"a%2fb", 65535, b"offline")
    assert (adapted.level, adapted.properties) == (max(4, login.level), login.properties)
    for end in range(len(body)):
        with pytest.raises(PacketError):
            packets.parse_login(body[:end])


@given(st.binary(max_size=40), st.sampled_from([4, 5]))
def test_rubbish_raises_nothing_but_packet_errors(data, level):
    for first_byte, body in packets.PacketScanner().feed(data):
        with contextlib.suppress(PacketError):
            assert packets.parse_publish(first_byte, body, level)[0] in body
        with contextlib.suppress(PacketError):
            assert all(topic in body for topic, _options in packets.parse_subscribe(body, level))
