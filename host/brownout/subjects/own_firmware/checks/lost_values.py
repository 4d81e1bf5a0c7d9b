"""Finds the restarts at which the boards fell back from their common value to one that a board had booted with.

They still agree then, and some firmware is meant to begin afresh. So this gives no verdicts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import groupby, pairwise
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.board_lives import Uptime
from ....config.faults.kinds import kind_named
from .remembers import MAX_SETTINGS
from .shown_states import CLIENTS_ENTRY, INPUT, MAX_INPUT_DELAY_NS, SINGLE_KEY, Report, ShownStates
from .uptime import POWER

MAX_BOOT_VARIATION = 2  # one boot may take this many times as long as another to show a value


class Restart(NamedTuple):
    """A restart at which the boards had a value to lose.

    agreed: a report of that value. booted: the first report of the new boot. is_lost: all then took that one.
    is_blackout: no board kept running, so none could pass the value on.
    """

    agreed: Report
    booted: Report
    is_lost: bool
    is_blackout: bool


def find_restarts(run: Run, states: ShownStates) -> list[Restart]:
    """In the order of time. Boards that come back together and lose one value count once."""
    restarts = sorted(_iter_restarts(run, states), key=lambda restart: restart.booted.at_ns)
    firsts: dict[tuple[Report, bool, bool], Restart] = {}
    for restart in restarts:
        firsts.setdefault((restart.agreed, restart.is_lost, restart.is_blackout), restart)
    return list(firsts.values())


def count_restarts_by_key(run: Run, states: ShownStates, restarts: Iterable[Restart]) -> dict[str, int]:
    """For each key that ever changed. Where there are many, they are data, and count as one."""
    counts = Counter(restart.booted.key for restart in restarts)
    if len(states.keys) > MAX_SETTINGS:
        return {SINGLE_KEY: counts.total()}
    return {key: counts[key] for key in states.keys if _has_changed(run, states, key)}


def _has_changed(run: Run, states: ShownStates, key: str) -> bool:
    reports = [report for report in states.reports if report.key == key]
    return len({report.text for report in reports}) > 1 or _has_waited_for_input(run, states, reports[0])


def _has_waited_for_input(run: Run, states: ShownStates, first: Report) -> bool:
    """Whether a board's first report of a key came from an input, and not merely late."""
    inputs_ns = [event.received_ns for event in run.of(INPUT) if event.received_ns <= first.at_ns]
    if not inputs_ns or first.at_ns - max(inputs_ns) > MAX_INPUT_DELAY_NS + states.error_ns:
        return False

    # Its later boots tell how soon it shows a value that it has. Before the input it must have been silent for longer.
    booted_ns = {uptime.boot.number: uptime.from_ns for uptime in run.timeline.uptimes[first.board]}
    later_reports = (one for one in states.series(first.board, first.key) if one.boot > first.boot)
    delay_ns = min((one.at_ns - booted_ns[one.boot] for one in later_reports if one.boot in booted_ns), default=0)
    silence_ns = max(inputs_ns) - booted_ns.get(first.boot, first.at_ns)
    return silence_ns > MAX_BOOT_VARIATION * delay_ns + states.error_ns


