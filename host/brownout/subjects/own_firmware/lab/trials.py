"""Carries out a campaign with `by_kind`: each kind of outage is a run of its own, a *trial*, in a subfolder.

Each trial starts its boards anew, so a board that does not come back hides nothing. The run's own folder has no events;
its manifest lists the trials. Must not judge: subjects/own_firmware/checks/trial_verdicts.py does.
"""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from ....config.campaign.file import Campaign
from ....config.campaign.under_test import ESP32, HTTP, PICO_W, PORT, UnderTest
from ....config.faults.kinds import ROAMING
from ....config.faults.outage_kinds import WRITE_CUT, group_into_outages, name_outage
from ....errors import RigError, UsageError
from ....execution.resumption import Resumption
from ....execution.run_record import FolderRecord
from ....history.checkpoint import RESUME_FOLDER, Checkpoint
from ....history.documents import read_manifest
from ....history.folder import MANIFEST, TRIALS_FOLDER, TRIALS_KEY
from ....history.program_files import FOUND_ON_BOARDS_KEY
from ....labs.kinds import lab_kind_for
from ....labs.virtual import VirtualSpec
from ....util.toml_reader import spelling_hint
from ....verdicts import check_run_folder
from ..projects.project import load_project
from .lab_needs import runs_projects
from .session import OutageSession
from .trial_campaigns import keep_outages
from .trial_processes import run_side_by_side

MAX_QUICK_EVERY_S = 10.0  # for a slower device, each outage of a kind is a trial of its own
MAX_WRITE_CUTS = 4  # in one trial, since each may wait half a minute for its write
MAX_LABS = 32


class Trial(NamedTuple):
    kind: str
    folder_name: str
    campaign: Campaign
    other_board: str = ""  # the kind of board on which it repeats another trial


def select_outage(campaign: Campaign, *kinds: str) -> Campaign:
    if campaign.under_test is None:
        raise UsageError(f"--outage: {campaign.source} has no [under_test], so it is no test of your own firmware")
    if "" in kinds:
        raise UsageError("--outage: the name is empty; allowed: a kind of outage from the table of results")
    only = tuple(dict.fromkeys(kinds)) if len({*kinds}) > 1 else kinds[0]
    under_test = replace(campaign.under_test, by_kind=True, only=only, search_s=0.0)
    return replace(campaign, under_test=under_test, as_written=None)


def split_into_trials(campaign: Campaign) -> list[Trial]:
    """Raises UsageError if the campaign has no outages to choose from."""
    under_test = campaign.under_test
    assert under_test is not None
    if campaign.nemesis is not None or not campaign.faults:
        raise UsageError(f"{campaign.source}: `by_kind` and --outage need [[fault]] tables, and no [nemesis]")
    trials = _build_trials(campaign, under_test)
    if under_test.only:
        trials = _select_trials(trials, under_test.chosen_kinds, campaign.source)
    if under_test.ask and under_test.ask.also_without:
        trials += [_repeat_trial(trial, "without-ask", ask=None) for trial in trials]
    return trials


def _build_trials(campaign: Campaign, under_test: UnderTest) -> list[Trial]:
    outages = group_into_outages(campaign.faults)
    kinds = [name_outage(faults) for faults in outages]
    indexes_by_folder: dict[str, list[int]] = {}
    for index, kind in enumerate(kinds):
        name = _name_folder(kind, kinds[:index].count(kind), under_test)
        indexes_by_folder.setdefault(name, []).append(index)
    trials = []
    for name, indexes in indexes_by_folder.items():
        kind = kinds[indexes[0]]
        settings = replace(under_test, by_kind=False, only=kind, search_s=0.0)
        whole = replace(campaign, under_test=settings, expects=())
        trials.append(Trial(kind, name, keep_outages(whole, indexes)))
    return trials


def _name_folder(kind: str, earlier_count: int, under_test: UnderTest) -> str:
    """Outages with the same folder are one trial. earlier_count: how many of this kind came before."""
    part = 0
    if under_test.every_s > MAX_QUICK_EVERY_S:
        part = earlier_count
    elif kind == WRITE_CUT:
        part = earlier_count // MAX_WRITE_CUTS
    return re.sub(r"\W+", "-", kind.lower()) + (f"-{part + 1}" if part else "")


def _select_trials(trials: list[Trial], chosen_kinds: tuple[str, ...], source: str) -> list[Trial]:
    kinds = list(dict.fromkeys(trial.kind for trial in trials))
    for kind in chosen_kinds:
        if kind not in kinds:
            allowed = ", ".join(map(repr, kinds))
            raise UsageError(f"{source} has no outage {kind!r}{spelling_hint(kind, kinds)}; allowed: {allowed}")
    return [trial for trial in trials if trial.kind in chosen_kinds]


def _repeat_trial(trial: Trial, suffix: str, **keys: Any) -> Trial:
    assert trial.campaign.under_test is not None
    campaign = replace(trial.campaign, under_test=replace(trial.campaign.under_test, **keys))
    return Trial(trial.kind, f"{trial.folder_name}-{suffix}", campaign, keys.get("board", ""))


def _repeat_on_other_board(trials: list[Trial], under_test: UnderTest) -> list[Trial]:
    """For a project whose board is only a guess. An ESP32's driver keeps trying where a Pico's gives up."""
    wifi_trials = [trial for trial in trials if any(fault.kind == ROAMING for fault in trial.campaign.faults)]
    if under_test.board or not (under_test.program and wifi_trials):
        return []
    paths = under_test.programs.values() or [under_test.program]
    projects = [load_project(Path(path), under_test.library) for path in paths]
    if any(project.find_board() for project in projects):
        return []
    guesses = {project.guess_board() for project in projects}
    others = [board for board in (ESP32, PICO_W) if guesses != {board}]
    return [_repeat_trial(trial, board, board=board) for board in others for trial in wifi_trials]


