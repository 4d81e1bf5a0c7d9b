"""Surveys and tries a MicroPython project for `new outage`, with more memory or on another chip if it cannot start."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache
from math import inf

from ....config.rig.file import Rig
from ....errors import CannotStartError
from .listening import OutputCapture
from .obstacles import prepare_project
from .processor_budget import limit_processor_time
from .suggestions import build_suggestions
from .trial_run import OutOfMemoryError, TrialOptions, try_virtual_boards

BUDGET_S, SURVEY_BUDGET_S = 26.0, 17.0  # of processor time: for everything, and for the buttons, pages and peers
LARGER_HEAPS_KIB = (320, 4096)  # enough to compile with 64 bits what a plain board can; and a board with PSRAM
MAX_START_S = 15.0  # a program that runs out of memory later did have enough to start
SAME_MOMENT_S = 2.0  # boots differ in length


def try_project(
    rig: Rig, board_count: int | None, options: TrialOptions, notify: Callable[[str], None]
) -> tuple[TrialOptions, OutputCapture]:
    """Returns the options with the keys that the boards need, and what the boards did."""

    def try_board(board: str) -> tuple[TrialOptions, OutputCapture]:
        with limit_processor_time(BUDGET_S if options.is_patient else inf):
            on_board = replace(options, under_test=replace(options.under_test, board=board))
            return _try_with_enough_memory(rig, board_count, on_board, notify)

    if not options.other_board:
        return try_board(options.under_test.board)

    # On the wrong chip a program may end, or keep printing while it waits for Wi-Fi. Only a link shows that it works.
    outcomes, problems = [], []
    for board in (options.under_test.board, options.other_board):
        if board == options.other_board:
            notify(f"note      the code has signs of both chips, so also trying --board {board}")
        try:
            outcomes.append(try_board(board))
        except CannotStartError as error:
            problems.append(f"With --board {board}, {error}")
            continue
        if board != options.other_board and _has_link(outcomes[0][1]):
            return outcomes[0]
    if not outcomes:
        raise CannotStartError("\n".join(["the code has signs of both chips, and starts on neither", *problems]))
    prepared, capture = max(outcomes, key=lambda outcome: (_has_link(outcome[1]), _rate_lines(outcome[1])))
    notify(f"note      the campaign is for --board {prepared.under_test.board}")
    return prepared, capture


def _has_link(capture: OutputCapture) -> bool:
    survey = capture.survey
    return bool(capture.clients or survey.pages or any(one.uses_network for one in survey.activities.values()))


def _rate_lines(capture: OutputCapture) -> tuple[bool, int]:
    """Whether a line that is no complaint recurs, and how many kinds of line show how far the program has got."""
    signs = build_suggestions(capture.lines, {}, capture.start_times_s, capture.ended_s)
    signs = [sign for sign in signs if not sign.mentions_failure]
    return any(sign.periods_s for sign in signs), len(signs)


def _try_with_enough_memory(
    rig: Rig, board_count: int | None, options: TrialOptions, notify: Callable[[str], None]
) -> tuple[TrialOptions, OutputCapture]:
    notify_once = cache(notify)
    larger_heaps_kib = list(LARGER_HEAPS_KIB)
    first_failures_s: dict[str, float] = {}
    while True:
        with limit_processor_time(SURVEY_BUDGET_S if options.is_patient else inf):
            under_test, survey = prepare_project(rig, board_count, options.under_test, notify_once)
        prepared = replace(options, under_test=under_test, survey=survey)
        try:
            return prepared, try_virtual_boards(rig, len(survey.activities), prepared, notify_once)
        except OutOfMemoryError as error:
            # A program that merely lasts longer with more memory has a leak, which a large heap would hide.
            is_leak = error.after_s > first_failures_s.setdefault(error.board, error.after_s) + SAME_MOMENT_S
            if is_leak or error.after_s > MAX_START_S or not larger_heaps_kib:
                raise
            heap_kib = larger_heaps_kib.pop(0)
            notify(
                f"warning: {error.board} ran out of memory, so the boards get `heap_kib = {heap_kib}`. A run then does"
                " not show whether the program fits a board without PSRAM"
            )
            options = replace(options, under_test=replace(options.under_test, heap_kib=heap_kib))
