"""What the flasher does with a board's journal, and what it needs to know for that.

A genesis record says that its board has promised nothing, so the board votes at once. That is true only once for each
board of a cluster. A board alone cannot tell: a replaced one looks just like a new one. Must not keep the record of who
has had it; labs/founding.py does.
"""

from __future__ import annotations

from enum import Enum
from typing import Protocol


class Membership(Enum):
    """What a board's files say about its place in the cluster that it is flashed for."""

    MEMBER = "member"  # it is configured as this board of this cluster
    UNFINISHED = "unfinished"  # it got its genesis record, but never the configuration with which it could have run
    STRANGER = "stranger"  # it has no configuration, that of another cluster, or that of another board


class JournalAction(Enum):
    KEEP = "keep"
    GENESIS = "genesis"  # a new journal, with which the board votes at once
    ERASE = "erase"  # the board follows the log, and votes once the others have readmitted it


class GenesisRecord(Protocol):
    """Knows which boards of a cluster have had their genesis record. Called from one thread for each board."""

    def choose_journal_action(self, board: str, membership: Membership) -> JournalAction:
        """Called before anything on the board is changed."""

    def note_configuring(self, board: str, action: JournalAction) -> None:
        """Called when the journal is ready, just before the board gets its config.json and could run."""

    def note_flashed(self, board: str) -> None: ...


class NoRecord:
    """For boards that no rig has had before: each that is not a member yet gets its genesis record."""

    def choose_journal_action(self, board: str, membership: Membership) -> JournalAction:
        return JournalAction.KEEP if membership is Membership.MEMBER else JournalAction.GENESIS

    def note_configuring(self, board: str, action: JournalAction) -> None:
        pass

    def note_flashed(self, board: str) -> None:
        pass
