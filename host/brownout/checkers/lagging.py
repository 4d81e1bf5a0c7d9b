"""Finds boards that stay behind although they are linked to a quorum, even if no client asks for anything.

It is part of the check `majority`. An idle voter polls rarely, so its bound is longer by one such period.
"""

from __future__ import annotations

from collections.abc import Sequence

from ..config.campaign.workload import IDLE_POLL_FACTOR
from ..history.finding_kinds import FindingKind
from ..history.types import BoardEvent
from .analysis.run.run import HEIGHT_KINDS, Run, implied_next_height
from .evidence import Findings, deadline
from .quorums import QuorumTimeline

STARTS_PER_BOUND = 20  # how finely time is sampled between two changes of the quorums


def catch_up_bound_ns(run: Run) -> int:
    return run.progress_ns + IDLE_POLL_FACTOR * run.setting("fetch_period_ms") * 1_000_000


def report_lagging_voters(run: Run, quorums: QuorumTimeline, findings: Findings) -> None:
    """Reports each board that lacked, for a whole bound, a decision that its neighbour in a quorum had."""
    bound_ns = catch_up_bound_ns(run)
    first_ns, step_ns = max(run.zero_ns, run.piece.from_ns - bound_ns), bound_ns // STARTS_PER_BOUND
    last_ns = min(run.ended_ns if run.finished else run.healed_ns, run.piece.until_ns) - bound_ns
    samples_ns = range(first_ns + (run.zero_ns - first_ns) % step_ns, last_ns, step_ns)
    starts_ns = sorted({*samples_ns, *quorums.changes_between(first_ns, last_ns)})
    for board in run.boards if run.has_examination else run.voters:
        for from_ns in starts_ns:
            if run.reached(board, from_ns + bound_ns) >= run.highest(from_ns):
                continue
            until_ns = run.timeline.find_deadline_ns(from_ns, bound_ns, ())
            if until_ns <= last_ns + bound_ns and _report_lag(run, quorums, findings, board, from_ns, until_ns):
                break


def _report_lag(run: Run, quorums: QuorumTimeline, findings: Findings, board: str, from_ns: int, until_ns: int) -> bool:
    peers = quorums.peers(board, from_ns, until_ns)
    if (
        not peers
        or not quorums.can_serve_clients(board, from_ns, until_ns)
        or run.fair_ns(from_ns, until_ns, board, *peers) < catch_up_bound_ns(run)
        or run.was_late(until_ns, until_ns + 1)
    ):
        return False

    def find_events(name: str) -> Sequence[BoardEvent]:
        boot = quorums.boot_during(name, from_ns, until_ns)
        return boot.of(HEIGHT_KINDS) if boot else ()

    def height_at(name: str, at_ns: int) -> int:
        events = find_events(name)
        return max((implied_next_height(event) for event in events if run.times.happened_ns(event) <= at_ns), default=0)

    boot, height = quorums.boot_during(board, from_ns, until_ns), height_at(board, until_ns)
    peer_height, peer = max((height_at(peer, from_ns), peer) for peer in peers)
    if boot is None or (board, boot.number) in run.gapped or height >= peer_height:
        return False
    findings.wrong(
        f"{board} was still at height {height} at {run.moment(until_ns)}, although {peer} was at {peer_height} and"
        f" within its reach from {run.moment(from_ns)}",
        *[event for event in boot.of(HEIGHT_KINDS) if implied_next_height(event) == height][:1],
        *(outage.applied for outage in run.outages_in(from_ns, until_ns)),
        causes=[deadline(until_ns - catch_up_bound_ns(run), catch_up_bound_ns(run))],
        context=[event for event in find_events(peer) if implied_next_height(event) == peer_height][:1],
        kind=FindingKind.LATE,
        board=board,
        peers=[peer],
    )
    return True
