"""Reads from the boards' events which version of each item they hold.

The boards agree once each running board has all that any of them had when a fault ended. A run waits for that
(execution/quiet/agreement.py), and the figures measure it (checkers/analysis/holdings/). Both read the events here.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Mapping
from typing import Any, TypeVar

from ..protocols.registry import filter_protocols, vote_steps_by_event
from ..protocols.votes import DECISION, HEIGHT_SUBJECT
from .types import BoardEvent

# The states in which a board can be behind. OWN is what a user's protocol says that it holds; DIGESTS is its hash.
LOG, STORE, MIRROR, OWN, DIGESTS = "log", "store", "mirror", "own", "digests"
HELD_KIND = "update_held"  # what `holds` of a user's protocol or program reports
KIND_SEPARATOR = " :: "  # `holds` puts the kind of data and this before the key
STORE_KINDS = ("written", "merged")
MIRROR_WRITE_KINDS = ("incremented", "added", "assigned")
MIRROR_VECTOR_KIND = "mirror_seen"
MIRROR_KINDS = (*MIRROR_WRITE_KINDS, "mirrored", MIRROR_VECTOR_KIND)
HeightFields = Mapping[str, tuple[str, int]]  # event -> a field, and what to add to it
Board = TypeVar("Board", str, int)  # its name or its number


def find_height_fields(plan: Mapping[str, Any]) -> HeightFields:
    """Where events give the first height that their board lacks. Empty if the boards keep no log."""
    steps = vote_steps_by_event(plan).values()
    decisions = [step for step in steps if step.name == DECISION and step.subject == HEIGHT_SUBJECT]
    decision = next((step for step in decisions if filter_protocols(lambda row: row.decides, [step.protocol])), None)
    if decision is None:
        return {}
    prefix = decision.event.removesuffix("decided")
    return {
        decision.event: ("height", 1),
        f"{prefix}caught_up": ("next", 0),
        f"{prefix}standing" if prefix else "boot": ("next_height", 0),
    }


def read_next_height(event: BoardEvent, height_fields: HeightFields) -> int | None:
    name, offset = height_fields.get(event.kind, ("", 0))
    return event.fields[name] + offset if name in event.fields else None


def read_held_version(event: BoardEvent) -> tuple[int, int]:
    """For an event of HELD_KIND."""
    return event.fields["version"], event.fields["writer"]


def read_kind(key: str) -> str:
    """The kind of data that a key of HELD_KIND names, as a word that can be part of a metric's name; or empty."""
    kind, separator, _ = key.partition(KIND_SEPARATOR)
    return re.sub(r"\W+", "_", kind).strip("_").lower() if separator else ""


def read_store_version(fields: Mapping[str, Any], board_id: int) -> tuple[int, int]:
    """For an event of the gossip store, from that board."""
    return fields["stamp"], fields.get("writer", board_id)


def list_odd_boards(digests: Mapping[Board, Hashable]) -> list[Board]:
    """The boards whose digest is not the commonest one. Empty if the boards agree."""
    if len(set(digests.values())) <= 1:
        return []
    ((usual_digest, _count),) = Counter(digests.values()).most_common(1)
    return [board for board, digest in digests.items() if digest != usual_digest]
