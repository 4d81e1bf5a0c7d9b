"""Compares the boards' states in a user's own protocols, by their digests: in every stretch, and at the end.

Correct boards may differ: a register that a majority keeps can be stale on the rest. So a difference is a violation
only if the protocol declares that all boards converge.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence

from ..config.campaign.network import abbreviate_boards
from ..consistency.workloads.model import end_time_ns
from ..history.finding_kinds import FindingKind, Remedy
from ..history.held_versions import HELD_KIND
from ..history.types import Check
from ..protocols.programs.protocol import PROGRAM
from ..util.plurals import format_count, inflect
from .analysis.holdings.divergence import Divergence
from .analysis.holdings.holdings import Holdings
from .analysis.run.quiet_heals import find_last_effect_ns
from .analysis.run.run import Run
from .analysis.stats.interval_index import subtract_spans
from .analysis.timeline.stretches import overlaps_of
from .convergence import check_every_stretch, recorded_until_ns
from .evidence import Findings, deadline

WRONG = (
    "your own protocol or program declares that all boards reach the same state, but the hashes (digests) of their "
    "states still differ `converge_within_s` after the last write or fault"
)


def check(run: Run) -> Check:
    findings, final_states = Findings("digests"), run.manifest.digests
    quiet_since_ns = max([run.healed_ns, *map(end_time_ns, run.history.operations)])
    summaries = []
    for protocol, final_state in final_states.items():
        digests = final_state["boards"]
        if not digests:
            findings.open("no board gave a digest, so their states cannot be compared")
            continue
        state_label = _name_state(protocol)
        reference_board, divergent_boards = _find_divergent_boards(digests)
        if not divergent_boards:
            summaries.append(f"{format_count(len(digests), 'board holds', 'boards hold')} the same {state_label}")
            if final_state["same"]:
                _check_deadline(run, findings, protocol, state_label)
            continue
        detail = (
            f"{abbreviate_boards(divergent_boards)} {inflect(len(divergent_boards), 'holds', 'hold')}"
            f" a different {state_label} from {reference_board}"
        )
        if final_state["same"]:
            evidence = [
                {"board": board, "protocol": protocol, "digest": digests[board]}
                for board in (reference_board, *divergent_boards)
            ]
            findings.overdue(
                run,
                quiet_since_ns,
                run.converge_ns,
                detail,
                *evidence,
                setting="converge_within_s",
                board=divergent_boards[0],
                peers=[reference_board],
            )
        summaries.append(f"{detail}, which the protocol allows")
    converging = {
        *run.manifest.converging,
        *(name for name, row in final_states.items() if row["same"]),
    }
    for protocol in () if findings.invalid else sorted(converging):
        _check_every_stretch(run, findings, protocol)
    # What a protocol says that it holds shows each update, so a steady load cannot hide a board that stays behind.
    if len(converging) == 1 and not findings.invalid and run.by_kind.get(HELD_KIND) and run.own_store is not None:
        check_every_stretch(run, findings, run.own_store, needs_all_boards=True)
    if not final_states:
        return findings.not_tested("the run ended before the boards' states were compared")
    is_tested = any(final_state["same"] and len(final_state["boards"]) > 1 for final_state in final_states.values())
    return findings.check("; ".join(summaries)) if is_tested else findings.not_tested("; ".join(summaries))


def _check_every_stretch(run: Run, findings: Findings, protocol: str) -> None:
    """Checks that the boards came to agree whenever they were untouched, and nothing changed, for the whole limit.

    Later writes may repair what they missed, so the end of the run does not show this.
    """
    if (meter := run.own_state(protocol)) is None:
        return
    divergence = Divergence(meter.holdings, run.timeline, run.ended_ns)
    long_periods = [period for period in divergence.whole_periods_ns if period[1] - period[0] >= run.converge_ns]
    writes = (operation for operation in run.history.operations if operation.value is not None)
    changes = [(write.invoked_ns, find_last_effect_ns(run, write)) for write in writes]
    changes += [(update.at_ns, update.at_ns) for update in meter.holdings.updates]
    for period in subtract_spans(long_periods, changes):
        for from_ns, until_ns in overlaps_of(run.stretches.across_standstills.of_cluster, *period, run.converge_ns):
            due_ns = run.timeline.find_deadline_ns(from_ns, run.converge_ns, ())
            is_recorded = due_ns <= until_ns and all(due_ns <= recorded_until_ns(run, board) for board in run.boards)
            if is_recorded and run.piece.has(due_ns) and not divergence.is_blind_while_judged(from_ns, due_ns):
                detail = f"the boards did not reach the same {_name_state(protocol)} in {run.converge_ns / 1e9:g} s"
                detail += f" without writes or faults, from {run.moment(from_ns)}"
                reference_board, boards = _find_divergent_boards(_read_states(run, meter.holdings, due_ns - 1))
                detail += _name_difference(reference_board, boards)
                missed = deadline(due_ns - run.converge_ns, run.converge_ns)
                findings.wrong(
                    detail, missed, kind=FindingKind.LATE, board=next(iter(boards), ""), peers=[reference_board]
                )
                return


def _find_divergent_boards(states: Mapping[str, Hashable]) -> tuple[str, list[str]]:
    """The first board with the commonest state, and all that hold another."""
    (common_state, _), *_ = Counter(states.values()).most_common(1)
    reference_board = min(board for board in states if states[board] == common_state)
    return reference_board, [board for board in sorted(states) if states[board] != common_state]


def _name_difference(reference_board: str, boards: Sequence[str]) -> str:
    return f" ({abbreviate_boards(boards)} still differed from {reference_board})" if boards else ""


def _read_states(run: Run, holdings: Holdings, at_ns: int) -> dict[str, Hashable]:
    """What each running board held at that time."""
    states = {board: state for from_ns, board, state in holdings.states if from_ns <= at_ns}
    *_, running = (boards for from_ns, boards in run.timeline.running_sets if from_ns <= at_ns)
    return {board: states[board] for board in sorted(running)}


def _name_state(protocol: str) -> str:
    return "state" if protocol == PROGRAM else f"state of {protocol}"


def _check_deadline(run: Run, findings: Findings, protocol: str, state_label: str) -> None:
    """Checks when the boards came to agree. Under load their digests need never be equal."""
    meter = run.own_state(protocol)
    if meter is None or not run.finished:
        return
    writes_ns = (end_time_ns(operation) for operation in run.history.operations if operation.value is not None)
    quiet_since_ns = max([run.last_heal_ns, *writes_ns, *(update.at_ns for update in meter.holdings.updates[-1:])])
    divergence = Divergence(meter.holdings, run.timeline.without(run.lost_boards), run.ended_ns)
    # A state that goes on changing by itself may differ again and again: the first agreement counts.
    agreed_ns = next(
        (until_ns for from_ns, until_ns in divergence.whole_periods_ns if from_ns <= quiet_since_ns < until_ns),
        quiet_since_ns,
    )
    elapsed_s = (agreed_ns - quiet_since_ns) / 1e9
    findings.metrics["converged_after_s"] = round(elapsed_s, 3)
    if agreed_ns - quiet_since_ns > run.converge_ns and not divergence.is_blind_while_judged(quiet_since_ns, agreed_ns):
        detail = f"the boards reached the same {state_label} {elapsed_s:.2f} s after the last change or heal"
        detail += f"; the limit is {run.converge_ns / 1e9:g} s"
        remedy = Remedy.RAISE_LIMIT if agreed_ns < run.ended_ns else ""
        due_ns = quiet_since_ns + run.converge_ns
        reference_board, boards = _find_divergent_boards(_read_states(run, meter.holdings, due_ns))
        findings.overdue(
            run,
            quiet_since_ns,
            run.converge_ns,
            detail + _name_difference(reference_board, boards),
            until_ns=agreed_ns,
            setting="converge_within_s",
            board=next(iter(boards), ""),
            peers=[reference_board],
            remedy=remedy,
        )
