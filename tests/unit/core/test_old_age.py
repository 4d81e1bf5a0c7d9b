"""Clocks and counters at their limits, and the bound on one step's output. The gossip store has a file of its own."""

import random
import struct
from types import SimpleNamespace

import pytest
from brownout.history.events import SERIAL, EventArrivalTracker
from brownout_node.core import codec, recorder, schema
from brownout_node.core.config import Config
from brownout_node.replica import Replica
from brownout_node.transport import serial
from cluster import CLUSTER_ID, Cluster, WipeableJournal
from gossip_cluster import GossipCluster

YEAR_MS = 365 * 86_400_000
MAX_SMALL_INTEGER = 2**30 - 1


def make_journals(records):
    def make_journal(board):
        journal = WipeableJournal(board)
        journal.append(records)
        return journal

    return make_journal


@pytest.mark.bug("old-clock-refused")
@pytest.mark.parametrize("years", [9, 10, 660])  # the last: ten years with a boot every second
def test_wiped_board_joins_an_old_cluster(years):
    clock = (schema.JOURNAL_CLOCK, codec.pack("u", (years * YEAR_MS << 16,)))
    cluster = GossipCluster(3, journal=make_journals([clock]))
    cluster.write(1, "k", "old")
    cluster.run(1000)
    cluster.reboot(3, wipe=True)
    cluster.require_eventually(lambda: cluster.gossip(3).ready, 5000)
    assert cluster.read(3, "k") == "old"
    cluster.write(3, "k", "new")
    cluster.require_eventually(lambda: cluster.values_on_boards("k") == {"new"}, 5000)


def test_numbers_of_pings_and_repairs_stay_small_integers():
    cluster = GossipCluster(3)
    for board in cluster.boards:
        cluster.membership(board)._ping_number = MAX_SMALL_INTEGER - board
        cluster.gossip(board)._repair._exchange = 2**28 - board
    cluster.run(5000)
    pings = [sent.fields[0] for sent in cluster.sent if sent.kind == schema.PING]
    exchanges = [sent.fields[0] for sent in cluster.sent if sent.kind == schema.SYNC]
    assert (min(pings), max(pings)) == (1, MAX_SMALL_INTEGER)
    assert (min(exchanges), max(exchanges)) == (1, 2**28)
    assert not cluster.find_events("member", state=schema.SUSPECT)


@pytest.mark.parametrize("protocol", ["vote", "stake"])
@pytest.mark.parametrize("limit", [2**30, 2**32])
def test_full_messages_fit_at_great_heights(protocol, limit):
    height = limit - 3
    record = (schema.JOURNAL_HEIGHT, codec.pack("uuuu", (height, height, 0, 0)))
    cluster = Cluster(voters=3, protocols=[protocol], journal=make_journals([record]))
    for board in cluster.boards:
        cluster.node(board)._sequence = cluster.node(board)._event_sequence = limit - 5
    cluster.power_off(3)
    for _ in range(6):
        requests = [cluster.submit(1, schema.PUT, str(number) * 32, "v" * 64) for number in range(4)]
        assert {cluster.wait_for_reply(request).status for request in requests} == {schema.OK}
    cluster.power_on(3)
    cluster.require_eventually(lambda: len({cluster.top_protocol(board).digest() for board in (1, 3)}) == 1, 5000)
    assert cluster.top_protocol(3).register.next_height > limit


@pytest.mark.parametrize("limit", [MAX_SMALL_INTEGER, 2**32, 3 * MAX_SMALL_INTEGER])
def test_host_notices_a_missed_frame_after_billions_of_events(limit):
    tracker = EventArrivalTracker()

    def receive_frame(previous, sequence):
        previous_in_frame, _events = serial.read_events(serial.events_payload(previous, b"event", board=1))
        tracker.add_events("b1", [(1, sequence, 0, 0, "digest", {})], SERIAL, 0, previous_in_frame)
        return tracker.serial_acknowledgement("b1")[1]

    assert receive_frame(0, limit - 2) == limit - 2
    for sequence in range(limit - 1, limit + 3):
        assert receive_frame(sequence, sequence + 1) == sequence - 1, "the frame before it is missing"
        assert receive_frame(sequence - 1, sequence) == sequence


