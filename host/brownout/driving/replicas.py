"""A driven run of boards that serve Brownout's clients: their requests, and what they report."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any

from ..config.campaign.fault_spec import MAX_DURATION_S
from ..config.campaign.plan_part import PlanPart
from ..config.campaign.workload import PlannedOperation, read_operation
from ..errors import UsageError
from ..execution.clients import Workload
from ..execution.cluster_state import DIGEST_PERIOD_MS, LATE_TICK_MS
from ..execution.script.client_script import ClientScriptInjector
from ..execution.script.moments import Moment
from ..execution.session import RunSession
from ..history.observation_reports import MAX_BENCH_TRANSIT_NS, MAX_TRANSIT_NS, ReportedObservation, keep_if_newest
from ..history.types import BoardEvent, Operation
from ..protocols.hooks import OBSERVED_EVENT
from ..protocols.registry import filter_protocols
from ..util.toml_reader import TomlTable
from .script import STEP_S, OpenScript
from .session import DrivenSession

REQUEST_KEYS = ("key", "value", "expected", "null")


class OpenClientScript(OpenScript, ClientScriptInjector):
    def open(self) -> None:
        super().open()
        self.operations: list[PlannedOperation] = []
        self._requests.operations = self.operations

    def ask(self, entry: PlannedOperation) -> None:
        """Sends a request, and waits until it has an answer or has timed out."""
        index = len(self.operations)
        self.operations.append(entry)
        self.take_step(Moment(entry.at_s, requests=[index]))
        while self._requests.find_ended(index) is None and not self.no_new_faults.is_set():
            self.sleep(STEP_S)

    def find_last_operation(self) -> Operation | None:
        return self._requests.find_ended(len(self.operations) - 1)


class DrivenReplicas(DrivenSession, RunSession):
    injector: OpenClientScript

    def create_injector(self, workload: Workload, start_ns: int) -> OpenClientScript:
        injector = OpenClientScript(self.testbed, (), self.record.append_fault, start_ns, workload, (), 0.0)
        injector.open()
        self.manifest["script"] = injector.script_record
        self._agreement = self.watch_reports()
        self._last_reports: dict[str, BoardEvent] = {}
        self.testbed.telemetry.subscribe(self._note_reports, with_earlier=True)
        return injector

    def _note_reports(self, events: Sequence[BoardEvent]) -> None:
        for event in events:
            if event.kind == OBSERVED_EVENT:
                keep_if_newest(self._last_reports, event)

    # Requests.

    def read_request(self, board: str, operation: str, keys: Mapping[str, Any]) -> PlannedOperation:
        """Returns the request for the next step. Raises UsageError."""
        if not self.campaign.workload.operations:
            raise UsageError("the protocols of these boards serve no requests")
        TomlTable(dict(keys), "lab", "request").reject_unknown_keys(*REQUEST_KEYS)
        values = {"at_s": self.injector.find_next_step_s(), "operation": operation, "boards": [board], "only": True}
        table = TomlTable({**values, **keys}, "lab", "request")
        return read_operation(table, MAX_DURATION_S, self.campaign.workload.model, self.campaign.protocols)

    def finish_script(self) -> None:
        """After the script, clients repeat its kinds of request. One of those has to show that the boards work."""
        script = self.injector
        script.end_faults(list(script.open_faults))
        for closing_request in self.campaign.workload.operations:
            if all(entry.operation != closing_request.operation for entry in script.operations):
                script.ask(replace(closing_request, at_s=script.find_next_step_s()))
        self._wait_for_first_digest()
        script.wait_until_up()

    def _wait_for_first_digest(self) -> None:
        """The closing steps wait for the digests of all boards, but only once one of them has reported any."""
        if not filter_protocols(lambda row: row.changes, self.plan.protocols):
            return
        period_ms = self.plan.timing.get("digest_period_ms", DIGEST_PERIOD_MS)
        deadline_ns = self.testbed.now_ns() + (period_ms + LATE_TICK_MS) * 1_000_000
        while not self.testbed.cluster_state.has_digests and self.testbed.now_ns() < deadline_ns:
            if self.injector.no_new_faults.is_set():
                return
            self.injector.sleep(STEP_S)

    def adopt_requests(self) -> None:
        # A script that was interrupted before its first request keeps the closing one, or it would have a random load.
        operations = tuple(self.injector.operations) or self.campaign.workload.operations
        self.campaign = self.campaign.doing(operations)
        self.plan = replace(self.plan, workload=self.campaign.workload.to_json())
        self.workload.plan = self.campaign.workload
        self.prepare_closing()

    # What the boards show.

    def _is_of_current_boot(self, event: BoardEvent | None) -> bool:
        boot = event and self.testbed.cluster_state.last_boot_event(event.board)
        return event is not None and boot is not None and event.boot == boot.boot

    def find_leader(self) -> str | None:
        if obstacle := PlanPart.of(self.campaign.subject).explain_unknown_leader(self.campaign):
            raise UsageError(f"{obstacle[0]}; name the event by which a board takes the lead as `leads` in ABOUT")
        event = self.testbed.cluster_state.last_lead_event()
        return event.board if event and self._is_of_current_boot(event) and self.is_on(event.board) else None

    def observe(self, board: str) -> dict[str, Any] | None:
        if not self.plan.observed_protocols:
            raise UsageError("no protocol of these boards has the method observe(self); ask a board with lab.request")
        if self.testbed.state_observer is not None:
            return deepcopy(self.testbed.state_observer.find_observation(board))
        event = self._last_reports.get(board)
        if event is None or not self._is_of_current_boot(event):
            return None
        report = ReportedObservation(event)
        if report.known is None:
            raise UsageError(f"{board} cannot report what observe returns: {report.complaint or 'it is too large'}")
        return report.known

    def describe_state(self, board: str) -> str:
        digests = {name: by_board.get(board) for name, by_board in self.testbed.custom_protocol_digests().items()}
        parts = [f"{name} {version}" for name, version in self._agreement.name_versions(board).items()]
        parts += [f"digest of {name} {digest}" for name, digest in digests.items()]
        if self.plan.observed_protocols:
            parts.insert(0, str(self.observe(board)))
        return "; ".join(parts) or "holds nothing"

    def find_report_delay_s(self) -> float:
        transit_ns = MAX_BENCH_TRANSIT_NS if self.has_slow_steps else MAX_TRANSIT_NS
        return transit_ns / 1e9 * self.rig.pace[1]

    def aim_at_newest_state(self, boards: Collection[str]) -> None:
        self._agreement.begin(boards)

    def have_caught_up(self, boards: Collection[str]) -> bool:
        return self._agreement.have_caught_up(boards)

    def have_agreed(self, boards: Collection[str]) -> bool:
        if not self._agreement.can_watch():
            raise UsageError(
                'the boards report nothing on which they could agree: call `holds`, or declare "same" in ABOUT. With'
                " lab.wait_until, you can compare what they observe"
            )
        return self._agreement.have_agreed(boards)
