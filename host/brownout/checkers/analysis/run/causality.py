"""Pairs causes with their effects on other boards: an update with its merges, a proposal with its votes.

`event_key` for a cause equals `cause_key` for its effects. Pairs come only from events, so a message that no event
mentions is never paired. This module must not judge or draw anything.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any

from ....protocols.votes import PROPOSAL, REPORTER, VoteStep


def event_key(board: str, kind: str, fields: Mapping[str, Any], steps: Mapping[str, VoteStep]) -> Hashable:
    """The name by which effects refer to this event; None if it has none. steps: from registry.vote_steps."""
    if kind == "written":
        return ("written", board, fields["stamp"], fields.get("number"))
    if kind in steps and steps[kind].name == PROPOSAL:
        return _proposal_key(steps[kind], fields)
    if kind == "applied":
        return ("applied", board, fields.get("client"), fields.get("request"))
    return None


def cause_key(
    kind: str, fields: Mapping[str, Any], board_names: Mapping[int, str], steps: Mapping[str, VoteStep]
) -> Hashable:
    """The name of the event, on another board or a client, that caused this one; None if none is proven.

    board_names: board number -> name.
    """
    if kind == "merged":
        return ("written", board_names.get(fields["writer"]), fields["stamp"], fields.get("number"))
    if kind in steps and steps[kind].is_vote:
        return _proposal_key(steps[kind], fields)
    if kind in ("submitted", "applied"):
        return ("invoked", fields.get("client"), fields.get("request"))
    return None


def _proposal_key(step: VoteStep, fields: Mapping[str, Any]) -> Hashable:
    value = step.event_value(fields)
    # a vote for nothing, or a subject that only the reporting board knows
    if value is None or REPORTER in step.subject:
        return None
    return ("proposed", step.protocol, step.event_subject(fields, None), fields.get(step.round), value)
