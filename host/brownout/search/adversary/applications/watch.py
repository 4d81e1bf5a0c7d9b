"""Turns what a simulated application shows into the actions of cues.py. Must not change the run."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Sequence
from statistics import median
from typing import Any, NamedTuple

from ....execution.load.requests import PendingOperation
from ....history.types import BoardEvent
from ....protocols.hooks import OBSERVED_EVENT
from ....subjects.own_firmware.boards.simulated.actions import ActionKind, BoardAction, find_shape
from ....subjects.own_firmware.checks.shown_states import ROLE, SHOWS
from ....subjects.own_firmware.lab.simulated import SimulatedProjectTestbed
from ..cues import Action, CueFinder
from ..moves import MS_NS
from ..tactics import Means

CUE_MEANS = (Means.OBSERVATION_CUES, Means.WRITE_CUES, Means.EVENT_CUES, Means.MESSAGE_CUES)
FIRST_MESSAGE: Action = Means.MESSAGE_CUES, "the first after a boot"
FIRST_WORK: Action = Means.EVENT_CUES, "the first sign of work after a boot"
WRITE: Action = Means.WRITE_CUES, None
STARTING_MS = 2500  # what a board does only so soon after a boot is not worth waiting for at other times
BOOTING_MS = 400  # a save that comes so soon is a part of the boot
SAVE_GAP_MS = 20  # flash operations that are closer together belong to one save
KEPT_SAVE_COUNT = 6
LONG_SAVE_FACTOR = 2
ROLE_COUNT = 3  # a board that has done something so often, and no other has, has a role


class Sighting(NamedTuple):
    """A board has just taken an action. rarity: as in a Cue."""

    board: str
    action: Action
    rarity: float


def _describe_value(value: Any) -> object:
    """A relay that switches on is another cue than one that switches off, but all counts are alike."""
    if isinstance(value, str):
        return find_shape(value)
    return None if value is None else bool(value)


class ApplicationWatch:
    """Create it before the boards start. period_ms: of their work."""

    def __init__(self, testbed: SimulatedProjectTestbed, period_ms: int) -> None:
        self._testbed = testbed
        self._cues = CueFinder(frozenset(CUE_MEANS), period_ms)
        self.listener: Callable[[Sighting], None] = lambda _sighting: None
        self.usual_actions: dict[Action, Counter[str]] = {}  # how often each board has taken it, long after a boot
        is_observed = testbed.under_test.is_observed or testbed.under_test.state_signs
        self.expected_means = {Means.OBSERVATION_CUES} if is_observed else set()  # even before the first such cue
        self.starting_boards: set[str] = set()  # they have neither sent nor worked since their boot
        self.save_lengths: dict[str, deque[int]] = {}  # by board: the flash operations of its latest saves
        self.boot_save_lengths: dict[str, deque[int]] = {}  # the same, for those that come right after a boot
        self.tidying_boards: set[str] = set()  # some of their saves are far longer than the usual ones
        self._last_changes: dict[str, tuple[Action, int]] = {}  # by board: of an observed value, with its time
        self._holding_times_ms: dict[Action, int] = {}  # from such a change to the board's next one
        self._boots_ms: dict[str, int] = {}
        self._last_writes_ms: dict[str, int] = {}
        self._awaited_firsts: dict[str, set[Action]] = {}
        self._observations: dict[str, dict[str, Any]] = {}
        self._values: dict[str, dict[str, str]] = {}  # by name and board: the last that was observed or shown
        self._agreed_values: dict[str, set[str]] = {}  # by name: those that all boards have had at once
        self._shown_states: dict[tuple[str, str], object] = {}
        testbed.on_action = self._on_board_action
        testbed.observer.subscribe(self._on_events)

    @property
    def _now_ms(self) -> int:
        return self._testbed.now_ns() // MS_NS

    def _see(self, board: str, action: Action) -> None:
        cue = self._cues.find_cue(board, [action], self._now_ms, is_busiest=False)
        assert cue is not None
        if self._now_ms > self._boots_ms.get(board, 0) + STARTING_MS and action not in (FIRST_MESSAGE, FIRST_WORK):
            self.usual_actions.setdefault(action, Counter())[board] += 1
        if action[0] is Means.OBSERVATION_CUES:
            self._note_change(board, action)
        self.listener(Sighting(board, action, cue.rarity))

    def _note_change(self, board: str, action: Action) -> None:
        if (last := self._last_changes.get(board)) and self._now_ms > last[1]:
            self._holding_times_ms.setdefault(last[0], self._now_ms - last[1])  # later ones may come from faults
        self._last_changes[board] = action, self._now_ms

    def list_boards_with_roles(self) -> list[str]:
        """Such as a hub or a leader."""
        lone = (counts for counts in self.usual_actions.values() if len(counts) == 1)
        return [board for counts in lone for board, count in counts.items() if count >= ROLE_COUNT]

    def predict_next_change_ms(self, board: str) -> int | None:
        """In how long an observed value of the board changes again, if its state lasts as long as such a one did."""
        action, since_ms = self._last_changes.get(board, (None, 0))
        if action not in self._holding_times_ms:
            return None
        return since_ms + self._holding_times_ms[action] - self._now_ms

    def _see_if_first(self, board: str, action: Action) -> None:
        if action in self._awaited_firsts.get(board, ()):
            self._awaited_firsts[board].remove(action)
            self.starting_boards.discard(board)
            self._see(board, action)

    def _on_board_action(self, action: BoardAction) -> None:
        if action.kind is ActionKind.SENDS:
            self._see_if_first(action.board, FIRST_MESSAGE)
            text = (action.topic + b" " + action.data).decode(errors="replace")
            self._see(action.board, (Means.MESSAGE_CUES, find_shape(text)))
        elif action.kind is ActionKind.WRITES_FLASH:
            self._note_save(action.board, action.operation_count)
            self._see(action.board, WRITE)
        elif action.kind is ActionKind.WRITES_NVS:
            self._see(action.board, WRITE)

    def _note_save(self, board: str, operation_count: int) -> None:
        is_at_boot = self._now_ms < self._boots_ms.get(board, 0) + BOOTING_MS
        lengths_by_board = self.boot_save_lengths if is_at_boot else self.save_lengths
        lengths = lengths_by_board.setdefault(board, deque(maxlen=KEPT_SAVE_COUNT))
        if lengths and self._now_ms - self._last_writes_ms[board] < SAVE_GAP_MS:
            lengths[-1] += operation_count
        else:
            lengths.append(operation_count)
        self._last_writes_ms[board] = self._now_ms
        if lengths[-1] > LONG_SAVE_FACTOR * median(lengths):
            self.tidying_boards.add(board)

    def on_answer(self, pending: PendingOperation) -> None:
        operation = pending.operation
        if operation.answered:
            self._see(operation.answered, (Means.EVENT_CUES, (operation.operation, operation.status)))

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        for event in events:
            if event.kind == "boot":
                self._boots_ms[event.board] = self._now_ms
                self._awaited_firsts[event.board] = {FIRST_MESSAGE, FIRST_WORK}
                self._observations.pop(event.board, None)
                self._last_changes.pop(event.board, None)
                self.starting_boards.add(event.board)
            elif event.kind == "works":
                self._see_if_first(event.board, FIRST_WORK)
            elif event.kind == "line":
                self._see(event.board, (Means.EVENT_CUES, find_shape(event.fields["text"])))
            elif event.kind == OBSERVED_EVENT:
                self._see_observation(event.board)
            elif event.kind in (SHOWS, ROLE):
                self._see_sign(event)

    def _see_observation(self, board: str) -> None:
        assert self._testbed.observer.observations is not None
        new = self._testbed.observer.observations.find_observation(board) or {}
        old = self._observations.get(board, new)
        self._observations[board] = new
        for name, value in new.items():
            if value is not None:
                self._note_value(board, name, value)
            if value != old.get(name):
                self._see(board, (Means.OBSERVATION_CUES, (name, _describe_value(value))))

    def _note_value(self, board: str, name: str, value: object) -> None:
        values = self._values.setdefault(name, {})
        values[board] = repr(value)
        if len(values) == len(self._testbed.names) and len({*values.values()}) == 1:
            self._agreed_values.setdefault(name, set()).add(values[board])

    @property
    def is_disputed(self) -> bool:
        """Whether boards differ in a value that they seem to share, since all have followed a change of it."""
        shared_names = (name for name, values in self._agreed_values.items() if len(values) > 1)
        return any(len({*self._values[name].values()}) > 1 for name in shared_names)

    def _see_sign(self, event: BoardEvent) -> None:
        """`state` and `leads` are shown again and again, so only their changes count."""
        key = event.board, event.kind
        if event.kind == SHOWS:
            self._note_value(event.board, event.fields["key"], event.fields["value"])
        if self._shown_states.get(key) != event.fields:
            self._shown_states[key] = event.fields
            self._see(event.board, (Means.OBSERVATION_CUES, event.kind))
