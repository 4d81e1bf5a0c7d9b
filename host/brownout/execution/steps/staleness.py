"""Notices that the code has changed since a campaign's steps were written, so that they may no longer test anything."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from zlib import crc32

from ...config.campaign.planner import Plan
from ...protocols.registry import PROTOCOLS
from .leader import Turn
from .post import Letter


def checksum_turns(turns: Iterable[Turn], plan: Plan) -> str:
    """A step's `did`. It covers only what is the same on every rig, and stored files hold it: it must not change.

    The fields of messages are left out, since they may hold stamps. So are the writes of a protocol, which the host
    cannot see on real boards. A protocol writes at most once in a turn, so no further write can move a cut inside it.
    """
    numbers = {board.name: board.board for board in plan.boards}
    words: list[object] = []
    for turn in turns:
        words += [numbers[turn.board], turn.timer_ms]
        words += [(letter.kind, numbers[letter.receiver]) for letter in turn.sent]
        for records in turn.stored if plan.program is not None else ():
            words.append([(value or b"").partition(b"\0")[0] for _key, value in records])  # the values' names
    return f"{crc32(repr(words).encode()) & 0xFFFF:04x}"


def list_renamed_steps(plan: Plan, skipped: Sequence[int], letters: Sequence[Letter]) -> list[int]:
    """The indexes of the skipped steps that name a type of message which the code no longer has."""
    if not skipped:
        return []
    sent_types = {letter.kind for letter in letters}
    if plan.program is None:
        known_types = {kind for name in plan.protocols for kind in PROTOCOLS[name].handled_messages} | sent_types
    elif plan.leading is not None and not sent_types <= set(plan.leading.message_types):
        known_types = sent_types  # a program declares none, but it sends a new type, and never the old one
    else:
        return []
    return [index for index in skipped if plan.steps[index].gets not in (None, *known_types)]
