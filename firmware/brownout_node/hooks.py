"""Gives a user's protocol a common start and timers. Boards load this only if one of their protocols uses them.

The host appends a call of `with_hooks` to such a protocol's file. The node then also has `set_timer`, `cancel_timer`
and `has_started`. The `options` of config.json say what else is wanted:

    brownout_start    {protocol: 1} if its `on_start` is to be called, or 0 if it only reads `node.has_started`
    brownout_observe  {protocol: 2} if the board is to report what its `observe` returns; see observations.py

The start is a message from the host, and the expiry of timers is an entry of the flight recording, so a replay repeats
both. Like the core, this must not wait, or touch a clock, a socket or flash.
"""

from .core import codec, const, schema

FETCH_STATE = 86
START = 87
STATE_PAGE = 92
STARTED = 93
OBSERVED = 94
MESSAGES = ((FETCH_STATE, "brownout_fetch_state", "copy:u page:u"), (START, "brownout_start", "request:u"))
# STARTED: this boot knows that the campaign has begun. STATE_PAGE, OBSERVED: see observations.py.
EVENTS = (
    (STATE_PAGE, "brownout_state_page", "copy:u page:u pages:u data:b"),
    (STARTED, "brownout_started", "at_boot:o"),
    (OBSERVED, "brownout_observed", "changes:u text:b"),
)
JOURNAL_STARTED = 15  # a journal key; present once the campaign has begun

MAX_TIMERS = const(256)  # one more is an error
_MAX_HELD_INPUTS = const(64)  # of those that come before the start; later ones are lost
# In a flight recording (core/recorder.py), the expiry of timers is an entry of the kind OTHER with this byte.
_OTHER_ENTRY = const(2)
TIMER_ENTRY = const(6)


class Hooks:
    """What the protocols of one boot share. `due_ms` is when the next timer expires, or None."""

    def __init__(self, node, stored):
        self.due_ms = None
        self.timers = []  # (when it expires, name, function), in the order in which they will expire
        self.expired_name = None  # of the last timer that expired
        self.watchers = []  # functions that are called after each input
        self.is_in_protocol = False
        self.waiting = []  # the protocols whose `on_start` is still to come
        self._node = node
        self._held_inputs = []
        self._reporter = None
        self._starts = node.config.options.get("brownout_start", {})
        node.hooks = self
        node.set_timer = self.set_timer
        node.cancel_timer = self.cancel_timer
        # Only a fault can take the flasher's record from the journal, and faults come after the start.
        node.has_started = stored.get(JOURNAL_STARTED) is not None or stored.get(schema.JOURNAL_GENESIS) is None
        codec.learn(__import__("brownout_node.hooks", None, None, ("MESSAGES",)))
        if self._starts:
            node.handle(START, self._on_start_message)
            if node.has_started:
                node.emit(STARTED, (True,))

    def add(self, protocol, name):
        """Called when a protocol has been created."""
        node = self._node
        if self._starts.get(name) and not node.has_started:
            self.waiting.append(protocol)
        observed_names = node.config.options.get("brownout_observe", ())
        if name in observed_names:
            from .observations import Reporter

            self._reporter = self._reporter or Reporter(node)
            self._reporter.protocols.append(protocol)
            if len(self._reporter.protocols) == len(observed_names):
                self.watchers.append(self._reporter.report)
                self._reporter.report()

    def deliver(self, protocol, method, arguments):
        """Passes a message, a request or a tick (which has no arguments) to a protocol."""
        if self.is_in_protocol:  # the protocol calls a method of its own
            return method(protocol, *arguments)
        self.is_in_protocol = True
        if not arguments:
            self._expire_timers()  # an event loop has done that already, but the clusters of tests have only ticks
        if protocol not in self.waiting:
            method(protocol, *arguments)
        elif arguments and len(self._held_inputs) < _MAX_HELD_INPUTS:
            # On real boards, the first message of a neighbour can overtake the host's.
            self._held_inputs.append((protocol, method, arguments))
        return self._end_input()

    def _end_input(self):
        self.is_in_protocol = False
        for watcher in self.watchers:
            watcher()

    # The start.

    def _on_start_message(self, source, kind, fields):
        if source >= schema.FIRST_CLIENT:
            self.start()

    def start(self):
        """Begins the campaign on this board. The host may say so several times."""
        node = self._node
        if node.has_started:
            return
        node.has_started = self.is_in_protocol = True
        node.persist(JOURNAL_STARTED, b"\x01")
        node.emit(STARTED, (False,))
        while self.waiting:
            self.waiting.pop(0).on_start()
        while self._held_inputs:
            protocol, method, arguments = self._held_inputs.pop(0)
            method(protocol, *arguments)
        self._end_input()

    # Timers.

    def set_timer(self, name, after_ms, function):
        """Calls `function()` once, after that many milliseconds and at least one. Replaces the timer of that name."""
        if not callable(function):
            raise TypeError("set_timer takes a name, milliseconds and a function")
        due_ms = self._node.now_ms + max(1, int(after_ms + 0.5) if type(after_ms) is float else after_ms)
        self.cancel_timer(name)
        timers = self.timers
        index = len(timers)
        if index == MAX_TIMERS:
            raise ValueError("more than %d timers" % MAX_TIMERS)
        while index and timers[index - 1][0] > due_ms:
            index -= 1
        timers.insert(index, (due_ms, name, function))
        self.due_ms = timers[0][0]

    def cancel_timer(self, name):
        """Does nothing if there is no timer of that name."""
        timers = self.timers
        for index in range(len(timers)):
            if timers[index][1] == name:
                del timers[index]
                self.due_ms = timers[0][0] if timers else None
                return

    def wake(self, now_ms):
        """The input for timers: calls the functions of those that have expired, if there are any."""
        if self.due_ms is None or self.due_ms > now_ms:
            return
        node = self._node
        node.now_ms = now_ms
        # A node that records its inputs has to know that the events which follow come from one.
        is_recorded = node._is_handling_input = hasattr(node, "on_state")
        self.is_in_protocol = True
        self._expire_timers()
        self._end_input()
        if is_recorded:
            node._is_handling_input = False
            node._start_entry(_OTHER_ENTRY, now_ms, TIMER_ENTRY)

    def _expire_timers(self):
        while self.due_ms is not None and self.due_ms <= self._node.now_ms:
            _due_ms, self.expired_name, function = self.timers[0]
            self.cancel_timer(self.expired_name)
            function()


