"""Flashes many boards at once through their serial ports. Skips unchanged files, and verifies those that it writes.

Boards that restart, hang or ignore Ctrl-C are retried a few times, and so are damaged transfers. session.py flashes a
single board. Must not decide what a board runs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from threading import Event
from typing import Any

from mpremote.transport import TransportError

from ...contracts import Progress, quiet
from ...errors import RigError
from .board_heap import HeapEstimator
from .board_output import BoardOutput, Trouble, join_problems, list_passwords
from .board_port import PortGoneError, PortSharedError, PortTracker
from .console import describe_lost_connection
from .fitness import FITNESS_CODE, read_fitness
from .genesis import GenesisRecord
from .install_advice import format_erase_advice, format_remedy
from .memory_limits import find_shared_limits
from .project_install import Comparison
from .project_record import BoardProject
from .project_session import ProjectSession
from .prompt import (
    LAST_WORDS_S,
    BoardBusyError,
    BoardFileError,
    BoardMemoryError,
    BoardPrompt,
    InterruptIgnoredError,
    NoPromptError,
    ProgramFailedError,
    UnresponsiveError,
    interrupt_during_boot,
)
from .releases import PRINT_RELEASE_CODE, describe_old_release
from .session import DamagedTransferError, FlashResult, FlashSession, FlashTarget, HeapHeldError, HoldsProjectError

MAX_PARALLEL_BOARDS = 32  # boards flashed in parallel; with a real cable, a worker spends most of its time waiting
MAX_ATTEMPTS = 3
BOOT_SETTLE_S = 1.5  # after this long a board has booted, and can safely be interrupted again
PORT_RETURN_S = 10.0  # a chip's own USB port is gone while the chip restarts
SLOW_AFTER_S = 2.0  # after this long, each unfinished board's progress is reported separately
REPORT_INTERVAL_S = 0.5
TIMER_ADVICE = "a timer or a thread keeps printing; take it out of the board's boot.py or main.py, and flash it again"
LINE_ADVICE = (
    "The serial line seems to lose or change bytes: try another cable or USB socket, and stop ModemManager or any"
    " other program that opens the port"
)
SessionAction = Callable[[Any], None]  # takes the kind of session that its target needs
RescueCallback = Callable[[str], None]


def flash_boards(
    targets: Sequence[FlashTarget],
    *,
    genesis: str = "first",
    record: GenesisRecord | None = None,
    reset: bool = True,
    rescue: RescueCallback | None = None,
    need_kib: HeapEstimator | None = None,
    progress: Progress = quiet,
    workers: int = MAX_PARALLEL_BOARDS,
) -> list[FlashResult]:
    """Flashes all targets. Returns one result per target, in order, with any failure in its `error`.

    genesis: when to format the journal: "first", "always" or "never".
    record: with "first", says which boards may still get a genesis record. Only a rig's first boards can do without.
    reset: restart the boards afterwards, instead of leaving them at the prompt.
    rescue: revives a hung board, by a reset or a power cycle, before it is retried.
    need_kib: returns the heap that a set of protocols needs. Boards with less are refused, and the others get limits
        with which their worst case fits.
    progress: called with "flashing" and the number of finished boards.

    On Ctrl-C, the KeyboardInterrupt's message describes the state in which each board was left.
    """
    action = partial(FlashSession.flash_board, genesis=genesis, reset=reset, estimate_heap_kib=need_kib, record=record)
    trackers = {target.board: PortTracker(target.port) for target in targets}
    results = _run_sessions_in_parallel(targets, action, "flashing", rescue, progress, workers)
    # Each board has chosen its limits alone. Those with more memory than the others are given the lower ones too.
    shared_limits = find_shared_limits(result.limits for result in results)
    roomy_targets = []
    for target, result in zip(targets, results, strict=True):
        if result.error or find_shared_limits([result.limits]) == shared_limits:
            continue
        if port := trackers[target.board].wait_for_port(PORT_RETURN_S):
            roomy_targets.append(replace(target, port=port, config={**target.config, **shared_limits}))
        else:
            result.error = f"board {target.board} at {target.port}: {PortGoneError()}"
    if roomy_targets:
        action = partial(action, genesis="never")
        repeats = _run_sessions_in_parallel(roomy_targets, action, "lowering limits", rescue, progress, workers)
        results_by_board = {result.board: result for result in results}
        for repeat in repeats:
            _add_repeat(results_by_board[repeat.board], repeat, shared_limits)
    return results


def _add_repeat(result: FlashResult, repeat: FlashResult, shared_limits: Mapping[str, int]) -> None:
    """Updates a board's result after it was flashed again with lower limits."""
    newly_written = [path for path in repeat.written if path not in result.written]
    result.written += newly_written
    result.unchanged -= len(newly_written)
    result.sent_bytes += repeat.sent_bytes
    result.duration_s += repeat.duration_s
    result.error, result.spare_bytes = repeat.error, repeat.spare_bytes
    result.limits = {**shared_limits, **repeat.limits}


