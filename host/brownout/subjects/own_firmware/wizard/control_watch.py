"""Watches simulated boards without any fault, for `new outage`. The first minute says little about a rhythm."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from ....config.rig.health_checks import TOPIC
from ....errors import CannotStartError
from ....history.consoles.tracebacks import TracebackFinder
from ..checks.code_places import describe_traceback
from ..lab.observer import FLOOD_S, MAX_LINES_PER_S
from ..projects.activity import Activity
from .listening import MAX_ENTRIES, OutputCapture, TimedTexts
from .processor_budget import BudgetSpentError
from .suggestions import Suggestion
from .trial_labs import TrialLab

MAX_WATCH_S = 1800.0
USUAL_STEPS = 6000  # of the simulator, about a second of a processor; an unclear rhythm gets more
LATE_STEPS = 30_000  # for a topic that has come once, beside a line that recurs
CLEAR_PERIODS = 10  # a rhythm that has lasted for this many periods is clear
BUDGET_SHARE = 0.6  # of the processor time that is left
LOOK_GROWTH = 1.25  # looking for signs takes longer as the output grows, so it gets rarer
MAX_RARE_MESSAGES = 20  # of a board; one that has sent more has had its chance to repeat a topic
MIN_REPEATED_ERRORS = 3
SignFinder = Callable[[float | None], list[Suggestion]]  # those that still come at that time, or now


class StoppedWorkingError(Exception):
    """The boards had worked, and then stopped without a fault. The message says when and how.

    worked_s: how long a boot has to be watched to show which sign lasts longest; 0 if they stopped together.
    """

    def __init__(self, message: str, worked_s: float) -> None:
        super().__init__(message)
        self.worked_s = worked_s


def watch_without_faults(
    lab: TrialLab, capture: OutputCapture, find_signs: SignFinder, listen: Callable[[], None], until_s: float
) -> str:
    """Goes on with the present boot. Returns a warning if a sign has stopped beside one that went on.

    listen: lets a little time pass. Raises StoppedWorkingError if a board has no sign left.
    """
    early_signs = find_signs(None)
    try:
        _listen_until_clear(lab, capture, lambda: find_signs(None), listen, until_s)
    except CannotStartError as error:
        if isinstance(error, BudgetSpentError):
            raise
        worked_s = _find_working_time_s(capture, early_signs, find_signs)
        raise StoppedWorkingError(f"after {capture.uptime_s:.0f} s {error}", worked_s) from None

    signs = find_signs(None)
    if not (stopped := _find_stopped_signs(early_signs, signs)):
        return ""
    problem = f"{stopped[0].example!r} no longer came after {capture.uptime_s:.0f} s"
    if _list_boards(stopped) <= _list_boards(signs):
        return f"{problem}, so it is no health signal"
    raise StoppedWorkingError(
        f"{problem}. If the program is meant to pause that long, raise `every_s` and `back_within_s`",
        _find_working_time_s(capture, early_signs, find_signs),
    )


def _find_working_time_s(capture: OutputCapture, early_signs: Sequence[Suggestion], find_signs: SignFinder) -> float:
    """The uptime at which the last signs were still coming, if an early one had stopped by then; otherwise 0."""
    powered_s = capture.powered_s or 0.0
    last_signs = find_signs(powered_s)  # an end that lies before the last output is moved up to that
    if not last_signs or {sign.health_check for sign in early_signs} <= {sign.health_check for sign in last_signs}:
        return 0.0
    return max(0.0, min(sign.last_seen_s for sign in last_signs) - powered_s - 1)


def _list_boards(signs: Iterable[Suggestion]) -> set[str]:
    return {board for sign in signs for board in sign.periods_s}


def _listen_until_clear(
    lab: TrialLab,
    capture: OutputCapture,
    find_signs: Callable[[], list[Suggestion]],
    listen: Callable[[], None],
    until_s: float,
) -> None:
    early_signs = find_signs()
    last_usual_step = lab.count_steps() + USUAL_STEPS
    reserve_s = (1 - BUDGET_SHARE) * lab.read_budget_s()
    last_late_step = lab.count_steps() + LATE_STEPS
    next_look_s = 0.0
    while capture.uptime_s < until_s and lab.read_budget_s() >= reserve_s and not is_half_full(capture):
        listen()
        if lab.count_steps() > last_usual_step and capture.uptime_s > next_look_s:
            signs = find_signs()
            is_waiting = lab.count_steps() < last_late_step and may_report_later(capture, signs)
            if not is_waiting and _is_rhythm_clear(capture, early_signs, signs) and _are_web_intervals_known(lab):
                break
            next_look_s = LOOK_GROWTH * capture.uptime_s


def may_report_later(capture: OutputCapture, signs: Sequence[Suggestion]) -> bool:
    """Whether a board has published, but no topic has recurred yet. That would be a better sign than any line."""
    topics = [topic for client in capture.clients.values() for _, topic in client.topics]
    has_rare_topic = bool(topics) and len(topics) <= MAX_RARE_MESSAGES * len(capture.clients)
    return has_rare_topic and not any(sign.health_check[0] == TOPIC for sign in signs)


def is_half_full(capture: OutputCapture) -> bool:
    """What a capture no longer keeps would look like a silence."""
    outputs = (*capture.lines.values(), *(client.topics for client in capture.clients.values()))
    return any(2 * len(entries) > MAX_ENTRIES for entries in outputs)


def _find_stopped_signs(early_signs: Sequence[Suggestion], signs: Sequence[Suggestion]) -> list[Suggestion]:
    """Those for which a board now has no other that shows as much. A line does not replace a topic."""
    working, reporting = _list_boards(signs), _list_boards(sign for sign in signs if sign.health_check[0] == TOPIC)
    return [
        sign for sign in early_signs if {*sign.periods_s} - (reporting if sign.health_check[0] == TOPIC else working)
    ]


def _is_rhythm_clear(capture: OutputCapture, early_signs: Sequence[Suggestion], signs: Sequence[Suggestion]) -> bool:
    if _find_stopped_signs(early_signs, signs):
        return False
    if not signs:  # a board that has published once may do so again
        return not any(client.topics for client in capture.clients.values())
    return capture.uptime_s > CLEAR_PERIODS * max(signs[0].periods_s.values())


def _are_web_intervals_known(lab: TrialLab) -> bool:
    states = lab.switches.power.state(lab.names).values()
    activities = [Activity.from_json(state.evidence["activity"]) for state in states]
    return all(activity.web_interval_s is not None for activity in activities if activity.uses_web)


def find_repeated_error(lines: TimedTexts) -> str:
    """The exception that a board keeps printing, with its place; empty if there is none."""
    finder = TracebackFinder()
    errors = [describe_traceback(found[1]) for _, text in lines if (found := finder.feed(text))]
    return Counter(errors).most_common(1)[0][0] if len(errors) >= MIN_REPEATED_ERRORS else ""


def find_flood(lines: TimedTexts) -> str:
    """The commonest line of a board that prints more than a run records, for seconds on end. Else empty."""
    counts = Counter(int(at_s) for at_s, _ in lines)
    if sum(count > MAX_LINES_PER_S for count in counts.values()) < FLOOD_S:
        return ""
    return Counter(text for _, text in lines).most_common(1)[0][0]
