"""Picks the inputs that change no value and may still be the cause, for the story of a violation. Pure.

There are far too many such inputs to tell them all, so only two sorts are picked: the first message after an absence,
if the board does nothing with it, and the last input that has put off a timer.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence

from ..config.campaign.led_steps import ON, RESET
from ..execution.steps.post import Letter
from .missed_messages import Gap
from .watch import Line

IGNORED = "nothing changes"


def remark_on_ignored_messages(
    lines: Sequence[Line], gaps: Iterable[Gap], boards: Collection[str], is_own: Callable[[Letter], bool]
) -> None:
    """boards: the receivers that matter. is_own: whether a message is of the user's protocols."""
    # An absence is a gap in one type of message on a link, or a restart at either end of the link.
    missed_at_ns: dict[tuple[str, str], set[int]] = {}
    for gap in gaps:
        for key, sent_ns in {(letter.link, letter.kind): letter.sent_ns for letter in gap.letters}.items():
            missed_at_ns.setdefault(key, set()).add(sent_ns)
    restarted_at_ns: dict[str, int] = {}
    heard_at_ns: dict[tuple[str, str], int] = {}

    for line in lines:
        if line.turn.step.power in (ON, RESET):
            restarted_at_ns[line.turn.board] = line.at_ns
        letter = line.turn.received
        if letter is None or letter.receiver not in boards or not is_own(letter):
            continue
        key = letter.link, letter.kind
        restarts_ns = [restarted_at_ns[one] for one in (letter.sender, letter.receiver) if one in restarted_at_ns]
        absences_ns = [*missed_at_ns.get(key, ()), *restarts_ns]
        is_first = any(heard_at_ns.get(key, -1) <= at_ns < line.at_ns for at_ns in absences_ns)
        heard_at_ns[key] = line.at_ns
        if is_first and _does_nothing(line):
            line.remarks.append(IGNORED)


def _does_nothing(line: Line) -> bool:
    has_output = line.turn.sent or line.turn.stored or line.events or line.answered
    return not (has_output or line.changed_names or line.has_changed_timers or line.stop)


def remark_on_postponed_timers(lines: Sequence[Line], boards: Collection[str]) -> None:
    """A timer that is set again and again before it expires gets one remark, with the count."""
    counts = Counter[tuple[str, object]]()
    last_lines: dict[tuple[str, object], Line] = {}
    for line in lines:
        for name in line.postponed_timers if line.turn.board in boards else ():
            counts[line.turn.board, name] += 1
            last_lines[line.turn.board, name] = line
    for (board, name), line in last_lines.items():
        count = counts[board, name]
        line.remarks.append(f"puts off its timer {name!r}" + (f" (the last of {count} times)" if count > 1 else ""))
