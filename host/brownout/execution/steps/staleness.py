"""Notices that the code has changed since a campaign's steps were written, so that they may no longer test anything."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from zlib import crc32

from ...config.campaign.planner import Plan
from ...protocols.registry import PROTOCOLS
from .leader import Turn
from .post import Letter

COMMON_DIGITS = 4  # earlier releases wrote only these


def checksum_turns(turns: Sequence[Turn], plan: Plan) -> str:
    """A step's `did`. Stored files hold it, so it must not change.

    Its first digits are the same on every rig. The others cover all timers, of which real boards tell only the next.
    """
    common = _checksum_common(turns, plan)
    if plan.rung != "sim":
        return common
    timers = [turn.all_timers_ms for turn in turns]
    return f"{common}{crc32(repr(timers).encode()) & 0xFFFF:04x}"


def has_diverged(did: str, turns: Sequence[Turn], plan: Plan) -> bool:
    """Compares as many digits as both the file and this rig have."""
    checksum = checksum_turns(turns, plan)
    length = max(COMMON_DIGITS, min(len(did), len(checksum)))
    return did[:length] != checksum[:length]


class UncheckedTimers:
    """Finds the timers that outlast the steps behind a quicker one, and that a `did` of an earlier release omits."""

    def __init__(self) -> None:
        self._step_indexes: dict[str, dict[int, int]] = {}  # by board and due time: the step that has set the timer

    def note_step(self, index: int, did: str | None, turns: Iterable[Turn]) -> None:
        for turn in turns if did is not None and len(did) <= COMMON_DIGITS else ():
            earlier = self._step_indexes.get(turn.board, {})
            hidden_ms = (turn.all_timers_ms or ())[1:]
            self._step_indexes[turn.board] = {due_ms: earlier.get(due_ms, index) for due_ms in hidden_ms}

    def list_steps(self) -> list[int]:
        """The indexes of the steps that have set such timers."""
        return sorted({index for indexes in self._step_indexes.values() for index in indexes.values()})


def _checksum_common(turns: Iterable[Turn], plan: Plan) -> str:
    """Covers what the boards sent and stored, and their next timers.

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
