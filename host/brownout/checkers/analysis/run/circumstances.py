"""Tells the protocols' models what happened to the boards: faults, lost journals, restarts and a slow host.

Where the record leaves a doubt, it answers in the boards' favour. Gives no verdicts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from itertools import permutations

from ....config.faults.kinds import BYZANTINE_KINDS, CONDITION, SUPPLY, kinds_where
from ....consistency.protocols.model import NEVER_NS, Circumstances
from ..stats.interval_index import Span
from ..timeline.boots import Boot
from ..timeline.excuses import BOOTED, DEGRADED, NOISE, POOR_NETWORK, REPORT_DELAY_NS, STARVED, SUSPECTED
from ..timeline.stretches import DISTURBANCES
from .run import JOURNAL_FAULT_KINDS, Run

# The faults under which a board's flash or heap may fail.
CRAMPING_KINDS = kinds_where(lambda kind: kind.handler in (CONDITION, SUPPLY) and not kind.clock_effect)
ANY_CAUSE = frozenset((*DISTURBANCES, NOISE, POOR_NETWORK, STARVED, SUSPECTED, BOOTED, DEGRADED))


class RunCircumstances(Circumstances):
    """from_ns: the models know of the journals that were lost before then."""

    def __init__(self, run: Run, from_ns: int = -NEVER_NS) -> None:
        self.run = run
        self._settle_ns = max(run.progress_ns, run.converge_ns)
        self._losses = sorted(
            (*self._journal_loss_span(boots, boot), board)
            for board, boots in run.boots.items()
            for boot in boots
            if boot.lost_journal and boot.events[0].received_ns >= from_ns
        )
        self._untold_losses: dict[str, list[tuple[int, int, str]]] = defaultdict(lambda: list(self._losses))

    def _journal_loss_span(self, boots: Sequence[Boot], boot: Boot) -> Span:
        """From the fault that may have caused it, or else the last event of the boot before, to this boot's first."""
        until_ns = min(event.received_ns for event in boot.events)
        faults = self.run.stretches.excuses(boot.board, until_ns=until_ns, causes=JOURNAL_FAULT_KINDS)
        faults_ns = [fault.in_place[0] for fault in faults if fault.records]
        last_sign_ns = boots[boot.order - 1].events[-1].received_ns if boot.order else 0
        return max(faults_ns, default=min(last_sign_ns, boot.began_ns) - REPORT_DELAY_NS), until_ns

    def take_journal_losses(self, model: str, at_ns: int) -> Sequence[str]:
        losses = self._untold_losses[model]
        if not losses or losses[0][0] > at_ns:
            return ()
        boards = [board for from_ns, _until_ns, board in losses if from_ns <= at_ns]
        losses[:] = [loss for loss in losses if loss[1] >= at_ns]
        return boards

    def was_disturbed(self, from_ns: int, until_ns: int) -> bool:
        return self.run.stretches.is_excused(None, from_ns - self._settle_ns, until_ns, ANY_CAUSE)

    def were_touched(self, boards: Collection[str], from_ns: int, until_ns: int) -> bool:
        run, links = self.run, set(permutations(boards, 2))
        if not self.was_disturbed(from_ns, until_ns):
            return False
        if run.stretches.is_excused(None, from_ns, until_ns, (POOR_NETWORK,)) or not run.stretches.is_excused(None):
            return True  # the disturbance belongs to no particular board
        return not run.stretches.were_untouched(boards, links, max(run.zero_ns, from_ns - self._settle_ns), until_ns)

    def was_quiet_since(self, from_ns: int, until_ns: int) -> bool:
        is_known = from_ns >= self.run.past.horizon_ns
        return is_known and not self.run.stretches.is_excused(None, from_ns, until_ns, ANY_CAUSE)

    def was_short_of_room(self, board: str, from_ns: int, until_ns: int) -> bool:
        """A board whose flash fails while it starts reports nothing, so such a fault counts by itself too."""
        is_excused = self.run.stretches.is_excused
        has_degraded = is_excused(board, from_ns, until_ns, (DEGRADED,))
        return has_degraded or is_excused(board, from_ns - self._settle_ns, until_ns, CRAMPING_KINDS)

    def may_have_restarted(self, board: str, from_ns: int, until_ns: int) -> bool:
        is_excused = self.run.stretches.is_excused
        return is_excused(board, from_ns, until_ns, (BOOTED,)) or is_excused(board, from_ns - REPORT_DELAY_NS, until_ns)

    def was_malicious(self, board: str, until_ns: int) -> bool:
        return self.run.stretches.is_excused(board, until_ns=until_ns, causes=BYZANTINE_KINDS)
