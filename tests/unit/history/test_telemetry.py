"""Telemetry: events as bytes to a record without duplicates, gaps by the rules, waiting without polling."""

from __future__ import annotations

import threading
import time

import cbor2
import pytest
from brownout.hardware.transport.events import EventError, decode_events
from brownout.hardware.transport.host_lag import HostLagMonitor
from brownout.hardware.transport.telemetry import Telemetry
from brownout.history.events import MAX_BOOTS, MAX_GAPS, MQTT, SERIAL, EventArrivalTracker
from brownout.history.types import InfrastructureFailure
from brownout_node.core import codec, schema
from hypothesis import given
from hypothesis import strategies as st
from mqtt_helpers import MosquittoBroker, QueueingMqttClient, wait_until

SECOND_NS = 1_000_000_000
BOOT_FIELDS = ("micropython", "1.28", bytes(8), "power", 0, True, 1, 0, -1, None, -1, None, -1, None, 1, 0)


def encode_boot_event(boot_number):
    return codec.encode_event(boot_number, 1, 3, 9, schema.BOOT, BOOT_FIELDS)


def encode_event(boot_number, sequence, kind=schema.CONNECTED, fields=("mqtt",)):
    return codec.encode_event(boot_number, sequence, 10 * sequence, 99, kind, fields)


def tracker_with_events(*steps):
    """A tracker fed with (channel, data) or, of a serial frame that does not carry on, (channel, data, previous)."""
    tracker = EventArrivalTracker()
    for channel, data, *rest in steps:
        tracker.add_events("b1", decode_events(data), channel, 0, rest[0] if rest else 0 if channel == SERIAL else None)
    return tracker


def gap_ranges(tracker):
    return [(gap.boot, gap.first, gap.last) for gap in tracker.find_gaps()]


def test_decoded_fields_are_named_and_digests_hex():
    decided = encode_event(3, 4, schema.DECIDED, (7, 1, bytes(range(8)), 3, False))
    assert decode_events(encode_boot_event(2) + decided)[1] == (
        *(3, 4, 40, 99, "decided"),
        {"height": 7, "round": 1, "value_id": "0001020304050607", "weight": 3, "caught_up": False},
    )


@pytest.mark.parametrize(
    ("raw_event", "message"),
    [
        ([1, 1, 1, 1, 200], "unknown event kind 200"),
        ([1, 1, 1, 1, 2**63], "unknown event kind 9223372036854775808"),
        ([1, 1, 1, 1, schema.CONNECTED], "connected with 0 fields; it has 1"),
        ([1, 1, 1, 1, schema.CONNECTED, 5], "connected.transport is 5"),
        ([1, 0, 1, 1, schema.CONNECTED, "mqtt"], "header"),
        ([1, True, 1, 1, schema.CONNECTED, "mqtt"], "header"),
        ("text", "not an array"),
        ([1, 1, 2**43, 1, schema.CONNECTED, "mqtt"], "header"),
        ([2**63, 1, 1, 1, schema.CONNECTED, "mqtt"], "header"),
        ([1, 1, 1, 1, schema.CONNECTED, "m" * 33], "connected.transport is"),
        ([1, 9, 1, 1, schema.DIGEST, "vote", 2**63, None, 1], "digest.height is"),
        ([1, 9, 1, 1, schema.LOST_EVENTS, 1, 9], "event 9 says that 1 to 9 were lost before it"),
        ([1, 9, 1, 1, schema.LOST_EVENTS, 5, 4], "event 9 says that 5 to 4 were lost before it"),
        ([1, 9, 1, 1, schema.LEFT_OUT, bytes((0, 9, 5))], "event 9 says that event -65527, of kind 5, was left out"),
        ([1, 9, 1, 1, schema.LEFT_OUT, bytes((0, 4, 51))], "event 9 says that event 4, of kind 51, was left out"),
    ],
)
def test_bad_event_error_keeps_earlier_events(raw_event, message):
    with pytest.raises(EventError, match=message) as caught:
        decode_events(encode_event(1, 1) + cbor2.dumps(raw_event))
    assert [event[1] for event in caught.value.events] == [1]


