"""Says which kinds of fault a short suspect run has needed, by the names that `explore_without` takes."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from .clients import Request
from .cluster import BadLuckError, Input, LeanCluster, SuspicionError
from .endings import Suspect
from .rollouts import Rollouts


def list_needed_kinds(rollouts: Rollouts, suspect: Suspect) -> list[str]:
    """This uses up the cluster's state."""
    kinds = _list_kinds_in_trail(rollouts.cluster, suspect.trail)
    if len(suspect.groups) > 1 or not _fails_without_losses(rollouts, suspect):
        kinds += ["split", "drop"]
    return list(dict.fromkeys(kinds))


def _list_kinds_in_trail(cluster: LeanCluster, trail: Sequence[Input]) -> list[str]:
    kinds, delivered = [], set[object]()
    last_by_link: dict[tuple[int, int], int] = {}  # the place of its last message among all to that board
    cluster.begin(cluster.setting)
    for entry in trail:
        if isinstance(entry, int):
            kinds.append("reset")
        elif isinstance(entry, Request):
            # Any client repeats a request that has no answer yet.
            waiting = cluster.clients.waiting.get(entry.client)
            if entry[1:] in delivered and (waiting is None or waiting.request != entry.number):
                kinds.append("duplicate")
            delivered.add(entry[1:])
        elif entry in delivered:
            kinds.append("duplicate")
        elif entry is not None and entry in cluster.past[entry[1]]:
            place = cluster.past[entry[1]].index(entry)
            if place < last_by_link.get(entry[:2], 0):
                kinds.append("hold")
            last_by_link[entry[:2]] = place
            delivered.add(entry)
        with suppress(SuspicionError):  # only the last input can raise it
            cluster.replay([entry])
    return kinds


def _fails_without_losses(rollouts: Rollouts, suspect: Suspect) -> bool:
    """Whether the rule is also broken if every message arrives at once, beside those that the trail delivers."""
    cluster = rollouts.cluster
    try:
        with suppress(BadLuckError):
            cluster.begin(cluster.setting)
            delivered = set[Input]()
            for entry in suspect.trail:
                is_first_copy = type(entry) is tuple and entry not in delivered
                delivered.add(entry)
                if not is_first_copy:
                    cluster.replay([entry])
                    rollouts.ending.deliver_all()
            rollouts.ending.test_again(suspect)
    except SuspicionError as error:
        return Suspect.of(error, cluster).rule == suspect.rule
    return False
