"""Carries out the calls of a `Lab` on its run: it takes steps, waits, and remembers them for a failure's message."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, TypeVar

from .. import runner
from ..config.campaign.file import Campaign
from ..config.faults import kinds
from ..config.faults.planned import PlannedFault
from ..errors import RigError, UsageError
from ..execution.faults.lifecycle import PROOF_TIMEOUT_S
from ..execution.session import RunSession
from ..history.failed_test import write_failed_test
from ..history.folder import REPORT, VERDICT
from ..history.stand_ins import StandIns
from ..labs.run_part import RunPart
from ..output.report import write_report
from ..runner import RunResult
from ..util.terminal_escape import escape_for_terminal
from ..util.toml_reader import short_repr, spelling_hint
from .failures import Situation, describe_failure
from .handover import Handover, Job
from .replicas import DrivenReplicas
from .script import STEP_S
from .session import DrivenSession
from .state_fetch import StateFetcher

__tracebackhide__ = True  # pytest then shows the line of the test that has failed, and not this file
KEPT_ACTION_COUNT = 1000
MAX_STATE_LENGTH = 300
MAX_WAIT_S = 86_400
PROOF_POLL_S = 0.05
FETCH_POLL_S = 0.002
STATE_TIMEOUT_S = 10.0  # for a board that has only just booted, or is slow to answer
ValueT = TypeVar("ValueT")


class Driver:
    """One driven run, as a `Lab` and its faults and boards use it.

    run: `runner.run` with all its arguments but `course`.
    lifetime_advice: for somebody who uses the lab while it is not running.
    """

    _session: DrivenSession
    lifetime_advice = "use it inside a `with` block"

    def __init__(self, campaign: Campaign, run: Callable[..., RunResult], *, trust_switches: bool) -> None:
        self.handover = Handover()
        session_class = _choose_session_class(campaign)

        def create_session(*arguments: Any) -> DrivenSession:
            self._session = session_class(
                *arguments, campaign=campaign, handover=self.handover, trust_switches=trust_switches
            )
            return self._session

        self._run = partial(run, course=create_session)
        self._actions: deque[tuple[float, str, Callable[[], str] | None]] = deque(maxlen=KEPT_ACTION_COUNT)
        self._action_count = 0
        self._last_step_s = -math.inf
        self._explained_error: BaseException | None = None
        self._situation = Situation()  # when that error was first seen
        self._has_been_up = self.is_finished = False

    # The beginning and the end.

    def start(self) -> None:
        if not self.handover.has_started:
            self.handover.start(self._run)
            self._has_been_up = True
            self.write_report()  # if the firmware has crashed at once, the run is over already
        self._require_running()

    def finish(self, error: BaseException | None) -> None:
        """Has the run healed and judged. error: the one with which the user's code has ended, if any.

        Without such an error, it raises AssertionError unless the run is valid. A second call does nothing.
        """
        if self.is_finished or not self.handover.has_started:
            return
        self.is_finished = True
        if isinstance(error, KeyboardInterrupt):
            if self.handover.is_running:
                self.handover.interrupt(error)
            return
        if error is not None:
            self.explain(error)
        else:
            self._situation = self._describe_situation()
        if self.handover.is_running:
            self._wait_for_messages(list(self.session.injector.open_faults))
            self.handover.give(None)
        result = self.handover.result
        if result is None:  # the error that has ended the run was raised in the user's code
            return
        if error is not None:
            error.add_note(_describe_verdict(result))
        elif result.verdict != "valid":
            self._explained_error = AssertionError(_describe_verdict(result))
            self._explained_error.add_note(self._situation.format())
            raise self._explained_error

    @property
    def folder(self) -> Path | None:
        """That of the run, unless its boards could not be started."""
        return self._session.record.path if self._has_been_up else None

    @property
    def is_judged(self) -> bool:
        return self.folder is not None and (self.folder / VERDICT).exists()

    def record_failure(self, name: str, error: BaseException, root: Path) -> None:
        """Notes in the run's folder that its test has failed. Call it before `write_report`."""
        if self.folder is not None:
            situation = self._situation if error is self._explained_error else self._describe_situation()
            write_failed_test(self.folder, describe_failure(name, error, situation, root))

    def write_report(self) -> None:
        """A run whose checks were cut short gets none, since writing it would begin them again."""
        if self.folder is not None and self.is_judged:
            write_report(self.folder)

    @property
    def session(self) -> DrivenSession:
        self._require_running()
        return self._session

    def _require_running(self) -> None:
        if self.handover.is_running:
            return
        if (result := self.handover.result) is not None and result.verdict != "valid" and not self.is_finished:
            raise AssertionError(f"the run has ended; {_describe_verdict(result)}")
        raise UsageError(f"this lab's boards are not running; {self.lifetime_advice}")

    def require_own_thread(self) -> None:
        if not self.handover.is_in_own_thread:
            raise UsageError(
                "a lab belongs to the thread that has entered it; to have several requests under way, use lab.send"
            )

    def require_board(self, name: object) -> str:
        names = self.session.testbed.names
        if not isinstance(name, str) or name not in names:
            hint = spelling_hint(name, names) if isinstance(name, str) else ""
            raise UsageError(f"unknown board {short_repr(name)}{hint}; allowed: {', '.join(names)}")
        return name

    # Steps.

    def take_step(self, job: Job, action: str, describe_outcome: Callable[[], str] | None = None) -> None:
        self.note(action, describe_outcome)
        self.do(job)
        self._last_step_s = self.now_s

    def do(self, job: Job) -> None:
        """Has the run carry out a job that may wait."""
        self.require_own_thread()
        self._require_running()
        self.handover.give(job)
        self._require_running()

    def leave_block(self, error: BaseException | None, undo: Callable[[], None]) -> None:
        """At the end of a `with` block. error: the one that has ended it, if any."""
        if isinstance(error, KeyboardInterrupt) or not self.handover.is_running:
            return  # the run undoes it
        if error is not None:
            self.explain(error)
        undo()

    def begin_faults(self, kind: str, keys_of_each: Sequence[Mapping[str, Any]]) -> list[PlannedFault]:
        """Begins faults of one kind at the same moment."""
        self.require_own_thread()
        session = self.session
        try:
            entries = [session.read_fault(kind, self._convert_keys(keys)) for keys in keys_of_each]
            specs = [spec for spec, _is_open in entries]
            faults = session.plan_faults(specs)
        except (UsageError, RigError) as error:
            raise error.with_traceback(None) from None
        begin = partial(session.injector.begin_faults, list(zip(specs, faults, strict=True)), are_open=entries[0][1])
        self.take_step(begin, f"{kind} {', '.join(map(format_keys, keys_of_each))}")
        return faults

    def give_input(self, call: str, keys: Mapping[str, Any], action: str) -> None:
        """keys: those of an entry of `inputs`, without its time."""
        self.require_own_thread()
        try:
            job = self.session.read_input(call, keys)
        except UsageError as error:
            raise error.with_traceback(None) from None
        self.take_step(job, action)

    def _convert_keys(self, keys: Mapping[str, Any]) -> dict[str, Any]:
        """Python code may give a tuple for a list, a board's name for a list of one, and `from_` for `from`."""
        values = {name.removesuffix("_"): _convert_to_lists(value) for name, value in keys.items()}
        for name in ("select", "from", "to"):
            if values.get(name) in (*self.session.testbed.names, kinds.HOST):
                values[name] = [values[name]]
        return values

    def heal(self, faults: Sequence[PlannedFault]) -> None:
        if self.is_finished:  # the end of the run has healed them
            return
        script = self.session.injector
        open_faults = [fault for fault in faults if fault.id in script.open_faults]
        if open_faults:
            fault_ids = [fault.id for fault in open_faults]
            self._wait_for_messages(fault_ids)
            self.take_step(partial(script.end_faults, fault_ids), f"heal {', '.join(map(_name_fault, open_faults))}")
        while any(script.is_in_place(fault) and kinds.FOR_GOOD not in fault.parameters for fault in faults):
            self.pass_time(STEP_S)
            self._last_step_s = self.now_s

    def _wait_for_messages(self, fault_ids: Sequence[str]) -> None:
        """A fault of the links that has met no message has tested nothing, so it lasts until one comes."""
        session = self.session
        deadline_s = self.now_s + PROOF_TIMEOUT_S * session.rig.pace[1]
        while self.now_s < deadline_s:
            is_idle = False
            with suppress(RigError):  # the fault's own task meets the same error, and records it
                is_idle = any(map(session.injector.has_met_no_message, fault_ids))
            if not is_idle:
                return
            self.pass_time(PROOF_POLL_S)

    # Time.

    @property
    def now_s(self) -> float:
        return (self.session.testbed.now_ns() - self.session.injector.start_ns) / 1e9

    def pass_time(self, seconds: float) -> None:
        self.do(partial(self.session.injector.sleep, seconds))

    def wait(
        self,
        condition: Callable[[], ValueT | None],
        timeout_s: float,
        what: str,
        explain_miss: Callable[[ValueT | None], str] = lambda _value: "",
    ) -> tuple[ValueT, float]:
        """Returns the first true value of the condition, and the seconds until then. what: what it waits for, in words.

        explain_miss: gets the last value, and may add to the message of the TimeoutError.
        """
        require_seconds("timeout_s", timeout_s)
        started_s = self.now_s
        self.note(f"wait for {what}")
        while not (value := condition()):
            if self.now_s - started_s >= timeout_s:
                parts = [f"waited {timeout_s:g} s in vain for {what}", explain_miss(value)]
                self._raise_timeout("; ".join(filter(None, parts)))
            self.pass_time(STEP_S)
        return value, round(self.now_s - started_s, 3)

    def _raise_timeout(self, message: str) -> NoReturn:
        error = TimeoutError(StandIns.read(self.session.record.path).mask(message))  # it may quote a board
        self.explain(error)
        raise error

    def observe(self, board: str) -> dict[str, Any]:
        session = self.session
        if not session.is_on(board):
            raise UsageError(f"{board} is off, so it has no state")
        if not session.has_shown_state(board):
            self.wait(partial(session.has_shown_state, board), STATE_TIMEOUT_S, f"{board} to show its state")
        if session.state_fetcher is not None:
            return self._fetch_state(session.state_fetcher, board)
        if session.plan.rung != "sim" and session.has_late_reports:
            self.pass_time(session.find_report_delay_s())  # a board's answer may overtake its report
        return session.observe(board) or {}

    def _fetch_state(self, fetcher: StateFetcher, board: str) -> dict[str, Any]:
        """The board has its time anew for each page, so a large state on a slow cable is no failure."""
        self.require_own_thread()
        fetcher.begin(board)
        most_pages, deadline_s = 0, self.now_s + STATE_TIMEOUT_S
        while (state := fetcher.poll()) is None:
            if len(fetcher.pages) > most_pages:
                most_pages, deadline_s = len(fetcher.pages), self.now_s + STATE_TIMEOUT_S
            if self.now_s >= deadline_s:
                self._raise_timeout(f"waited {STATE_TIMEOUT_S:g} s in vain for {board} to send its state")
            self.pass_time(FETCH_POLL_S)
        return state

    def wait_until_agreed(self, timeout_s: float) -> float:
        session, started_s = self.session, self.now_s
        reported_s = self._last_step_s + session.find_report_delay_s()
        caught_up_s: float | None = None
        has_all_reports = False

        def have_agreed() -> bool:
            nonlocal caught_up_s, has_all_reports
            boards = list(filter(session.is_on, session.testbed.names))
            # The reports of the last step may still be on their way, and until then the boards may only seem to agree.
            if not has_all_reports:
                session.aim_at_newest_state(boards)
                has_all_reports = self.now_s >= reported_s
            if not session.have_caught_up(boards):
                caught_up_s = None
            elif caught_up_s is None:
                caught_up_s = self.now_s
            return has_all_reports and session.have_agreed(boards)

        require_seconds("timeout_s", timeout_s)
        self.wait(have_agreed, max(timeout_s, reported_s - started_s), "the boards to agree")
        return round((self.now_s if caught_up_s is None else caught_up_s) - started_s, 3)

    # What a failure shows.

    def note(self, action: str, describe_outcome: Callable[[], str] | None = None) -> None:
        """describe_outcome: for an action that ends later; it is called when the action is shown."""
        self.require_own_thread()
        self._actions.append((self.now_s, action, describe_outcome))
        self._action_count += 1

    def explain(self, error: BaseException) -> None:
        """Adds the situation to the error when it is first seen, before any fault is healed."""
        if error is not self._explained_error:
            self._explained_error, self._situation = error, self._describe_situation()
            if text := self._situation.format():
                error.add_note(text)

    def _describe_situation(self) -> Situation:
        actions = [
            (round(at_s, 3), f"{action} -> {describe_outcome()}" if describe_outcome else action)
            for at_s, action, describe_outcome in self._actions
        ]
        omitted_count = self._action_count - len(actions)
        if not self.handover.is_running:
            return Situation(None, actions, omitted_count)
        states = [(board, self._describe_board(board)) for board in self.session.testbed.names]
        return Situation(round(self.now_s, 3), actions, omitted_count, states)

    def _describe_board(self, board: str) -> str:
        if not self.session.is_on(board):
            return "off"
        try:
            state = self.session.describe_state(board)
        except UsageError as error:  # the protocol's `observe` is at fault
            state = str(error)
        return state if len(state) <= MAX_STATE_LENGTH else f"{state[:MAX_STATE_LENGTH]}..."


