"""Finds what has to be typed at a board that sends only on a command from its console. Needs the simulator."""

from __future__ import annotations

from pathlib import Path

from ....config.campaign.shared_state import BoardInput
from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from ..projects.hints import list_command_words
from ..projects.project import load_project
from .survey import Survey
from .surveyor import survey_inputs

NUMBERS = ("1", "0")
MAX_WORDS = 10
MAX_STARTS = 3
WANTED_COUNT = 2  # enough to take a state back and forth


def find_console_commands(rig: Rig, under_test: UnderTest, survey: Survey) -> tuple[BoardInput, ...]:
    """An input for each such board, with the texts after which it was seen to send."""
    inputs = []
    for board in survey.list_touched_boards(under_test):
        if survey.activities[board].reads_console and board not in survey.sending_presses:
            texts = _try_words(rig, len(survey.activities), under_test, board)
            inputs.append(BoardInput(each_fault=True, boards=(board,), text=texts))
    return tuple(entry for entry in inputs if entry.text)


def list_words(under_test: UnderTest, board: str) -> list[str]:
    """A board may pass on whatever is typed, so the words of the other programs follow its own."""
    programs = dict.fromkeys((under_test.program_for_board(board), *under_test.all_programs))
    projects = (load_project(Path(program), under_test.library) for program in programs)
    return list(dict.fromkeys(word for project in projects for word in list_command_words(project)))


def _try_words(rig: Rig, board_count: int, under_test: UnderTest, board: str) -> tuple[str, ...]:
    words = [*list_words(under_test, board)[:MAX_WORDS], *NUMBERS]
    commands = []
    for start in range(1, MAX_STARTS + 1):
        # A program that no word has suited probably expects a number.
        words = words[-len(NUMBERS) :] if start == MAX_STARTS else words
        inputs = [BoardInput(each_fault=True, boards=(board,), text=(word,)) for word in words]
        trial = survey_inputs(rig, board_count, under_test, inputs)
        # A word that ends a program is no command, and the words after it need freshly started boards.
        fatal_press = min((last.press for last in trial.last_sightings.values()), default=len(words) + 1)
        presses = sorted(trial.sending_presses.get(board, ()))
        commands += [words[press - 1] for press in presses if 0 < press < fatal_press]
        words = words[fatal_press:]
        if len(commands) >= WANTED_COUNT or not words:
            break
    return tuple(commands[:WANTED_COUNT])
