"""Carries out a run against users' own firmware. serving/session.py adds clients to it.

The boards do their normal work while faults come and go. At the end everything is healed, and the boards get the time
that the campaign allows them to recover. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from typing import Any

from ....config.campaign.planner import Plan
from ....errors import TerminationInterrupt
from ....execution.faults.injector import FaultInjector
from ....execution.ruled_session import RuledSession
from ....util.clock import Signal
from ....util.plurals import format_count
from .agreement_monitor import AgreementMonitor
from .health import require_capable_broker
from .injector import POLL_INTERVAL_S, RecoveryAwareInjector
from .inputs import InputGiver, iter_due_inputs, start_endless_inputs
from .outage_script import OutageScriptInjector, has_script
from .recovery_monitor import RecoveryMonitor
from .timetable import TimetableInjector

PROGRESS_INTERVAL_S = 600.0
POST_RECOVERY_NS = 1_000_000_000  # the last sign of work must come this long after the boards have recovered


class OutageSession(RuledSession):
    """An outage run. testbed: a BlackBoxTestbed or a BlackBoxChipTestbed."""

    testbed: Any
    announces_end = False
    was_interrupted = False  # whether Ctrl-C ended the campaign early
    adversary: Callable[[], None] | None = None  # a task beside the campaign, which may call `adopt_plan`
    _recovery: RecoveryMonitor
    _is_any_link_undecided: Callable[[], bool]
    _inputs: InputGiver | None = None
    _agreement: AgreementMonitor | None = None

    def run(self) -> None:
        """Carries out the run. After Ctrl-C it ends cleanly, so that it can be judged, then raises the interrupt."""
        super().run()
        if self.was_interrupted:
            raise KeyboardInterrupt

    def initial_manifest(self) -> dict[str, Any]:
        assert self.plan.under_test is not None
        return {**super().initial_manifest(), "under_test": asdict(self.plan.under_test)}

    def adopt_plan(self, plan: Plan) -> None:
        """For a search, whose plan has gained all the steps that it has added to the timetable."""
        assert plan.under_test is not None and isinstance(self.injector, TimetableInjector)
        self.plan, self.injector.duration_s = plan, plan.duration_s
        self.manifest["under_test"] = asdict(plan.under_test)
        self.record.write_plan(plan.to_document())

    def raise_background_error(self) -> None:
        super().raise_background_error()
        require_capable_broker(self.testbed.observer.sessions.lacking_features)
        if self.testbed.observer.slow_pattern_errors:
            raise self.testbed.observer.slow_pattern_errors[0]
        if (observations := self.testbed.observer.observations) is not None and observations.errors:
            raise observations.errors[0]

    def create_workload(self) -> Any:
        return self.testbed.requester

    def create_injector(self, workload: Any, start_ns: int) -> FaultInjector:
        if self.testbed.under_test.on_time:
            return self.create_timetable(None, start_ns)
        if has_script(self.plan):
            return OutageScriptInjector(
                self.testbed, self.plan, self.record.append_fault, start_ns, self.coming_faults, self.first_s
            )
        return RecoveryAwareInjector(self.testbed, self.coming_faults, self.record.append_fault, start_ns)

    def create_timetable(self, workload: Any, start_ns: int) -> TimetableInjector:
        return TimetableInjector(
            self.testbed, self.plan, self.record.append_fault, start_ns, self.coming_faults, self.first_s, workload
        )

    def start_watch(self) -> None:
        """Also begins to give the campaign's inputs, and to follow the boards' state."""
        super().start_watch()
        testbed, plan, injector = self.testbed, self.plan, self.injector
        assert isinstance(injector, RecoveryAwareInjector)
        if self.rig.gateways and self.rig.rung == "bench":
            # The boards get their time to recover from the reboot of a gateway, too.
            self.watch.on_stall = lambda lost_ns: injector.recovery.expect_recovery(
                testbed.names, testbed.now_ns() - lost_ns
            )
            self.watch.start_for_gateways(plan.duration_s)
        if testbed.under_test.state_signs:
            limit_s = plan.checks["converge_within_s"]
            self._agreement = AgreementMonitor(testbed.observer, testbed.names, testbed.under_test, limit_s)
            injector.agreement = self._agreement
        if testbed.state_observer is not None:
            injector.stage_listeners.append(testbed.state_observer.on_fault_record)
        if testbed.under_test.inputs:
            self._start_inputs(injector)

    @property
    def inputs_until_s(self) -> float:
        return self.plan.duration_s

    def _start_inputs(self, injector: RecoveryAwareInjector) -> None:
        """Those that repeat go by the campaign's clock alone. The others are steps of the script."""
        entries = self.testbed.under_test.inputs
        due_inputs = iter_due_inputs(entries, self.plan.faults, self.inputs_until_s)
        self._inputs = InputGiver(
            self.testbed,
            (due for due in due_inputs if entries[due.index_in_campaign].every_s and due.at_s >= self.first_s),
            is_due=lambda due: injector.campaign_clock.elapsed_s() >= due.at_s,
            expects_requests=lambda: injector.has_steps_left,
            is_too_late=lambda due: due.at_s >= self.inputs_until_s,
        )
        if isinstance(injector, OutageScriptInjector | TimetableInjector):
            injector.giver = self._inputs
        start_endless_inputs(self.testbed)

    def wait_for_campaign_duration(self, start_ns: int) -> None:
        """Also reports the number of power cuts and crashes periodically, for users who watch an overnight run."""
        stop_signal = self.testbed.clock.signal()
        reporter = self.testbed.clock.start(
            partial(self._report_progress_periodically, stop_signal), "tells how far it is"
        )
        if self.adversary is not None:
            self.testbed.clock.start(self.adversary, "adversary")
        try:
            with self._catch_first_interrupt():
                name = f"campaign {self.plan.campaign}"
                while (elapsed_s := (self.testbed.now_ns() - start_ns) / 1e9) < (duration_s := self.plan.duration_s):
                    self.on_campaign_tick()
                    if self.testbed.has_missed_too_often or self.should_end_early():
                        break
                    self.progress(name, int(elapsed_s * 10), int(duration_s * 10))
                    self.raise_background_error()
                    self.testbed.clock.sleep(min(0.2, duration_s - elapsed_s))
                self.progress(name, int(duration_s * 10), int(duration_s * 10))
        finally:
            stop_signal.set()
            reporter.join(1.0)

    @property
    def _has_ended_early(self) -> bool:
        """Whether the user's `until` has ended the campaign."""
        return "ended_early" in self.manifest

    @contextmanager
    def _catch_first_interrupt(self) -> Iterator[None]:
        """Catches the first Ctrl-C, which ends only this block."""
        try:
            yield
        except KeyboardInterrupt as interrupt:
            if self.was_interrupted or isinstance(interrupt, TerminationInterrupt):
                raise
            self.was_interrupted = True

    def _report_progress_periodically(self, stop_signal: Signal) -> None:
        while not stop_signal.wait(PROGRESS_INTERVAL_S):
            cut_count, crash_count = self.testbed.observer.power_cut_count, len(self.testbed.crashes)
            self.progress(
                f"{format_count(cut_count, 'power cut')}, {format_count(crash_count, 'crash', 'crashes')}", 1, 1
            )

    def end_faults(self, injector: FaultInjector) -> None:
        """First waits for the remaining faults, which run later than planned if they had to wait for boards."""
        assert isinstance(injector, RecoveryAwareInjector)
        self._recovery, self._is_any_link_undecided = injector.recovery, injector.is_any_link_undecided
        while injector.pending_fault_count or injector.has_open_ended_fault or injector.has_steps_left:
            with self._catch_first_interrupt():
                if self.was_interrupted:
                    injector.skip_pending_faults()
                elif not self._has_ended_early:
                    self.should_end_early()
                self.progress("waiting until the boards work again, before the next fault", 0, 1)
                self.raise_background_error()
                self.testbed.clock.sleep(0.2)
        self._finish_inputs(injector)
        if self.testbed.under_test.has_rules:
            self._wait_for_last_faults(injector)  # the metrics are those of the campaign's end
            self._start_and_end.end()
        super().end_faults(injector)
        if isinstance(injector, OutageScriptInjector) and (self.plan.waits or injector.script_record["late"]):
            self.manifest["script"] = injector.script_record
        if self.was_interrupted or injector.skipped_fault_ids:
            self.manifest["not_begun"] = sorted(injector.skipped_fault_ids)
            self.manifest["missed_too_often"] = self.testbed.has_missed_too_often

    def _finish_inputs(self, injector: RecoveryAwareInjector) -> None:
        """The last ones are late if the campaign's clock has stood still."""
        while self._inputs is not None and self._inputs.task.is_alive():
            with self._catch_first_interrupt():
                if self.was_interrupted or self.testbed.has_missed_too_often or self._has_ended_early:
                    self._inputs.cancel()
                    injector.skip_pending_faults()
                self.raise_background_error()
                self.testbed.clock.sleep(POLL_INTERVAL_S)

    def wait_for_progress(self) -> None:
        self._wait_until_boards_work()
        self._wait_until_boards_rest()

    def _wait_until_boards_work(self) -> None:
        """Waits until each board has recovered and then shown one more sign of work, or has run out of time."""
        self.progress("waiting until the boards work again", 0, 1)
        self._wait_for_recovery(since_ns=0)
        self._wait_for_recovery(since_ns=self.testbed.now_ns() + POST_RECOVERY_NS)
        self._skip_to_tcp_timeout()
        self.progress("waiting until the boards work again", 1, 1)

    def _wait_until_boards_rest(self) -> None:
        """Gives them the time to agree, and that which the user's `eventually` needs."""
        calm_until_ns = self.testbed.now_ns() + self._start_and_end.closing_calm_s * 1e9
        if self._agreement is not None:
            self._wait_for_agreement(self._agreement)
        self._wait_while(lambda: self.testbed.now_ns() < calm_until_ns)

    def _wait_for_agreement(self, agreement: AgreementMonitor) -> None:
        self.progress("waiting until the boards agree", 0, 1)
        deadlines_ns = agreement.find_deadlines_ns(agreement.last_input_ns)
        while agreement.is_undecided(deadlines_ns):
            self.raise_background_error()
            self.testbed.clock.sleep(POLL_INTERVAL_S)
        self.progress("waiting until the boards agree", 1, 1)

    def _skip_to_tcp_timeout(self) -> None:
        """Shows whether a board that has failed to notice its dead connection is rescued when its TCP gives up."""
        testbed, sessions = self.testbed, self.testbed.observer.sessions
        if self._recovery.miss_count and (boards := sessions.list_unanswered_boards()):
            deadline_ns = testbed.now_ns() + testbed.under_test.back_within_s * 1e9
            testbed.link.expire_dead_connections(boards)
            while sessions.list_unanswered_boards() and testbed.now_ns() < deadline_ns:
                testbed.clock.sleep(POLL_INTERVAL_S)
            if not sessions.list_unanswered_boards():
                testbed.wait_for_working_boards(testbed.now_ns(), testbed.under_test.back_within_s)
                self._wait_for_recovery(since_ns=0)

    def _wait_for_recovery(self, since_ns: int) -> None:
        while self._recovery.is_any_board_undecided(self.testbed.names, since_ns) or self._is_any_link_undecided():
            self.raise_background_error()
            self.testbed.clock.sleep(POLL_INTERVAL_S)

    def collect_final_events(self) -> None:
        self.testbed.collect_link_events()
        self.testbed.check_standing()
