"""A driven run of boards that serve Brownout's clients: their requests, and what they report."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from typing import Any

from brownout_node import hooks

from ..config.campaign.fault_spec import MAX_DURATION_S
from ..config.campaign.plan_part import PlanPart
from ..config.campaign.workload import PlannedOperation, read_operation
from ..consistency.protocols import ProtocolModels
from ..consistency.protocols.model import Circumstances
from ..errors import UsageError
from ..execution.clients import Workload
from ..execution.cluster_state import DIGEST_PERIOD_MS, LATE_TICK_MS
from ..execution.examination import describe_cluster
from ..execution.session import RunSession
from ..history.observation_reports import (
    MAX_BENCH_TRANSIT_NS,
    MAX_TRANSIT_NS,
    LeftOutError,
    ReportedObservation,
    keep_if_newest,
)
from ..history.types import BoardEvent
from ..protocols.hooks import OBSERVED_EVENT
from ..protocols.registry import filter_protocols
from ..util.toml_reader import TomlTable
from .client_script import OpenClientScript
from .script import STEP_S
from .session import DrivenSession
from .state_fetch import StateFetcher

REQUEST_KEYS = ("key", "value", "expected", "null")


class DrivenReplicas(DrivenSession, RunSession):
    injector: OpenClientScript

    def create_injector(self, workload: Workload, start_ns: int) -> OpenClientScript:
        injector = OpenClientScript(self.testbed, (), self.record.append_fault, start_ns, workload, (), 0.0)
        injector.open()
        self.manifest["script"] = injector.script_record
        self._agreement = self.watch_reports()
        self._last_reports: dict[str, BoardEvent] = {}
        self.testbed.telemetry.subscribe(self._note_reports, with_earlier=True)
        # The firmware that a stored run holds may be too old to send pages.
        firmware = self.testbed.groups.firmware if hasattr(hooks, "FETCH_STATE") else None
        if firmware is not None and self.testbed.state_observer is None:
            self.state_fetcher = StateFetcher(firmware.request_state_page, self.testbed.now_ns)
            self.testbed.telemetry.subscribe(self.state_fetcher.on_events)
        return injector

    def _note_reports(self, events: Sequence[BoardEvent]) -> None:
        for event in events:
            if event.kind == OBSERVED_EVENT:
                keep_if_newest(self._last_reports, event)

    # Requests.

    def read_request(self, board: str, operation: str, keys: Mapping[str, Any]) -> PlannedOperation:
        """Returns the request for the next step. Raises UsageError."""
        self._require_clients()
        TomlTable(dict(keys), "lab", "request").reject_unknown_keys(*REQUEST_KEYS)
        values = {**self.injector.place_next_request(), "operation": operation, "boards": [board], "only": True}
        table = TomlTable({**values, **keys}, "lab", "request")
        return read_operation(table, MAX_DURATION_S, self.campaign.workload.model, self.campaign.protocols)

    def _require_clients(self) -> None:
        if not self.campaign.workload.operations:
            raise UsageError("the protocols of these boards serve no requests")

    def require_load(self) -> None:
        self._require_clients()
        if not replace(self.campaign.workload, operations=()).has_load:
            raise UsageError(
                f"{self.campaign.source} has no random load; give its [workload] `clients` and `operations_per_s`"
            )

    def finish_script(self) -> None:
        """After the script, clients repeat its kinds of request. One of those has to show that the boards work."""
        script = self.injector
        script.end_loads(list(script.open_loads))
        script.end_faults(list(script.open_faults))
        for closing_request in self.campaign.workload.operations:
            if all(entry.operation != closing_request.operation for entry in script.operations):
                script.send(replace(closing_request, **script.place_next_request()))
                script.wait_for_answer(len(script.operations) - 1)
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
        workload = self.campaign.workload
        if operations:
            workload = replace(workload, operations=operations).with_loads(self.injector.loads, self.plan.protocols)
        self.campaign = replace(self.campaign, workload=workload)
        self.plan = replace(self.plan, workload=self.campaign.workload.to_json())
        self.workload.plan = self.campaign.workload
        # The closing examination and the checks expect of the boards what the clients have asked for.
        cluster = describe_cluster(self.plan)
        self._cluster = replace(self._cluster, has_repeats=cluster.has_repeats, own_operations=cluster.own_operations)
        self._models = ProtocolModels(self._cluster, Circumstances(), lambda _problem: None)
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
        if self.testbed.state_observer is not None:
            return deepcopy(self.testbed.state_observer.find_observation(board))
        if (report := self._find_report(board)) is None:
            return None
        try:
            return dict(report)
        except LeftOutError as error:
            reason = f"observe {report.complaint}" if report.complaint else f"its firmware has left out {error}"
            raise LeftOutError(f"{board} cannot supply its state: {reason}") from None

    def has_shown_state(self, board: str) -> bool:
        if not self.plan.observed_protocols:
            raise UsageError("no protocol of these boards has the method observe(self); ask a board with lab.request")
        if self.testbed.state_observer is not None:
            return self.testbed.state_observer.find_observation(board) is not None
        return self._find_report(board) is not None

    def _find_report(self, board: str) -> ReportedObservation | None:
        event = self._last_reports.get(board)
        return ReportedObservation(event) if event is not None and self._is_of_current_boot(event) else None

    def describe_state(self, board: str) -> str:
        digests = {name: by_board.get(board) for name, by_board in self.testbed.custom_protocol_digests().items()}
        parts = [f"{name} {version}" for name, version in self._agreement.name_versions(board).items()]
        parts += [f"digest of {name} {digest}" for name, digest in digests.items()]
        if self.testbed.state_observer is not None:
            parts.insert(0, str(self.observe(board)))
        elif (report := self._find_report(board)) is not None:
            text = bytes.fromhex(report.event.fields["text"]).decode(errors="replace")
            parts.insert(0, report.complaint or ("its state is too large for a report" if text == "..." else text))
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