def _ignore_tick(protocol):
    pass


def _call_directly(protocol, method, arguments):
    return method(protocol, *arguments)


def with_hooks(protocol_class, name, only_observes):
    """Returns a class like that of the protocol, whose inputs pass through the node's Hooks."""
    tick_method = getattr(protocol_class, "on_tick", _ignore_tick)

    class Hooked(protocol_class):  # type: ignore[valid-type]
        def __init__(self, node, stored):
            if only_observes and "brownout_observe" not in node.config.options:
                self._deliver_input = _call_directly
                protocol_class.__init__(self, node, stored)
                return
            hooks = getattr(node, "hooks", None) or Hooks(node, stored)
            # The checksums of a recording cover all fields of a protocol except functions, so only a function is kept.
            self._deliver_input = hooks.deliver
            hooks.is_in_protocol = True
            protocol_class.__init__(self, node, stored)
            hooks.is_in_protocol = False
            hooks.add(self, name)

        def on_message(self, *arguments):
            return self._deliver_input(self, protocol_class.on_message, arguments)

        def on_command(self, *arguments):
            return self._deliver_input(self, protocol_class.on_command, arguments)

        def on_tick(self, *arguments):
            return self._deliver_input(self, tick_method, arguments)

    def on_reachable(self, *arguments):
        return self._deliver_input(self, protocol_class.on_reachable, arguments)

    if hasattr(protocol_class, "on_reachable"):
        Hooked.on_reachable = on_reachable
    return Hooked


# Meanings, for firmware/schema.md:
# message brownout_fetch_state: The host asks for a page of all that `observe` returns. A new number in `copy` makes the
#   board copy its state anew.
# event brownout_state_page: Answers `brownout_fetch_state`. If `pages` is 0, `data` says why the board cannot.
# message brownout_start: The host says that the campaign has begun, if a user's protocol wants to know.
# event brownout_started: The board knows that the campaign has begun. `at_boot`: it learned that in an earlier boot.
# event brownout_observed: What `observe` returns, as the text of a Python dictionary, and the number of its `changes`
#   since the last report.