def test_receipt_counts_wrap():
    frames = []
    console = SimpleNamespace(overruns=True, whole=False, packet=1, most=4096, take=bytes, look=lambda _ms: ())
    console.write = lambda data: frames.append(bytes(data)) or len(data)
    link = serial.SerialLink(console, lambda _payload: None)
    link._receipt[:2] = MAX_SMALL_INTEGER, 65535
    frame = serial.encode_to_board(bytes((serial.CLIENT, 9)))
    link.take(frame)
    ((_is_frame, payload),) = serial.HostDecoder().feed(frames[0])
    assert struct.unpack_from(">IH", payload, 1) == (len(frame) - 1, 0)


def test_recording_that_has_used_up_its_offsets_goes_on_with_the_journal():
    class RecordedCluster(Cluster):
        def create_node(self, config_values, *arguments):
            return recorder.RecordedNode(Config(config_values), *arguments)

    class Journal(WipeableJournal):
        def recent(self, _pages):
            return list(self.content)

    cluster = RecordedCluster(voters=1, protocols=["gossip"], journal=Journal)
    cluster.run(1000)
    cluster.node(1)._sent_bytes = recorder.VALUES_AT - 1
    cluster.submit(1, schema.WRITE, "k", "a value")
    cluster.run(1000)
    late_pieces = [event.fields for event in cluster.find_events("flight") if event.fields["at"] > 10_000]
    assert all(piece["at"] >= recorder.VALUES_AT for piece in late_pieces)
    assert b"a value" in b"".join(piece["data"] for piece in late_pieces)


def make_board_with_a_long_log():
    """Returns board 1 of five, whose log fills many pages."""
    cluster = Cluster(protocols=["vote"])
    for number in range(30):
        cluster.wait_for_reply(cluster.submit(1, schema.PUT, f"k{number % 4}", "v" * 64))
    return cluster.node(1), cluster.boards[1].journal


def draw_questions(seed, kinds, count):
    """Messages of boards that are far behind."""
    draw = random.Random(seed)
    for sequence in range(count):
        source, kind, height = draw.randint(2, 5), draw.choice(kinds), draw.randint(1, 10)
        fields = (height,) if kind == schema.FETCH else (height, 0, None)
        yield source, codec.encode_message(CLUSTER_ID, source, 1, sequence, kind, fields)


def test_burst_of_stale_votes_gets_few_answers():
    node, _journal = make_board_with_a_long_log()
    for source, data in draw_questions(1, (schema.PREVOTE, schema.PRECOMMIT), 24):
        node.receive(source, data, node.now_ms)
    assert 1024 <= sum(len(data) for _to, data in node.take_ready()[1]) < 1024 + schema.MAX_MESSAGE


def test_full_inbox_is_answered_in_steps_of_bounded_size():
    node, journal = make_board_with_a_long_log()
    sizes_by_step = []

    class MeasuredReplica(Replica):
        telemetry = SimpleNamespace(add=lambda _event: None)
        append = journal.append

        def now(self):
            return node.now_ms

        def take_ready(self):
            sizes_by_step.append([])
            return super().take_ready()

        def _send(self, _to, data):
            sizes_by_step[-1].append(len(data))

    replica = MeasuredReplica()
    replica.begin(node, 0)
    replica.inbox = list(draw_questions(1, (schema.FETCH,), 32))
    assert replica.work()
    assert sum(map(len, sizes_by_step)) == 32, "no question goes unanswered"
    assert 2048 <= max(map(sum, sizes_by_step)) < 2048 + schema.MAX_MESSAGE
