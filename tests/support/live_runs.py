"""A run's folder that a test writes while somebody looks on, and the merging that a page does of what it is told."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from brownout.history.folder import RunFolder
from brownout.history.types import BoardEvent
from history_builder import HistoryBuilder


class LiveRunWriter:
    """The folder of a run of this process, on the host's monotonic clock."""

    def __init__(
        self, runs_folder: Path, builder: HistoryBuilder, campaign: str = "written", plan: dict[str, Any] | None = None
    ) -> None:
        self.started_ns = time.monotonic_ns()
        self.folder = RunFolder.create(runs_folder, campaign, 1)
        self.path = self.folder.path
        self.builder = builder
        self.folder.write_plan(plan or {"faults": []})
        history = builder.history()
        self.manifest = {
            **history.manifest,
            "campaign": campaign,
            "seed": 1,
            "rung": "virtual",
            "host_pid": os.getpid(),
            "finished": False,
            "boards": [],
            "clock": {"monotonic_began_ns": self.started_ns},
        }
        self.folder.write_manifest(self.manifest)

    def now_ns(self) -> int:
        return time.monotonic_ns() - self.started_ns

    def receive_events(self, events: Sequence[BoardEvent]) -> list[BoardEvent]:
        """As a host does with what has just come."""
        now_ns = self.now_ns()
        stamped = [replace(event, received_ns=now_ns) for event in events]
        self.folder.append_events(stamped)
        self.folder.flush()
        return stamped

    def record_fault(self, fault_id: str, kind: str, stage: str, *boards: str) -> None:
        """On the same clock as `receive_events`. By the builder's own, a cut could seem older than the board's boot."""
        now_ns, record = self.now_ns(), self.builder.record_fault(fault_id, kind, stage, *boards)
        self.folder.append_fault(replace(record, planned_ns=now_ns, at_ns=now_ns))

    def finish(self, verdict: str = "valid") -> None:
        """As a run does: the record, then the verdict, then the report."""
        self.manifest |= {"finished": True, "ended_ns": self.now_ns()}
        self.folder.finish(self.manifest)
        self.folder.write_verdict({"verdict": verdict, "checks": [], "metrics": {}})
        (self.path / "report.html").write_text("<!doctype html><title>the report</title><p>report")


def merge_live_update(state: dict[str, Any], update: dict[str, Any]) -> None:
    """What live.js does with an update."""
    if "run" in update and update["run"].get("began_ns") != state["run"].get("began_ns"):
        state["curves"] = []
    for name, value in update.items():
        if name == "curves":
            points = {point["second"]: point for point in (*state["curves"], *value)}
            state["curves"] = [points[second] for second in sorted(points)]
        elif name in ("boards", "faults"):
            state[name].update(value)
        elif name == "lines":
            state["lines"] = (state["lines"] + value)[-200:]
        else:
            state[name] = value
