"""The file by which a run's folder says that the test which made the run has failed. It has no part in the verdict."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from ..util.atomic_write import write_text
from .stand_ins import StandIns

FAILED_TEST = "failed_test.json"
TEST_FAILED = "test failed"  # stands in place of the verdict wherever such a run is named


@dataclass(frozen=True)
class FailedTest:
    """What a run keeps of the pytest test that has failed in it.

    place: FILE:LINE in the user's code, and source: that statement. Both are empty if it had ended by then.

    at_s: when it failed, on the clock of the run's report. None if the boards were not running at that time.
    actions: (time, text) for each call until then, except for the `omitted_action_count` earliest.
    states: (board, what it showed at that time).
    """

    name: str
    error: str
    place: str = ""
    source: str = ""
    at_s: float | None = None
    actions: Sequence[tuple[float, str]] = field(default_factory=list)
    omitted_action_count: int = 0
    states: Sequence[tuple[str, str]] = field(default_factory=list)

    @property
    def summary(self) -> str:
        place_text = f" at {self.place}" if self.place else ""
        first_line = self.error.partition("\n")[0]
        return f"{self.name} failed{place_text}: {first_line}"


def write_failed_test(folder: Path, test: FailedTest) -> None:
    """A test's code and its error may quote one of the run's secrets, so they are masked."""
    write_text(folder / FAILED_TEST, json.dumps(asdict(StandIns.read(folder).mask(test)), indent=1))


def read_failed_test(folder: Path) -> FailedTest | None:
    """None if the run has no such file. A damaged one still says that a test has failed."""
    if not (folder / FAILED_TEST).exists():
        return None
    try:
        document = json.loads((folder / FAILED_TEST).read_bytes())
        return FailedTest(
            name=str(document["name"]),
            error=str(document["error"]),
            place=str(document["place"]),
            source=str(document["source"]),
            at_s=None if document["at_s"] is None else float(document["at_s"]),
            actions=[(float(at_s), str(text)) for at_s, text in document["actions"]],
            omitted_action_count=int(document["omitted_action_count"]),
            states=[(str(board), str(state)) for board, state in document["states"]],
        )
    except (OSError, LookupError, TypeError, ValueError):
        return FailedTest("a test", f"{FAILED_TEST} cannot be read")
