"""Finds the restarts at which the boards fell back from their common value to one that a board had booted with.

They still agree then, and some firmware is meant to begin afresh. So this gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, pairwise
from typing import NamedTuple

from ....checkers.analysis.board_lives import Uptime
from ....checkers.analysis.run import Run
from ....config.faults.kinds import kind_named
from .shown_states import INPUT, Report, ShownStates
from .uptime import POWER


class Restart(NamedTuple):
    """A restart at which the boards had a value to lose.

    agreed: a report of that value. booted: the first report of the new boot. is_lost: all then took that one.
    """

    agreed: Report
    booted: Report
    is_lost: bool


def find_restarts(run: Run, states: ShownStates) -> list[Restart]:
    """In the order of time. Boards that come back together and lose one value count once."""
    restarts = sorted(_iter_restarts(run, states), key=lambda restart: restart.booted.at_ns)
    firsts: dict[tuple[Report, bool], Restart] = {}
    for restart in restarts:
        firsts.setdefault((restart.agreed, restart.is_lost), restart)
    return list(firsts.values())


def _iter_restarts(run: Run, states: ShownStates) -> Iterator[Restart]:
    for outage in (outage for outage in run.outages if kind_named(outage.kind).group == "power"):
        # Of each board that the fault stopped, the first boot that outlasted it.
        end_ns = run.undone_ns(outage)
        uptimes = [
            later
            for board in outage.boards.intersection(states.showing_boards)
            for earlier, later in pairwise(run.timeline.uptimes[board])
            if earlier.until_ns <= end_ns < later.until_ns and outage.from_ns <= later.from_ns
        ]
        for key in states.keys if uptimes else ():
            for uptime in uptimes:
                series = states.series(uptime.boot.board, key)
                booted = next((report for report in series if report.boot == uptime.boot.number), None)
                if booted and (restart := _examine_restart(run, states, uptimes, booted, outage.from_ns)):
                    yield restart


def _examine_restart(
    run: Run, states: ShownStates, uptimes: list[Uptime], booted: Report, cut_ns: int
) -> Restart | None:
    """uptimes: of all boards that one fault has restarted. None if there was nothing to lose, or no way to tell."""
    # A board may tell the others before it prints anything, so the restart counts from the return of the power.
    booted_ns = min(up.from_ns for up in uptimes)
    returns_ns = (event.received_ns for event in run.of(POWER) if event.fields["there"])
    back_ns = min((at_ns for at_ns in returns_ns if cut_ns <= at_ns <= booted_ns), default=cut_ns)
    series = {board: states.series(board, booted.key) for board in states.showing_boards}
    before = {board: [one for one in reports if one.at_ns < back_ns] for board, reports in series.items()}

    # The value is that of the boards that kept running, or else the last that all had shown.
    survivors = run.timeline.period_at(back_ns - 1).running.intersection(series) - {up.boot.board for up in uptimes}
    holders = sorted(survivors or series)
    if not all(before[board] for board in (*holders, booted.board)):
        return None
    agreed, own_reports = before[holders[0]][-1], before[booted.board]
    if not all(states.agree(agreed, before[board][-1]) for board in holders):
        return None
    if states.agree(agreed, own_reports[0]) and states.agree(agreed, booted):
        return None  # it is the default
    inputs_ns = [event.received_ns for event in run.of(INPUT)]
    has_input_in_cut = any(cut_ns <= at_ns < back_ns for at_ns in inputs_ns)
    if not has_input_in_cut and states.agree(booted, own_reports[-1]) and not states.agree(agreed, booted):
        return None  # the state has only followed the board's absence, as a count of peers does

    # What they settle on counts, before another input or fault can explain it.
    causes_ns = [*inputs_ns, *(outage.from_ns for outage in run.outages)]
    until_ns = min([booted.at_ns + run.converge_ns + states.error_ns, *(at for at in causes_ns if at > back_ns)])
    if until_ns <= booted.at_ns:
        return None
    have_fallen_back = []
    for board in (*holders, booted.board):
        after = [one for one in series[board] if back_ns <= one.at_ns < until_ns]
        changes = [is_same for is_same, _ in groupby(states.agree(one, booted) for one in after)]
        has_other_value = any(not (states.agree(one, booted) or states.agree(one, agreed)) for one in after)
        have_fallen_back.append(changes in ([True], [False, True]) and not has_other_value)
    return Restart(agreed, booted, all(have_fallen_back) and not states.agree(agreed, booted))
