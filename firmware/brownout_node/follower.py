"""Lets the host lead a board through a campaign's steps. Boards load this only if the campaign has steps.

While a board is led, its protocols' clock stands still between the host's orders, they get no input but what an order
holds, and their messages go to the host, which decides who gets them. The node and the journal work as always. After
RELEASE the board runs freely, and its protocols' clock goes on from where it stood. Events always carry the board's
true uptime, so that the host can date them.

An order comes as a client's request does, and is answered as one. Either may be lost, so the host repeats an order
until it has the answer, and the board carries out each number only once. Must not interpret messages.
"""

import struct

from .core import codec, schema

LEADER = 999998  # the client to which answers go
MARK = 0  # the first byte of an order and of an answer; no message begins with it
ORDER = ">BIBIi"  # MARK, number, action, the protocols' time, argument; then a message
ANSWER = ">BIiIHi"  # MARK, number, next timer or -1, last event, messages that wait, address; then the first of those
FETCH = 0  # does nothing, so that the answer can bring the next message
DELIVER = 1  # argument: the message's source
WAKE = 2  # timers that are due expire
TICK = 3
RELEASE = 4  # argument: after how many milliseconds
RESEND = 5  # argument: an address, to which the board sends the message once it runs freely
JOURNAL_RELEASED = 14  # a journal key; a boot that finds it is not led
MAX_EARLY_MESSAGES = 32  # from boards that were released a moment sooner
# In a flight recording (core/recorder.py), an order is an entry of the kind OTHER with this byte, and then ORDER_DATA.
ORDER_ENTRY = 7
ORDER_DATA = ">BI"  # the action, and the uptime at which it takes effect
_OTHER_ENTRY = 2
_LONG_AGO_MS = -1000000


class Follower:
    """Puts itself between a replica and its node, for one boot. `outbox` has the (address, message) for the host."""

    def __init__(self, replica):
        node = replica.node
        self.outbox = []
        self.is_led = True
        self.led_ms = 0  # the protocols' time while they are led
        self.released_ms = None  # the uptime at which the board runs freely
        self.node_hooks = replica.hooks
        self._replica = replica
        self._early_messages = []
        self._resent_messages = []
        self._order_number = 0
        self._answer = b""
        self._is_booting = True
        self._free_work, replica.work = replica.work, self.work
        self._free_upkeep, replica.upkeep = replica.upkeep, self.upkeep
        self._free_send, replica._send = replica._send, self.send
        self._free_take_ready, node.take_ready = node.take_ready, self.take_ready
        receive, tick = node.receive, node.tick
        node.receive = lambda source, data, uptime_ms: receive(source, data, self.protocol_ms(uptime_ms))
        node.tick = lambda uptime_ms: tick(self.protocol_ms(uptime_ms))
        if replica.hooks is not None:
            replica.hooks = HeldTimers(self)

    def protocol_ms(self, uptime_ms):
        """The time that the protocols see."""
        return self.led_ms if self.is_led else self.led_ms + uptime_ms - self.released_ms

    # In place of the replica's and the node's methods.

    def work(self, tick=False):
        replica = self._replica
        if self.is_led and self.released_ms is not None and replica.now() >= self.released_ms:
            self.is_led = False
            replica.inbox = self._early_messages + replica.inbox
        if replica.inbox and (self.is_led or type(replica.inbox) is list):
            self._sort_inbox()
        if not self.is_led:
            return self._free_work(tick=tick)
        # The host's acknowledgements come at any time, and must not decide when the journal is maintained.
        received = replica.received
        self._free_work()
        replica.received = received
        return True

    def _sort_inbox(self):
        # Carries out the orders, and leaves only what the node may have now.
        inbox = self._replica.inbox
        self._replica.inbox = []
        kept = []
        for source, data in inbox:
            if source == schema.HOST and data and data[0] == MARK:
                self._answer_order(data)
            elif not self.is_led or (source == schema.HOST and self.released_ms is None):
                kept.append((source, data))
            elif data and len(self._early_messages) < MAX_EARLY_MESSAGES:  # only an order says that the link is up
                self._early_messages.append((source, data))
        self._replica.inbox = kept + self._replica.inbox

    def upkeep(self):
        if not self.is_led:
            self._free_upkeep()

    def send(self, to, data):
        # A higher address belongs to no board or client: the simulator stores a program's values through it.
        if self.is_led and to <= schema.LAST_OWN:
            self.outbox.append((to, data))
        else:
            self._free_send(to, data)

    def take_ready(self):
        ready = self._free_take_ready()
        if ready is not None and ready[2] and not self._is_booting:
            uptime = codec.pack("u", (self._replica.now(),))[1:]
            ready[2][:] = [_replace_time(event, uptime) for event in ready[2]]
        self._is_booting = False
        if self._resent_messages and not self.is_led:  # the node has counted and recorded these already
            ready = ready or ([], [], [])
            ready = (ready[0], self._resent_messages + ready[1], ready[2])
            self._resent_messages = []
        return ready

    # Orders.

    def _answer_order(self, order):
        _mark, number, action, now_ms, argument = struct.unpack_from(ORDER, order)
        if number > self._order_number:
            self._order_number = number
            self.obey(action, now_ms, argument, order[struct.calcsize(ORDER) :])
            count = len(self.outbox)
            to, data = self.outbox.pop(0) if count else (0, b"")
            last_event = self._replica.telemetry.sequence
            self._answer = struct.pack(ANSWER, MARK, number, self.next_timer_ms(), last_event, count, to) + data
        self._free_send(LEADER, self._answer)

    def obey(self, action, now_ms, argument, data):
        """Carries out one order. The simulator calls this directly."""
        if action == RESEND:
            self._resent_messages.append((argument, data))
        if action in (FETCH, RESEND):
            return
        replica = self._replica
        self.led_ms = now_ms
        uptime_ms = replica.now()
        if action == DELIVER:
            replica.inbox.append((argument, data))
        elif action == RELEASE:
            uptime_ms = self.released_ms = uptime_ms + argument
        begin_order(replica.node, now_ms, action, uptime_ms)
        self._free_work(tick=action == TICK)
        if action == TICK and replica.node is not None:
            self._free_upkeep()

    def next_timer_ms(self):
        """The protocols' time at which their next timer expires; -1 if none is set."""
        due_ms = self.node_hooks and self.node_hooks.due_ms
        return -1 if due_ms is None else due_ms


