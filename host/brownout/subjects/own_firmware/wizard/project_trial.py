"""Surveys and tries a MicroPython project for `new outage`, with more memory if it cannot start otherwise."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache
from math import inf

from ....config.rig.file import Rig
from .listening import OutputCapture
from .obstacles import prepare_project
from .processor_budget import limit_processor_time
from .trial_run import OutOfMemoryError, TrialOptions, try_virtual_boards

BUDGET_S, SURVEY_BUDGET_S = 26.0, 17.0  # of processor time: for everything, and for the buttons, pages and peers
LARGER_HEAPS_KIB = (320, 4096)  # enough to compile with 64 bits what a plain board can; and a board with PSRAM
MAX_START_S = 15.0  # a program that runs out of memory later did have enough to start
SAME_MOMENT_S = 2.0  # boots differ in length


def try_project(
    rig: Rig, board_count: int | None, options: TrialOptions, notify: Callable[[str], None]
) -> tuple[TrialOptions, OutputCapture]:
    """Returns the options with the keys that the boards need, and what the boards did."""
    with limit_processor_time(BUDGET_S if options.is_patient else inf):
        return _try_with_enough_memory(rig, board_count, options, notify)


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
