"""Turns the values that boards showed into a timeline of holdings, on which the figures of all replicas are measured.

Values have no versions, so they are given some:

- A value that no other board shows is an update, with a new version. What a board shows on booting is none.
- A board that takes another's value has that one's version.
- If the newer of two values gives way, all who show the older one have the newer version too: it has been dealt with.

Gives no verdicts.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

from ....checkers.analysis.holdings.gossip_spread import SpreadMeter
from ....checkers.analysis.holdings.holdings import Holdings, Update
from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.distribution import Duration
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.run_index import RunIndex
from ....checkers.analysis.timeline.timeline import Timeline
from ....history.fault_dates import Dated
from .company import Company
from .differences import find_differences
from .shown_states import Report, ShownStates
from .uptime import POWER

MAX_LAG_NS = 2_000_000_000  # a board that shows an update this soon has followed it, even if others have moved on
STARTUP_NS = 1_000_000_000  # what a board shows this soon after its first sign of work, it has had from its start


@dataclass
class HeldValue:
    """since: the report with which it changed to this value. version: 0 if it has none."""

    since: Report
    latest: Report
    version: int


class ShownStateMeter(SpreadMeter):
    """Measures the states that the boards of this run showed."""

    def __init__(self, run: Run, timeline: Timeline, states: ShownStates) -> None:
        self.differences = find_differences(run, states, Company(run))
        self._fault_starts_ns = [outage.from_ns for outage in run.outages]
        self._limit_ns = run.converge_ns + states.error_ns
        holdings = HoldingsBuilder(run, timeline, states).build()
        super().__init__(holdings, timeline.without(frozenset(timeline.uptimes) - {*states.boards}), run.ended_ns)
        boots_ns = {(board, up.boot.number): up.from_ns for board in states.boards for up in timeline.uptimes[board]}
        self._booting_periods_ns = [
            (event.received_ns, boots_ns[event.board, event.boot + 1])
            for event in run.by_kind.get(POWER, ())
            if event.fields["there"] and (event.board, event.boot + 1) in boots_ns
        ]

    def measure_catch_up(self, start: Dated, board: str | None = None) -> Duration:
        """The error is that of the start, plus the time between two reports of a board."""
        duration = self.catch_up(start.at_ns, board)
        return duration.with_error(duration.error_ms + start.error_ms)

    def was_any_left_behind(self, start: Dated, catch_up: Duration, usual_ms: float) -> bool:
        """How long an update usually takes in the user's firmware is not known, so any wait counts."""
        return catch_up.is_unfinished or catch_up.ms > 0

    def catch_up(self, healed_ns: int, board: str | None = None) -> Duration:
        """As for Brownout's firmware, it counts from when the boards whose power has returned have booted."""
        boots_ns = [until_ns for from_ns, until_ns in self._booting_periods_ns if from_ns <= healed_ns < until_ns]
        from_ns = max([healed_ns, *boots_ns])
        duration = super().catch_up(from_ns, board)
        # By their versions, boards whose values go on changing soon have "something newer", although they never agree.
        due_ns = min([from_ns + self._limit_ns, *(at_ns for at_ns in self._fault_starts_ns if at_ns > from_ns)])
        ends_ns = [
            one.until_ns if one.until_ns < self._end_ns else NEVER_NS
            for one in self.differences
            if one.from_ns < due_ns and one.until_ns - max(one.from_ns, from_ns) > self._limit_ns
            if board in (None, *one.boards)
        ]
        if ends_ns and max(ends_ns) - from_ns > duration.ms * 1e6:
            return self._make_duration(from_ns, max(ends_ns), max(ends_ns))
        return duration


