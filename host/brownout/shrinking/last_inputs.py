"""Tells the last changes of the failing boards in the run itself, if no list of steps breaks its rule.

It simulates the run once more, so the boards need not have reported anything. Must not judge, print or write.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable
from functools import partial
from typing import Any

from ..checkers.analysis.timeline.timebase import TimeConverter
from ..checkers.evidence import summarise_check
from ..config.campaign.planner import Plan
from ..config.rig.file import Rig
from ..execution.steps.post import Post
from ..history.types import Check, History
from ..labs.simulated.board import SimBoard
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import simulate
from ..protocols.registry import custom_protocols
from ..util.value_changes import describe_value_changes
from . import abridging
from .input_words import describe_action, describe_content
from .recording import Recording
from .stored_words import describe_contents
from .watch import Line, StepWatch, make_turn, read_own_records
from .watched_boards import BoardInput, WatchedTestbed

ROUNDING_NS = 1000  # of the times in evidence


class _RunWatch(StepWatch):
    """Follows some boards through a run that is simulated again.

    `lines` has each input that has changed a value of these boards, and each of their restarts, until that time.
    """

    def __init__(self, plan: Plan, boards: Collection[str], until_ns: float) -> None:
        super().__init__(plan)
        self._names, self._until_ns, self._post = boards, until_ns, Post(plan)

    def watch_input(self, board: SimBoard, board_input: BoardInput, handle: Callable[[], object]) -> None:
        handle()
        if board.name not in self._names or board.engine.now_ns > self._until_ns:
            return
        old = self._values.get(board.name)
        new = self._values[board.name] = self._read_values(board, old or {})
        if old is None or (new == old and not board_input.is_boot):
            return
        line = Line(make_turn(board, board_input, self._post), board.engine.now_ns, old, new, board_input.timers)
        if board_input.is_boot:  # what the boot stores is written only after this
            line.journal = read_own_records(board.journal)
        self.lines.append(line)

    def find_sort(self, line: Line) -> Hashable:
        names = tuple(self.list_own_changes(line))
        return (line.turn.board, line.turn.received and line.turn.received.kind, names) if names else None

    def describe(self, line: Line, history: History) -> str:
        letter, effects = line.turn.received, []
        content = describe_content(letter, history.board_names(), is_own=True) if letter else ""
        action = describe_action(line, content)[1] + (f" from {letter.sender}" if letter else "")
        if line.turn.step.power:
            effects.append(describe_contents(line.journal, is_program=self._campaign.program is not None))
        if names := self.list_own_changes(line):
            old, new = ({name: values[name] for name in names} for values in (line.old, line.new))
            effects.append(describe_value_changes(old, new))
        return f"{action}: {'; '.join(effects)}"


def list_last_inputs(recording: Recording, rig: Rig, noise: NetworkNoise | None, check: Check) -> list[dict[str, Any]]:
    """As evidence. There are none for built-in protocols, which say in their events what they do."""
    plan, history = recording.plan, recording.run.history
    at_s = TimeConverter(history).convert_times(check.first or {}).get("at_s")
    if at_s is None or not (custom_protocols(plan.protocols) or plan.program is not None):
        return []
    finding, began_ns = summarise_check(check).to_fields(), history.manifest["began_ns"]
    boards = {finding["board"], *finding["peers"]} - {""} or set(history.board_names().values())
    watch = _RunWatch(plan, boards, began_ns + at_s * 1e9 + ROUNDING_NS)
    make_testbed = partial(WatchedTestbed, watch.watch_input)
    simulate(plan, rig, weather=noise, traced=False, checked=False, examined=False, make_testbed=make_testbed)
    lines = abridging.select_lines(watch.lines, boards, watch.find_sort, is_cited=lambda _line: False)
    return [
        {"board": one.turn.board, "at_s": round((one.at_ns - began_ns) / 1e9, 6), "note": watch.describe(one, history)}
        for one in lines
    ]