@given(st.binary(max_size=100))
def test_garbage_raises_only_event_error(data):
    try:
        assert decode_events(data) == [] or data
    except EventError:
        return


def test_duplicates_across_channels_count_once():
    tracker = EventArrivalTracker()
    inputs = [
        (SERIAL, encode_boot_event(1) + encode_event(1, 2)),
        (MQTT, encode_event(1, 2)),
        (SERIAL, encode_event(1, 2) + encode_event(1, 3)),
    ]
    new_sequences = [
        event.sequence
        for channel, data in inputs
        for event in tracker.add_events("b1", decode_events(data), channel, 0)
    ]
    assert new_sequences == [1, 2, 3]
    assert gap_ranges(tracker) == []


def test_boots_keep_arrival_order_after_counter_loss():
    lost_counter_base = 0x10000000
    order = [5, lost_counter_base + 160, lost_counter_base + 161, lost_counter_base + 16]  # the count is lost twice
    tracker = tracker_with_events(
        *[(SERIAL, encode_boot_event(number)) for number in order], (MQTT, encode_event(lost_counter_base + 160, 2))
    )
    assert tracker.ordered_boots("b1") == order
    assert gap_ranges(tracker) == []
    late = tracker_with_events((SERIAL, encode_boot_event(7)), (MQTT, encode_event(6, 1)))
    assert late.ordered_boots("b1") == [6, 7]


def test_sequence_hole_is_gap_but_tail_is_not():
    assert gap_ranges(
        tracker_with_events((MQTT, encode_boot_event(1) + encode_event(1, 2) + encode_event(1, 5) + encode_event(1, 9)))
    ) == [(1, 3, 4), (1, 6, 8)]
    tail_of_mqtt = tracker_with_events(
        (SERIAL, encode_boot_event(1)), (MQTT, encode_event(1, 2)), (SERIAL, encode_event(1, 5))
    )
    assert gap_ranges(tail_of_mqtt) == []
    tail_of_serial = tracker_with_events(
        (SERIAL, encode_boot_event(1) + encode_event(1, 2)), (MQTT, encode_event(1, 4))
    )
    assert gap_ranges(tail_of_serial) == []


def test_serial_tail_becomes_gap_after_safety_event():
    decided = encode_event(2, 7, schema.DECIDED, (7, 1, bytes(8), 3, False))
    inputs = [(SERIAL, encode_boot_event(1)), (MQTT, encode_boot_event(2) + encode_event(2, 5))]
    assert gap_ranges(tracker_with_events(*inputs)) == []
    assert gap_ranges(tracker_with_events(*inputs, (MQTT, decided + encode_event(2, 9)))) == [(2, 2, 4), (2, 6, 6)]
    assert gap_ranges(tracker_with_events(*inputs[1:])) == [(2, 2, 4)]  # a board without a cable


def test_skip_on_intact_serial_is_mqtt_loss():
    tracker = tracker_with_events(
        (SERIAL, encode_boot_event(1) + encode_event(1, 4) + encode_event(1, 9)), (MQTT, encode_event(1, 3))
    )
    gaps = tracker.find_gaps()
    assert [(gap.first, gap.last) for gap in gaps] == [(2, 2)]
    assert "none of them a safety event" in gaps[0].reason
    never_connected = tracker_with_events((SERIAL, encode_boot_event(1) + encode_event(1, 4)))
    assert gap_ranges(never_connected) == []


def test_missed_frame_holds_acknowledgement_until_resent():
    missed = [
        (SERIAL, encode_boot_event(1)),
        (SERIAL, encode_event(1, 4), 3),
        (MQTT, encode_event(1, 5)),
        (SERIAL, encode_event(1, 6), 4),
    ]
    assert gap_ranges(tracker_with_events(*missed)) == [(1, 2, 3)]
    assert tracker_with_events(*missed).serial_acknowledgement("b1") == (1, 1)
    resent = tracker_with_events(
        *missed,
        (SERIAL, encode_event(1, 3) + encode_event(1, 4), 1),
        (SERIAL, encode_event(1, 6), 4),
        (MQTT, encode_event(1, 2)),
    )
    assert gap_ranges(resent) == []
    assert resent.serial_acknowledgement("b1") == (1, 6)


