"""Plain words for the checks, for the lines of a screen that mention a check without its finding."""

from __future__ import annotations

from collections.abc import Iterable

TOPIC_BY_CHECK = {
    "agreement": "agreement on the log",
    "answers": "the answers to clients",
    "availability": "the share of served requests",
    "crashes": "crashes",
    "deletions": "the room of deleted keys",
    "digests": "equal states",
    "durability": "lost writes",
    "eventually": "your rule `eventually`",
    "examination": "the final reads",
    "final_values": "the final values",
    "gossip": "the spread of updates",
    "invariants": "your rule `always`",
    "linearizability": "the order of reads and writes",
    "liveness": "service after the last fault",
    "majority": "service during a long fault",
    "membership": "failure detection",
    "promises": "memory across reboots",
    "recovery": "erased boards",
    "search": "the search for bugs",
    "sequential": "each client's order",
    "service": "each server's service",
    "sites": "the switch to another broker",
    "updates": "updates across restarts",
    "validity": "the commands that boards applied",
    "voting": "the rules of voting",
    "workload": "the model's guarantees",
}
# The check `recovery` is about lost journals, and stands on one screen with the metric of that name.
LABEL_BY_CHECK = {"recovery": "journal recovery"}


def describe_checks(names: Iterable[str]) -> str:
    """`the final reads, check_mine.py`. A check of a user, a protocol or an outage test goes by its name."""
    return ", ".join(TOPIC_BY_CHECK.get(name, name) for name in names)
