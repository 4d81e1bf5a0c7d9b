"""A driven run of boards that serve Brownout's clients: their requests, and what they report."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from copy import deepcopy
from typing import Any

from brownout_node import hooks

from ..config.campaign.plan_part import PlanPart
from ..errors import UsageError
from ..execution.clients import Workload
from ..execution.cluster_state import DIGEST_PERIOD_MS, LATE_TICK_MS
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
from .client_script import OpenClientScript
from .clients import DrivenClients
from .script import STEP_S
from .state_fetch import StateFetcher


class DrivenReplicas(DrivenClients):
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

    def wait_before_last_step(self) -> None:
        """The closing steps wait for the digests of all boards, but only once one of them has reported any."""
        if not filter_protocols(lambda row: row.changes, self.plan.protocols):
            return
        period_ms = self.plan.timing.get("digest_period_ms", DIGEST_PERIOD_MS)
        deadline_ns = self.testbed.now_ns() + (period_ms + LATE_TICK_MS) * 1_000_000
        while not self.testbed.cluster_state.has_digests and self.testbed.now_ns() < deadline_ns:
            if self.injector.no_new_faults.is_set():
                return
            self.injector.sleep(STEP_S)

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
