"""Tells whether a fault has put the boards' agreement to a test. Gives no verdicts.

A change of the state during the fault is not enough. Firmware that never repeats a lost update passes both of these:

    b1     0 |  1      | 1         b1     0 |  1   0  | 0
    b2     0 |  1      | 1         b2     0 |         | 0
             partition                      partition
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import combinations, pairwise, permutations, product

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....checkers.analysis.timeline.run_index import POWER_OFF_KINDS
from ....config.faults.kinds import kind_named
from .company import PARTITION_KINDS, Company, find_earliest_end_ns
from .shown_states import INPUT, Report, ShownStates
from .uptime import under_test_config

NETWORK_GROUPS = ("link", "broker")  # of the kinds of fault
REPORT_DELAY_NS = 1_000_000_000  # how soon a board that is back shows what happened while it was away


def _time_ns(report: Report) -> int:
    return report.at_ns


def _list_returns_ns(company: Company, fault: Excuse, board: str) -> list[int]:
    """When the absences ended that the fault has caused. A boot may be seen only after the fault's end."""
    absences = sorted(absence for absence in company.list_absences(board) if absence[0] >= fault.from_ns)
    caused = [absence for absence in absences if absence[0] <= fault.until_ns]
    if not caused and fault.cause in POWER_OFF_KINDS and board in fault.boards:
        caused = absences[:1]
    return [end_ns for _, end_ns in caused]


