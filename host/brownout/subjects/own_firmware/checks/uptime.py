"""The time limits of boards that run third-party firmware, and the gaps in what was seen of them.

Reads the events that subjects/own_firmware/lab/observer.py produces. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.excuses import NO_NETWORK, NO_POWER
from ....checkers.analysis.timeline.mishaps import MishapKind
from ....checkers.analysis.timeline.unplanned import is_deep_sleep_wake
from ....config.campaign.under_test import UnderTest
from ....config.faults.kinds import CABLE_KINDS, POWER_FAULTS
from ....history.types import DEAD_CONNECTION, BoardEvent, MqttEventKind

POWER, NETWORK = NO_POWER, NO_NETWORK  # the kinds of event, and the causes of the timeline that they give
RECORDING_SLACK_NS = 1_000_000_000  # the time allowed for a sign of work to be recorded
# A board may hang after one sign of work. It has recovered once they have come for `every_s`, kept within these bounds.
MIN_STEADY_S, MAX_STEADY_S = 2.0, 10.0


class RecoveryTimeout:
    """How long a board may take to work again: `back_within_s`, plus what its back-off may have grown to.

    A delay that doubles is never longer than the outage so far. Feed it the board's POWER, NETWORK and LOGIN events.
    """

    def __init__(self, under_test: UnderTest) -> None:
        self.timeout_ns = self._usual_ns = int(under_test.back_within_s * 1e9)
        self._max_backoff_ns = int(under_test.backoff_s * 1e9)
        self._failures: set[str] = set()
        self._offline_since_ns = 0
        self._retry_due_ns = 0  # a short outage does not wake a board that still backs off from a long one

    def feed(self, event: BoardEvent) -> None:
        reason = event.fields.get("why", "")
        if event.kind == MqttEventKind.LOGIN:
            self._retry_due_ns = 0 if event.fields["accepted"] else self._retry_due_ns
        elif event.kind == POWER:
            self.timeout_ns, self._offline_since_ns, self._retry_due_ns = self._usual_ns, event.received_ns, 0
        elif reason == DEAD_CONNECTION:
            return
        elif not event.fields["there"]:
            self._offline_since_ns = self._offline_since_ns if self._failures else event.received_ns
            self._failures.add(reason)
        elif reason in self._failures:
            self._failures.remove(reason)
            backoff_ns = min(self._max_backoff_ns, event.received_ns - self._offline_since_ns)
            self._retry_due_ns = max(self._retry_due_ns, event.received_ns + backoff_ns)
            self.timeout_ns = self._usual_ns + self._retry_due_ns - event.received_ns


def under_test_config(run: Run) -> UnderTest:
    return UnderTest.from_json(run.plan.under_test)


def is_record_of_search(run: Run) -> bool:
    """Such a timetable is about one bug, and has to be valid once that is mended, even if it then tests less."""
    return under_test_config(run).on_time and run.limits.allow_idle_faults


def max_work_pause_ns(every_s: float) -> int:
    """The longest pause allowed to a board that promises a sign of work every `every_s` seconds."""
    return int(2 * every_s * 1e9) + RECORDING_SLACK_NS


def required_steady_work_ns(every_s: float) -> int:
    """How long a board must go on working after an outage to count as recovered."""
    return int(min(max(every_s, MIN_STEADY_S), MAX_STEADY_S) * 1e9)


def sorted_board_events(run: Run, board: str, *kinds: str) -> list[BoardEvent]:
    """A board's events of these kinds, in time order."""
    events = (event for event in run.of(*kinds) if event.board == board)
    return sorted(events, key=lambda event: (event.received_ns, event.boot, event.sequence))


def event_time_ns(event: BoardEvent) -> int:
    """When an event happened. The host learns of those at the link proxy a little later."""
    return event.received_ns - int(event.fields.get("ago_ms", 0)) * 1_000_000


def find_deep_sleep_wakes(run: Run) -> set[tuple[str, int]]:
    """The boots, as (board, number), that ended a deep sleep."""
    return {(event.board, event.boot) for event in run.of("reason") if is_deep_sleep_wake(event)}


def find_console_gaps(run: Run, board: str) -> list[tuple[int, int]]:
    """The periods (from, until) from which console lines of the board may be missing."""
    recorded_gaps = [
        (event.fields["from_ns"], event.received_ns) for event in sorted_board_events(run, board, "console_gap")
    ]
    unplugged = run.stretches.excuses(board, causes=(*CABLE_KINDS, MishapKind.BOARD_WITHOUT_PORT))
    return [*recorded_gaps, *((excuse.in_place[0], min(excuse.until_ns, run.ended_ns)) for excuse in unplugged)]


def find_unseen_spans(
    run: Run, board: str, reports_ns: Sequence[int], repeats_within_ns: int = NEVER_NS
) -> list[tuple[int, int]]:
    """When the board's last report may be outdated: from each gap in its console until it reports or boots again.

    reports_ns: in order. repeats_within_ns: after this long, its silence is a report too.
    """
    spans = []
    for from_ns, until_ns in find_console_gaps(run, board):
        index = bisect_right(reports_ns, until_ns)
        boots_ns = [uptime.from_ns for uptime in run.timeline.uptimes[board] if uptime.from_ns > until_ns]
        spans.append((from_ns, min([until_ns + repeats_within_ns, *reports_ns[index : index + 1], *boots_ns])))
    return spans


def find_unproven_power_cuts(run: Run, board: str) -> list[tuple[int, int]]:
    """The periods (from, until) of the board's power faults that may not have happened."""
    return [
        (cut.from_ns, cut.until_ns) for cut in run.stretches.excuses(board, causes=POWER_FAULTS) if not cut.is_proven
    ]
