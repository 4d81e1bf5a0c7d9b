"""Puts what was observed into a check's findings, in place of the usual cause of such an outage.

That is: whether the same happens without an outage, which task has died, what the program keeps catching, and where
it waits. A simulated run gets all but the second from lab/second_runs.py. Must not change a verdict.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, TypedDict

from ....checkers.analysis.run.run import Run
from ....checkers.finding import Diagnosis
from ....history.consoles.notices import is_end_of_program
from ....history.consoles.tracebacks import Frame, Stack
from ....history.types import Check, Verdict
from ....history.verdict import FindingDocument
from .causes import list_outage_starts
from .code_places import describe_caught_error, describe_dead_task, describe_returned_task, describe_stacks
from .stalls import Stall, StallFinder, date_finding_ns
from .uptime import max_work_pause_ns, sorted_board_events, under_test_config
from .world_faults import find_overflow_ns

CONTROL_KEY, STACKS_KEY, RETURNED_TASKS_KEY = "control", "stacks", "returned_tasks"  # in the manifest
ERRORS_KEY = "caught_errors"  # likewise
WITHOUT_OUTAGE = "the same failure comes without any outage"
BEFORE_OUTAGE = "the program had failed before the outage"
PAUSE_REMEDY = "if it is meant to pause that long, raise `every_s` and `back_within_s`"
TASK_REMEDY = "avoid that exception, or catch it inside the task's loop"
RETURN_REMEDY = "stay in that task's loop after an error, or start the task again"
MAX_NAMED_ERRORS = 2
MAX_EXPLAINED_FINDINGS = 50  # of one check, since each takes a pass over the board's console


class ControlFinding(TypedDict):
    """A violation in the same run without its faults. pause_ns: the length of a silence that ended by itself."""

    check: str
    board: str
    kind: str
    rule: str
    at_ns: int
    is_silence: bool
    pause_ns: int | None


def list_control_findings(control: Run, checks: list[Check]) -> list[ControlFinding]:
    stalls = StallFinder(control)
    entries: list[ControlFinding] = []
    for check in (check for check in checks if check.verdict is Verdict.INVALID):
        for finding in check.findings[:MAX_EXPLAINED_FINDINGS]:
            stall = stalls.find_stall(check.name, finding)
            silence = stall.silence if stall else None
            entry = ControlFinding(
                check=check.name,
                board=finding["board"],
                kind=finding["kind"],
                rule=finding["rule"],
                at_ns=silence.from_ns if silence else date_finding_ns(finding),
                is_silence=silence is not None,
                pause_ns=silence.until_ns - silence.from_ns if silence and silence.ends_with_work else None,
            )
            entries.append(entry)
    return entries


def explain_findings(run: Run, check: Check) -> Check:
    if check.verdict is not Verdict.INVALID or not check.findings:
        return check
    explainer, findings = Explainer(run, check.name), list(check.findings)
    for index, old in enumerate(findings[:MAX_EXPLAINED_FINDINGS]):
        new = findings[index] = explainer.explain(old)
        # The check repeats the words of its first finding, and those of its earliest.
        if index == 0:
            check = replace(check, detail=check.detail.replace(old["detail"], new["detail"], 1))
        if check.first and check.earliest and check.first.get("detail") == old["detail"]:
            check = replace(
                check,
                first={**check.first, "detail": new["detail"]},
                earliest=check.earliest | {"cause": new["cause"], "remedy": new["remedy"]},
            )
            if check.earliest and "acquittal" in new:
                check.earliest["acquittal"] = new["acquittal"]
    return replace(check, findings=findings)


def _reword(finding: FindingDocument, diagnosis: Diagnosis) -> FindingDocument:
    return finding | {
        "detail": str(diagnosis),
        "happened": diagnosis.text,
        "cause": diagnosis.cause,
        "remedy": diagnosis.remedy,
    }


class Explainer:
    def __init__(self, run: Run, check_name: str) -> None:
        self._run, self._check_name, self._stalls = run, check_name, StallFinder(run)
        self._control: list[ControlFinding] = run.history.manifest.get(CONTROL_KEY, [])
        self._max_pause_ns = max_work_pause_ns(under_test_config(run).every_s)
        self._starts_ns = [start.at_ns for start in list_outage_starts(run)]

    def explain(self, finding: FindingDocument) -> FindingDocument:
        stall = self._stalls.find_stall(self._check_name, finding)
        finding = self._acquit_outage(finding, stall)
        return self._add_place(finding, stall) if stall else finding

    # Whether the outage is to blame.

    def _acquit_outage(self, finding: FindingDocument, stall: Stall | None) -> FindingDocument:
        if not date_finding_ns(finding):  # such as that a board never worked, which blames no outage
            return finding | {"acquittal": WITHOUT_OUTAGE} if self._is_in_control(finding) else finding
        happened = finding.get("happened", finding["detail"])
        if stall and (twin := self._find_silence_in_control(stall)):
            return _reword(finding, self._describe_own_silence(twin, stall)) | {"acquittal": WITHOUT_OUTAGE}
        if not (stall and stall.silence) and self._is_in_control(finding):
            diagnosis = Diagnosis(f"{happened}; that also happens without any outage")
            return _reword(finding, diagnosis) | {"acquittal": WITHOUT_OUTAGE}
        if stall and self._had_stopped_before_outage(stall):
            diagnosis = Diagnosis(f"{stall.board} had stopped before the outage, and did not work after it either")
            return _reword(finding, diagnosis) | {"acquittal": BEFORE_OUTAGE}
        failed_ns = stall.due_ns if stall else date_finding_ns(finding)
        if failed_ns < min(self._starts_ns, default=0):
            return finding | {"acquittal": BEFORE_OUTAGE}
        return finding

    def _find_silence_in_control(self, stall: Stall) -> ControlFinding | None:
        """One that began no later, and was about as long. A short pause does not explain a hang."""
        if (silence := stall.silence) is None:
            return None
        for entry in self._control:
            is_as_early = entry["at_ns"] <= silence.from_ns + self._max_pause_ns
            is_as_long = entry["pause_ns"] is None or 2 * entry["pause_ns"] >= silence.until_ns - silence.from_ns
            if entry["is_silence"] and entry["board"] == stall.board and is_as_early and is_as_long:
                return entry
        return None

    def _is_in_control(self, finding: FindingDocument) -> bool:
        identity = self._check_name, finding.get("board"), finding.get("kind"), finding.get("rule")
        latest_ns = date_finding_ns(finding) + self._max_pause_ns
        return any(
            (entry["check"], entry["board"], entry["kind"], entry["rule"]) == identity and entry["at_ns"] <= latest_ns
            for entry in self._control
        )

    def _describe_own_silence(self, twin: ControlFinding, stall: Stall) -> Diagnosis:
        what = f"pauses for {twin['pause_ns'] / 1e9:.0f} s" if twin["pause_ns"] else "stops working"
        text = f"{stall.board} {what} at {self._run.moment(twin['at_ns'])} even without any outage"
        if self._find_end_ns(stall) is not None:
            return Diagnosis(f"{text}: its program has ended")
        return Diagnosis(text, remedy=PAUSE_REMEDY)

    def _find_end_ns(self, stall: Stall) -> int | None:
        """When the program ended, if it had not been started again."""
        ended_ns = None
        for event in sorted_board_events(self._run, stall.board, "boot", "works", "line"):
            if event.received_ns > stall.due_ns:
                break
            if event.kind != "line":
                ended_ns = None
            elif ended_ns is None and is_end_of_program(event.fields["text"]):
                ended_ns = event.received_ns
        return ended_ns

    def _had_stopped_before_outage(self, stall: Stall) -> bool:
        """Whether its program had ended, or its work was overdue, and it has neither worked nor restarted since."""
        if stall.silence is None:
            return False
        outage_ns = max((at_ns for at_ns in self._starts_ns if at_ns <= stall.silence.from_ns), default=0)
        alive_ns = self._find_last_ns(stall, "boot", "works")
        silences = (silence for silence in self._stalls.list_silences(stall.board) if silence.until_ns > alive_ns)
        was_overdue = any(silence.from_ns + silence.allowed_ns < outage_ns for silence in silences)
        ended_ns = self._find_end_ns(stall)
        return (was_overdue and not stall.silence.ends_with_work) or (ended_ns is not None and ended_ns < outage_ns)

    def _find_last_ns(self, stall: Stall, *kinds: str) -> int:
        events = sorted_board_events(self._run, stall.board, *kinds)
        return max((event.received_ns for event in events if event.received_ns <= stall.due_ns), default=0)

    # Where the program is.

    def _add_place(self, finding: FindingDocument, stall: Stall) -> FindingDocument:
        cause, remedy = finding.get("cause", ""), finding.get("remedy", "")
        if place := self._describe_dead_task(stall):
            cause, remedy = "", TASK_REMEDY
        elif place := self._describe_differences(stall):
            if self._describe_returned_tasks(stall):
                cause, remedy = "", RETURN_REMEDY
        else:
            return finding
        happened = finding.get("happened", finding["detail"])
        return _reword(finding, Diagnosis(f"{happened}; {place}", cause, remedy)) | {"place": place}

    def _describe_differences(self, stall: Stall) -> str:
        """What the program does at its stall, and does not do in the run without faults. Empty if nothing is known."""
        entries = self._list_entries(STACKS_KEY, stall.board, stall.due_ns)
        if not entries:
            return ""
        returned_tasks = self._describe_returned_tasks(stall)
        clauses = [self._describe_overflow(stall), *returned_tasks, *self._describe_errors(stall)]
        if stacks := [_read_stack(entry) for entry in entries if not entry.get("is_usual")]:
            clauses.append(describe_stacks(stacks, has_other_tasks=bool(returned_tasks) or len(stacks) < len(entries)))
        return "; ".join(filter(None, clauses))

    def _describe_errors(self, stall: Stall) -> list[str]:
        entries = self._list_entries(ERRORS_KEY, stall.board, stall.due_ns)
        clauses = dict.fromkeys(describe_caught_error(entry["error"], _read_frames(entry)) for entry in entries)
        return list(clauses)[:MAX_NAMED_ERRORS]

    def _describe_dead_task(self, stall: Stall) -> str:
        """A task that died while the board went on as usual has nothing to do with the failure."""
        if stall.silence:
            since_ns = self._find_last_ns(stall, "works") - self._max_pause_ns
        else:
            since_ns = max((at_ns for at_ns in self._starts_ns if at_ns <= stall.due_ns), default=0)
        return describe_dead_task(self._run, stall.board, since_ns, stall.due_ns)

    def _describe_overflow(self, stall: Stall) -> str:
        """A program with an old stamp goes on running, so the place at which it waits says little."""
        at_ns = find_overflow_ns(self._run, stall.board)
        stacks = self._find_stacks(stall.board, at_ns)
        is_in_this_boot = self._find_last_ns(stall, "boot") < at_ns <= stall.due_ns
        return f"`ticks_diff` overflowed in {stacks[0].frames[-1]}" if stacks and is_in_this_boot else ""

    def _describe_returned_tasks(self, stall: Stall) -> list[str]:
        entries = self._list_entries(RETURNED_TASKS_KEY, stall.board, stall.due_ns)
        return [describe_returned_task(entry["function"], _read_frames(entry)) for entry in entries]

    def _find_stacks(self, board: str, at_ns: int) -> list[Stack]:
        return [_read_stack(entry) for entry in self._list_entries(STACKS_KEY, board, at_ns)]

    def _list_entries(self, key: str, board: str, at_ns: int) -> list[dict[str, Any]]:
        entries = self._run.history.manifest.get(key, ())
        return [entry for entry in entries if (entry["board"], entry["at_ns"]) == (board, at_ns)]


def _read_stack(entry: dict[str, Any]) -> Stack:
    return Stack(entry["is_spinning"], _read_frames(entry))


def _read_frames(entry: dict[str, Any]) -> list[Frame]:
    return [Frame(**frame) for frame in entry["frames"]]