class FaultEffect:
    """What one fault did to the state that the boards show."""

    def __init__(self, run: Run, states: ShownStates, company: Company, fault: Excuse) -> None:
        self._run, self._states, self.fault = run, states, fault
        self._from_ns, self._healed_ns = fault.in_place
        self._earliest_end_ns = find_earliest_end_ns(fault)
        self.is_partition = fault.cause in PARTITION_KINDS
        self._cut_links = run.timeline.period_at(sum(fault.in_place) // 2).cut_links
        # For each board that lost its power or its network: by when it has shown what it came back with.
        self._back_ns = {
            board: max(self._healed_ns, *ends_ns) + REPORT_DELAY_NS + states.error_ns
            for board in states.boards
            if (ends_ns := _list_returns_ns(company, fault, board))
        }
        self._due_ns = max([self._healed_ns, *self._back_ns.values()]) + run.converge_ns + states.error_ns

    @property
    def is_network_outage(self) -> bool:
        """Whether it took the network from a board that kept running."""
        return bool(self._back_ns) and kind_named(self.fault.cause).group in NETWORK_GROUPS and not self.is_partition

    @property
    def steady_entries(self) -> set[int]:
        """The `inputs` that began before the heal, and repeat within `converge_within_s`. Boards may rely on those."""
        run = self._run
        return {
            index
            for index, entry in enumerate(under_test_config(run).inputs)
            if (entry.at_s or 0) < run.since_s(self._healed_ns) and 0 < entry.every_s * 1e9 <= run.converge_ns
        }

    def has_changed(self, key: str) -> bool:
        """Whether a board showed another value during the fault, or came back from it with one."""
        changes = (self._list_changes(board, key, self._from_ns, self._healed_ns) for board in self._states.boards)
        return any(changes) or self._has_returned_changed(key)

    def is_followed_by_change(self) -> bool:
        boards_and_keys = product(self._states.boards, self._states.keys)
        return any(self._list_changes(board, key, self._from_ns, NEVER_NS) for board, key in boards_and_keys)

    def has_caused_work(self) -> bool:
        """Whether the boards had to make up for the fault. One that parts no boards, such as a loss, needs no proof."""
        if not (self.is_partition or self._back_ns) or self._states.sign.counts_per_s:
            return True
        if any(map(self._was_overwritten, self._states.keys)):
            return False
        if self.is_partition and any(map(self._was_left_to_restart, self._states.keys)):
            return False
        return any(
            self._differs_at(self._earliest_end_ns, key)
            or self._differs_at(self._healed_ns, key)
            or self._has_returned_changed(key)
            or self._has_merged(key)
            or self._has_got_through(key)
            for key in self._states.keys
        )

    def _is_change(self, before: Report | None, after: Report | None) -> bool:
        if before is None or after is None:
            return before is not after
        return before.text != after.text if self._states.sign.counts_per_s else not self._states.agree(before, after)

    def _list_changes(self, board: str, key: str, from_ns: int, until_ns: int) -> list[Report]:
        series = self._states.series(board, key)
        first, end = bisect_left(series, from_ns, key=_time_ns), bisect_right(series, until_ns, key=_time_ns)
        reports = [series[first - 1] if first else None, *series[first:end]]
        return [after for before, after in pairwise(reports) if after and self._is_change(before, after)]

    def _find_reports_around(self, at_ns: int, board: str, key: str) -> tuple[Report | None, Report | None]:
        series = self._states.series(board, key)
        index = bisect_right(series, at_ns, key=_time_ns)
        return series[index - 1] if index else None, series[index] if index < len(series) else None

    def _has_returned_changed(self, key: str) -> bool:
        for board, back_ns in self._back_ns.items():
            until_ns = min(back_ns, self._find_next_input_ns() - 1)
            before, after = self._find_reports_around(self._healed_ns, board, key)
            if before and after and after.at_ns <= until_ns and self._is_change(before, after):
                return True
        return False

    def _differs_at(self, at_ns: int, key: str, boards: Sequence[str] = ()) -> bool:
        shown = [self._find_reports_around(at_ns, board, key)[0] for board in boards or self._states.showing_boards]
        return any(self._is_change(*pair) for pair in combinations(shown, 2))

    def _find_next_input_ns(self) -> int:
        """When the first input came after the heal, leaving out the steady ones; NEVER_NS if none did."""
        steady_entries = self.steady_entries
        # Stored runs may not say which entry an input came from. It is then taken for a steady one, if there is any.
        default_entry = min(steady_entries, default=None)
        inputs = self._run.of(INPUT)
        times_ns = (one.received_ns for one in inputs if one.fields.get("entry", default_entry) not in steady_entries)
        return min((at_ns for at_ns in times_ns if at_ns > self._healed_ns), default=NEVER_NS)

    def _was_overwritten(self, key: str) -> bool:
        """Whether a new input came in time to settle the boards' difference for them."""
        input_ns = self._find_next_input_ns()
        return input_ns < self._due_ns and all(
            self._differs_at(at_ns, key) for at_ns in (self._healed_ns, input_ns - 1)
        )

    def _was_left_to_restart(self, key: str) -> bool:
        """Whether each difference at the heal lasted until a restart. Firmware may ask for the state only at boot."""
        pairs = combinations(self._states.showing_boards, 2)
        differing_pairs = [pair for pair in pairs if self._differs_at(self._healed_ns, key, pair)]
        return bool(differing_pairs) and all(
            any(self._differs_at(at_ns, key, pair) for at_ns in self._list_restarts_ns(pair))
            for pair in differing_pairs
        )

    def _list_restarts_ns(self, pair: Sequence[str]) -> list[int]:
        """In the time to agree: when one of these boards was first without power, or when another got it back."""
        times_ns = (
            max(cut.in_place[0], self._healed_ns) if any(map(cut.touches, pair)) else find_earliest_end_ns(cut)
            for cut in self._run.stretches.excuses(None, causes=POWER_OFF_KINDS)
            if cut.in_place[1] + REPORT_DELAY_NS > self._healed_ns
        )
        return [at_ns for at_ns in times_ns if at_ns < self._due_ns]

    def _has_merged(self, key: str) -> bool:
        """Whether parted boards took a common new value after the heal, as they do when they add up their counts."""
        starts_ns = (fault.in_place[0] for fault in self._run.stretches.excuses(None, causes=FAULTS))
        later_faults_ns = (at_ns for at_ns in starts_ns if at_ns > self._healed_ns)
        until_ns = min(self._due_ns, self._find_next_input_ns() - 1, *later_faults_ns)
        links = self._list_cut_links()
        return any(self._has_common_change(link, key, self._earliest_end_ns, until_ns) for link in links)

    def _has_got_through(self, key: str) -> bool:
        """Whether a change found a way around the fault, such as through a third board."""
        given_input = {one.board for one in self._run.of(INPUT) if self._from_ns <= one.received_ns <= self._healed_ns}
        # If another board than the source was given an input too, the change may have come from there.
        return any(
            self._has_common_change((source, target), key, self._from_ns, self._healed_ns)
            for source, target in self._list_cut_links()
            if given_input <= {source} and self._has_detour(source, target)
        )

    def _has_detour(self, source: str, target: str) -> bool:
        """Always true unless the fault has cut links: boards without a network may still have a radio."""
        return any(self._cut_links.isdisjoint({(source, relay), (relay, target)}) for relay in self._run.boards)

    def _list_cut_links(self) -> list[tuple[str, str]]:
        """If the fault touched none of the boards that have a state, it may have parted them all from their hub."""
        links = list(permutations(self._states.showing_boards, 2))
        return [link for link in links if link in self._cut_links or self._back_ns.keys() & link] or links

    def _has_common_change(self, boards: tuple[str, str], key: str, from_ns: int, until_ns: int) -> bool:
        changes = (self._list_changes(board, key, from_ns, until_ns) for board in boards)
        return any(self._states.agree(*pair) for pair in product(*changes))
