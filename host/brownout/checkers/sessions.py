"""Checks that the log never serves a client again once it has dropped that client's session.

This is part of the check `validity`. Without the session, boards cannot tell a repeated request from a new one, so they
would apply it twice. The check follows the sessions through the log, until a height that no board reported completely.
"""

from __future__ import annotations

from typing import NamedTuple

from ..history.piece import STATE_PREFIX
from ..history.types import BoardEvent
from .analysis.run.applied_log import LogEntry, rebuild_log
from .analysis.run.run import Run
from .evidence import Findings

STATE_KEY = f"{STATE_PREFIX}sessions"


class Sessions(NamedTuple):
    """The sessions below `next_height`. A client without one has expired if its ID is at most `highest_dropped`."""

    next_height: int = 1
    clients: frozenset[int] = frozenset()
    highest_dropped: int = 0


def report_expired_clients_served(run: Run, findings: Findings) -> None:
    cluster = run.manifest.examination.get("cluster") if run.has_examination else None
    if cluster is None or cluster["has_own_protocols"] or "vote" not in cluster["models"]:
        return
    limit, piece = cluster["settings"]["sessions"], run.piece
    if piece.is_whole and len({event.fields["client"] for event in run.of("applied")}) <= limit:
        return
    sessions: Sessions = piece.earlier_totals.get(STATE_KEY, Sessions())
    log = rebuild_log(run)
    while (entry := log.get(sessions.next_height)) is not None and entry.decided.received_ns < piece.until_ns:
        sessions, wrongly_served = _follow_entry(sessions, entry, limit)
        if wrongly_served is not None:
            findings.wrong(
                f"{wrongly_served.board} applied a request of client {wrongly_served.fields['client']} at height"
                f" {wrongly_served.fields['height']}, although that client had expired: it had no session, and that of"
                f" client {sessions.highest_dropped} had been dropped",
                wrongly_served,
            )
            break
    if not piece.is_last:
        piece.totals.setdefault(STATE_KEY, sessions)


def _follow_entry(before: Sessions, entry: LogEntry, limit: int) -> tuple[Sessions, BoardEvent | None]:
    """Returns the sessions after this entry, and its first command that came from an expired client."""
    clients, highest_dropped = set(before.clients), before.highest_dropped
    served_clients: set[int] = set()
    for event in entry.applied:
        client = event.fields["client"]
        if client not in clients and client <= highest_dropped:
            return before._replace(highest_dropped=highest_dropped), event
        if client not in clients and len(clients) >= limit:
            # The lowest client makes room, unless it has a command in this entry and still awaits the answer.
            dropped = min(clients - served_clients or clients)
            clients.remove(dropped)
            highest_dropped = max(highest_dropped, dropped)
        clients.add(client)
        served_clients.add(client)
    return Sessions(before.next_height + 1, frozenset(clients), highest_dropped), None
