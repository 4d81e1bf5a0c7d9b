"""The pages of a board's state, between the firmware's reporter and the host, over a cable that loses some."""

from random import Random
from types import SimpleNamespace

import pytest
from brownout import BoardEvent, UsageError
from brownout.driving.state_fetch import RESEND_NS, StateFetcher
from brownout.protocols.hooks import OBSERVE_KEY, STATE_PAGE_EVENT
from brownout_node.core import schema
from brownout_node.observations import Reporter
from drawn_states import draw_state


class Board:
    """As much of a node as a reporter needs. random: decides what the cable loses, and when the board restarts."""

    config = SimpleNamespace(options={OBSERVE_KEY: {}})
    _records = _messages = _events = ()

    def __init__(self, observe, random):
        self.observe, self.random, self.now_ns = observe, random, 0
        self.fetcher = StateFetcher(self.receive, lambda: self.now_ns)
        self.boot()

    def boot(self):
        Reporter(self).protocols.append(self)

    def handle(self, _kind, handler):
        self.handler = handler

    def receive(self, _board, copy, page):
        if self.random.random() < 0.02:
            self.boot()
        for _ in range(self.random.choice((0, 1, 1, 2))):
            self.handler(schema.FIRST_CLIENT, 0, (copy, page))

    def emit(self, _kind, values):
        fields = dict(zip(("copy", "page", "pages", "data"), (*values[:3], values[3].hex()), strict=True))
        if self.random.random() < 0.8:
            self.fetcher.on_events([BoardEvent("b1", 1, 1, 0, 0, STATE_PAGE_EVENT, fields, 0, "serial")])

    def fetch(self):
        self.fetcher.begin("b1")
        for _ in range(10_000):
            if (state := self.fetcher.poll()) is not None:
                return state
            self.now_ns += RESEND_NS
        raise TimeoutError


@pytest.mark.repeats(keep=10)
@pytest.mark.parametrize("seed", range(1, 101))
def test_state_arrives_whole_and_from_one_instant(seed):
    states = []

    def observe_changing_state():
        states.append(draw_state(seed + 3 * len(states)))
        return states[-1]

    board = Board(observe_changing_state, Random(seed))
    for _ in range(2):
        assert board.fetch() == states[-1]


@pytest.mark.parametrize(
    ("state", "complaint"),
    [({"a": [object()]}, "returned a value of type object"), ([], "did not return a dictionary")],
)
def test_wrong_observation_is_named(state, complaint):
    with pytest.raises(UsageError, match=f"on b1, observe {complaint}"):
        Board(lambda: state, Random(1)).fetch()
