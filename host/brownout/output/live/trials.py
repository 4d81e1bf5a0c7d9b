"""Follows an outage test that is made of trials, as one run.

Such a run has no events and no faults of its own. Its verdict and its counts are those of all trials, and its boards
and faults are those of one: the trial in progress, and in the end the first that failed. Must not judge or write.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ...history.folder import FAULTS, MANIFEST, PLAN, REPORT, TRIALS_KEY, VERDICT
from ...history.in_progress import JsonLinesTail, is_process_alive
from ...history.types import FaultStage
from ...history.verdict import VerdictDocument
from ..report.incidents import SURVIVED_LABEL
from ..report.time_format import format_back_after
from .follow import RunFollower, WatchedJsonFile, encode_server_sent_event
from .run_files import is_inside
from .state import LiveState

WAITING, RUNNING, BROKEN_OFF = "waiting", "running", "broke off"  # the states of a trial without a result
MIN_SNAPSHOT_INTERVAL_S = 0.25


def create_follower(folder: Path) -> RunFollower:
    manifest = WatchedJsonFile(folder / MANIFEST).read_if_changed() or {}
    return TrialsFollower(folder) if TRIALS_KEY in manifest else RunFollower(folder)


class WatchedTrial:
    """entry: its own in the run's manifest."""

    def __init__(self, run_folder: Path, entry: Mapping[str, str]) -> None:
        self.name, self.outage, self.other_board = entry["folder"], entry["outage"], entry.get("other_board", "")
        self.folder = run_folder / self.name
        self.result, self.verdict, self.detail, self.back_after = WAITING, "", "", ""
        self.has_report = False
        self.planned_count: int | None = None  # of its faults, once it has begun
        self.injected_ids: set[str] = set()
        self._run_folder = run_folder
        self._files = {name: WatchedJsonFile(self.folder / name) for name in (MANIFEST, PLAN, VERDICT)}
        self._fault_tail = JsonLinesTail(self.folder / FAULTS)
        self._manifest: Mapping[str, Any] = {}

    @property
    def title(self) -> str:
        return f"{self.outage} (on the {self.other_board})" if self.other_board else self.outage

    def refresh(self) -> None:
        if self.has_report or not is_inside(self.folder / FAULTS, self._run_folder):
            return
        self._manifest = self._files[MANIFEST].read_if_changed() or self._manifest
        if not self._manifest:
            return

        # The report is written last, so whatever is read after this look at it is complete.
        is_alive = is_process_alive(self._manifest.get("host_pid"))
        self.has_report = (self.folder / REPORT).exists()
        if plan := self._files[PLAN].read_if_changed():
            self.planned_count = len(plan["faults"])
        has_more = True
        while has_more:
            records, has_more = self._fault_tail.read_new_lines()
            self.injected_ids |= {record["id"] for record in records if record["stage"] == FaultStage.APPLIED}
        if verdict := self._files[VERDICT].read_if_changed():
            self.verdict = self.result = verdict["verdict"]
            self.take_row(next((row for row in verdict.get("outages", ()) if row["outage"] == self.outage), None))
        elif not self.verdict:
            self.result = RUNNING if is_alive and "reason" not in self._manifest else BROKEN_OFF
        if self.has_report:
            self.close()

    def take_row(self, row: Any) -> None:
        """row: one of the `outages` of a verdict, if there is one."""
        if row is not None:
            self.result, self.detail, self.back_after = row["result"], row["detail"], format_back_after(row)

    def close(self) -> None:
        self._fault_tail.close()


