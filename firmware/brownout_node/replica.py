# mypy: disable-error-code="attr-defined"
"""The work of a board between two waits. The shell and the simulator both run it, each with its own clock and links.

All messages that have arrived are received together, followed by one step; by several if their effects are large. A
write that failed because of a weak supply is retried. If the flash or the heap has failed, degraded.py replaces the
node. Any other error in a protocol is raised and ends the boot: a replica that continues in an unknown state is worse
than one that is down. Must not wait, read a clock or touch a socket, and must not interpret any message except the
controller's TRAP.
"""

from .core import const, schema
from .core.boot_code import boot_only
from .core.errors import JournalError
from .core.step import step

TELEMETRY_DELAY_MS = 3  # so that the events of one decision are sent together
UNSTEADY_MS = 50  # pause before rereading a flash whose reads were inconsistent
MAINTAIN_TICKS = 8  # the journal is maintained at least this often, even if no tick is quiet
_RETRY_DELAYS_MS = (50, 200, 800, 2000)  # pauses between attempts to write; each attempt uses up a page
_MAX_RETRIES = const(4)


class Replica:
    """A subclass has `journal` and `telemetry`, calls begin() in each boot, and puts (source, message) into `inbox`.

    It provides now(), and append(records) and _send(to, data) as step.py expects them. It also provides:
        _pause(job)       runs a generator that yields milliseconds to wait; `node` is None meanwhile
        _stand_in(error)  returns the Degraded that replaces the node
        _restart()        restarts the board
        trapped(action)   halts the board, or cuts its power
    """

    between_messages = None  # if set, it is called after each received message, and may add to `inbox`
    max_step_bytes = 2048  # a step takes no further message once its effects are this large

    @boot_only
    def begin(self, node, waited_ms):
        """waited_ms: how long the boot had to wait until the flash could be read."""
        self.node = node
        self.hooks = getattr(node, "hooks", None)  # only if a protocol has timers or the like; see hooks.py
        self.inbox = []
        self.is_degraded = False
        self.received = self._received_before = 0
        self._unmaintained_ticks = 0  # ticks since the journal was maintained
        self._after = None  # the callback of the trap, if one is set
        self._ready = None  # the effects of the step under way
        self._write_retries = 0  # retries of the current write
        self._waited_ms = waited_ms
        if waited_ms:
            self._report_flash_wait()
        self._listen()
        if node.config.mesh == "serial":  # a cable needs no connecting
            self.note_link_up()

    def note_link_up(self):
        """Lets the protocols know in the next step that the link to the other boards has come up."""
        if getattr(self.node, "listeners", None):  # a degraded board has none
            self.inbox.append((self.node.board, b""))

    def _listen(self):
        self.node.handle(schema.TRAP, self._on_trap)

    def _on_trap(self, source, kind, fields):
        if source >= schema.FIRST_CLIENT:
            self._after = None
            if fields[1]:
                from .traps import Trap

                self._after = Trap(fields, self, self.now).after

    # native
    def work(self, tick=False):
        """Receives all queued messages, then takes a step. Returns whether it had effects, or None if it failed."""
        node = self.node
        inbox = self.inbox
        had_effects = False
        try:
            now_ms = self.now()
            if inbox:
                self.inbox = []
                is_first = True
                for source, data in inbox:
                    if not is_first and node.count_pending_bytes() >= self.max_step_bytes:
                        had_effects = step(self, self, self._send, self.telemetry.add, self._after)
                        self._ready = None
                    is_first = False
                    self.received += 1
                    node.receive(source, data, now_ms)
                    if self.between_messages is not None:
                        self.between_messages()
            if self.hooks is not None:
                self.hooks.wake(now_ms)
            if tick:
                node.tick(now_ms)
            had_effects = step(self, self, self._send, self.telemetry.add, self._after) or had_effects
            self._ready = None
            if self._write_retries:
                self._report_flash_wait()
        except JournalError as error:
            self._pause(self._recover_journal(error, self._ready is not None))
            return None
        except MemoryError as error:
            self.degrade(error)
            return None
        if self.is_degraded and node.over:
            self._restart()
            return None
        return had_effects

    # native
    def take_ready(self):
        """The node's effects, for `step`. They are kept until it is done, so that it can be repeated."""
        if self._ready is None:
            self._ready = self.node.take_ready()
        return self._ready

    def upkeep(self):
        """After a tick: maintains the journal when it is quiet, and reports events that were lost."""
        self._unmaintained_ticks += 1
        if self.received == self._received_before or self._unmaintained_ticks >= MAINTAIN_TICKS:
            self._unmaintained_ticks = 0
            self._maintain_journal()
        self._received_before = self.received
        telemetry = self.telemetry
        if (telemetry.lost or telemetry.left_out) and self.node is not None:
            telemetry.tell(self.node.emit)
            self.work()

    def _maintain_journal(self):
        if self.node is None or self.is_degraded:
            return
        try:
            self.journal.maintain()
            if self._write_retries:
                self._report_flash_wait()
        except JournalError as error:
            self._pause(self._recover_journal(error, True))

    def _recover_journal(self, error, can_retry):
        # Nothing of the step has been sent, and a partial write has no effect. So the step can be repeated, as if the
        # flash had only been slow. First wait until reads are consistent: before that, neither journal nor code loads.
        wait_ms = 0
        if can_retry and self._write_retries < _MAX_RETRIES and "weak" in str(error):
            wait_ms = _RETRY_DELAYS_MS[self._write_retries]
        self._write_retries = self._write_retries + 1 if wait_ms else 0
        node = self.node
        while True:
            if wait_ms:
                self._waited_ms += wait_ms
                self.node = None
                yield wait_ms
                self.node = node
            try:
                if self.journal.is_steady():
                    self.journal.open()
                    break
            except JournalError:
                pass
            wait_ms = UNSTEADY_MS
        node = None  # degrade() frees its memory
        if not self._write_retries or self.journal.condition != schema.JOURNAL_VALID:
            self.degrade(error)
        elif self._ready is None:
            self._maintain_journal()
        else:
            self.work()

    def _report_flash_wait(self):
        self.node.emit(schema.WAITED, (self._waited_ms,))
        self._write_retries = self._waited_ms = 0

    def degrade(self, error):
        """Replaces the node. The events of its last step are never sent, and later events reuse their numbers."""
        if self.is_degraded:
            raise error
        self.is_degraded = True
        self._ready = self.hooks = None
        self.node = self._stand_in(error)
        self._listen()
        self.work()
