"""Picks the inputs that change no value and may still be the cause, for the story of a violation. Pure.

There are far too many such inputs to tell them all, so only three sorts are picked: the first message after an absence,
if the board does nothing with it; the last input that has put off a timer; and what stuck boards keep getting.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence

from ..config.campaign.led_steps import ON, RESET
from ..execution.steps.post import Letter
from .missed_messages import Gap
from .watch import Line

IGNORED = "nothing changes"
MAX_FUTILE_KINDS, MAX_FUTILE_OF_KIND = 4, 2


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


def list_futile_messages(
    lines: Sequence[Line], since_ns: float, boards: Collection[str], state_names: set[str], is_watched: bool
) -> list[list[Letter]]:
    """The messages that have come before, still arrive after since_ns, and then change none of those values.

    Each comes with one letter for every receiver. boards: the failing ones.
    is_watched: those values are the user's, so they also reveal a retry that has a new number each time.
    """
    arrivals = [(line.turn.received, line) for line in lines if line.turn.received]
    counts = Counter((letter.link, letter.kind, repr(letter.content)) for letter, _line in arrivals)
    series: dict[object, list[tuple[Letter, Line]]] = {}
    for letter, line in arrivals:
        key = letter.link, letter.kind, repr(letter.content)
        if counts[key] > 1 or is_watched:
            series.setdefault(key if counts[key] > 1 else key[:2], []).append((letter, line))
    futile: dict[str, dict[object, list[Letter]]] = {}  # by type, and then by sender and content
    for entries in series.values():
        late = [line for _letter, line in entries if line.at_ns > since_ns]
        if len(entries) > 1 and late and all(state_names.isdisjoint(line.changed_names) for line in late):
            last = entries[-1][0]
            futile.setdefault(last.kind, {}).setdefault((last.sender, repr(last.content)), []).append(last)

    # Heartbeats are futile too. They go over many links, and are short.
    def rank(letters: list[Letter]) -> tuple[bool, int]:
        return all(letter.receiver not in boards for letter in letters), -len(letters[0].data)

    kinds = sorted((list(one.values()) for one in futile.values()), key=lambda messages: sum(map(len, messages)))
    return [one for messages in kinds[:MAX_FUTILE_KINDS] for one in sorted(messages, key=rank)[:MAX_FUTILE_OF_KIND]]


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