class HoldingsBuilder:
    def __init__(self, run: RunIndex, timeline: Timeline, states: ShownStates) -> None:
        self._run, self._timeline, self._states = run, timeline, states
        self._holdings = Holdings(states.boards)
        self._held: dict[str, dict[str, HeldValue]] = defaultdict(dict)  # by key, and then by running board
        self._recent_updates: dict[str, list[tuple[Report, int]]] = defaultdict(list)  # by key, with their versions
        self._last_version = 0
        self._fingerprints: dict[str, dict[str, int]] = {board: {} for board in timeline.uptimes}
        self._first_works_ns: dict[tuple[str, int], int] = {}
        for event in run.by_kind.get("works", ()):
            self._first_works_ns.setdefault((event.board, event.boot), event.received_ns)

    def build(self) -> Holdings:
        holdings, uptimes = (
            self._holdings,
            [up for board in self._states.boards for up in self._timeline.uptimes[board]],
        )
        holdings.error_ms = self._states.error_ns / 1e6
        holdings.states = [(-NEVER_NS, board, frozenset()) for board in self._timeline.uptimes]
        holdings.blind_periods_ns = self._states.unseen_periods_ns + [
            (gap.fields["from_ns"], gap.received_ns)
            for gap in self._run.by_kind.get("console_gap", ())
            if not self._states.sign.topic
        ]
        ends_ns = {(up.boot.board, up.boot.number): up.until_ns for up in uptimes}
        stops = sorted(((up.until_ns, up.boot.board) for up in uptimes if up.until_ns != NEVER_NS), reverse=True)
        for report in self._states.reports:
            while stops and stops[-1][0] < report.at_ns:
                self._forget(*stops.pop())
            if report.at_ns <= ends_ns.get((report.board, report.boot), NEVER_NS):
                self._take(report)
        for stop in reversed(stops):
            self._forget(*stop)
        return holdings

    def _forget(self, at_ns: int, board: str) -> None:
        self._holdings.record_loss(at_ns, board)
        self._fingerprints[board] = {}
        self._holdings.states.append((at_ns, board, frozenset()))
        for key, held in self._held.items():
            if held.pop(board, None):
                self._note_agreements(at_ns, key)

    def _take(self, report: Report) -> None:
        held, agree = self._held[report.key], self._states.agree
        own = held.get(report.board)
        if own is not None and (own.latest.text, own.latest.number) == (report.text, report.number):
            return
        if own is not None and agree(own.since, report):
            own.latest = report
        else:
            has_peer = any(agree(other.latest, report) for other in held.values() if other is not own)
            version = own.version if own else 0
            held[report.board] = HeldValue(report, report, version if has_peer else self._find_version(report, own))
        self._share_versions(report)
        self._note_agreements(report.at_ns, report.key)

    def _find_version(self, report: Report, own: HeldValue | None) -> int:
        """The version of a value that no other board shows at the moment."""
        since_ns = report.at_ns - MAX_LAG_NS - self._states.error_ns
        recent = [(update, version) for update, version in self._recent_updates[report.key] if update.at_ns >= since_ns]
        self._recent_updates[report.key] = recent
        for update, version in recent:
            if version > (own.version if own else 0) and self._states.agree(update, report):
                return version
        first_work_ns = self._first_works_ns.get((report.board, report.boot), NEVER_NS)
        is_from_boot = own is None and report.at_ns <= first_work_ns + STARTUP_NS + self._states.error_ns
        if is_from_boot and self._held[report.key]:
            return 0
        self._last_version += 1
        if not is_from_boot:
            self._holdings.updates.append(Update(report.at_ns, report.key, self._last_version))
            recent.append((report, self._last_version))
        return self._last_version

    def _share_versions(self, report: Report) -> None:
        """Gives all who agree with this report their newest version, unless that still stands for another value."""
        held = self._held[report.key]
        group = {board: value for board, value in held.items() if self._states.agree(value.latest, report)}
        other_versions = {value.version for board, value in held.items() if board not in group}
        newest = max({value.version for value in group.values()} - other_versions, default=0)
        for board, value in group.items():
            value.version = max(value.version, newest)
            if value.version:
                self._holdings.record_version(report.at_ns, board, report.key, value.version)

    def _note_agreements(self, at_ns: int, key: str) -> None:
        """Sorts the boards into classes that agree on this key. All are in one only if every two of them agree."""
        firsts: list[Report] = []  # the lowest value of each class
        for report in sorted((value.latest for value in self._held[key].values()), key=lambda one: one.number or 0.0):
            place = next(
                (place for place, first in enumerate(firsts) if self._states.agree(first, report)), len(firsts)
            )
            firsts += [report] * (place == len(firsts))
            fingerprint = self._fingerprints[report.board]
            if fingerprint.get(key) != place:
                fingerprint[key] = place
                self._holdings.states.append((at_ns, report.board, frozenset(fingerprint.items())))
