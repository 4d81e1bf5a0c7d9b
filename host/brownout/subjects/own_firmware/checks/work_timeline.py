"""Compares a board's signs of work with its outages: when was it silent without an excuse, and when did it recover?

    outage         #######                         #######
    signs     x x x         x     x x x x x x              x x x x x
                          |--------|            |----|
                     `back_within_s`, to settle   a silence: the next outage does not excuse it

An outage excuses the time that it covers. After it the board has `back_within_s` to begin working steadily, and from
then on it may not pause for longer than `max_work_pause_ns`. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....checkers.analysis.timeline.mishaps import MishapKind, is_gateway_outage
from ....checkers.analysis.timeline.run_index import TRIGGERED_POWER_OFF_KINDS
from ....config.campaign.under_test import LINE, TOPIC
from ....config.faults.kinds import SLOWED, WRAPS, kind_named, kinds_where
from ....config.faults.planned import AMOUNT_PARAMETERS
from ....history.types import ANNOUNCED_RESTART, DEAD_CONNECTION, MqttEventKind
from .bench_outages import list_bench_outages
from .needed_boards import find_lacks
from .uptime import (
    NETWORK,
    POWER,
    RecoveryTimeout,
    max_work_pause_ns,
    required_steady_work_ns,
    sorted_board_events,
    under_test_config,
)

BAD_NETWORK = "bad network"  # connected, but slow or lossy
# Faults that may silence a board, or hide its signs of work, although it keeps its power and network.
DISTURBING_KINDS = frozenset(kinds_where(lambda kind: kind.hides_work))
# Faults that may take power or network away at any time while they last.
DELAYED_KINDS = frozenset(kinds_where(lambda kind: kind.is_intermittent or kind.interrupts_write))
EQUIPMENT_MISHAPS = (MishapKind.EQUIPMENT_ERROR, MishapKind.BOARD_STUCK, MishapKind.BOARD_GONE)
RACE_WINDOW_NS = 100_000_000  # a fault that begins this soon after an outage was started during it


@dataclass(frozen=True)
class OutagePeriod:
    """causes: what the board lacked at some time in this period: POWER, NETWORK or BAD_NETWORK."""

    from_ns: int
    until_ns: int
    causes: frozenset[str] = frozenset()


@dataclass(frozen=True)
class WorkSilence:
    """A time without a sign of work that is longer than the campaign allows.

    allowed_ns: how long it could have lasted.
    follows_outage: it began when an outage ended; otherwise it began with a sign of work.
    ends_with_work: otherwise it lasted until the next outage, or the end of the run.
    is_in_grace_period: the board had only just begun to work, and `back_within_s` was not over.
    """

    from_ns: int
    until_ns: int
    allowed_ns: int
    follows_outage: bool
    ends_with_work: bool
    is_in_grace_period: bool = False


@dataclass(frozen=True)
class OutageRecovery:
    """What became of a board after one outage.

    cause: POWER, NETWORK or BAD_NETWORK. Power comes first: a fresh boot does not test reconnecting.
    fault_kinds: the faults that made up the outage.
    restored_ns: when the board had everything that it needs again.
    steady_from_ns: when it began to work steadily; None if not by `until_ns`, the next outage or the end of the run.
    has_failed: it was silent for too long before that.
    has_resumed: it showed a sign of work, and no further one was overdue at `until_ns`.
    is_proven: the outage is known to have happened, and to have reached the board.
    """

    board: str
    cause: str
    fault_kinds: tuple[str, ...]
    restored_ns: int
    steady_from_ns: int | None
    until_ns: int
    has_failed: bool
    has_resumed: bool
    is_proven: bool

    @property
    def is_conclusive(self) -> bool:
        return self.has_failed or self.steady_from_ns is not None

    @property
    def duration_s(self) -> float:
        """How long the board took to recover or, if it never did, how long it had."""
        return ((self.steady_from_ns or self.until_ns) - self.restored_ns) / 1e9


def merge_periods(periods: Iterable[OutagePeriod]) -> list[OutagePeriod]:
    """Joins periods that overlap or touch, and sorts them."""
    merged: list[OutagePeriod] = []
    for period in sorted(periods, key=lambda period: period.from_ns):
        if merged and period.from_ns <= merged[-1].until_ns:
            last = merged[-1]
            merged[-1] = OutagePeriod(last.from_ns, max(last.until_ns, period.until_ns), last.causes | period.causes)
        else:
            merged.append(period)
    return merged


def subtract_periods(periods: Iterable[OutagePeriod], holes: Sequence[OutagePeriod]) -> list[OutagePeriod]:
    """The parts of the periods that lie outside the holes, which must be in order."""
    parts = []
    for period in periods:
        from_ns = period.from_ns
        for hole in (hole for hole in holes if hole.until_ns > period.from_ns and hole.from_ns < period.until_ns):
            parts.append(OutagePeriod(from_ns, hole.from_ns))
            from_ns = hole.until_ns
        parts.append(OutagePeriod(from_ns, period.until_ns))
    return [part for part in parts if part.until_ns > part.from_ns]


class WorkTimeline:
    """One board's signs of work and outages."""

    def __init__(self, run: Run, board: str) -> None:
        self._run, self._board = run, board
        under_test = under_test_config(run)
        self._health_check_kind, _ = under_test.health_checks(board)["works"]
        self._needs_network = under_test.needs_network(board)
        self._max_pause_ns = max_work_pause_ns(under_test.every_s)
        self._required_steady_ns = required_steady_work_ns(under_test.every_s)
        timeout = RecoveryTimeout(under_test)
        self._timeouts_ns = [(0, timeout.timeout_ns)]  # from when on each applies
        for event in (
            sorted_board_events(run, board, POWER, NETWORK, MqttEventKind.LOGIN) if under_test.backoff_s else ()
        ):
            timeout.feed(event)
            self._timeouts_ns.append((event.received_ns, timeout.timeout_ns))
        self._work_times_ns = [event.received_ns for event in sorted_board_events(run, board, "works")]
        self.lacks = find_lacks(run, board)
        self.faults = run.stretches.excuses(board, causes=FAULTS)

    def recovery_timeout_ns(self, restored_ns: int) -> int:
        """How long the board had to work again after the outage that ended then."""
        return self._timeouts_ns[bisect_right(self._timeouts_ns, restored_ns, key=lambda entry: entry[0]) - 1][1]

    def find_faults(self, from_ns: int, until_ns: int) -> list[Excuse]:
        """The faults that had struck the board in that period, in the order in which they began."""
        faults = self._run.stretches.excuses(self._board, from_ns, until_ns, FAULTS)
        return [fault for fault in faults if fault.in_place[0] <= until_ns]

    def is_outage_proven(self, period: OutagePeriod, cause: str) -> bool:
        """Whether faults of that cause brought this period about, and all of them were proven."""
        faults = [fault for fault in self.find_faults(period.from_ns, period.until_ns) if _outage_cause(fault) == cause]
        return bool(faults) and all(fault.is_proven for fault in faults)

    # The timeline's periods, joined where they overlap.

    def _merge_excuses(self, cause: str) -> list[OutagePeriod]:
        excuses = self._run.stretches.excuses(self._board, causes=(cause,))
        return merge_periods(OutagePeriod(*excuse.in_place, frozenset((cause,))) for excuse in excuses)

    @cached_property
    def power_cuts(self) -> list[OutagePeriod]:
        return self._merge_excuses(POWER)

    @cached_property
    def network_outages(self) -> list[OutagePeriod]:
        return self._merge_excuses(NETWORK)

    @cached_property
    def dead_connections(self) -> list[OutagePeriod]:
        """The parts of `network_outages` in which only its dead connection excused the board, and no fault."""
        events = sorted_board_events(self._run, self._board, NETWORK)
        periods, missing, since_ns = [], set[str](), 0
        for event in events:
            if missing == {DEAD_CONNECTION} and event.received_ns > since_ns:
                periods.append(OutagePeriod(since_ns, event.received_ns))
            (missing.discard if event.fields["there"] else missing.add)(event.fields["why"])
            since_ns = event.received_ns
        if missing == {DEAD_CONNECTION}:
            periods.append(OutagePeriod(since_ns, max(since_ns, self._run.ended_ns)))
        return periods

    @cached_property
    def _work_outages(self) -> list[OutagePeriod]:
        """The periods in which the board could not work."""
        blocking_outages = [
            period for period in self.network_outages if self._needs_network or self._did_work_stop(period)
        ]
        return merge_periods([*self.power_cuts, *blocking_outages])

    def _did_work_stop(self, period: OutagePeriod) -> bool:
        """Whether the signs of work stopped in a network outage. If they went on, they show no recovery from it."""
        if self._health_check_kind == TOPIC:
            return True
        half_ns = (period.until_ns - period.from_ns) // 2  # ports and URLs are polled several times a second
        index = bisect_right(self._work_times_ns, period.until_ns)
        silent_ns = period.until_ns - (self._work_times_ns[index - 1] if index else 0)
        return silent_ns > (self._max_pause_ns if self._health_check_kind == LINE else half_ns)

    def find_disturbances(self, *, are_local: bool = False) -> Iterator[OutagePeriod]:
        """The faults and mishaps that may silence the board, and the time that a switch took for any other fault.

        are_local: only those that may also stop or hide work that needs no network.
        """
        for outage in list_bench_outages(self._run):
            if is_gateway_outage(outage) or not are_local:
                yield OutagePeriod(outage.from_ns, min(outage.until_ns, self._run.ended_ns))
        for excuse in self._run.stretches.excuses(self._board, causes=(*FAULTS, *EQUIPMENT_MISHAPS)):
            if are_local and _outage_cause(excuse) in (NETWORK, BAD_NETWORK):
                continue
            if excuse.cause in DISTURBING_KINDS or excuse.cause in EQUIPMENT_MISHAPS:
                causes = frozenset((BAD_NETWORK,) if excuse.cause in AMOUNT_PARAMETERS else ())
                yield OutagePeriod(excuse.from_ns, min(excuse.until_ns, self._run.ended_ns), causes)
            elif excuse.cause not in TRIGGERED_POWER_OFF_KINDS:
                yield OutagePeriod(excuse.from_ns, excuse.in_place[0])

    @cached_property
    def disturbances(self) -> list[OutagePeriod]:
        return list(self.find_disturbances())

    @cached_property
    def excused_periods(self) -> list[OutagePeriod]:
        """The periods in which the board need not show that it works."""
        periods = [*self.power_cuts, *self.network_outages, *self.disturbances, *self.announced_restarts]
        return merge_periods([*periods, *(OutagePeriod(lack.from_ns, lack.until_ns) for lack in self.lacks)])

    @cached_property
    def announced_restarts(self) -> list[OutagePeriod]:
        """The moments at which the board announced a restart that then came. Each gives it `back_within_s`.

        Restarts without work between them share that time, so that a boot loop is not excused.
        """
        moments, announced_ns, has_worked = [], 0, False
        for event in sorted_board_events(self._run, self._board, "works", "restarting", "boot"):
            if event.kind == "works":
                has_worked = True
            elif event.kind == "restarting":
                announced_ns = event.received_ns
            else:
                if has_worked and event.fields["reset_cause"] == ANNOUNCED_RESTART and announced_ns > self._run.zero_ns:
                    moments.append(OutagePeriod(announced_ns, announced_ns))
                has_worked = False
        return moments

    def find_excused_period(self, at_ns: int) -> OutagePeriod | None:
        """The last excused period that had begun by that time."""
        index = bisect_right(self.excused_periods, at_ns, key=lambda period: period.from_ns)
        return self.excused_periods[index - 1] if index else None

    def is_ended_by_ongoing_fault(self, from_ns: int, until_ns: int) -> bool:
        """Whether the calm from..until was ended by a fault that was already under way, such as a flapping one."""
        return until_ns < self._run.ended_ns and any(
            fault.from_ns <= from_ns + RACE_WINDOW_NS
            and (fault.cause in DELAYED_KINDS | DISTURBING_KINDS or fault.in_place[0] > from_ns)
            and fault.until_ns >= until_ns
            for fault in self.faults
        )

    # Silences.

    @cached_property
    def silences(self) -> list[WorkSilence]:
        """In the order of time."""
        starts_ns = [self._run.zero_ns, *(period.until_ns for period in self.excused_periods)]
        ends_ns = [*(period.from_ns for period in self.excused_periods), self._run.ended_ns]
        return [
            silence
            for from_ns, until_ns in zip(starts_ns, ends_ns, strict=True)
            if until_ns > from_ns
            for silence in self._find_silences(from_ns, until_ns)
        ]

    def _find_silences(self, from_ns: int, until_ns: int) -> Iterator[WorkSilence]:
        """The silences in one period without any excuse."""
        first_index, end_index = bisect_right(self._work_times_ns, from_ns), bisect_right(self._work_times_ns, until_ns)
        if first_index and from_ns == self._run.zero_ns:
            first_index -= 1  # no outage lies between the last sign before the campaign and its start
        timeout_ns = self.recovery_timeout_ns(from_ns)
        work_times_ns, deadline_ns = self._work_times_ns[first_index:end_index], from_ns + timeout_ns
        resumed_ns = work_times_ns[0] if work_times_ns else until_ns
        if resumed_ns > deadline_ns and self._is_work_overdue(
            self._work_times_ns[first_index - 1] if first_index else None, resumed_ns
        ):
            yield WorkSilence(from_ns, resumed_ns, timeout_ns, follows_outage=True, ends_with_work=bool(work_times_ns))
        for work_ns, next_ns in pairwise([*work_times_ns, until_ns]):
            if next_ns - work_ns > self._max_pause_ns:
                is_in_grace_period = work_ns - resumed_ns < self._max_pause_ns and next_ns <= deadline_ns
                yield WorkSilence(
                    work_ns, next_ns, self._max_pause_ns, False, next_ns <= work_times_ns[-1], is_in_grace_period
                )
                resumed_ns = next_ns

    def _is_work_overdue(self, last_work_ns: int | None, at_ns: int) -> bool:
        """Whether a sign was due by that time. A board that worked through a fault keeps its usual rhythm."""
        if last_work_ns is None or at_ns - last_work_ns > self._max_pause_ns:
            return True
        index = bisect_left(self._work_outages, at_ns, key=lambda period: period.from_ns)
        return index > 0 and self._work_outages[index - 1].until_ns >= last_work_ns

    # Recoveries.

    def find_recoveries(self) -> list[OutageRecovery]:
        """One for each outage that ended during the run. Outages of overlapping faults count as one."""
        recoveries: list[OutageRecovery] = []
        unfinished_outage: OutagePeriod | None = None
        next_starts_ns = [*(period.from_ns for period in self._work_outages), self._run.ended_ns][1:]
        for outage, until_ns in zip(self._work_outages, next_starts_ns, strict=True):
            joined_outage = outage
            if unfinished_outage is not None:
                joined_outage = OutagePeriod(
                    unfinished_outage.from_ns, outage.until_ns, unfinished_outage.causes | outage.causes
                )
            recovery = self._build_recovery(joined_outage, until_ns)
            continues_into_next = not recovery.is_conclusive and (
                self.is_ended_by_ongoing_fault(outage.until_ns, until_ns)
                or self._is_aftermath(outage.until_ns, until_ns)
            )
            unfinished_outage = joined_outage if continues_into_next else None
            if not continues_into_next and until_ns > outage.until_ns:
                recoveries.append(recovery)
        for period in merge_periods(period for period in self.disturbances if period.causes):
            index = bisect_left(self._work_outages, period.until_ns, key=lambda outage: outage.until_ns)
            until_ns = self._work_outages[index].from_ns if index < len(self._work_outages) else self._run.ended_ns
            if until_ns > period.until_ns:
                recoveries.append(self._build_recovery(period, until_ns))
        return recoveries

    def _is_aftermath(self, restored_ns: int, next_outage_ns: int) -> bool:
        """Whether the next outage follows at once, and without a new fault.

        A board that tries again just before a fault ends gets another dead connection, which outlasts the fault.
        """
        if next_outage_ns >= self._run.ended_ns or next_outage_ns - restored_ns > RACE_WINDOW_NS:
            return False
        faults = self.find_faults(restored_ns, next_outage_ns + RACE_WINDOW_NS)
        return all(fault.from_ns < restored_ns - RACE_WINDOW_NS for fault in faults)

    def _build_recovery(self, outage: OutagePeriod, until_ns: int) -> OutageRecovery:
        cause = next(cause for cause in (POWER, NETWORK, BAD_NETWORK) if cause in outage.causes)
        steady_from_ns, has_failed = self._find_steady_work(outage.until_ns, until_ns)
        restored_ns = outage.until_ns
        # perhaps another fault held the board up
        if (steady_from_ns or until_ns) - restored_ns > self.recovery_timeout_ns(restored_ns):
            excused_period = self.find_excused_period((steady_from_ns or until_ns) - 1)
            if excused_period is not None and not has_failed:
                restored_ns = max(restored_ns, min(excused_period.until_ns, steady_from_ns or until_ns))
        faults = self.find_faults(outage.from_ns, outage.until_ns)
        is_proven = self.is_outage_proven(outage, cause) and (cause != NETWORK or self._did_work_stop(outage))
        fault_kinds = tuple(dict.fromkeys(fault.cause for fault in faults))
        last_index = bisect_right(self._work_times_ns, until_ns) - 1
        has_resumed = last_index >= 0 and self._work_times_ns[last_index] > max(
            outage.until_ns, until_ns - self._max_pause_ns
        )
        return OutageRecovery(
            self._board, cause, fault_kinds, restored_ns, steady_from_ns, until_ns, has_failed, has_resumed, is_proven
        )

    def _find_steady_work(self, from_ns: int, until_ns: int) -> tuple[int | None, bool]:
        """Returns when the board began to work steadily in that period, and whether it had been silent too long."""
        first_index, end_index = bisect_right(self._work_times_ns, from_ns), bisect_right(self._work_times_ns, until_ns)
        has_failed = False
        for index in range(bisect_left(self.silences, from_ns, key=lambda gap: gap.from_ns), len(self.silences)):
            silence = self.silences[index]
            has_settled = (
                first_index < end_index and silence.from_ns - self._work_times_ns[first_index] >= self._max_pause_ns
            )
            if silence.from_ns >= until_ns or (has_settled and self._is_work_steady(first_index, silence.from_ns)):
                break
            if silence.is_in_grace_period and self._was_steady_before_last_fault(first_index, silence.from_ns):
                break  # that pause belongs to the other fault's recovery
            has_failed = has_failed or not silence.is_in_grace_period
            first_index = bisect_left(self._work_times_ns, silence.until_ns)
        is_steady = first_index < end_index and self._is_work_steady(first_index, self._work_times_ns[end_index - 1])
        return self._work_times_ns[first_index] if is_steady else None, has_failed

    def _was_steady_before_last_fault(self, first_index: int, at_ns: int) -> bool:
        period = self.find_excused_period(at_ns)
        last_index = bisect_right(self._work_times_ns, period.from_ns) - 1 if period else -1
        return last_index > first_index and self._is_work_steady(first_index, self._work_times_ns[last_index])

    def _is_work_steady(self, first_index: int, last_work_ns: int) -> bool:
        return last_work_ns - self._work_times_ns[first_index] >= self._required_steady_ns


def _outage_cause(fault: Excuse) -> str:
    kind = kind_named(fault.cause)
    if kind.link_effect == SLOWED:
        return BAD_NETWORK
    if kind.clock_effect == WRAPS:  # it begins with a power cycle
        return POWER
    return {"power": POWER, "link": NETWORK, "broker": NETWORK}.get(kind.group, "")
