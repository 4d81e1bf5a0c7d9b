"""Tells when an application has recovered from a fault, without asking it. A quiet heal ends then. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Collection

from ....execution.quiet.agreement import Lag
from ....history.held_versions import OWN
from ..lab.agreement_monitor import REACTION_NS, AgreementMonitor
from ..lab.recovery_monitor import RecoveryMonitor


class ApplicationAgreement:
    """The Agreement of applications: all boards work again, have had a moment to react, and show the same `state`.

    states: None if the campaign has no `state`. Otherwise the check `agreement` judges it, so nothing is promised here.
    """

    def __init__(self, now_ns: Callable[[], int], recovery: RecoveryMonitor, states: AgreementMonitor | None) -> None:
        self._now_ns, self._recovery, self._states = now_ns, recovery, states
        self.connected_ns = 0  # when the last board was seen to work again; the time to agree begins then

    def can_watch(self) -> bool:
        return True

    def shows_updates(self) -> bool:
        return self._states is None  # a shown state may never be equal on all boards while writes go on

    def has_kinds(self) -> bool:
        return False

    def is_promised(self, state: str) -> bool:
        return False

    def begin(self, boards: Collection[str]) -> None:
        self.connected_ns = self._now_ns()

    def find_lag(self, boards: Collection[str]) -> Lag:
        if self._recovery.is_any_board_undecided(boards, 0):
            self.connected_ns = self._now_ns()
        has_reacted = self._now_ns() >= self.connected_ns + REACTION_NS
        has_agreed = has_reacted and (self._states is None or self._states.do_states_agree(boards))
        return {} if has_agreed else {OWN: list(boards)}

    def give_up(self, boards: Collection[str]) -> None:
        """The next heal waits for them again."""