def test_late_host_records_missed_start_as_gap():
    late = tracker_with_events((SERIAL, encode_event(1, 9)), (SERIAL, encode_event(1, 11)))
    assert gap_ranges(late) == [(1, 0, 0)]
    # the board is to start from the first
    assert tracker_with_events((SERIAL, encode_event(1, 9), 8)).serial_acknowledgement("b1") == (1, 0)
    assert tracker_with_events((MQTT, encode_event(1, 9))).serial_acknowledgement("b1") is None


def test_lost_boots_and_lost_events_are_gaps():
    assert gap_ranges(tracker_with_events((SERIAL, encode_boot_event(1)), (SERIAL, encode_boot_event(4)))) == [
        (2, 0, 0),
        (3, 0, 0),
    ]
    assert gap_ranges(
        tracker_with_events((SERIAL, encode_boot_event(1)), (SERIAL, encode_event(2, 2) + encode_event(2, 4)))
    ) == [(2, 0, 0)]
    overflow = tracker_with_events(
        (SERIAL, encode_boot_event(1) + encode_event(1, 5) + encode_event(1, 6, schema.LOST_EVENTS, (2, 4)))
    )
    assert gap_ranges(overflow) == [(1, 2, 4)]
    arrived = (
        SERIAL,
        encode_boot_event(1)
        + encode_event(1, 2)
        + encode_event(1, 4)
        + encode_event(1, 5)
        + encode_event(1, 6, schema.LOST_EVENTS, (2, 4)),
    )
    assert gap_ranges(tracker_with_events(arrived)) == [(1, 3, 3)]  # the board does not know which of them had arrived


def test_omitted_events_are_not_gaps():
    omission_notice = encode_event(1, 6, schema.LEFT_OUT, (bytes((0, 3, schema.MEMBER, 0, 4, schema.FLIGHT)),))
    assert (
        gap_ranges(
            tracker_with_events(
                (SERIAL, encode_boot_event(1) + encode_event(1, 2) + encode_event(1, 5) + omission_notice)
            )
        )
        == []
    )
    tracker = tracker_with_events((MQTT, encode_boot_event(1) + encode_event(1, 5) + omission_notice))
    assert gap_ranges(tracker) == [(1, 2, 2)] and not tracker.is_complete()


def test_bad_event_keeps_later_events_and_acknowledgement():
    bad_event = cbor2.dumps([1, 3, 1, 1, schema.CONNECTED, 5])
    telemetry = Telemetry("bed", boards=["b1"])
    new_events = telemetry.ingest(
        "b1", encode_boot_event(1) + encode_event(1, 2) + bad_event + bad_event + encode_event(1, 4), previous=0
    )
    assert [event.sequence for event in new_events] == [1, 2, 4]
    assert telemetry.acknowledged_position("b1") == (1, 4)
    telemetry.ingest("b1", encode_event(1, 5), MQTT)
    assert [(gap.first, gap.last, gap.reason) for gap in telemetry.gaps()] == [(3, 3, "lost on the way")]
    assert telemetry.malformed_summary()["malformed"]["count"] == 2


def test_malformed_messages_are_counted_and_described():
    telemetry = Telemetry("bed", boards=["b1"])
    for board, data in (("b9", b""), ("b1", b""), ("b1", bytes(20_000)), ("b" * 99, encode_boot_event(1))):
        assert telemetry.ingest(board, data, MQTT) == []
    assert telemetry.gaps() == []
    assert telemetry.malformed_summary() == {
        "malformed": {
            "count": 4,
            "first": [
                "'b9' by mqtt: no board of this run",
                "'b1' by mqtt: an empty message",
                "'b1' by mqtt: 20000 bytes, more than a board sends at once",
                f"'{'b' * 32}' by mqtt: no board of this run",
            ],
        }
    }
    assert Telemetry("bed").malformed_summary() == {}


