"""Has a run judged while it goes on: tells the judging processes how far the record is, and passes on their news.

The processes are verdicts/streaming/worker.py. The run never waits for them. Must not judge.
"""

from __future__ import annotations

import math
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from ..history.absences import EquipmentFailure, format_time_of_day
from ..history.folder import VERDICT
from ..history.in_progress import NEWS, PROGRESS, JsonLinesTail, RunProgress, write_progress
from ..util.durations import format_duration
from .base_session import BaseSession, RunStoppedError
from .run_record import FolderRecord

NewsListener = Callable[[Mapping[str, Any]], None]

PROGRESS_INTERVAL_S = 1.0
MAX_UNMENTIONED_DELAY_S = 30.0
CAUGHT_UP_DELAY_S = 5.0
WORKER_MODULE = "brownout.verdicts.streaming.worker"


class LiveJudging:
    """on_news: gets violations, mishaps, the figures of faults, and notes. Without it or a stop, nobody looks out.

    has_judge: the run is long, so its verdict is worked out along the way.
    """

    def __init__(
        self, record: FolderRecord, on_news: NewsListener | None, *, stop_at_violation: bool, has_judge: bool
    ) -> None:
        self._record, self._on_news, self._stop_at_violation = (
            record,
            on_news or (lambda _news: None),
            stop_at_violation,
        )
        self._roles = ["lookout"] * (on_news is not None or stop_at_violation) + ["judge"] * has_judge
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        self._news = JsonLinesTail(record.path / NEWS)
        self._violated_checks: set[str] = set()
        self._facts: dict[str, Any] = {}
        self._judged_s, self._told_until_s = 0.0, -math.inf
        self._next_progress_s = self._first_notice_s = 0.0
        self._is_behind = False  # as it was last told

    def on_tick(self, session: BaseSession) -> None:
        """For the session to call while the campaign lasts. Raises RunStoppedError at a violation, if asked to."""
        if (now_s := time.monotonic()) >= self._next_progress_s and self._roles:
            self._next_progress_s = now_s + PROGRESS_INTERVAL_S
            self._write_progress(session)
            self._tend_workers(session, now_s)
        for news in self._news.read_new_lines()[0] if self._workers else ():
            time_of_day = self._format_time(session, news["at_s"])
            self._pass_on({"time_of_day": time_of_day, "folder": str(self._record.path), **news})

    def tell_failure(self, session: BaseSession, failure: EquipmentFailure) -> None:
        """For a run that is judged only at its end, and so has no lookout that would name the error."""
        text = failure.describe() + (
            f"; {failure.fault} is not judged" if failure.fault and failure.is_given_up else ""
        )
        self._on_news(
            {
                "type": "mishap",
                "at_s": round((failure.from_ns - session.manifest["began_ns"]) / 1e9, 3),
                "time_of_day": format_time_of_day(session.manifest, failure.from_ns),
                "folder": str(self._record.path),
                "subject": failure.step,
                "text": text,
                "needs_person": failure.is_given_up,
            }
        )

    def tell_resume(self, session: BaseSession) -> None:
        """The lookout reads the run from its start. Of the time before the break, only violations are told again."""
        assert session.resumption is not None
        began_ns, now_ns = session.manifest.get("began_ns", 0), session.testbed.now_ns()
        self._told_until_s = (session.resumption.last_ns - began_ns) / 1e9
        break_text = format_duration((now_ns - session.resumption.checkpoint.at_ns) / 1e9)
        self._on_news(
            {
                "type": "resume",
                "at_s": round((now_ns - began_ns) / 1e9, 3),
                "time_of_day": format_time_of_day(session.manifest, now_ns),
                "folder": str(self._record.path),
                "text": f"the run is resumed after a break of {break_text}",
            }
        )

    def _write_progress(self, session: BaseSession) -> None:
        survey, recorded_ns = session.survey, session.testbed.now_ns()
        self._record.flush()
        self._facts = survey.describe_so_far()
        surveyed_ns = min(recorded_ns, survey.surveyed_ns)
        write_progress(self._record.path, RunProgress(recorded_ns, surveyed_ns, self._facts, survey.list_gaps()))

    def _tend_workers(self, session: BaseSession, now_s: float) -> None:
        at_s = (session.testbed.now_ns() - session.manifest["began_ns"]) / 1e9
        # A simulation is so quick that few looks are enough, unless it has to stop at a violation.
        is_sparse = session.testbed.rig.place.imports_firmware and not self._stop_at_violation
        for role in list(self._roles):
            if role not in self._workers:
                task = "sparse-lookout" if role == "lookout" and is_sparse else role
                self._workers[role] = subprocess.Popen(
                    [sys.executable, "-P", "-m", WORKER_MODULE, task, str(self._record.path.absolute())],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    bufsize=0,
                    process_group=0,  # Ctrl-C is for the host
                )
                self._first_notice_s = now_s + MAX_UNMENTIONED_DELAY_S
            elif (exit_code := self._workers[role].poll()) is not None:
                self._roles.remove(role)
                text = f"judging during the run has stopped (exit code {exit_code}); the verdict comes at the end"
                self._tell_note(session, at_s, text)
        if "lookout" in self._roles and not is_sparse and now_s >= self._first_notice_s:
            self._tell_delay(session, at_s)

    def _tell_delay(self, session: BaseSession, at_s: float) -> None:
        """Says once that the judging has fallen behind, and once that it has caught up."""
        delay_s = at_s - self._judged_s
        if not self._is_behind and delay_s > MAX_UNMENTIONED_DELAY_S:
            self._is_behind = True
            text = f"judging is {delay_s:.0f} s behind the run, so these lines come late; the verdict is not affected"
            self._tell_note(session, at_s, text)
        elif self._is_behind and delay_s <= CAUGHT_UP_DELAY_S:
            self._is_behind = False
            self._tell_note(session, at_s, "judging has caught up with the run")

    def _tell_note(self, session: BaseSession, at_s: float, text: str) -> None:
        self._on_news({"type": "note", "at_s": at_s, "time_of_day": self._format_time(session, at_s), "text": text})

    def _format_time(self, session: BaseSession, at_s: float) -> str | None:
        at_ns = session.manifest["began_ns"] + round(at_s * 1e9)
        return format_time_of_day({**session.manifest, **self._facts}, at_ns)

    def _pass_on(self, news: Mapping[str, Any]) -> None:
        if news["type"] == "judged":
            self._judged_s = news["at_s"]
        elif news["type"] in ("fault", "mishap", "decay", "outlook"):
            if news["at_s"] > self._told_until_s or news["type"] == "outlook":
                self._on_news(news)
        elif news["check"] not in self._violated_checks:
            self._violated_checks.add(news["check"])
            self._on_news(news)
            if self._stop_at_violation:
                raise RunStoppedError(f"stopped at the first violation, of {news['check']}")

    def wait_for_verdict(self) -> bool:
        """Call it once the run is closed. Returns whether the judge has written verdict.json."""
        self._stop_worker("lookout")
        if (judge := self._workers.get("judge")) is not None and judge.stdin is not None:
            with suppress(BrokenPipeError):
                judge.stdin.write(b"\n")
            judge.wait()
        self.close()
        return (self._record.path / VERDICT).exists()

    def _stop_worker(self, role: str) -> None:
        if (worker := self._workers.pop(role, None)) is not None:
            worker.kill()
            worker.communicate()

    def close(self) -> None:
        for role in list(self._workers):
            self._stop_worker(role)
        self._news.close()
        for name in (NEWS, PROGRESS):
            (self._record.path / name).unlink(missing_ok=True)