def survey_boards(
    targets: Sequence[FlashTarget], *, reset: bool, rescue: RescueCallback | None, progress: Progress = quiet
) -> list[FlashResult]:
    """Interrupts the boards to read their `earlier_cluster`. reset: restart them afterwards."""
    action = partial(FlashSession.survey_board, reset=reset)
    return _run_sessions_in_parallel(targets, action, "asking for their cluster", rescue, progress, MAX_PARALLEL_BOARDS)


def restore_boards(
    targets: Sequence[FlashTarget], *, rescue: RescueCallback | None = None, progress: Progress = quiet
) -> list[FlashResult]:
    """Removes Brownout's files from the boards, and restores the owners' files to their original names."""
    return _run_sessions_in_parallel(
        targets, FlashSession.restore_board, "restoring the boards' files", rescue, progress, MAX_PARALLEL_BOARDS
    )


def install_projects(
    targets: Sequence[FlashTarget],
    projects: Mapping[str, BoardProject],
    *,
    is_for_run: bool = False,
    drops_data: bool = False,
    rescue: RescueCallback | None = None,
    progress: Progress = quiet,
) -> list[FlashResult]:
    """Installs a user's project on each board; see ProjectSession.install_project. projects: by board."""
    action = partial(ProjectSession.install_project, projects=projects, is_for_run=is_for_run, drops_data=drops_data)
    return _run_sessions_in_parallel(targets, action, "flashing", rescue, progress, MAX_PARALLEL_BOARDS)


def compare_projects(
    targets: Sequence[FlashTarget],
    projects: Mapping[str, BoardProject],
    *,
    rescue: RescueCallback | None = None,
    progress: Progress = quiet,
) -> dict[str, Comparison]:
    """Writes nothing. Leaves out the boards that give no MicroPython prompt, and raises RigError for other failures."""
    comparisons: dict[str, Comparison] = {}
    action = partial(ProjectSession.compare_project, projects=projects, comparisons=comparisons)
    label = "comparing the boards with the project"
    results = _run_sessions_in_parallel(targets, action, label, rescue, progress, MAX_PARALLEL_BOARDS)
    raise_if_flash_failed([result for result in results if not result.has_no_prompt])
    return comparisons


def _run_sessions_in_parallel(
    targets: Sequence[FlashTarget],
    action: SessionAction,
    progress_label: str,
    rescue: RescueCallback | None,
    progress: Progress,
    max_workers: int,
) -> list[FlashResult]:
    progress(progress_label, 0, len(targets))
    stop_event = Event()
    step_reporter = _SlowBoardReporter(progress)
    with ThreadPoolExecutor(max(1, min(max_workers, len(targets)))) as pool:
        futures = [
            pool.submit(_run_session_with_retries, target, action, rescue, progress, stop_event, step_reporter)
            for target in targets
        ]
        pending, finished_count = set(futures), 0
        try:
            while pending:
                pending = wait(pending, REPORT_INTERVAL_S, FIRST_COMPLETED).not_done
                if len(targets) - len(pending) > finished_count:
                    finished_count = len(targets) - len(pending)
                    progress(progress_label, finished_count, len(targets))
                step_reporter.report_steps()
        except KeyboardInterrupt as interrupt:
            stop_event.set()
            pool.shutdown(cancel_futures=True)  # each board stops between two files, and its result records that
            interrupt.args = (
                "; ".join(
                    _describe_interrupted_board(target, future) for target, future in zip(targets, futures, strict=True)
                ),
            )
            raise
    return [future.result() for future in futures]