class HeldTimers:
    """The node's Hooks as the event loop sees them: with times of the board's own clock."""

    def __init__(self, follower):
        self._follower = follower
        self.waiting = follower.node_hooks.waiting
        self.timers = follower.node_hooks.timers
        self.expired_name = None

    @property
    def due_ms(self):
        follower = self._follower
        if follower.is_led:
            return follower.released_ms
        due_ms = follower.node_hooks.due_ms
        return None if due_ms is None else due_ms - follower.protocol_ms(0)

    def wake(self, uptime_ms):
        hooks = self._follower.node_hooks
        hooks.expired_name = None
        hooks.wake(self._follower.protocol_ms(uptime_ms))
        self.expired_name = hooks.expired_name


def begin_order(node, now_ms, action, uptime_ms):
    """All that an order does to the node, apart from the input that it brings. A replay calls this too."""
    hooks = getattr(node, "hooks", None)
    if hooks is not None and hooks._reporter is not None:
        hooks._reporter._spent_until_ms = 0  # the host waits for each report, so none is left out
    if action == RELEASE:
        node.persist(JOURNAL_RELEASED, b"\x01")
    if hasattr(node, "on_state"):  # it records its inputs
        node._start_entry(_OTHER_ENTRY, now_ms, ORDER_ENTRY)
        node._stream += struct.pack(ORDER_DATA, action, uptime_ms)
        # Entries wait for time to pass before they are sent. Here the power may be cut before any does.
        if action != TICK:
            node._batch_start_ms = _LONG_AGO_MS


def _replace_time(event, encoded_time):
    # The time is the third element of an event's CBOR array, which begins with unsigned integers.
    start = end = 1
    for _ in range(3):
        size = event[end] & 31
        start = end
        end += 1 if size < 24 else 1 + (1 << (size - 24))
    return event[:start] + encoded_time + event[end:]


def follow(replica):
    """Called at each boot. Returns the Follower, or None once the steps are over."""
    return Follower(replica) if replica.journal.get(JOURNAL_RELEASED) is None else None