class TrialsState(LiveState):
    """Adds `trials` to the run's section: a row for each, the one that is shown, and the verdict so far."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.run["began_ns"] = 0  # the times of the shown trial are counted from its own beginning
        self.run["trials"] = {"rows": [], "shown": "", "so_far": "", "summary": ""}
        self._trials: list[WatchedTrial] = []
        self._shown_status: Mapping[str, Any] = {"boards": {}, "broken": []}
        self._shown_line_count = 0
        self._logged_names: set[str] = set()
        self.final_verdict: VerdictDocument | None = None

    def on_plan(self, plan: Mapping[str, Any]) -> None:
        super().on_plan({**plan, "faults": []})

    def on_verdict(self, verdict: VerdictDocument) -> None:
        super().on_verdict(verdict)
        self.final_verdict = verdict

    def show_trials(self, trials: list[WatchedTrial]) -> None:
        self._trials = trials
        rows_by_folder = {row.get("folder"): row for row in self.final_verdict["outages"]} if self.final_verdict else {}
        for trial in trials:
            trial.take_row(rows_by_folder.get(trial.name))
            if trial.verdict and trial.name not in self._logged_names:
                self._logged_names.add(trial.name)
                self._add_log_line(None, "trial", trial.result, f"{trial.title}: {trial.detail}".removesuffix(": "))
        so_far = next((verdict for verdict in ("invalid", "unknown") if self._list_trials_with(verdict)), "")
        titles = dict.fromkeys(trial.title for trial in self._list_trials_with(so_far)) if so_far else ()
        self.run["trials"] |= {
            "rows": [
                {"outage": trial.title, "result": trial.result, "back_after": trial.back_after}
                | {"report": f"{trial.name}/{REPORT}" if trial.has_report else ""}
                for trial in trials
            ],
            "so_far": so_far,
            "summary": ", ".join(f"'{title}'" for title in titles),
        }
        self._dirty_sections.add("run")

    def _list_trials_with(self, verdict: str) -> list[WatchedTrial]:
        """A trial on another kind of board leaves the run's verdict as it is."""
        return [trial for trial in self._trials if trial.verdict == verdict and not trial.other_board]

    def begin_showing(self, trial: WatchedTrial) -> None:
        self.run["trials"]["shown"], self._shown_line_count = trial.title, 0

    def copy_from_trial(self, trial: LiveState) -> None:
        """Takes over the boards, the faults and the new log lines of the trial that is shown."""
        self.boards, self.totals = trial.boards or self.boards, trial.totals
        if status := trial.snapshot()["firmware"]:
            self._shown_status = status | ({"broken": []} if trial.run["verdict"] else {})
        if (began_ns := trial.run.get("began_ns")) is None:
            self.faults = trial.faults
            return
        self.faults = {fault_id: _count_from(began_ns, fault) for fault_id, fault in trial.faults.items()}
        new_count, self._shown_line_count = trial.log_line_count - self._shown_line_count, trial.log_line_count
        for line in [*trial.log_lines][-new_count:] if new_count else ():
            at_ns = None if line["at_ns"] is None else line["at_ns"] - began_ns
            self._add_log_line(at_ns, line["who"], line["what"], f"{self.run['trials']['shown']}: {line['text']}")

    def snapshot(self) -> dict[str, Any]:
        snapshot = super().snapshot()
        if (status := snapshot["firmware"]) is None:
            return snapshot
        if not self.run["verdict"]:
            failures = [
                {"check": trial.title, "count": "1", "boards": [], "detail": trial.detail}
                for trial in self._list_trials_with("invalid")
            ]
            status["broken"] = [*failures, *self._shown_status["broken"]]

        # A board that works again has survived its outage, but may have failed that trial in another way.
        figures = [figure for figure in status["figures"] if figure["words"] != SURVIVED_LABEL]
        status |= {"boards": self._shown_status["boards"], "figures": [*self._count_trials(), *figures]}
        return snapshot | {"firmware": status | {"left": ""}}

    def _count_trials(self) -> list[dict[str, str]]:
        trials = self._trials
        finished_count, failed_count = (
            sum(bool(trial.verdict) for trial in trials),
            len(self._list_trials_with("invalid")),
        )
        injected_text = str(sum(len(trial.injected_ids) for trial in trials))
        if all(trial.planned_count is not None for trial in trials):
            injected_text += f" of {sum(trial.planned_count or 0 for trial in trials)}"
        return [
            {"value": f"{finished_count} of {len(trials)}", "words": "trials finished", "style": ""},
            {"value": str(failed_count), "words": "failed", "style": "alarm" if failed_count else ""},
            {"value": injected_text, "words": "faults injected", "style": ""},
        ]


def _count_from(began_ns: int, fault: Mapping[str, Any]) -> dict[str, Any]:
    planned = {"planned_ns": fault["planned_ns"] - began_ns} if "planned_ns" in fault else {}
    return {**fault, **planned, "times": {stage: at_ns - began_ns for stage, at_ns in fault["times"].items()}}


class TrialsFollower(RunFollower):
    """Sends its viewers whole snapshots, since the trial that they show keeps changing."""

    state: TrialsState

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.state = TrialsState(folder.name)
        self._trials: list[WatchedTrial] = []
        self._shown: RunFollower | None = None
        self._last_snapshot, self._last_snapshot_s = b"", 0.0

    def check_for_violations(self) -> bool:
        shown = self._shown
        return shown is not None and shown.check_for_violations()

    def _read_verdict(self) -> None:
        """Also reads the trials, which have their results before the run has."""
        super()._read_verdict()
        self._trials = self._trials or [WatchedTrial(self.folder, one) for one in self._manifest.get(TRIALS_KEY, ())]
        for trial in self._trials:
            trial.refresh()
        self.state.show_trials(self._trials)
        if self.state.run["state"] == "starting":
            self.state.set_run_state("running")

        trial_to_show = self._choose_trial()
        if trial_to_show is not None and (self._shown is None or self._shown.folder != trial_to_show.folder):
            if self._shown is not None:
                self._shown.close()
            self._shown = RunFollower(trial_to_show.folder)
            self.state.begin_showing(trial_to_show)
        if self._shown is not None:
            while not self._shown.has_ended and self._shown.poll():
                pass
            self._shown.call_with_state(self.state.copy_from_trial)

    def _choose_trial(self) -> WatchedTrial | None:
        """Between two trials, the one that has just ended stays."""
        begun = [trial for trial in self._trials if trial.result != WAITING]
        current = [trial for trial in begun if self._shown is not None and trial.folder == self._shown.folder]
        failed = [trial for trial in begun if trial.verdict == "invalid" and self.state.run["verdict"]]
        running = [trial for trial in (*current, *begun) if trial.result == RUNNING]
        return next(iter([*failed, *running, *current, *reversed(begun)]), None)

    def _broadcast_update(self, changes: Mapping[str, Any]) -> None:
        now_s = time.monotonic()
        if not self._viewers or (now_s < self._last_snapshot_s + MIN_SNAPSHOT_INTERVAL_S and not self.has_ended):
            return
        snapshot = encode_server_sent_event("snapshot", self.state.snapshot())
        for viewer in self._viewers if snapshot != self._last_snapshot else ():
            viewer.enqueue(snapshot)
        self._last_snapshot, self._last_snapshot_s = snapshot, now_s

    def close(self) -> None:
        super().close()
        for trial in self._trials:
            trial.close()
        if self._shown is not None:
            self._shown.close()
