"""All waits at the end of a run of replicas: first for progress, under load, and then for equal states, in quiet.

Each wait ends as soon as the boards have done what they owe, and at the latest at the deadline of the check that asks
for it. Must not judge: the checks find a missed deadline in the record.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ...config.campaign.planner import Plan
from ...config.campaign.workload import AFTERMATH_S, IDLE_POLL_FACTOR
from ...consistency.protocols.model import Cluster
from ...contracts import Progress
from ...history.held_versions import list_odd_boards
from ...protocols.registry import ProtocolInfo, filter_protocols, single_board_config
from ..base_session import POLL_INTERVAL_S
from ..clients import Workload
from ..closing_requests import choose_closing_keys
from ..cluster_state import DIGEST_PERIOD_MS, PROBE_PERIOD_MS, probe_periods
from ..quiet.agreement import ReportedAgreement
from ..quiet.heals import DEADLINE_MARGIN_S
from ..replica_testbed import ReplicaTestbed
from ..survivors import has_quorum
from .answer_log import AnswerLog
from .journal_room import JournalRoom

POST_HEAL_LOAD_S = 2.5  # how long the load goes on after the last heal
POST_HEAL_TRICKLE_S = 0.5  # a shorter wait, after a further round, or if the load is only a trickle after `full_s`
COLLECT_TIMEOUT_S = 6.0  # a board sends an unacknowledged event again after 3 s
LATE_REQUEST_S = 3.0  # a random load gets so long to ask a board once more after its deadline


def has_log(plan: Plan) -> bool:
    return bool(filter_protocols(lambda row: row.acts_as == "vote", plan.protocols))


def read_digest_period_ms(plan: Plan) -> int:
    return int(plan.timing.get("digest_period_ms", DIGEST_PERIOD_MS))


def find_agreement_limit_s(plan: Plan) -> float:
    """The longest of the deadlines by which the checks want the boards to have caught up."""
    limit_s = float(plan.checks["converge_within_s"])
    if not has_log(plan):
        return limit_s
    idle_poll_s = IDLE_POLL_FACTOR * int(single_board_config(plan.timing).fetch_period_ms) / 1e3
    return max(limit_s, float(plan.checks["progress_within_s"]) + idle_poll_s)


@dataclass(frozen=True)
class ClosingWaits:
    """The waits of one run. They keep no state, so a phase that a mishap has disturbed can simply begin again.

    list_survivors: returns the boards that no fault has taken for good; a board may be lost during a wait.
    get_agreement: is called only if it is needed, since that has to read all events.
    """

    plan: Plan
    testbed: ReplicaTestbed
    workload: Workload
    cluster: Cluster
    answers: AnswerLog
    journal_room: JournalRoom
    manifest: dict[str, Any]
    progress: Progress
    list_survivors: Callable[[], Sequence[str]]
    get_agreement: Callable[[], ReportedAgreement]
    has_slow_steps: bool

    def _poll(self, is_done: Callable[[], object], deadline_ns: float) -> bool:
        """Returns whether it was done before the deadline."""
        while not is_done():
            if self.testbed.now_ns() >= deadline_ns:
                return False
            self.testbed.clock.sleep(POLL_INTERVAL_S)
        return True

    def _find_deadline_ns(self, limit_s: float) -> int:
        return int(self.testbed.now_ns() + int(limit_s * 1e9))

    def _list_protocols(self, predicate: Callable[[ProtocolInfo], object]) -> tuple[str, ...]:
        return filter_protocols(predicate, self.plan.protocols)

    # Progress, while the load goes on.

    def wait_for_any_progress(self) -> bool:
        """Waits for up to `progress_within_s`, and lets the load run on. Returns whether a random load was served."""
        load = self.workload.plan
        if "ended_early" in self.manifest and not (self.plan.faults or load.has_load):
            return False  # there is nothing to recover from, and no client
        self.progress("waiting for progress", 0, 1)
        self.workload.note_last_heal()  # some faults are never recorded as healed
        has_closing_requests = bool(load.until_served and load.operations)
        if has_closing_requests and not (load.is_brief or self.plan.steps):
            self._wait_before_closing_requests()

        since_ns = self.testbed.now_ns()
        deadline_ns = self._find_deadline_ns(self.plan.checks["progress_within_s"])
        if has_closing_requests:
            self.workload.go_on_after_script()
        has_progressed = False
        if has_log(self.plan):
            has_progressed = self._wait_for_decision(since_ns)
        elif load.has_load and not has_closing_requests:
            earlier_count = self.answers.ok_count
            has_progressed = self._poll(lambda: self.answers.ok_count > earlier_count, deadline_ns)
        if has_closing_requests:
            self._poll(lambda: self.answers.last_served_ns >= since_ns, deadline_ns)

        self._wait_for_first_answers(deadline_ns)
        self._let_load_run_on(since_ns, has_closing_requests)
        self.progress("waiting for progress", 1, 1)
        return has_progressed

    def _wait_before_closing_requests(self) -> None:
        """They would bring a board up to date that has missed one of the script's writes, and so hide that."""
        if self.has_slow_steps:
            self.testbed.clock.sleep(2 * POLL_INTERVAL_S)  # the events of the last write may be on their way
        self._wait_until_agreed(find_agreement_limit_s(self.plan))

    def _wait_for_decision(self, since_ns: int) -> bool:
        state = self.testbed.cluster_state
        height = state.decided_height
        if state.wait_until(lambda: state.decided_height > height, self.plan.checks["progress_within_s"]):
            return True
        # The load may all go to a user's protocol beside the log.
        return self.answers.last_served_ns >= since_ns or not self.workload.plan.operations_per_s

    def _wait_for_first_answers(self, deadline_ns: int) -> None:
        """Aims a random load at each board of a user's protocol that has never answered, until it does.

        Otherwise a short campaign would end before `answers` can tell a slow board from one that ignores its clients.
        """
        load = self.workload.plan
        if not self.cluster.own_operations or not load.has_random_load or load.is_brief:
            return
        for board in self.list_survivors():
            while board not in self.answers.answering_boards and self.testbed.now_ns() < deadline_ns:
                self.workload.prefer_board(board)
                self.testbed.clock.sleep(POLL_INTERVAL_S)
        self.workload.prefer_board(None)

    def _let_load_run_on(self, since_ns: int, has_closing_requests: bool) -> None:
        """The metrics of the last fault need some requests after it too."""
        has_had_aftermath = "further_from_ns" in self.manifest
        if self._list_protocols(lambda row: row.slow):
            self._sleep_under_load(POST_HEAL_LOAD_S)
        elif not has_closing_requests:
            is_short = has_had_aftermath or self.plan.workload.get("full_s")
            self._sleep_under_load(POST_HEAL_TRICKLE_S if is_short else POST_HEAL_LOAD_S)
        if self.workload.plan.around_faults_per_s and not has_had_aftermath:
            elapsed_s = (self.testbed.now_ns() - since_ns) / 1e9
            self._sleep_under_load(max(0.0, AFTERMATH_S - elapsed_s))

    def _sleep_under_load(self, duration_s: float) -> None:
        if self.has_journal_room_for(duration_s):
            self.testbed.clock.sleep(duration_s)

    def has_journal_room_for(self, duration_s: float) -> bool:
        """Whether the load may go on for so long. If not, the manifest notes how many requests would fill a journal."""
        if self.journal_room.estimate_time_left_s() >= duration_s:
            return True
        self.manifest["filling_requests"] = self.journal_room.estimate_filling_count(self.answers.request_count)
        return False

    def wait_for_each_operation(self) -> None:
        """Asks for each of a user's operations that was not served since the last heal, unless a script rules."""
        load, plan = self.workload.plan, self.plan
        if plan.steps or not (load.until_served if load.operations else load.has_load):
            return
        keys = choose_closing_keys(load)
        names = []
        for name in self.manifest.get("watched_operations", ()):
            spec = self.workload.loop.operation_spec(name)
            can_be_asked = spec.name in keys if load.operations else not spec.after
            if can_be_asked and has_quorum(plan, self.list_survivors(), spec.needs):
                names.append(spec.name)
        self.workload.unserved.ask(names, keys, float(plan.checks["progress_within_s"]) + DEADLINE_MARGIN_S)
        while self.workload.unserved.is_asking:
            self.testbed.clock.sleep(POLL_INTERVAL_S)

    def wait_for_busy_boards(self) -> bool:
        """Aims a random load at the boards that have served and now say `busy`. Returns whether all serve again."""
        load = self.workload.plan
        if not load.has_random_load or self.plan.steps or not self.plan.faults:
            return True
        names = {*self.cluster.own_operations}.intersection(self.manifest.get("watched_operations", ()))
        due_ns = self._find_deadline_ns(self.plan.checks["progress_within_s"] + DEADLINE_MARGIN_S)
        for turn in itertools.count():
            refusals_ns = self.answers.list_busy_servers(names)
            boards = [board for board in self.list_survivors() if board in refusals_ns]
            is_overdue = any(refusals_ns[board] >= due_ns for board in boards)
            if not boards or is_overdue or self.testbed.now_ns() >= due_ns + LATE_REQUEST_S * 1e9:
                break
            if not self.has_journal_room_for(LATE_REQUEST_S):
                break
            self.workload.prefer_board(boards[turn % len(boards)])
            self.testbed.clock.sleep(POLL_INTERVAL_S)
        self.workload.prefer_board(None)
        return not boards

    # Equal states, once the clients are silent.

    def wait_for_convergence(self, calm_s: float) -> bool:
        """Waits until all boards have caught up and converged, and for at least `calm_s`.

        Returns whether the digests of the shipped protocols have become equal.
        """
        state = self.testbed.cluster_state
        limit_s = float(self.plan.checks["converge_within_s"])
        calm_until_ns = self._find_deadline_ns(calm_s)
        self.progress("collecting", 0, 3)
        state.wait_for_height(self.list_survivors(), state.decided_height, limit_s)
        self.progress("collecting", 1, 3)
        has_converged = self._wait_for_shipped_digests(limit_s)
        self._wait_for_all_alive(limit_s)
        if self._list_protocols(lambda row: row.holds):  # they report board-local state after each boot
            state.wait_for_account_reports(self.list_survivors(), limit_s)
        self._wait_for_own_digests(limit_s)
        self._wait_for_lost_updates(limit_s)
        self.wait_until(calm_until_ns)
        self.progress("collecting", 2, 3)
        return has_converged

    def wait_until(self, until_ns: int) -> None:
        self._poll(lambda: False, until_ns)

    def _wait_for_lost_updates(self, limit_s: float) -> None:
        """Boards may get an update back by themselves after a restart, as from a log that they apply again."""
        if self.manifest.get("keeps_updates") and self.testbed.cluster_state.has_any_restarted():
            agreement = self.get_agreement()
            deadline_ns = self._find_deadline_ns(limit_s + DEADLINE_MARGIN_S)
            self._poll(lambda: not agreement.is_own_update_nowhere(), deadline_ns)

    def _wait_for_shipped_digests(self, limit_s: float) -> bool:
        survivors, period_ms = self.list_survivors(), read_digest_period_ms(self.plan)
        writes = [write for board, write in self.answers.last_gossip_writes.items() if board in survivors]
        timeout_s = limit_s + period_ms / 1e3
        return self.testbed.cluster_state.wait_for_equal_digests(
            survivors, timeout_s, period_ms=period_ms, writes=writes
        )

    def _wait_for_all_alive(self, limit_s: float) -> None:
        """A board that was wrongly declared dead is cleared by its next probe."""
        timing = self.plan.timing
        period_count = probe_periods(len(self.testbed.names) + 1, bool(timing.get("random_order")))
        probe_rounds_s = period_count * int(timing.get("probe_period_ms", PROBE_PERIOD_MS)) / 1000
        lost_numbers = {self.cluster.numbers[board] for board in self.cluster.lost_boards}
        self.testbed.cluster_state.wait_for_all_alive(self.list_survivors(), max(limit_s, probe_rounds_s), lost_numbers)

    def _wait_for_own_digests(self, limit_s: float) -> None:
        """Waits for equal digests in the users' protocols that promise to converge, and records the digests."""
        since_ns = self.testbed.now_ns()
        converging = self._list_protocols(lambda row: row.same)
        digests: dict[str, dict[str, str]] = {}

        def read_and_compare() -> bool:
            nonlocal digests
            digests = self._read_survivors_digests()
            return not any(list_odd_boards(digests.get(name, {})) for name in converging)

        are_equal = self._poll(read_and_compare, self._find_deadline_ns(limit_s))
        # If the state has gone on changing, its latest updates have yet to get their time.
        if not are_equal and self.get_agreement().own_change_ns > since_ns:
            self._wait_until_agreed(limit_s)
            read_and_compare()
        if digests:
            self.manifest["digests"] = {
                name: {"same": name in converging, "boards": by_board} for name, by_board in digests.items()
            }

    def _read_survivors_digests(self) -> dict[str, dict[str, str]]:
        lost_boards = set(self.cluster.lost_boards)
        return {
            name: {board: digest for board, digest in digests.items() if board not in lost_boards}
            for name, digests in self.testbed.custom_protocol_digests().items()
        }

    def _wait_until_agreed(self, limit_s: float) -> None:
        """Waits until the survivors have all that any of them holds now, in the states in which they promise that."""
        agreement = self.get_agreement()
        deadline_ns = self.testbed.now_ns() + (limit_s + DEADLINE_MARGIN_S) * 1e9
        agreement.begin(self.list_survivors())
        self._poll(lambda: not any(map(agreement.is_promised, agreement.find_lag(self.list_survivors()))), deadline_ns)

    # The record.

    def wait_for_missing_events(self) -> None:
        testbed = self.testbed
        testbed.wait_for_held_events()
        testbed.clock.sleep(POLL_INTERVAL_S)  # the events of the last operation are still on their way
        self._poll(testbed.telemetry.is_complete, self._find_deadline_ns(COLLECT_TIMEOUT_S))
        testbed.check_standing()