def _iter_restarts(run: Run, states: ShownStates) -> Iterator[Restart]:
    for outage in run.outages:
        if kind_named(outage.kind).group != "power" or kind_named(outage.kind).erases_files:
            continue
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
    back_ns = _find_return_of_power(run, uptimes, cut_ns)
    series = {board: states.series(board, booted.key) for board in states.showing_boards}
    before = {board: [one for one in reports if one.at_ns < back_ns] for board, reports in series.items()}

    # The value is that of the boards that kept running, or else the last that all had shown.
    survivors = run.timeline.period_at(back_ns - 1).running.intersection(series) - {up.boot.board for up in uptimes}
    holders = sorted(survivors or series)
    agreed = _find_common_value(states, [before[board] for board in holders])
    has_input_in_cut = any(cut_ns <= event.received_ns < back_ns for event in run.of(INPUT))
    if agreed is None or not _can_be_lost(run, states, agreed, before[booted.board], booted, has_input_in_cut):
        return None

    # A client's write may have taken effect just before, without being shown. So only a board's default is a loss then.
    is_new = not (states.agree(booted, agreed) or states.agree(booted, before[booted.board][0]))
    if is_new and _has_client_written(run, cut_ns - MAX_INPUT_DELAY_NS - states.error_ns, back_ns):
        return None

    until_ns = _find_end_of_settling(run, states, booted, back_ns)
    if until_ns <= booted.at_ns:
        return None
    after = [[one for one in series[board] if back_ns <= one.at_ns < until_ns] for board in (*holders, booted.board)]
    have_fallen_back = all(_has_fallen_back(states, reports, agreed, booted) for reports in after)
    is_without_value = not states.agree(agreed, booted) and all(states.agree(one, booted) for one in after[-1][-1:])
    if is_without_value and not have_fallen_back and until_ns < booted.at_ns + run.converge_ns:
        return None  # the next input or fault came before the boards had either restored the value or lost it
    return Restart(agreed, booted, have_fallen_back and is_without_value, not survivors)


def _has_client_written(run: Run, from_ns: int, until_ns: int) -> bool:
    return any(
        one.fields.get("entry") == CLIENTS_ENTRY and from_ns <= one.received_ns < until_ns for one in run.of(INPUT)
    )


def _find_return_of_power(run: Run, uptimes: list[Uptime], cut_ns: int) -> int:
    """A restart counts from then, since a board may tell the others before it prints anything."""
    booted_ns = min(up.from_ns for up in uptimes)
    returns_ns = (event.received_ns for event in run.of(POWER) if event.fields["there"])
    return min((at_ns for at_ns in returns_ns if cut_ns <= at_ns <= booted_ns), default=cut_ns)


def _find_common_value(states: ShownStates, reports_by_board: list[list[Report]]) -> Report | None:
    """A report of the value that all these boards showed last; None if they differ, or one has shown nothing."""
    if not all(reports_by_board):
        return None
    latest = [reports[-1] for reports in reports_by_board]
    return latest[0] if all(states.agree(latest[0], report) for report in latest) else None


def _can_be_lost(
    run: Run, states: ShownStates, agreed: Report, own_reports: list[Report], booted: Report, has_input_in_cut: bool
) -> bool:
    """own_reports: those of the restarted board, before its restart."""
    if not own_reports:
        return False
    if states.agree(agreed, booted):
        # The first value that it ever showed is its default, unless it shows nothing until it is given one.
        return not states.agree(agreed, own_reports[0]) or _has_waited_for_input(run, states, own_reports[0])
    # Without an input, the others' state may only have followed the board's absence, as a count of peers does.
    return has_input_in_cut or not states.agree(booted, own_reports[-1])


def _find_end_of_settling(run: Run, states: ShownStates, booted: Report, back_ns: int) -> int:
    """What the boards settle on counts until the time limit, or until another input or fault can explain it."""
    causes_ns = [*(event.received_ns for event in run.of(INPUT)), *(outage.from_ns for outage in run.outages)]
    limit_ns = booted.at_ns + run.converge_ns + states.error_ns
    return min([limit_ns, *(at_ns for at_ns in causes_ns if at_ns > back_ns)])


def _has_fallen_back(states: ShownStates, reports: list[Report], agreed: Report, booted: Report) -> bool:
    """Whether a board went straight from the agreed value to that of the boot, and stayed there."""
    changes = [is_same for is_same, _ in groupby(states.agree(one, booted) for one in reports)]
    has_other_value = any(not (states.agree(one, booted) or states.agree(one, agreed)) for one in reports)
    return changes in ([True], [False, True]) and not has_other_value