@pytest.mark.rest
def test_bogus_numbers_keep_lists_bounded():
    huge_sequence = 2**38
    tracker = tracker_with_events(
        (SERIAL, encode_boot_event(1) + encode_event(1, huge_sequence)),
        (MQTT, encode_event(1, huge_sequence - 5) + encode_event(1, huge_sequence + 2)),
    )
    assert gap_ranges(tracker) == [(1, 2, huge_sequence - 6), (1, huge_sequence - 4, huge_sequence - 1)]
    many_gaps = tracker_with_events(
        (MQTT, encode_boot_event(1) + b"".join(encode_event(1, 3 * number) for number in range(1, MAX_GAPS + 5)))
    )
    gaps = many_gaps.find_gaps()
    assert len(gaps) == MAX_GAPS + 1 and gaps[-1].last == 3 * (MAX_GAPS + 4) - 1
    many_boots = tracker_with_events(*[(MQTT, encode_boot_event(100 * number)) for number in range(1, MAX_BOOTS + 4)])
    assert len(many_boots.ordered_boots("b1")) == MAX_BOOTS and many_boots.dropped_count == 3


def test_new_events_reach_subscribers_and_waiters_once():
    telemetry = Telemetry("bed", lambda: 17)
    batches = []
    unsubscribe = telemetry.subscribe(batches.append)
    matches = []
    waiter = threading.Thread(
        target=lambda: matches.append(telemetry.wait_for_event(lambda event: event.boot == 2, 5.0))
    )
    waiter.start()
    telemetry.ingest("b1", encode_boot_event(1))
    telemetry.ingest("b1", encode_boot_event(1) + encode_boot_event(2))
    waiter.join(5.0)
    unsubscribe()
    telemetry.ingest("b1", encode_boot_event(3))
    assert [[event.boot for event in batch] for batch in batches] == [[1], [2]]
    assert matches[0].boot == 2
    assert matches[0].received_ns == 17
    assert telemetry.wait_for_event(lambda event: event.boot == 9, 0.01) is None
    telemetry.ingest("b1", b"\x00" + encode_boot_event(4))
    assert telemetry.malformed_count == 1


@pytest.mark.system
@pytest.mark.needs("mosquitto")
def test_mqtt_telemetry_survives_broker_restart(tmp_path):
    broker = MosquittoBroker(tmp_path)
    broker.start()
    telemetry = Telemetry("bed")
    telemetry.connect("127.0.0.1", broker.port, tap=True)
    board = QueueingMqttClient("b1", broker.port, will="bed/up/b1")
    try:
        board.publish("bed/up/b1", b"1", qos=1, retain=True)
        board.publish("bed/g/b1/all", b"x")
        board.publish("bed/ev/b1", encode_boot_event(1) + encode_event(1, 2), qos=1)
        assert telemetry.wait_for_event(lambda event: event.kind == "connected", 5.0).channel == "mqtt"
        wait_until(lambda: telemetry.presence.get("b1") is True, "b1 is up")
        assert telemetry.pair_counts["b1", "all"] == 1
        board.abort_connection()
        wait_until(lambda: telemetry.presence.get("b1") is False, "b1 is down")
        broker.kill()
        wait_until(lambda: not telemetry.is_connected, "the loss of the broker is noticed")
        broker.start()
        wait_until(lambda: telemetry.is_connected, "the host is back")
        board = QueueingMqttClient("b1", broker.port)
        board.publish("bed/ev/b1", encode_boot_event(2), qos=1)
        assert telemetry.wait_for_event(lambda event: event.boot == 2, 5.0)
        assert [event.sequence for event in telemetry.events()] == [1, 2, 1]
        assert telemetry.gaps() == []
    finally:
        board.close()
        telemetry.close()
        broker.kill()