class _SlowBoardReporter:
    """Reports the current step of each slow board. sessions: the sessions in progress, by board."""

    def __init__(self, progress: Progress) -> None:
        self.sessions: dict[str, FlashSession] = {}
        self._progress = progress
        self._reported_steps: dict[str, str] = {}  # board -> its last step
        self._slow_at_s = time.monotonic() + SLOW_AFTER_S

    def report_steps(self) -> None:
        slow_sessions = dict(self.sessions) if time.monotonic() > self._slow_at_s else {}
        # Each step is read once, since its board may go on at any moment, and no step may be left without its end.
        steps = {board: session.step for board, session in slow_sessions.items()}
        for board, reported_step in list(self._reported_steps.items()):
            if board not in steps or reported_step != steps[board][0]:
                self._progress(f"{board}: {self._reported_steps.pop(board)}", 1, 1)
        for board, (step, done_file_count, total_file_count) in steps.items():
            self._reported_steps[board] = step
            self._progress(f"{board}: {step}", done_file_count, total_file_count)


def _describe_interrupted_board(target: FlashTarget, future: Future[FlashResult]) -> str:
    return f"{target.board}: untouched" if future.cancelled() else future.result().error or f"{target.board}: done"


def raise_if_flash_failed(results: Sequence[FlashResult]) -> None:
    """Raises a RigError that names every board that could not be flashed, if there are any."""
    if errors := join_flash_errors(results):
        raise RigError(errors, definite=False)


def join_flash_errors(results: Sequence[FlashResult]) -> str:
    # keyed by the error without the board's name, to merge duplicates
    results_by_error: dict[str, list[FlashResult]] = {}
    for result in results:
        if result.error:
            results_by_error.setdefault(result.error.replace(result.board, ""), []).append(result)
    messages = []
    for first, *others in results_by_error.values():
        separator = "\n" if "\n" in str(first.error) else " "
        likewise = f"{separator}(likewise {', '.join(other.board for other in others)})" if others else ""
        messages.append(f"{first.error}{likewise}")
    return join_problems(messages)


@dataclass(frozen=True)
class _Failure:
    """Why an attempt failed. advice: shown unless the board's output has a remedy of its own."""

    error: RigError
    problem: str
    output: BoardOutput = BoardOutput()
    advice: str = ""
    is_final: bool = False  # another attempt cannot help


def _run_session_with_retries(
    target: FlashTarget,
    action: SessionAction,
    rescue: RescueCallback | None,
    progress: Progress,
    stop_event: Event,
    step_reporter: _SlowBoardReporter,
) -> FlashResult:
    start_s = time.monotonic()
    failures: list[_Failure] = []
    kept: dict[str, str] = {}
    set_aside: dict[str, str] = {}
    recovery_problem, tracker = "", PortTracker(target.port)
    for retries_remaining in reversed(range(MAX_ATTEMPTS)):
        result, failure = _attempt_session(target, action, stop_event, step_reporter)
        is_heap_held = failure is not None and isinstance(failure.error, HeapHeldError)  # no failure of the board's
        if is_heap_held and (port := tracker.wait_for_port(PORT_RETURN_S)):
            interrupt_during_boot(port, target.model.baud_rate, lambda: None, target.model.boots_within_s)
            target = replace(target, port=tracker.find_port() or port)
            result, failure = _attempt_session(
                replace(target, is_freshly_reset=True), action, stop_event, step_reporter
            )
        # The next attempt finds the owner's files under their new names, and could not report that.
        result.kept = kept = kept | result.kept
        result.set_aside = set_aside = set_aside | result.set_aside
        if failure is None:
            break
        failures.append(failure)
        error = failure.error
        if sum(earlier.output.has_lasting_trouble for earlier in failures) > 1:  # a restart has not helped
            break
        if not target.model.name and _lacks_prompt(error):  # it may run anything, so it is not restarted for this
            break
        if failure.is_final or not isinstance(error, UnresponsiveError) or not retries_remaining or stop_event.is_set():
            break
        try:
            if not _recover_for_retry(
                target, error, rescue, progress, is_first_attempt=retries_remaining == MAX_ATTEMPTS - 1
            ):
                break
            # Its old name may be another board's by now.
            if not (port := tracker.wait_for_port(target.model.boots_within_s)):
                break
            target = replace(target, port=port)
        except RigError as recovery_error:
            recovery_problem = f"recovery also failed: {recovery_error}"
            break
    if failure is not None:
        result.error = _format_failures(target, failures, recovery_problem)
        result.has_no_prompt = all(_lacks_prompt(one.error) for one in failures)
    elif warning := describe_old_release(result.version, target.no_prompt_advice):
        progress(f"warning: {target.board}: {warning}", 1, 1)
    result.duration_s = time.monotonic() - start_s
    return result


