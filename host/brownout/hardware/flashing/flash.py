"""Flashes many boards at once through their serial ports. Skips unchanged files, and verifies those that it writes.

Boards that restart, hang or ignore Ctrl-C are retried a few times. session.py flashes a single board. Must not decide
what a board runs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event

from mpremote.transport import TransportError

from ...contracts import Progress, quiet
from ...errors import RigError
from .board_heap import HeapEstimator
from .install_advice import format_erase_advice
from .prompt import (
    BoardBusyError,
    BoardPrompt,
    InterruptIgnoredError,
    NoPromptError,
    UnresponsiveError,
    interrupt_during_boot,
)
from .session import FlashResult, FlashSession, FlashTarget, HeapHeldError

MAX_PARALLEL_BOARDS = 32  # boards flashed in parallel; with a real cable, a worker spends most of its time waiting
MAX_ATTEMPTS = 3
BOOT_SETTLE_S = 1.5  # after this long a board has booted, and can safely be interrupted again
POLL_INTERVAL_S = 0.05  # the polling interval while waiting for a port to reappear
SLOW_AFTER_S = 2.0  # after this long, each unfinished board's progress is reported separately
REPORT_INTERVAL_S = 0.5
SessionAction = Callable[[FlashSession], None]
RescueCallback = Callable[[str], None]


def flash_boards(
    targets: Sequence[FlashTarget],
    *,
    genesis: str = "first",
    reset: bool = True,
    rescue: RescueCallback | None = None,
    need_kib: HeapEstimator | None = None,
    progress: Progress = quiet,
    workers: int = MAX_PARALLEL_BOARDS,
) -> list[FlashResult]:
    """Flashes all targets. Returns one result per target, in order, with any failure in its `error`.

    genesis: when to format the journal: "first", "always" or "never".
    reset: restart the boards afterwards, instead of leaving them at the prompt.
    rescue: revives a hung board, by a reset or a power cycle, before it is retried.
    need_kib: returns the heap that a set of protocols needs. Boards with less are refused.
    progress: called with "flashing" and the number of finished boards.

    On Ctrl-C, the KeyboardInterrupt's message describes the state in which each board was left.
    """
    action = partial(FlashSession.flash_board, genesis=genesis, reset=reset, estimate_heap_kib=need_kib)
    return _run_sessions_in_parallel(targets, action, "flashing", rescue, progress, workers)


def restore_boards(
    targets: Sequence[FlashTarget], *, rescue: RescueCallback | None = None, progress: Progress = quiet
) -> list[FlashResult]:
    """Removes Brownout's files from the boards, and restores the owners' files to their original names."""
    return _run_sessions_in_parallel(
        targets, FlashSession.restore_board, "restoring the boards' files", rescue, progress, MAX_PARALLEL_BOARDS
    )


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
        for board, reported_step in list(self._reported_steps.items()):
            if board not in slow_sessions or reported_step != slow_sessions[board].step[0]:
                self._progress(f"{board}: {self._reported_steps.pop(board)}", 1, 1)
        for board, session in slow_sessions.items():
            self._reported_steps[board], done_file_count, total_file_count = session.step
            self._progress(f"{board}: {self._reported_steps[board]}", done_file_count, total_file_count)


def _describe_interrupted_board(target: FlashTarget, future: Future[FlashResult]) -> str:
    return f"{target.board}: untouched" if future.cancelled() else future.result().error or f"{target.board}: done"


def raise_if_flash_failed(results: Sequence[FlashResult]) -> None:
    """Raises a RigError that names every board that could not be flashed, if there are any."""
    # keyed by the error without the board's name, to merge duplicates
    results_by_error: dict[str, list[FlashResult]] = {}
    for result in results:
        if result.error:
            results_by_error.setdefault(result.error.replace(result.board, ""), []).append(result)
    if results_by_error:
        messages = [
            f"{first.error}" + (f" (likewise {', '.join(other.board for other in others)})" if others else "")
            for first, *others in results_by_error.values()
        ]
        raise RigError("; ".join(messages), definite=False)


def _run_session_with_retries(
    target: FlashTarget,
    action: SessionAction,
    rescue: RescueCallback | None,
    progress: Progress,
    stop_event: Event,
    step_reporter: _SlowBoardReporter,
) -> FlashResult:
    start_s = time.monotonic()
    for retries_remaining in reversed(range(MAX_ATTEMPTS)):
        result, error = _attempt_session(target, action, stop_event, step_reporter)
        if error is None or not retries_remaining or stop_event.is_set():
            break
        if isinstance(error, HeapHeldError):
            interrupt_during_boot(target.port, target.model.baud_rate, lambda: None, target.model.boots_within_s)
            target = replace(target, is_freshly_reset=True)
            continue
        try:
            if not _recover_for_retry(
                target, error, rescue, progress, is_first_attempt=retries_remaining == MAX_ATTEMPTS - 1
            ):
                break
        except RigError as failure:
            result.error = f"{result.error}; recovery also failed: {failure}"
            break
    result.duration_s = time.monotonic() - start_s
    return result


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
        progress(f"{_describe_ignored_interrupt(target, error)}: restarting it, to interrupt it during boot", 1, 1)
        interrupt_during_boot(target.port, target.model.baud_rate, partial(rescue, target.board))
        return True
    if isinstance(error, NoPromptError) and rescue is None:
        return False
    # a restarted board needs no rescue
    if rescue is not None and (isinstance(error, NoPromptError) or not is_first_attempt):
        rescue(target.board)
    _wait_for_boot(target)
    return True


def _wait_for_boot(target: FlashTarget) -> None:
    """Waits until a board that was reset has booted and its port is back."""
    deadline = time.monotonic() + target.model.boots_within_s
    time.sleep(BOOT_SETTLE_S)
    while not Path(target.port).exists() and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)


def _attempt_session(
    target: FlashTarget, action: SessionAction, stop_event: Event, step_reporter: _SlowBoardReporter
) -> tuple[FlashResult, UnresponsiveError | None]:
    """Makes one attempt on a board. Returns the result, and the error if a retry may help."""
    result = FlashResult(target.board)
    try:
        with BoardPrompt(target.board, target.port, target.model.baud_rate, enter=False) as prompt:
            step_reporter.sessions[target.board] = FlashSession(prompt, target, result, stop_event)
            action(step_reporter.sessions[target.board])
    except RigError as error:
        result.error = _format_error_with_advice(target, error)
        # A port that is missing or in use is no UnresponsiveError: another program may be using this board.
        return result, error if isinstance(error, UnresponsiveError) else None
    except (TransportError, OSError) as error:
        result.error = f"board {target.board} at {target.port}: disconnected while flashing ({error}); flash it again"
        return result, UnresponsiveError(result.error, definite=False)
    finally:
        step_reporter.sessions.pop(target.board, None)
    return result, None


def _describe_ignored_interrupt(target: FlashTarget, error: InterruptIgnoredError) -> str:
    if isinstance(error, BoardBusyError):
        return f"{target.board} is busy or slow, and gave no prompt in time"
    return f"a program on {target.board} ignores Ctrl-C" + (f" ({error.last_line!r})" if error.last_line else "")


def _format_error_with_advice(target: FlashTarget, error: RigError) -> str:
    text = str(error)
    if isinstance(error, NoPromptError):
        text = f"{error} {target.no_prompt_advice}".strip()
    elif isinstance(error, BoardBusyError):
        text = f"{error}; flash it again"
    elif isinstance(error, InterruptIgnoredError):
        text = (
            f"{_describe_ignored_interrupt(target, error)}, or the board has other firmware:"
            " writing an image would erase it"
        )
        text = ". ".join(filter(None, (text, format_erase_advice(target.model, target.port))))
    return text if target.board in text else f"board {target.board}: {text}"