def test_slow_host_measures_its_lag(tmp_path):
    broker = MosquittoBroker(tmp_path)
    broker.start()
    telemetry = Telemetry("bed", lag_bound_s=0.3)
    telemetry.connect("127.0.0.1", broker.port)
    board = QueueingMqttClient("b1", broker.port)
    release, blocked = threading.Event(), threading.Event()
    telemetry.subscribe(lambda _events: blocked.set() or release.wait(10.0))
    try:
        wait_until(lambda: telemetry.lag.lag_summary()[0] > 0, "the host hears itself")
        assert telemetry.lag.lag_summary()[1] == []
        started_ns = time.monotonic_ns()
        board.publish("bed/ev/b1", encode_boot_event(1), qos=1)
        assert blocked.wait(5.0)
        worst_ns, late_intervals = wait_until(
            lambda: telemetry.lag.lag_summary()[1] and telemetry.lag.lag_summary(), "what waits is late"
        )
        assert worst_ns > 300_000_000 and len(late_intervals) == 1
        release.set()
        wait_until(lambda: not telemetry.lag._sent_ns_by_probe, "the host has caught up")
        [(from_ns, until_ns)] = telemetry.lag.lag_summary()[1]
        assert started_ns - 300_000_000 < from_ns < until_ns <= time.monotonic_ns()
    finally:
        release.set()
        board.close()
        telemetry.close()
        broker.kill()


def test_lost_probe_is_not_counted_late():
    now_ns = [0]
    sent = []
    lag = HostLagMonitor(lambda data: sent.append(data) or True, lambda: now_ns[0], bound_s=1.0)
    for at_s in (1, 2, 3):
        now_ns[0] = at_s * 1_000_000_000
        lag.send_probe()
    now_ns[0] = 3_500_000_000
    lag.on_probe_returned(sent[1])
    lag.on_probe_returned(sent[1])
    lag.on_probe_returned(b"rubbish")
    assert lag.lag_summary() == (1_500_000_000, [(2_000_000_000, 3_500_000_000)])
    now_ns[0] = 4_500_000_000
    assert lag.lag_summary() == (1_500_000_000, [(2_000_000_000, 4_500_000_000)]), "the third is still under way"
    lag.discard_probes()
    now_ns[0] = 9_000_000_000
    assert lag.lag_summary()[1] == [(2_000_000_000, 4_500_000_000)]