def _lacks_prompt(error: RigError) -> bool:
    return isinstance(error, NoPromptError | InterruptIgnoredError) and not isinstance(error, BoardBusyError)


def _recover_for_retry(
    target: FlashTarget,
    error: UnresponsiveError,
    rescue: RescueCallback | None,
    progress: Progress,
    *,
    is_first_attempt: bool,
) -> bool:
    """Gets a board into a state in which it can be retried. Returns False if there is no way to do so."""
    # a busy board may be ready next time
    if isinstance(error, InterruptIgnoredError) and not (isinstance(error, BoardBusyError) and is_first_attempt):
        if rescue is None:
            return False
        quote = f" ('{error.output.lines[-1]}')" if error.output.lines else ""
        problem = _describe_ignored_interrupt(target, error) + quote
        progress(f"{problem}: restarting it, to interrupt it during boot", 1, 1)
        interrupt_during_boot(target.port, target.model.baud_rate, partial(rescue, target.board))
        return True
    if isinstance(error, NoPromptError) and rescue is None:
        return False
    # a restarted board needs no rescue
    if rescue is not None and (isinstance(error, NoPromptError) or not is_first_attempt):
        rescue(target.board)
    time.sleep(BOOT_SETTLE_S)
    return True


def _attempt_session(
    target: FlashTarget, action: SessionAction, stop_event: Event, step_reporter: _SlowBoardReporter
) -> tuple[FlashResult, _Failure | None]:
    """Makes one attempt on a board."""
    result = FlashResult(target.board)
    secrets = list_passwords(target.config.get("wifi"), target.config.get("mqtt"))

    def open_session(prompt: BoardPrompt, kind: type[FlashSession]) -> FlashSession:
        step_reporter.sessions[target.board] = kind(prompt, target, result, stop_event)
        return step_reporter.sessions[target.board]

    try:
        prompt = BoardPrompt(target.board, target.port, target.model.baud_rate, enter=False, secrets=secrets)
    except RigError as error:
        # A port that is missing or in use is no UnresponsiveError: another program may be using this board.
        return result, _Failure(error, str(error))
    try:
        with prompt:
            try:
                _act_on_board(action, partial(open_session, prompt), is_for_project=target.is_for_project)
            except RigError as error:
                return result, _diagnose_failure(target, prompt, error)
            except ValueError:  # a line of the board's has been mixed with other output
                garbled = UnresponsiveError(f"board {target.board}: its answer is garbled", definite=False)
                return result, _diagnose_failure(target, prompt, garbled)
    except PortSharedError as error:
        problem = f"board {target.board} at {target.port}: {error}"
        return result, _Failure(RigError(problem), problem)
    except (TransportError, OSError) as error:
        problem = (
            f"board {target.board} at {target.port}: disconnected while flashing: {describe_lost_connection(error)}"
        )
        output = prompt.read_last_words()
        if output.trouble:
            return result, _Failure(UnresponsiveError(problem), problem, output)
        # A board that has missed some bytes waits for them in silence.
        advice = LINE_ADVICE if isinstance(error, TransportError) else ""
        return result, _Failure(UnresponsiveError(problem), problem, advice=advice)
    finally:
        step_reporter.sessions.pop(target.board, None)
    return result, None


def _act_on_board(
    action: SessionAction, open_session: Callable[[type[FlashSession]], Any], *, is_for_project: bool
) -> None:
    try:
        action(open_session(ProjectSession if is_for_project else FlashSession))
    except HoldsProjectError:
        open_session(ProjectSession).give_project_back()
        action(open_session(FlashSession))