def _has_result(trial_folder: Path) -> bool:
    """Whether a trial has come to its end, or has found a violation before it broke off."""
    if not (trial_folder / MANIFEST).exists():
        return False
    is_finished = read_manifest(trial_folder)["finished"] and not (trial_folder / RESUME_FOLDER).exists()
    return is_finished or check_run_folder(trial_folder)["verdict"] == "invalid"


class TrialsSession(OutageSession):
    """run_campaign: runner.run, with this run's options."""

    record: FolderRecord

    def __init__(self, trials: list[Trial], run_campaign: Callable[..., object], *arguments: Any) -> None:
        super().__init__(*arguments)
        if self.plan.under_test and runs_projects(self.rig):
            trials = [*trials, *_repeat_on_other_board(trials, self.plan.under_test)]
        self._trials = trials
        folder: Path = self.record.path.absolute() / TRIALS_FOLDER
        self._runs = {
            name: partial(run_campaign, campaign, self.rig, self.plan.seed, folder, name=name)
            for _kind, name, campaign, _board in trials
        }
        self._entries = {
            name: {"outage": kind, "folder": f"{TRIALS_FOLDER}/{name}"} | ({"other_board": board} if board else {})
            for kind, name, _campaign, board in trials
        }
        self.manifest[TRIALS_KEY] = list(self._entries.values())

    def run(self) -> None:
        self._started_ns = time.monotonic_ns()
        if self.resumption is not None:
            self._take_over_trials(self.resumption)
        self.record.write_manifest(self.manifest)
        reason = None
        try:
            if (lab_count := self._count_labs()) > 1:
                self._run_side_by_side(lab_count)
            else:
                self._run_in_turn(self._trials)
        except (RigError, UsageError, OSError) as error:
            reason = str(error)
            raise
        finally:  # after Ctrl-C, the trials so far are worth a verdict
            self.manifest |= {"ended_ns": time.monotonic_ns() - self._started_ns, "finished": reason is None}
            self.finish_record(finished=reason is None, reason=reason)

    def _take_over_trials(self, resumption: Resumption) -> None:
        """Each trial has a fresh start, so one that has broken off begins again, unless it has found a violation."""
        self._started_ns -= resumption.restart_ns
        folder: Path = self.record.path.absolute()
        trial_folders = [folder / TRIALS_FOLDER / trial.folder_name for trial in self._trials]
        last_folder = next(filter(Path.exists, reversed(trial_folders)), folder)
        # Taking the lock shows whether anybody has used the boards. The last trial may still have it.
        with lab_kind_for(self.rig).lock_boards(f"the run in {last_folder}"):
            self.record.reopen(self.manifest)
        resumption.end_break(resumption.restart_ns)
        self.manifest |= resumption.facts | {TRIALS_KEY: list(self._entries.values())}
        for trial_folder in filter(Path.exists, trial_folders):
            if _has_result(trial_folder):
                del self._runs[trial_folder.name]
            else:
                shutil.rmtree(trial_folder)

    def _write_checkpoint(self) -> None:
        facts = self.resumption.facts if self.resumption else {}
        self.record.write_checkpoint(Checkpoint(time.monotonic_ns() - self._started_ns, time.time(), facts=facts))

    def _count_labs(self) -> int:
        under_test = self.plan.under_test
        assert under_test is not None
        if self.rig.place.imports_firmware:  # simulated boards share nothing but the processors
            return min(len(os.sched_getaffinity(0)), len(self._trials))
        signs = [sign for board in self.plan.boards for sign in under_test.health_checks(board.name).values()]
        has_fixed_port = any(kind in (PORT, HTTP) and "{free}" not in text for kind, text in signs)
        if (has_fixed_port and not runs_projects(self.rig)) or not isinstance(self.rig.place, VirtualSpec):
            return 1
        return min(under_test.labs or MAX_LABS, len(self._trials))

    def _run_in_turn(self, trials: list[Trial]) -> None:
        """An error in the first trial is the run's. A later one ends the run with what it has found."""
        for number, trial in enumerate(trials, 1):
            if trial.folder_name not in self._runs:
                continue
            self._write_checkpoint()
            self.progress(f"outage {number} of {len(trials)}: {trial.kind}", 1, 1)
            try:
                self._runs[trial.folder_name](progress=self.progress)
                self._note_what_boards_held(trial)
            except RigError as error:
                self._entries[trial.folder_name]["error"] = str(error)
                if number == 1 or not error.definite:
                    raise
                return

    def _note_what_boards_held(self, trial: Trial) -> None:
        """The first trial has compared real boards with the project."""
        folder = self.record.path / TRIALS_FOLDER / trial.folder_name
        if (folder / MANIFEST).exists() and (found := read_manifest(folder).get(FOUND_ON_BOARDS_KEY)):
            self.manifest.setdefault(FOUND_ON_BOARDS_KEY, found)

    def _run_side_by_side(self, lab_count: int) -> None:
        is_simulated = self.rig.place.imports_firmware
        errors = run_side_by_side(self._runs, lab_count, self.progress, is_simulated=is_simulated)
        for name, error in errors.items():
            if isinstance(error, UsageError) or len(errors) == len(self._runs):
                raise error
            self._entries[name]["error"] = f"{error}; if the boards cannot run side by side, set `labs = 1`"