def test_broker_loss_and_host_stall_are_recorded():
    now_ns, broker_up = [0], [True]
    lag = HostLagMonitor(lambda _data: broker_up[0], lambda: now_ns[0], bound_s=1.0)

    def probe(at_s, is_broker_up):
        now_ns[0], broker_up[0] = int(at_s * 1e9), is_broker_up
        lag.send_probe()

    for at_s, is_broker_up in ((1.0, True), (1.25, False), (1.5, True), (2.0, False), (2.5, False), (5.0, True)):
        probe(at_s, is_broker_up)
    assert lag.infrastructure_failures() == [InfrastructureFailure("broker", "gone", 2 * SECOND_NS, 5 * SECOND_NS)], (
        "a renewed connection is none"
    )
    probe(6.0, False)
    now_ns[0] = 9 * SECOND_NS
    assert lag.infrastructure_failures()[1:] == [
        InfrastructureFailure("broker", "gone", 6 * SECOND_NS, 9 * SECOND_NS)
    ], "it is still gone"
    lag.record_wakeup(9 * SECOND_NS, 9 * SECOND_NS + SECOND_NS // 2, 0)
    lag.record_wakeup(9 * SECOND_NS, 12 * SECOND_NS, 0)
    lag.record_wakeup(12 * SECOND_NS, 12 * SECOND_NS + SECOND_NS // 4, 20 * SECOND_NS)
    assert lag.infrastructure_failures()[1:3] == [
        InfrastructureFailure("host", "at a standstill", 9 * SECOND_NS, 12 * SECOND_NS),
        InfrastructureFailure("machine", "asleep for 20 s", 12 * SECOND_NS, 12 * SECOND_NS + SECOND_NS // 4),
    ]


def test_unresponsive_broker_is_not_host_lag():
    now_ns, broker_responds = [0], [True]
    lag = HostLagMonitor(lambda _data: True, lambda: now_ns[0], bound_s=1.0)
    lag.is_broker_responsive = lambda: broker_responds[0]
    for at_s, broker_responds[0] in ((1.0, True), (1.25, False), (1.75, False), (2.0, False), (9.0, True)):
        now_ns[0] = int(at_s * 1e9)
        lag.send_probe()
    [failure] = lag.infrastructure_failures()
    assert (failure.what, failure.from_ns, failure.until_ns) == ("broker", SECOND_NS, 2 * SECOND_NS)


@pytest.mark.parametrize(("host_stall_s", "blamed"), [(0, {"broker"}), (3, {"broker", "host"})])
def test_wait_for_a_silent_broker_is_no_standstill_of_the_host(host_stall_s, blamed):
    now_ns = [0]

    def wait_in_vain():
        now_ns[0] += int(0.52 * SECOND_NS) + host_stall_s * SECOND_NS
        return False

    lag = HostLagMonitor(lambda _data: True, lambda: now_ns[0])
    lag.is_broker_responsive = wait_in_vain
    for _ in range(40):
        now_ns[0] += SECOND_NS // 4
        lag.poll_clocks()
        lag.send_probe()
    assert {failure.what for failure in lag.infrastructure_failures()} == blamed


def test_brokerless_host_records_only_its_stalls():
    now_ns = [0]
    lag = HostLagMonitor(None, lambda: now_ns[0])
    lag.send_probe()
    now_ns[0] = 20 * SECOND_NS
    lag.record_wakeup(0, now_ns[0], 0)
    lag.send_probe()
    assert ([failure.what for failure in lag.infrastructure_failures()], lag.lag_summary()) == (["host"], (0, []))


@pytest.mark.parametrize(("period_s", "failure_count"), [(2, 3), (20, 0)])
def test_brief_standstills_count_together_if_they_are_close(period_s, failure_count):
    lag = HostLagMonitor(None, lambda: 0)
    for index in range(3):
        lag.record_wakeup(index * period_s * SECOND_NS, (index * period_s + 1) * SECOND_NS, 0)
    assert (len(lag.list_brief_standstills()), len(lag.infrastructure_failures())) == (3, failure_count)


def test_flood_is_recorded_with_its_messages():
    lag = HostLagMonitor(None, lambda: 0)
    for at_s, message_count in enumerate((20, 900, 1100, 20)):
        for _ in range(message_count):
            lag.count_message()
        lag.record_wakeup(at_s * SECOND_NS, (at_s + 1) * SECOND_NS, 0)
    assert lag.list_floods() == [(SECOND_NS, 3 * SECOND_NS, 2000)]


def test_spare_board_events_are_not_malformed():
    telemetry = Telemetry("bed", boards=["b1"])
    telemetry.spares = frozenset(["b4"])
    assert telemetry.ingest("b4", encode_boot_event(1)) == [] == telemetry.events()
    assert telemetry.malformed_summary() == {}
    telemetry.ingest("b9", encode_boot_event(1))
    assert telemetry.malformed_summary()["malformed"]["count"] == 1


def test_death_of_one_of_several_brokers_is_recorded():
    now_ns, are_all_connected = [0], [True]
    lag = HostLagMonitor(lambda _data: True, lambda: now_ns[0], bound_s=10.0)
    lag.are_all_brokers_connected = lambda: are_all_connected[0]
    for at_s, are_all_connected[0] in ((1, True), (2, False), (3, False), (4, True)):
        now_ns[0] = at_s * SECOND_NS
        lag.send_probe()
    assert lag.infrastructure_failures() == [InfrastructureFailure("broker", "gone", 2 * SECOND_NS, 4 * SECOND_NS)]
