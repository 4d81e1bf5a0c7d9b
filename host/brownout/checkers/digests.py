"""Judges whether the boards converge in a user's own protocols: in every stretch, and at the end.

Correct boards may differ: a register that a majority keeps can be stale on the rest. So a difference is a violation
only if the protocol declares that all boards converge. Then what a running board holds has to reach, within the limit,
each running board that it can reach. `holds` shows that for each update, even under load. Digests show it whenever the
state stands still, and they must be equal on boards that hold the same updates.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from functools import cache, partial
from operator import itemgetter

from ..config.campaign.network import abbreviate_boards
from ..consistency.workloads.model import end_time_ns
from ..history.finding_kinds import FindingKind, Remedy
from ..history.held_versions import DIGESTS, HELD_KIND, OWN, list_odd_boards
from ..history.manifest import FinalDigests
from ..history.types import Check
from ..protocols.programs.lines import LEADS_EVENT
from ..protocols.programs.protocol import PROGRAM
from ..protocols.registry import ALL_VOTERS, filter_protocols
from ..util.plurals import format_count, inflect
from .analysis.holdings.divergence import Divergence
from .analysis.holdings.gossip_spread import SpreadMeter
from .analysis.holdings.holdings import Holdings
from .analysis.run.quiet_heals import find_last_effect_ns
from .analysis.run.run import Run
from .analysis.stats.interval_index import Span, subtract_spans
from .analysis.timeline.board_lives import NEVER_NS
from .analysis.timeline.stretches import overlaps_of
from .convergence import check_updates_arrive, recorded_until_ns, report_missed_heals
from .evidence import Findings, deadline

WRONG = (
    "your own protocol or program declares that all boards reach the same state, but an update did not reach a board "
    "within `converge_within_s`, or the hashes (digests) of the boards' states still differ that long after the last "
    "change or fault"
)
NEVER_STILL = "; it never stood still, so call `holds` to show that each update arrives"


def check(run: Run) -> Check:
    findings, final_states = Findings("digests"), run.manifest.digests
    converging = {*run.manifest.converging, *(name for name, row in final_states.items() if row["same"])}
    # The events of `holds` name no protocol, so they count only if they cannot be those of one that promises less.
    are_all_converging = len(converging) == 1 or converging.issuperset(run.manifest.digest_changes)
    held = run.own_store if converging and are_all_converging and run.by_kind.get(HELD_KIND) else None
    summaries = [_check_final_state(run, findings, name, state, held) for name, state in final_states.items()]
    for protocol in () if findings.invalid else sorted(converging):
        _check_every_stretch(run, findings, protocol, held)
    if held is not None and not findings.invalid:
        check_updates_arrive(run, findings, held, cache(partial(_list_pair_deadlines, run)))
    # Where digests show that calls of `holds` are missing, the run has waited for updates that had arrived.
    has_all_calls = held is not None and not held.is_blind(run.ended_ns, run.ended_ns)
    report_missed_heals(run, findings, DIGESTS, *[OWN] * has_all_calls)
    if not final_states:
        return findings.not_tested("the run ended before the boards' states were compared")
    is_tested = any(final_state["same"] and len(final_state["boards"]) > 1 for final_state in final_states.values())
    summary = "; ".join(filter(None, summaries))
    return findings.check(summary) if is_tested else findings.not_tested(summary)


# At the end of the run.


def _check_final_state(
    run: Run, findings: Findings, protocol: str, final_state: FinalDigests, held: SpreadMeter | None
) -> str:
    """Returns the summary for a run without findings."""
    digests, state_label = final_state["boards"], _name_state(protocol)
    if not digests:
        findings.open("no board gave a digest, so their states cannot be compared")
        return ""
    reference_board, divergent_boards = _find_divergent_boards(digests)
    if not divergent_boards:
        if final_state["same"]:
            _check_deadline(run, findings, protocol, held)
        return f"{format_count(len(digests), 'board holds', 'boards hold')} the same {state_label}"
    detail = (
        f"{abbreviate_boards(divergent_boards)} {inflect(len(divergent_boards), 'holds', 'hold')}"
        f" a different {state_label} from {reference_board}"
    )
    if not final_state["same"]:
        return f"{detail}, which the protocol allows"

    quiet_since_ns = max([run.healed_ns, *map(end_time_ns, run.history.operations)])
    changing_since_ns = max(quiet_since_ns, run.ended_ns - run.converge_ns)
    if held is not None and _find_last_update_ns(held) > changing_since_ns:
        if (pair := _find_odd_pair(run, protocol, held, list(digests), changing_since_ns)) is None:
            return f"the {state_label} never stood still, and each update reached every board in time"
        reference_board, divergent_boards = pair[0], [pair[1]]
        detail = f"{pair[1]} holds the same updates as {pair[0]}, but a different {state_label}"
    elif held is None and _has_kept_changing(run, protocol):
        detail += NEVER_STILL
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
    return detail


def _check_deadline(run: Run, findings: Findings, protocol: str, held: SpreadMeter | None) -> None:
    """Checks when the boards came to agree. Under load their digests need never be equal."""
    meter = run.own_state(protocol)
    if meter is None or not run.finished:
        return
    writes_ns = (end_time_ns(operation) for operation in run.history.operations if operation.value is not None)
    quiet_since_ns = max([run.last_heal_ns, *writes_ns, *map(_find_last_update_ns, (meter, held))])
    divergence = Divergence(meter.holdings, run.timeline.without(run.lost_boards), run.ended_ns)
    # A state that goes on changing by itself may differ again and again: the first agreement counts.
    agreed_ns = next(
        (until_ns for from_ns, until_ns in divergence.whole_periods_ns if from_ns <= quiet_since_ns < until_ns),
        quiet_since_ns,
    )
    elapsed_s = (agreed_ns - quiet_since_ns) / 1e9
    findings.metrics["converged_after_s"] = round(elapsed_s, 3)
    if agreed_ns - quiet_since_ns > run.converge_ns and not divergence.is_blind_while_judged(quiet_since_ns, agreed_ns):
        detail = f"the boards reached the same {_name_state(protocol)} {elapsed_s:.2f} s after the last change or heal"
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


def _find_last_update_ns(meter: SpreadMeter | None) -> int:
    return meter.holdings.updates[-1].at_ns if meter and meter.holdings.updates else 0


def _has_kept_changing(run: Run, protocol: str) -> bool:
    meter = run.own_state(protocol)
    return meter is not None and meter.holdings.states[-1][0] > run.ended_ns - run.converge_ns // 4


def _find_odd_pair(
    run: Run, protocol: str, held: SpreadMeter, boards: Sequence[str], since_ns: int
) -> tuple[str, str] | None:
    """Two boards whose digests have differed each time that they held the same updates, since then."""
    if (meter := run.own_state(protocol)) is None:
        return None

    # A step reports its updates before its digest, so each digest belongs to the updates that came up to its time.
    changes = [(at_ns, False, board, state) for at_ns, board, state in held.holdings.states]
    changes += [(at_ns, True, board, digest) for at_ns, board, digest in meter.holdings.states]
    updates_by_board: dict[str, Hashable] = {}
    digests_by_updates: dict[Hashable, dict[str, Hashable]] = defaultdict(dict)
    for at_ns, is_digest, board, value in sorted(changes, key=itemgetter(0, 1)):
        if not is_digest:
            updates_by_board[board] = value
        elif at_ns >= since_ns and board in boards:
            digests_by_updates[updates_by_board[board]][board] = value

    were_ever_equal: dict[tuple[str, str], bool] = defaultdict(bool)
    for digests in digests_by_updates.values():
        first_board, *other_boards = sorted(digests)
        for board in other_boards:
            were_ever_equal[first_board, board] |= digests[board] == digests[first_board]
    return min((pair for pair, is_equal in were_ever_equal.items() if not is_equal), default=None)


# In every stretch.


def _find_group_stretches(run: Run) -> dict[tuple[str, ...], list[Span]]:
    """The stretches of the whole cluster, and of each connected group that has a quorum or is all that survives."""
    lasting, survivors = run.stretches.across_standstills, set(run.boards) - run.lost_boards
    stretches = {tuple(run.boards): lasting.of_cluster}
    for group, spans in lasting.of_groups.items():
        weight = sum(run.weights[board] for board in group)
        needs_all = run.limits.progress_needs == ALL_VOTERS
        has_quorum = weight == run.total_weight if needs_all else 2 * weight > run.total_weight
        if has_quorum or (survivors == set(group) and not _relies_on_quorum(run)):
            stretches[group] = spans
    return stretches


def _relies_on_quorum(run: Run) -> bool:
    """Whether the protocol has said that two boards alone cannot work: it names its quorum, or it has a leader."""
    declaring = filter_protocols(
        lambda row: row.same and (row.progress_needs or row.proposal_events or row.only_leader_answers), run.protocols
    )
    has_leader = bool(run.plan.program.get("only_leader_answers")) or LEADS_EVENT in run.by_kind
    return bool(declaring) or has_leader or run.limits.progress_needs == ALL_VOTERS


def _list_pair_deadlines(run: Run, board: str, peer: str) -> list[tuple[list[Span], int]]:
    stretches = [spans for group, spans in _find_group_stretches(run).items() if board in group and peer in group]
    if not _relies_on_quorum(run):
        stretches.append(run.stretches.across_standstills.of_boards(board, peer))
    return [(spans, run.converge_ns) for spans in stretches]


def _check_every_stretch(run: Run, findings: Findings, protocol: str, held: SpreadMeter | None) -> None:
    """Checks that connected boards came to agree whenever nothing changed for the whole limit.

    Later writes may repair what they missed, so the end of the run does not show this.
    """
    if (meter := run.own_state(protocol)) is None:
        return
    writes = (operation for operation in run.history.operations if operation.value is not None)
    changes = [(write.invoked_ns, find_last_effect_ns(run, write)) for write in writes]
    updates = [*meter.holdings.updates, *(held.holdings.updates if held else ())]
    changes += [(update.at_ns, update.at_ns) for update in updates]
    still_spans = overlaps_of(subtract_spans([(0, run.ended_ns)], changes), 0, run.ended_ns, run.converge_ns)
    for group, spans in _find_group_stretches(run).items() if still_spans else ():
        calm_spans = [calm for still in still_spans for calm in overlaps_of(spans, *still, run.converge_ns)]
        if calm_spans and not findings.invalid:
            _check_group_agrees(run, findings, protocol, meter.holdings, group, calm_spans)


def _check_group_agrees(
    run: Run, findings: Findings, protocol: str, holdings: Holdings, group: Sequence[str], calm_spans: list[Span]
) -> None:
    divergence = Divergence(holdings, run.timeline.without(frozenset(run.boards) - {*group}), run.ended_ns)
    for period in overlaps_of(divergence.whole_periods_ns, -NEVER_NS, NEVER_NS, run.converge_ns):
        for from_ns, until_ns in overlaps_of(calm_spans, *period, run.converge_ns):
            due_ns = run.timeline.find_deadline_ns(from_ns, run.converge_ns, ())
            is_recorded = due_ns <= until_ns and all(due_ns <= recorded_until_ns(run, board) for board in group)
            if is_recorded and run.piece.has(due_ns) and not divergence.is_blind_while_judged(from_ns, due_ns):
                states = _read_states(run, holdings, due_ns - 1)
                reference_board, boards = _find_divergent_boards({board: states[board] for board in group})
                detail = f"the boards did not reach the same {_name_state(protocol)} in {run.converge_ns / 1e9:g} s"
                detail += f" without writes or faults, from {run.moment(from_ns)}"
                detail += _name_difference(reference_board, boards)
                missed = deadline(due_ns - run.converge_ns, run.converge_ns)
                findings.wrong(
                    detail, missed, kind=FindingKind.LATE, board=next(iter(boards), ""), peers=[reference_board]
                )
                return


# What both have in common.


def _find_divergent_boards(states: Mapping[str, Hashable]) -> tuple[str, list[str]]:
    """The first board with the commonest state, and all that hold another."""
    odd_boards = sorted(list_odd_boards(states))
    return min(board for board in states if board not in odd_boards), odd_boards


def _name_difference(reference_board: str, boards: Sequence[str]) -> str:
    return f" ({abbreviate_boards(boards)} still differed from {reference_board})" if boards else ""


def _read_states(run: Run, holdings: Holdings, at_ns: int) -> dict[str, Hashable]:
    """What each running board held at that time."""
    states = {board: state for from_ns, board, state in holdings.states if from_ns <= at_ns}
    *_, running = (boards for from_ns, boards in run.timeline.running_sets if from_ns <= at_ns)
    return {board: states[board] for board in sorted(running)}


def _name_state(protocol: str) -> str:
    return "state" if protocol == PROGRAM else f"state of {protocol}"
