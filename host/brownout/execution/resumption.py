"""What a session takes over from the process that ran the same run before a break.

    ... recorded ...|-- perhaps recorded --|------- no host -------|-- heal, restart, compare --|... recorded ...
                checkpoint              last_ns               restart_ns
                    |------------------------------ the break ----------------------------------|

The boards are restarted, so each boot is either heard from its start or not at all. What the record lacks of the last
boots is then like the events that die in a power cut, which all checks allow for. Must not judge.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from ..config.campaign.planner import Plan
from ..history.absences import ABSENCES_KEY, EQUIPMENT_FAILURES_KEY, HOST_AWAY, RESUMES_KEY, STUCK
from ..history.checkpoint import read_checkpoint
from ..history.documents import read_manifest
from ..history.folder import read_faults
from ..history.manifest import forget_later_phases, join_parts
from ..history.manifest_rules import RunPhase
from ..history.reopening import iter_operations, summarise_boards
from ..history.types import EXAMINATION_KEY, FaultRecord, FaultStage, InfrastructureFailure, Operation

MIN_BREAK_NS = 1_000_000_000
BREAK_EVIDENCE = {"error": "the run broke off"}


@runtime_checkable
class ResumableTestbed(Protocol):
    """A testbed whose boards outlive their host."""

    def continue_after(self, resumption: Resumption) -> None:
        """Called before it is entered. It then goes on with the run's clock, and restarts the boards as they are."""


class Resumption:
    """A run that has broken off, as its folder has it. It writes nothing."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.checkpoint = read_checkpoint(folder)
        self.manifest = read_manifest(folder)
        self.boards = summarise_boards(folder)
        self.log_sizes: dict[str, int] = {}  # by board: where the output since its restart begins
        self.skip_console_output(self.boards)
        self.faults: dict[str, list[FaultRecord]] = {}  # those that have begun
        for record in read_faults(folder):
            self.faults.setdefault(record.id, []).append(record)
        times_ns = [board.heard_ns for board in self.boards.values()]
        times_ns += [records[-1].at_ns for records in self.faults.values()]
        self.last_ns = max([self.checkpoint.at_ns, *times_ns])
        self.operation_count = 0
        self.unanswered: dict[int, Operation] = {}
        self._scan_operations()
        # A computer without a battery for its clock may believe that no time has passed, or less than none.
        by_wall_clock_ns = self.checkpoint.at_ns + int((time.time() - self.checkpoint.wall_s) * 1e9)
        self.restart_ns = max(self.last_ns + MIN_BREAK_NS, by_wall_clock_ns)
        self.facts = forget_later_phases(self.checkpoint.facts, RunPhase.EXAMINATION)
        self.crashes: list[dict[str, Any]] = self.checkpoint.facts.get("crashes", [])

    def skip_console_output(self, boards: Iterable[str]) -> None:
        """What these boards have printed so far does not tell how their restart goes."""
        for board in boards:
            log_path = self.folder / "serial" / f"{board}.log"
            self.log_sizes[board] = log_path.stat().st_size if log_path.exists() else 0

    def _scan_operations(self) -> None:
        for index, operation in iter_operations(self.folder):
            self.operation_count += 1
            self.last_ns = max(self.last_ns, operation.finished_ns or operation.gave_up_ns or operation.invoked_ns)
            if operation.status is None:
                self.unanswered[index] = operation

    @property
    def phase(self) -> RunPhase:
        """The phase in which the run goes on. Short of the examination, the faults are healed once more."""
        if "from_ns" in self.manifest.get(EXAMINATION_KEY, {}):
            return RunPhase.EXAMINATION
        return RunPhase.CAMPAIGN if "began_ns" in self.manifest else RunPhase.STARTING

    def find_campaign_s(self, plan: Plan) -> float:
        """From where the campaign goes on."""
        begun_s = [fault.at_s for fault in plan.faults if fault.id in self.faults]
        coming_s = [fault.at_s for fault in plan.faults if fault.id not in self.faults]
        return min([max([self.checkpoint.campaign_s, *begun_s]), plan.duration_s, *coming_s])

    def build_open_manifest(self) -> dict[str, Any]:
        """The manifest as it was while the run went on."""
        return forget_later_phases(self.manifest | self.facts, self.phase) | {"finished": False}

    def iter_fault_endings(self, now_ns: int) -> Iterator[FaultRecord]:
        """The records that end the faults which the break has cut short. One that was due may have acted."""
        for records in self.faults.values():
            stages = {record.stage for record in records}
            if FaultStage.HEALED in stages or (FaultStage.UNPROVEN in stages and FaultStage.APPLIED not in stages):
                continue
            ending = replace(records[0], evidence=BREAK_EVIDENCE)
            if FaultStage.APPLIED not in stages:
                yield replace(ending, stage=FaultStage.APPLIED)
            yield replace(ending, stage=FaultStage.UNPROVEN, at_ns=now_ns)
            yield replace(ending, stage=FaultStage.HEALED, at_ns=now_ns, evidence={})

    def end_break(self, now_ns: int, campaign_s: float = 0.0) -> None:
        """Adds the break to `facts`. The mishaps that lasted until then end with it."""
        span = {"from_ns": self.checkpoint.at_ns, "until_ns": now_ns}
        failure = InfrastructureFailure("host", HOST_AWAY, **span)
        self.facts = join_parts(
            self.facts, {RESUMES_KEY: [{**span, "campaign_s": round(campaign_s, 3)}], "surroundings": [asdict(failure)]}
        )
        for absence in self.facts.get(ABSENCES_KEY, ()):
            if absence["until_ns"] is None:
                absence["until_ns"] = now_ns
                if absence["cause"] != STUCK:  # it has not come back by itself, and so still counts as lost
                    absence["power_cycles_ns"] = [*absence["power_cycles_ns"], self.restart_ns]
        for entry in self.facts.get(EQUIPMENT_FAILURES_KEY, ()):
            if entry["until_ns"] is None:
                entry |= {"until_ns": now_ns, "is_given_up": True}

    def add_earlier_facts(self, facts: Mapping[str, Any]) -> dict[str, Any]:
        """Joins this process's entries for the manifest to the earlier ones."""
        # A lab also tells of troubles from before this process, which are recorded already or lie in the break.
        own_facts = dict(facts)
        own_facts["surroundings"] = [
            failure | {"from_ns": max(failure["from_ns"], self.restart_ns)}
            for failure in facts.get("surroundings", ())
            if failure["until_ns"] > self.restart_ns
        ]
        if processor := facts.get("processor"):
            spells = [spell for spell in processor["spells"] if spell[1] > self.checkpoint.at_ns]
            own_facts["processor"] = processor | {"spells": spells}
        return join_parts(self.facts, own_facts)
