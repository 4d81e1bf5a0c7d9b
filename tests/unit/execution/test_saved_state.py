"""The host fetches a state that is whole, and never older than its question: boards keep copies made for others."""

from __future__ import annotations

from random import Random

import pytest
from brownout.execution import saved_state
from brownout.execution.saved_state import HOST_CLIENT_ID, StateClient
from brownout.util.clock import WallClock
from brownout_node.core import codec, schema

BOARD_ID, CLUSTER_ID = 1, 7


class FakeStateBoard:
    """Serves frozen copies in turn, one each time it is asked. next_height: what it says of its log; None: nothing."""

    def __init__(self, snapshot_heights, next_height):
        self.snapshot_heights, self.next_height = list(snapshot_heights), next_height

    def connect(self, _subscriptions, on_message):
        self.on_message = on_message
        return self

    def publish(self, _topic, payload, qos=0):
        kind, fields = codec.decode_message(payload)[4:]
        if kind == schema.STATE_FETCH:
            height = self.snapshot_heights.pop(0)
            self.send_reply(schema.STATE_PAGE, (height, 0, 1, b"page"))
        elif kind == schema.FETCH and self.next_height is not None and fields[0] < self.next_height:
            self.send_reply(schema.ENTRIES, (self.next_height, self.next_height, []))

    def send_reply(self, kind, fields):
        self.on_message(f"bed/re/{HOST_CLIENT_ID}", codec.encode_message(CLUSTER_ID, BOARD_ID, 1, 1, kind, fields))

    def close(self):
        pass


@pytest.mark.parametrize(
    ("snapshot_heights", "next_height", "expected_height"),
    [
        ([7], 7, 7),
        ([6, 7], 7, 7),  # the first was made for somebody else
        ([6, 6], 7, None),  # and somebody keeps it alive
        ([1], 1, 1),  # it has decided nothing, and so says nothing
        ([6, 6], None, None),  # it may have decided more
    ],
)
def test_stale_snapshot_is_not_returned_as_newest(monkeypatch, snapshot_heights, next_height, expected_height):
    monkeypatch.setattr(saved_state, "SNAPSHOT_EXPIRY_S", 0.01)
    monkeypatch.setattr(saved_state, "HEIGHT_TIMEOUT_S", 0.05)
    with StateClient(
        FakeStateBoard(snapshot_heights, next_height).connect, "bed", CLUSTER_ID, WallClock(), {"b1": BOARD_ID}
    ) as client:
        state = client.fetch_latest("b1", 1.0)
    assert (None if state is None else state.height) == expected_height


class RepeatingBoard(FakeStateBoard):
    """Serves a state of several pages. It sends some replies again, as a slow board does when a request was resent."""

    def __init__(self, seed):
        self.random, self.height, self.sent, self.request_count = Random(seed), 7, [], 0

    def pages(self):
        return tuple(f"{self.height}:{page}".encode() for page in range(5))

    def publish(self, _topic, payload, qos=0):
        height, page = codec.decode_message(payload)[5]
        self.request_count += 1
        assert self.request_count < 100, "the transfer does not end"
        if self.sent and self.random.random() < 0.4:
            self.send_reply(schema.STATE_PAGE, self.sent[-1])
        self.height += self.request_count == 3 and self.random.random() < 0.5  # its snapshot is replaced
        page = page if height == self.height else 0
        self.sent.append((self.height, page, len(self.pages()), self.pages()[page]))
        self.send_reply(schema.STATE_PAGE, self.sent[-1])


@pytest.mark.parametrize("seed", range(20))
def test_repeated_replies_do_not_restart_a_fetch(seed):
    board = RepeatingBoard(seed)
    with StateClient(board.connect, "bed", CLUSTER_ID, WallClock(), {"b1": BOARD_ID}) as client:
        state = client.fetch("b1", 60.0)
    assert (state.height, state.pages) == (board.height, board.pages())
