"""Says what has gone wrong in the code that drives a run: in the notes of its error, and in the run's folder."""

from __future__ import annotations

import sysconfig
import traceback
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import dropwhile, takewhile
from pathlib import Path

from ..history.failed_test import FailedTest
from ..util.terminal_escape import escape_for_terminal

QUOTED_ACTION_COUNT = 12
MAX_ERROR_LENGTH = 4000
OWN_FOLDER = Path(__file__).parents[1]
LIBRARY_FOLDERS = [OWN_FOLDER, *(Path(sysconfig.get_path(name)) for name in ("stdlib", "purelib", "platlib"))]
LIBRARY_FOLDER_NAMES = {"site-packages", "dist-packages"}


@dataclass(frozen=True)
class Situation:
    """A run at the moment of a failure. The fields are those of FailedTest."""

    at_s: float | None = None
    actions: Sequence[tuple[float, str]] = field(default_factory=list)
    omitted_action_count: int = 0
    states: Sequence[tuple[str, str]] = field(default_factory=list)

    def format(self) -> str:
        lines = ["the last actions:"] if self.actions else []
        lines += [f"{at_s:8.2f} s  {text}" for at_s, text in self.actions[-QUOTED_ACTION_COUNT:]]
        if self.states:
            lines.append(f"the boards at {self.at_s:.2f} s:")
            lines += [f"    {board}: {state}" for board, state in self.states]
        return escape_for_terminal("\n".join(lines))


def describe_failure(name: str, error: BaseException, situation: Situation, root: Path) -> FailedTest:
    """root: files below this folder are named relative to it, and others without their folder."""
    text = f"{type(error).__name__}: {error}".removesuffix(": ")[:MAX_ERROR_LENGTH]
    frame = _find_users_frame(error)
    if frame is None:
        return FailedTest(name, text, **vars(situation))
    path = Path(frame.filename)
    file = path.relative_to(root).as_posix() if path.is_relative_to(root) else path.name
    return FailedTest(name, text, f"{file}:{frame.lineno}", frame.line or "", **vars(situation))


def _find_users_frame(error: BaseException) -> traceback.FrameSummary | None:
    """The innermost line of the user's code, up to the point at which that has called Brownout."""
    frames = dropwhile(_is_in_library, traceback.extract_tb(error.__traceback__))
    before_call = takewhile(lambda frame: not Path(frame.filename).is_relative_to(OWN_FOLDER), frames)
    return next((frame for frame in reversed(list(before_call)) if not _is_in_library(frame)), None)


def _is_in_library(frame: traceback.FrameSummary) -> bool:
    path = Path(frame.filename)
    return any(map(path.is_relative_to, LIBRARY_FOLDERS)) or not LIBRARY_FOLDER_NAMES.isdisjoint(path.parts)
