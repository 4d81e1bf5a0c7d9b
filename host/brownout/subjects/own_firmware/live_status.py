"""The live view of a run with the user's own firmware: each board's last sign of work, and the violations so far.

`FirmwareStatus` follows the events, and passes the partial history to the same checks that will judge
the whole run, so that there is no second set of rules. Must not write.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...checkers import check_to_json, run_checks
from ...checkers.analysis.timeline.timebase import TimeConverter
from ...history.folder import load_history
from ...history.stored_plan import StoredPlan
from ...history.types import DEAD_CONNECTION
from ...history.verdict import CheckDocument
from ...output.report import incidents
from ...output.report.time_format import format_duration
from .checks.uptime import max_work_pause_ns

MAX_FINDING_GROUPS = 20  # the most groups of findings shown per check
MAX_EVENT_DELAY_NS = 1_000_000_000  # how late events may reach the file


def _describe_finding(finding: Mapping[str, Any]) -> str:
    return f"{finding['outage']}: {finding['detail']}" if "outage" in finding else str(finding["detail"])


class FirmwareStatus:
    """The `firmware` section of a LiveState. plan: the run's plan, which must have `under_test`."""

    def __init__(self, plan: StoredPlan) -> None:
        self.boards: dict[str, dict[str, Any]] = {}
        self.headline_metrics: list[dict[str, str]] = []
        self.violations: list[dict[str, Any]] = []
        self.now_ns = 0
        self.schedule_delay_s = 0.0  # how far the campaign is behind schedule, since faults wait for boards to recover
        self._duration_s = plan.duration_s
        self._board_names = sorted(board["name"] for board in plan.boards)
        self._silence_limit_ns = max_work_pause_ns(plan.under_test["every_s"]) + MAX_EVENT_DELAY_NS

    def on_event(self, event: Mapping[str, Any]) -> None:
        """Processes one event from subjects/own_firmware/lab/observer.py."""
        kind, fields, at_ns = event["kind"], event["fields"], event["received_ns"]
        self.now_ns = max(self.now_ns, at_ns)
        initial_state = {"power": True, "gone": set(), "back_ns": at_ns, "works_ns": None, "starts": 0, "said": ""}
        board = self.boards.setdefault(event["board"], initial_state)
        if kind == "works":
            board["works_ns"] = at_ns
        elif kind == "boot":
            board["starts"] += 1
        elif kind == "line":
            board["said"], board["has_console"] = fields["text"], True
        elif kind == "message" and "has_console" not in board:
            board["said"] = f"{fields['topic']} {fields['payload']}"
        elif kind == "power":
            board["power"], board["back_ns"] = board["power"] if fields["why"] == "reset" else fields["there"], at_ns
        elif kind == "network":
            (board["gone"].discard if fields["there"] else board["gone"].add)(fields["why"])
            board["back_ns"] = at_ns

    def check_so_far(self, folder: Path) -> list[CheckDocument]:
        """Checks a run in progress as if it ended now. A campaign's own check is skipped, because it is code."""
        history = load_history(folder)
        ended_ns = max([self.now_ns - MAX_EVENT_DELAY_NS, *(event.received_ns for event in history.events)])
        manifest = {"ended_ns": ended_ns, **history.manifest, "finished": True}
        history = replace(history, manifest=manifest, plan={**history.plan, "checker": None})
        checks: list[CheckDocument] = TimeConverter(history).convert_times(
            [check_to_json(check, include_findings=True) for check in run_checks(history)]
        )
        return checks

    def update_findings(self, checks: Sequence[CheckDocument]) -> None:
        """Updates the findings. checks: from `check_so_far`, or from the final verdict."""
        self.headline_metrics = incidents.headline_metrics(checks)
        self.violations = [
            {
                "check": check["name"],
                "count": incidents.format_finding_count(len(group["findings"])),
                "boards": group["boards"],
                "detail": _describe_finding(group["findings"][-1]),
            }
            for check in checks
            if check["verdict"] == "invalid"
            for group in incidents.group_similar_findings(incidents.list_findings(check), self._board_names)[
                :MAX_FINDING_GROUPS
            ]
        ]

    def to_json(self, start_ns: int | None) -> dict[str, Any]:
        elapsed_s = 0.0 if start_ns is None else (self.now_ns - start_ns) / 1e9
        return {
            "boards": {name: self._board_row(board) for name, board in self.boards.items()},
            "figures": self.headline_metrics,
            "broken": self.violations,
            "left": format_duration(max(0, round(self._duration_s + self.schedule_delay_s - elapsed_s))),
        }

    def _board_row(self, board: Mapping[str, Any]) -> dict[str, Any]:
        last_working_ns = board["works_ns"]
        if not board["power"]:
            state = "no power"
        elif board["gone"]:
            state = "dead connection" if board["gone"] == {DEAD_CONNECTION} else "no network"
        elif self.now_ns - max(last_working_ns or 0, board["back_ns"]) > self._silence_limit_ns:
            state = "not working"
        else:
            state = "working" if last_working_ns is not None and last_working_ns >= board["back_ns"] else "coming back"
        last_working_text = (
            "never"
            if last_working_ns is None
            else f"{format_duration(round((self.now_ns - last_working_ns) / 1e9))} ago"
        )
        return {"state": state, "sign": last_working_text, "starts": board["starts"], "said": board["said"]}