def _diagnose_failure(target: FlashTarget, prompt: BoardPrompt, error: RigError) -> _Failure:
    """Finds out what the board has to say about an error, while its port is still open."""
    if isinstance(error, BoardFileError) and (unfitness := _ask_why_unfit(target, prompt)):
        return _Failure(error, unfitness)
    if not isinstance(error, UnresponsiveError) or isinstance(error, HeapHeldError):
        return _Failure(error, str(error))
    problem, output = error.problem, error.output
    if output.trouble is Trouble.DAMAGED_FILES:
        return _Failure(error, problem, output, is_final=True)
    if isinstance(error, DamagedTransferError):
        return _Failure(error, problem, advice=LINE_ADVICE)
    if isinstance(error, NoPromptError):
        return _Failure(error, problem, output, target.no_prompt_advice)
    if isinstance(error, BoardBusyError):
        return _Failure(error, f"{problem}; flash it again", output)
    if isinstance(error, InterruptIgnoredError):
        if output.trouble is None:
            problem = (
                f"{_describe_ignored_interrupt(target, error)}, or the board has other firmware:"
                " writing an image would erase it"
            )
            return _Failure(error, problem, output, format_erase_advice(target.model, _local_port(target)))
        return _Failure(error, problem, output)
    if isinstance(error, ProgramFailedError):
        if unfitness := _ask_why_unfit(target, prompt):
            return _Failure(error, unfitness, is_final=True)
        if old_release := describe_old_release(_ask_after_failure(prompt, PRINT_RELEASE_CODE), target.no_prompt_advice):
            return _Failure(error, f"{problem}. {old_release}", is_final=True)
        return _Failure(error, problem, advice="" if isinstance(error, BoardMemoryError) else LINE_ADVICE)

    # An unexpected answer may be the first line of a crash report. Otherwise the output is only the flasher's protocol.
    later_output = prompt.read_output(LAST_WORDS_S)
    if later_output.trouble:
        return _Failure(error, problem, later_output)
    if prompt.keeps_printing():
        return _Failure(error, f"{problem}; {TIMER_ADVICE}", output)
    return _Failure(error, problem, output, LINE_ADVICE)


def _ask_why_unfit(target: FlashTarget, prompt: BoardPrompt) -> str:
    """Returns "" if the board runs MicroPython and has a file system. Only a board that has failed is asked."""
    fitness = read_fitness(_ask_after_failure(prompt, FITNESS_CODE))
    problem = fitness.describe_problem(target.model, target.board, _local_port(target))
    return f"board {target.board}: {problem}" if problem else ""


def _ask_after_failure(prompt: BoardPrompt, program: str) -> str:
    """Returns "" if the board does not answer."""
    with suppress(RigError, TransportError, OSError):
        prompt.exit_raw_repl()
        prompt.enter_raw_repl()
        return str(prompt.exec(program).decode(errors="replace"))
    return ""


def _describe_ignored_interrupt(target: FlashTarget, error: InterruptIgnoredError) -> str:
    if error.output.trouble is not None:
        return f"{target.board} {error.output.trouble.value}"
    if isinstance(error, BoardBusyError):
        return f"{target.board} is busy or slow, and gave no prompt in time"
    return f"a program on {target.board} ignores Ctrl-C"


def _local_port(target: FlashTarget) -> str:
    return "" if target.is_remote else target.port


def _format_failures(target: FlashTarget, failures: Sequence[_Failure], recovery_problem: str) -> str:
    """Describes the last attempt. If the board has fallen silent since it named a trouble, that is quoted."""
    last = failures[-1]
    output = last.output
    if isinstance(last.error, UnresponsiveError):
        output = next((failure.output for failure in reversed(failures) if failure.output.trouble), output)
    problem = last.problem if target.board in last.problem else f"board {target.board}: {last.problem}"
    if recovery_problem:
        problem += f" ({recovery_problem})" if problem.endswith("?") else f"; {recovery_problem}"
    remedy = format_remedy(output, target.model, _local_port(target))
    # A chip in its boot loader may have been sent there on purpose, because it has no MicroPython yet.
    if remedy and isinstance(last.error, NoPromptError):
        remedy = ". ".join(filter(None, (remedy, last.advice)))
    return output.explain(problem, remedy or last.advice)
