"""Stores commit.py's decisions in the voted log. The log's first decision for a transaction is its outcome.

Each coordinator has `slots` registers in the vote's store, txn/<coordinator>/<slot>. A decision is a compare-and-set
from the register's previous value to "<number> commit <shards>" or "<number> abort". Numbers increase within a slot,
and a coordinator reuses a slot only after all shards have applied its last commit. So a late compare-and-set changes
nothing, and a shard that finds a number higher than its own knows that its transaction was not committed.

A board creates its registers when it starts, and begins no transaction in a slot without one. So clients that fill the
store cannot keep an outcome from being recorded.

A board has one session in the log, FIRST_OWN + board, with one request at a time, so a request from an earlier boot can
never be decided after a newer one. Its first request is a read, after which its registers are up to date.

This module must not decide anything itself, or report an outcome that is not in this board's copy of the log.
"""

from . import schema
from .commit_shard import Numbers
from .errors import ConfigError

_UNUSED = "0 abort"  # the first value of a register; no transaction has that number


class Decisions:
    """changed(): called when the log grows. ready: the registers reflect all requests from earlier boots."""

    def __init__(self, node, slots, changed, numbers=None):
        self.node = node
        self.vote = node.protocol("vote")
        if self.vote is None:
            raise ConfigError("options.commit.non_blocking: 1; vote has to stand before commit in the protocols")
        board_count = len(node.config.roster)
        max_keys = node.config.store_keys
        if board_count * slots > max_keys or board_count >= node.config.sessions:
            raise ConfigError("options.commit.slots: %d; the log has room for %d" % (slots, max_keys // board_count))
        self.ready = False
        self._on_change = changed
        self._client = schema.FIRST_OWN + node.board
        self._numbers = numbers or Numbers(node, {})
        self._pending_command = None  # the command that is waiting for the log's decision
        self._jobs = [None]  # (coordinator, slot, number, value), in order; None: read
        self._jobs += [(node.board, slot, 0, _UNUSED) for slot in range(slots)]
        self.vote.watch = self._on_log_grown

    def _read_slot_register(self, coordinator, slot):
        row = self.vote.register.values.get("txn/%d/%d" % (coordinator, slot))
        return None if row is None else row[1]

    def look(self, coordinator, slot):
        """Returns the slot's last decision as (number, shards). shards is None for an abort; (0, None) if empty."""
        value = self._read_slot_register(coordinator, slot)
        if value is None:
            return 0, None
        tokens = value.split()
        return int(tokens[0]), None if tokens[1] == "abort" else [int(token) for token in tokens[2:]]

    def has_register(self, slot):
        """Whether one of this board's slots can record an outcome. If not, tries again to create its register."""
        if self._read_slot_register(self.node.board, slot) is not None:
            return True
        if (self.node.board, slot, 0, _UNUSED) not in self._jobs:
            self._jobs.append((self.node.board, slot, 0, _UNUSED))
        return False

    def propose(self, coordinator, slot, number, shards):
        """Proposes an outcome to the log: commit on these shards, or abort if `shards` is None."""
        tokens = [str(number), "abort" if shards is None else "commit"]
        job = (coordinator, slot, number, " ".join(tokens + [str(shard) for shard in shards or ()]))
        if job not in self._jobs:
            self._jobs.append(job)
        self.on_tick()

    def on_tick(self):
        if (
            self._pending_command is None
            and self._prepare_next_command()
            and self.vote.propose(self._pending_command) is False
        ):
            self._pending_command = None  # the pool is full: retry later

    def _prepare_next_command(self):
        """Builds the command for the next unfinished job. Returns whether there is one."""
        while self._jobs:
            job = self._jobs[0]
            if job is None:
                command = (schema.GET, "txn/%d/0" % self.node.board, None, None)
            else:
                coordinator, slot, number, value = job
                if self._read_slot_register(coordinator, slot) and self.look(coordinator, slot)[0] >= number:
                    self._jobs.pop(0)
                    continue
                command = (
                    schema.CAS,
                    "txn/%d/%d" % (coordinator, slot),
                    value,
                    self._read_slot_register(coordinator, slot),
                )
            self._pending_command = (self._client, self._numbers.take()) + command
            return True
        return False

    def _on_log_grown(self):
        # This runs while vote is applying a decision, so the next command is only added to its pool.
        pending = self._pending_command
        if pending is not None and self.vote.register.outcome(pending[0], pending[1]) is not None:
            self._pending_command = None
            if self._jobs[0] is None:
                self._jobs.pop(0)
                self.ready = True
            elif not self._jobs[0][2]:
                self._jobs.pop(0)  # one try: the store may be full
        self._on_change()
        if (
            self._pending_command is None
            and self._prepare_next_command()
            and self.vote.pool.submit(self._pending_command) is False
        ):
            self._pending_command = None
