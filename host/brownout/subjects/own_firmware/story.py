"""Tells what the boards of an application did before a violation: requests, messages, saves, boots and changes.

The run is simulated once more for that. It is a timetable, and mostly a shrunk one, so all of its steps are told, and
only messages are left out that repeat or that come far from anything else. Must not judge, print or write.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import takewhile
from typing import Any, cast

from ...config.campaign.planner import Plan
from ...config.rig.file import Rig
from ...consistency.workloads import operation_definition
from ...contracts import quiet
from ...history.causes import ToldStep
from ...history.finding_kinds import FindingKind
from ...history.types import BoardEvent, History
from ...labs.run_part import RunPart
from ...labs.simulated.runs import InMemoryRunRecorder
from ...protocols.hooks import OBSERVED_EVENT
from ...util.plurals import join_names
from ...util.value_changes import describe_value_changes
from .boards.simulated.actions import ActionKind, BoardAction, find_shape
from .lab.simulated import SimulatedProjectTestbed
from .serving.session import ServingSession

TOLD_KINDS = (FindingKind.LOST, FindingKind.CONTRADICTION, FindingKind.STALE)  # other findings have their own proof
STORES = "stores"  # the label of a save
MAX_LINES = 36
MAX_TEXT_LENGTH = 60
PROMPT_NS = 250_000_000  # a message that is read so soon is told in one line, and so close a step may be related to it
KEPT_BYTES = 2048  # of what a board has read; a message may come in pieces
KEPT_MESSAGES = 60  # an older one is no longer recognised when it is read


class Topic(Enum):
    SENT = auto()
    READ_LATE = auto()
    GIVEN = auto()  # a request or an input
    POWER = auto()
    CHANGE = auto()  # a save, an answer, or an observed value


@dataclass(eq=False)
class Line:
    """One thing that a board has done, which the story may tell.

    readers: of a sent message, each with its time unless it was late. origin: of a message that is read late.

    read: of a client's read or its answer, what makes it the same as another.
    """

    topic: Topic
    board: str
    at_ns: int
    text: str
    label: str
    payload: bytes = b""
    readers: dict[str, int | None] = field(default_factory=dict)
    origin: Line | None = None
    read: str = ""

    @property
    def is_message(self) -> bool:
        return self.topic in (Topic.SENT, Topic.READ_LATE)

    @property
    def prompt_readers(self) -> list[str]:
        return sorted(board for board, at_ns in self.readers.items() if at_ns is not None)

    @property
    def shape(self) -> str:
        return find_shape(self.payload.decode(errors="replace"))


def can_tell_actions(plan: Plan, rig: Rig, check: Mapping[str, Any]) -> bool:
    is_timetable = plan.under_test is not None and plan.under_test.on_time and rig.place.imports_firmware
    return is_timetable and (check.get("kind") in TOLD_KINDS or check["name"] == "agreement")


def tell_actions(plan: Plan, rig: Rig, until_s: float) -> list[ToldStep]:
    """The steps until that time of the campaign. Faults other than losses of power are left to the story."""
    part, recorder = RunPart.of(plan.subject), InMemoryRunRecorder(plan)
    session = part.create_simulation(plan, rig, recorder, quiet)
    assert session is not None
    read_names = _list_read_names(plan)
    log = ActionLog(cast("SimulatedProjectTestbed", session.testbed), read_names)
    if isinstance(session, ServingSession):
        session.on_request = log.on_request
    with (stand_ins := part.find_secrets()).mask_errors():
        session.run()

    history = recorder.history()
    began_ns = history.manifest["began_ns"]
    lines = sorted([*log.lines, *_iter_answers(history, read_names)], key=lambda line: line.at_ns)
    lines = [line for line in lines if (line.at_ns - began_ns) / 1e9 <= until_s + 1e-6]
    lines = [line for line in lines if line.at_ns >= began_ns or not line.is_message]
    read_shapes = {line.shape for line in log.lines if line.readers}
    chosen = _choose_lines(lines, [record.at_ns for record in history.faults])
    steps = [_to_step(line, began_ns, read_shapes) for line in chosen]
    for step in steps:
        step["action"] = stand_ins.mask(step["action"], "text")
    return steps


def _list_read_names(plan: Plan) -> list[str]:
    names = plan.under_test.requests if plan.under_test is not None else ()
    model = plan.workload.get("model")
    return [name for name in names if operation_definition(model, name, plan.protocols).is_read]


class ActionLog:
    """Create it before the boards start."""

    def __init__(self, testbed: SimulatedProjectTestbed, read_names: Collection[str]) -> None:
        self.lines: list[Line] = []
        self._testbed, self._read_names = testbed, read_names
        self._messages: list[Line] = []
        self._unmatched: dict[str, bytes] = {}  # by board: what it has read since the last message that was recognised
        self._files: dict[str, dict[str, bytes]] = {}
        self._values: dict[str, dict[str, Any]] = {}  # they outlast a boot, so that a loss shows as a change
        testbed.on_action = self._on_action
        testbed.observer.subscribe(self._on_events)

    def _add(self, topic: Topic, board: str, text: str, label: str, **message: Any) -> None:
        self.lines.append(Line(topic, board, self._testbed.now_ns(), text, label, **message))

    def on_request(self, board: str, text: str, operation: str, key: str) -> None:
        read = f"{operation} {key}" if operation in self._read_names else ""
        self._add(Topic.GIVEN, board, f"is asked {_quote(text.encode())}", "request", payload=text.encode(), read=read)

    def _on_action(self, action: BoardAction) -> None:
        board = action.board
        if action.kind is ActionKind.SENDS:
            self._note_sending(action)
        elif action.kind is ActionKind.READS:
            self._note_reading(board, action.data)
        elif action.kind is ActionKind.WRITES_NVS:
            self._add(Topic.CHANGE, board, "stores a value in NVS", STORES)
        elif action.kind is ActionKind.WRITES_FLASH:
            changes = self._describe_file_changes(board)
            self._add(
                Topic.CHANGE, board, f"writes to flash: {changes}" if changes else "begins a write to flash", STORES
            )
        elif action.kind is ActionKind.LOSES_POWER:
            changes = self._describe_file_changes(board)
            self._add(Topic.POWER, board, "loses power" + (f" in a write: {changes}" if changes else ""), "power off")

    def _note_sending(self, action: BoardAction) -> None:
        """Copies for several boards make one line, since it is unknown which of them each has read."""
        text = f"sends {_quote(action.data)}" + (f" on {_quote(action.topic)}" if action.topic else "")
        recent = (line for line in self._messages if self._testbed.now_ns() - line.at_ns <= PROMPT_NS // 2)
        if not any((line.board, line.text, line.payload) == (action.board, text, action.data) for line in recent):
            self._add(Topic.SENT, action.board, text, "sends", payload=action.data)
            self._messages = [*self._messages[-KEPT_MESSAGES:], self.lines[-1]]

    def _note_reading(self, board: str, data: bytes) -> None:
        """Equal messages cannot be told apart, so the latest stands for them."""
        unmatched = (self._unmatched.get(board, b"") + data)[-KEPT_BYTES:]
        for line in sorted(self._messages, key=lambda line: (len(line.payload), line.at_ns), reverse=True):
            if line.payload and line.board != board and line.payload in unmatched:
                unmatched = unmatched.replace(line.payload, b"", 1)
                is_late = self._is_late(line, board)
                line.readers.setdefault(board, None if is_late else self._testbed.now_ns())
                if is_late:
                    text = f"only now reads {_quote(line.payload)}"
                    self._add(Topic.READ_LATE, board, text, "reads", payload=line.payload, origin=line)
        self._unmatched[board] = unmatched if unmatched.endswith(data) else b""

    def _is_late(self, message: Line, reader: str) -> bool:
        """Also a quick message is late if its reader has saved since, as their order may be the bug."""
        later = takewhile(lambda line: line is not message, reversed(self.lines))
        has_changed = any(line.board == reader and line.label == STORES for line in later)
        return has_changed or self._testbed.now_ns() - message.at_ns > PROMPT_NS

    def _describe_file_changes(self, board: str) -> str:
        old = new = self._files.get(board, {})
        with suppress(Exception):  # A filesystem may be damaged in any way.
            new = self._files[board] = self._testbed.lab.read_files(board)
        names = sorted(name for name in {*old, *new} if old.get(name) != new.get(name))
        return ", ".join(_describe_file(name, old.get(name), new.get(name)) for name in names)

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        for event in events:
            if event.kind == "boot" and event.board in self._files:
                self._add(Topic.POWER, event.board, "boots", "boots")
            elif event.kind == "boot":
                self._describe_file_changes(event.board)
            elif event.kind == "input" and not self._is_last_request(event):
                self._add(Topic.GIVEN, event.board, f"is given {event.fields['what']}", "input")
            elif event.kind == OBSERVED_EVENT:
                self._note_observation(event.board)

    def _is_last_request(self, event: BoardEvent) -> bool:
        """A request that changes the state is also recorded as an input."""
        return any(event.fields["what"] == f'"{line.payload.decode(errors="replace")}"' for line in self.lines[-1:])

    def _note_observation(self, board: str) -> None:
        assert self._testbed.observer.observations is not None
        shown = self._testbed.observer.observations.find_observation(board) or {}
        known = self._values.get(board, {})
        new = self._values[board] = known | {name: value for name, value in shown.items() if value is not None}
        if (old := new | known) != new:
            self._add(Topic.CHANGE, board, f"shows {describe_value_changes(old, new)}", "changes")


def _quote(data: bytes) -> str:
    text = data.decode(errors="replace").strip()
    text = re.sub(r"\s*\n\s*", " ⏎ ", text)
    text = text if text.isprintable() and "\ufffd" not in text else data.hex(" ")
    half = MAX_TEXT_LENGTH // 2
    return f"`{text}`" if len(text) <= MAX_TEXT_LENGTH else f"`{text[:half]}…{text[-half:]}`"


def _describe_file(name: str, old: bytes | None, new: bytes | None) -> str:
    if new is None:
        return f"{name} is gone"
    if old and new.startswith(old):
        return f"{name} gains {_quote(new[len(old) :])}"
    return f"{name} has {_quote(new)}" if new else f"{name} is empty"


def _iter_answers(history: History, read_names: Collection[str]) -> Iterator[Line]:
    """Those that came over the console. Others are messages."""
    if any(form.get("topic") for form in history.plan["under_test"].get("requests", {}).values()):
        return
    for operation in history.operations:
        if operation.answered and operation.finished_ns:
            result = operation.status if operation.result is None else operation.result
            text = f"answers {operation.operation} {operation.key}".strip() + f": {result}"
            read = text if operation.operation in read_names else ""
            yield Line(Topic.CHANGE, operation.answered, operation.finished_ns, text, "answers", read=read)


def _choose_lines(lines: Sequence[Line], fault_times_ns: Sequence[int]) -> list[Line]:
    """If they are too many, messages go before other lines, and early lines before late ones."""
    lines = list(_drop_repeats(lines, fault_times_ns))
    deeds = [line for line in lines if not line.is_message]
    related = {message for deed in deeds for message in _find_related_messages(deed, lines)}
    related |= {line for line in lines if _is_news(line, lines, fault_times_ns)}
    related |= {line.origin for line in related if line.origin}

    def rank(line: Line) -> tuple[int, int]:
        is_fault = line.topic is Topic.POWER
        return (2 if is_fault else 1 if line in related or not line.is_message else 0), line.at_ns

    chosen = set(sorted((line for line in lines if rank(line)[0]), key=rank)[-MAX_LINES:])
    return [line for line in lines if line in chosen]


def _drop_repeats(lines: Sequence[Line], fault_times_ns: Sequence[int]) -> Iterator[Line]:
    """Retries and further reads say nothing new until some board has changed, or a fault has begun or ended."""
    told: set[object] = set()
    last_ns = 0
    for line in lines:
        is_change = line.topic in (Topic.POWER, Topic.CHANGE) and not line.read
        if is_change or any(last_ns < at_ns <= line.at_ns for at_ns in fault_times_ns):
            told.clear()
        last_ns, content = line.at_ns, (line.board, line.read or line.text, *line.prompt_readers)
        if content not in told:
            told.add(content)
            yield line


def _find_related_messages(deed: Line, lines: Sequence[Line]) -> Iterator[Line]:
    """The last message that its board read just before, the one that led to that, and what the board sent with it."""
    if cause := _find_last_read(deed, lines):
        yield cause
        if earlier := _find_last_read(cause.origin or cause, lines):
            yield earlier
    sent = (line for line in lines if line.topic is Topic.SENT and line.board == deed.board)
    yield from (line for line in sent if -PROMPT_NS // 10 <= line.at_ns - deed.at_ns <= PROMPT_NS // 2)


def _find_last_read(effect: Line, lines: Sequence[Line]) -> Line | None:
    def find_age_ns(line: Line) -> int:
        if line.topic is Topic.READ_LATE and line.board == effect.board:
            return effect.at_ns - line.at_ns
        read_ns = line.readers.get(effect.board)
        return -1 if read_ns is None else effect.at_ns - read_ns

    recent = [line for line in reversed(lines) if 0 <= find_age_ns(line) <= PROMPT_NS // 2]
    return min(recent, key=find_age_ns, default=None)


def _is_news(line: Line, lines: Sequence[Line], fault_times_ns: Sequence[int]) -> bool:
    """Whether its board has not lately sent or read such a message, from the first fault on."""
    if not line.is_message or line.at_ns < min(fault_times_ns, default=0):
        return False
    since_ns = line.at_ns - 8 * PROMPT_NS
    recent = (other for other in lines if since_ns <= other.at_ns < line.at_ns and other.board == line.board)
    alike = (other for other in recent if (other.topic, other.shape) == (line.topic, line.shape))
    return not any(other.readers.keys() == line.readers.keys() for other in alike)


def _to_step(line: Line, began_ns: int, read_shapes: set[str]) -> ToldStep:
    text, origin = line.text, line.origin
    if readers := line.prompt_readers:
        text += f", which {join_names(readers)} read{'s' * (len(readers) == 1)}"
    elif line.topic is Topic.SENT and not line.readers and line.shape in read_shapes:
        text += ", which no board reads"
    return ToldStep(
        boards=[line.board],
        at_s=(line.at_ns - began_ns) / 1e9,
        action=text,
        label=line.label,
        effects="",
        sources=[origin.board] if origin else [],
        sent_s=(origin.at_ns - began_ns) / 1e9 if origin else None,
        is_fault=line.topic is Topic.POWER,
    )
