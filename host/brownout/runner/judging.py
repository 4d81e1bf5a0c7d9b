"""The last steps of a run: its verdict and its report, also if it has broken off."""

from __future__ import annotations

import json
import shlex
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .. import verdicts
from ..config.campaign.planner import can_follow_steps
from ..errors import RigError, TerminationInterrupt
from ..execution.base_session import BaseSession
from ..execution.live_judging import LiveJudging
from ..history.causes import CAUSES_FILE
from ..history.checkpoint import RESUME_FOLDER
from ..history.documents import read_manifest
from ..history.folder import REPORT, RunFolder
from ..history.manifest_rules import RunPhase
from ..history.search_record import SEARCH_FILE, SearchRecord
from ..history.verdict import VerdictDocument
from ..output import report
from ..util.deadline import TimeIsUp, interrupt_at
from ..util.tasks import report_task
from ..util.time_limits import is_from_time_limit
from ..verdicts.search_check import add_search_check
from .planning import PlannedRun

HEALED_NOTE = "the rig is healed: no fault is left"
LAST_JUDGING_S = 2.0  # after SIGTERM
JUDGING_SO_FAR = "judging the run so far"


@dataclass(frozen=True)
class RunResult:
    """The result of `run`. document: the contents of verdict.json."""

    folder: Path
    verdict: str
    document: VerdictDocument


class RunInterrupted(KeyboardInterrupt):
    """Ctrl-C ended a run early but cleanly. result: the verdict on what was recorded until then."""

    def __init__(self, result: RunResult) -> None:
        super().__init__(f"the run so far is {result.verdict}, and is saved in {result.folder}\n{HEALED_NOTE}")
        self.result = result


def judge_and_report(planned: PlannedRun, folder: Path, judging: LiveJudging | None, *, is_finished: bool) -> RunResult:
    """For a run that no longer needs its boards. Raises RunInterrupted if Ctrl-C has cut a part of this short."""
    is_interrupted = is_finished and planned.subject.finish_run(planned.rig, planned.make_setup(folder))
    progress = planned.request.progress
    with report_task(progress, "judging the run"):
        document = _write_verdict(folder, judging)
    if document["verdict"] == "invalid":
        try:
            with report_task(progress, "looking for the causes of the violation"):
                _write_causes(folder, planned, document)
        except KeyboardInterrupt:
            is_interrupted = True
    if planned.request.search is not None and is_finished and not is_interrupted:
        try:
            document = _store_search_record(folder, planned.request.search(folder, document["verdict"] == "invalid"))
        except KeyboardInterrupt:
            is_interrupted = True
    if is_interrupted or not planned.plan.is_driven:  # otherwise its driver knows whether anybody will read it
        with report_task(progress, "writing the report"):
            report.write_report(folder)
    shutil.rmtree(folder / RESUME_FOLDER, ignore_errors=True)
    result = RunResult(folder, document["verdict"], document)
    if is_interrupted:
        raise RunInterrupted(result)
    return result


def add_search_record(folder: Path, record: SearchRecord) -> RunResult:
    """For a run that has its verdict and its report."""
    document = _store_search_record(folder, record)
    report.write_report(folder)
    return RunResult(folder, document["verdict"], document)


def _store_search_record(folder: Path, record: SearchRecord) -> VerdictDocument:
    run_folder = RunFolder(folder)
    run_folder.write_json(SEARCH_FILE, record)
    document = add_search_check(verdicts.load_verdict(folder), folder)
    run_folder.write_verdict(document)
    return document


@contextmanager
def judge_if_broken_off(session: BaseSession, folder: Path, judging: LiveJudging) -> Iterator[None]:
    """After a failure of the rig, Ctrl-C or a test's time limit, judges what was recorded."""
    try:
        yield
    except RigError as error:
        if session.record.phase >= RunPhase.CAMPAIGN and session.rig.rung == "bench":
            with report_task(session.progress, JUDGING_SO_FAR):
                check_and_write_report(folder, judging)
            error.args = (f"{error}. The run so far: {folder / REPORT}",)
        raise
    except KeyboardInterrupt as error:
        if not session.record.is_open:
            raise
        healing_note = _describe_healing(session, error)
        if isinstance(error, TerminationInterrupt):
            # The report is slow, and so may be a user's check. `brownout check` and `report` can make up for both.
            is_limited = session.plan.checker and session.rig.rung != "bench"
            with suppress(TimeIsUp), interrupt_at(time.monotonic() + LAST_JUDGING_S if is_limited else None):
                _write_verdict(folder, judging)
        else:
            with report_task(session.progress, JUDGING_SO_FAR):
                document = check_and_write_report(folder, judging)
            if session.manifest["finished"]:
                raise RunInterrupted(RunResult(folder, document["verdict"], document)) from None
        flash_note = f"{error}; " if str(error) else ""  # which boards were flashed, if flashing was interrupted
        raise KeyboardInterrupt(f"{flash_note}the run so far is saved in {folder}\n{healing_note}") from None
    except BaseException as error:
        if is_from_time_limit(error) and session.record.phase >= RunPhase.CAMPAIGN:
            session.finish_record(finished=False, reason="its test ran out of time")
            if not session.is_in_own_check:  # that may hang, and no time limit would end it again
                _write_verdict(folder, judging)
        raise


def _write_causes(folder: Path, planned: PlannedRun, verdict: VerdictDocument) -> None:
    from ..checkers.analysis.run.reported_causes import find_reported_causes
    from ..history.folder import load_history
    from ..shrinking.causes import add_last_changes, find_causes
    from ..verdicts.streaming.stored import is_long_run

    plan, rig, request = planned.plan, planned.rig, planned.request
    causes = find_causes(plan, rig, request.weather, verdict, read_manifest(folder), request.is_counterexample)
    has_steps = causes is not None and "shrunk" in causes
    # The events of a long run may not fit in memory.
    if not has_steps and can_follow_steps(plan) and not is_long_run(folder):
        history = load_history(folder)
        if causes is None and rig.rung != "sim" and plan.observed_protocols:
            causes = find_reported_causes(history, verdict)
        causes = add_last_changes(causes, history, verdict)
    if causes is not None:
        (folder / CAUSES_FILE).write_text(json.dumps(causes), encoding="utf-8")


def _describe_healing(session: BaseSession, interrupt: KeyboardInterrupt) -> str:
    """Says whether an interrupted run has left faults on the rig."""
    rig, manifest = session.rig, session.manifest
    if session.record.phase < RunPhase.CAMPAIGN:
        return "no fault had begun, so there was nothing to heal"
    # An interrupt that was raised while another was being handled has cut the healing short.
    cause = interrupt.__context__
    while cause is not None and not isinstance(cause, KeyboardInterrupt):
        cause = cause.__context__
    if not rig.place.is_persistent or (cause is None and "unhealed" not in manifest):  # other rigs end with the run
        return HEALED_NOTE
    return f"the rig may not be healed; to undo its faults: brownout heal --rig {shlex.quote(rig.source)}"


def _write_verdict(folder: Path, judging: LiveJudging | None) -> VerdictDocument:
    is_judged = judging is not None and judging.wait_for_verdict()
    return verdicts.load_verdict(folder) if is_judged else verdicts.check_run_folder(folder)


def check_and_write_report(folder: Path, judging: LiveJudging | None = None) -> VerdictDocument:
    """Checks a run's folder, unless `judging` has, and writes its report. Returns the contents of verdict.json."""
    document = _write_verdict(folder, judging)
    report.write_report(folder)
    return document
