"""Measures fail-over in a user's own code: the time from its leader's power cut until another leads.

A protocol names the event by which a board takes the lead, as `leads` in its ABOUT. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_right

from ...checkers.analysis.holdings.state_part import StatePart, Term
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.board_lives import NEVER_NS
from ...protocols.programs.lines import LEADS_EVENT
from ...protocols.votes import parse_literal_assignments
from .failover import FAILOVER_KINDS, FailOver, longest_gap_ms

MAX_CARRIED_TERMS = 16
REDATING_NS = 100_000_000


def measure_leader_changes(run: Run) -> list[FailOver]:
    """One entry for each power cut that hit the board which had last taken the lead, in time order."""
    cuts = sorted((outage for outage in run.outages if outage.kind in FAILOVER_KINDS), key=lambda cut: cut.from_ns)
    if not cuts or not (leads := list_terms(run)):
        return []
    times_ns = [term.from_ns for term in leads]
    answers_ns = sorted(at_ns for operation in run.history.operations if (at_ns := operation.succeeded_ns))
    failovers, ended_leads = [], set()
    for cut in cuts:
        index = bisect_right(times_ns, cut.from_ns)
        term = next((term for term in reversed(leads[:index]) if term.stepped_down_ns > cut.from_ns), None)
        if term is None or term in ended_leads or (board := term.board) not in cut.boards:
            continue
        if next(run.begun(board, term.from_ns), cut.from_ns) < cut.from_ns:
            continue  # it has restarted since it led
        ended_leads.add(term)
        waited_ms = ((times_ns[index] if index < len(leads) else run.ended_ns) - cut.from_ns) / 1e6
        is_replaced = index < len(leads) and leads[index].board != board
        failovers.append(
            FailOver(
                cut.fault, board, cut.from_ns, is_planned=False, in_flight=False, commit_ms=None,
                takeover_ms=waited_ms if is_replaced else None, takeover_round=None,
                client_gap_ms=longest_gap_ms(answers_ns, cut.from_ns, cut.until_ns), asking_ms=None, log_wait_ms=None,
                awaited_ms=waited_ms, takeover_error_ms=cut.start_error_ms(board), has_heights=False,
            )
        )  # fmt: skip
    return failovers


def list_terms(run: Run) -> list[Term]:
    """In the order in which they began. In a long run, a leader may be older than the piece."""
    if terms := StatePart.of(run.subject).list_terms(run.timeline):
        return terms
    reported = _list_reported_terms(run)
    own = [term for term in reported if run.piece.has(term.from_ns)]
    carried = run.piece.add_up("terms", own, lambda earlier, later: earlier[-MAX_CARRIED_TERMS:] + later)
    # Each piece dates an event anew, so an earlier one's term counts only if this piece lacks its event.
    first_ns = reported[0].from_ns - REDATING_NS if reported else NEVER_NS
    return [term for term in carried if term.from_ns < first_ns] + reported


def _list_reported_terms(run: Run) -> list[Term]:
    events = sorted(run.of(*_list_leader_events(run)), key=run.times.happened_ns)
    return [Term(run.times.happened_ns(event), event.board) for event in events]


def _list_leader_events(run: Run) -> list[str]:
    """Reads the plan's copy of the protocols, since those of a stored run are not loaded."""
    names, plan = [LEADS_EVENT], run.history.plan
    for file, source in plan.get("sources", {}).items():
        if file != plan.get("checker"):
            _, about = parse_literal_assignments(file, source, "ABOUT").get("ABOUT", (0, {}))
            names += (about.get("leads") or "").split()
    return names