def _choose_session_class(campaign: Campaign) -> type[DrivenSession]:
    if campaign.under_test is not None:
        from .own_firmware import DrivenApplication, DrivenOwnFirmware

        return DrivenApplication if campaign.subject.has_clients else DrivenOwnFirmware
    if RunPart.of(campaign.subject).choose_session(campaign, runner.run) is not RunSession:
        raise UsageError(f"{campaign.source}: a lab cannot drive servers; run the file with the fixture `campaign`")
    return DrivenReplicas


def _describe_verdict(result: RunResult) -> str:
    lines = [f"the run is {result.verdict}; its report: {result.folder / REPORT}"]
    for check in result.document["checks"]:
        if check["verdict"] in ("invalid", "unknown"):
            lines.append(f"    {check['name']}: {check['detail']}")
    return escape_for_terminal("\n".join(lines))


def require_seconds(name: str, value: object) -> None:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= MAX_WAIT_S:
        raise UsageError(f"{name} = {short_repr(value)}; allowed: a number of seconds from 0 to {MAX_WAIT_S}")


def _convert_to_lists(value: Any) -> Any:
    if isinstance(value, set | frozenset):
        value = sorted(value)
    return [_convert_to_lists(item) for item in value] if isinstance(value, list | tuple) else value


def format_keys(keys: Mapping[str, Any]) -> str:
    return " ".join(f"{name}={value!r}" for name, value in keys.items())


def _name_fault(fault: PlannedFault) -> str:
    return f"{fault.kind} of {' '.join(fault.boards)}" if fault.boards and fault.kind != "split" else fault.kind
