"""Exports a run as a ShiViz log: the events of boards and clients, with vector clocks for their proven causal order.

Each event has two lines, `host {clock}` and its text; PARSER_EXPRESSION is the expression to give ShiViz. The clocks
include a message only if the record proves it: an update and its merge, a proposal and its votes, a command and its
submission, its application and the answer. Events shown as concurrent may therefore have been ordered. Must not judge a
run.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import count, groupby
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.causality import cause_key, event_key
from ...history.documents import read_plan
from ...history.examination import examination_start_ns
from ...history.folder import count_events, load_history, sort_events
from ...history.piece import FOREVER_NS
from ...history.reader import RecordReader
from ...history.types import BoardEvent, History, Operation, Outcome
from ...protocols.registry import vote_steps_by_event
from ...protocols.votes import VoteStep as Vote
from ...util.atomic_write import replace_atomically

SUFFIX = ".shiviz.log"
PARSER_EXPRESSION = r"(?<host>\S*) (?<clock>{.*})\n(?<event>.*)"
EVENT_KINDS = ("boot", "written", "merged", "submitted", "applied")  # in addition to the protocols' voting events
MIN_STREAMED_EVENTS = 50_000
STRETCH_NS, HELD_UP_NS, MAX_CAUSE_AGE_NS = 60 * 10**9, 120 * 10**9, 600 * 10**9


@dataclass
class ShivizStep:
    """One event of one host. causes: the names of steps on other hosts that precede it. name: its own name."""

    host: str
    text: str
    at_ns: int
    causes: list[Hashable] = field(default_factory=list)
    name: Hashable = None


ClockedStep = tuple[ShivizStep, dict[str, int]]


def export(run_folder: Path, output_path: Path) -> Path:
    with replace_atomically(output_path) as draft, draft.open("w", encoding="utf-8") as file:
        for step, clock in _iter_clocked_steps(run_folder):
            file.write(f"{step.host} {json.dumps(clock)}\n{step.text}\n")
    return output_path


def _iter_clocked_steps(run_folder: Path) -> Iterator[ClockedStep]:
    """Reads the events of a long run a minute at a time."""
    if count_events(run_folder) < MIN_STREAMED_EVENTS:
        kinds = (*EVENT_KINDS, *vote_steps_by_event(read_plan(run_folder)))
        yield from assign_vector_clocks(steps_by_host(load_history(run_folder, kinds)))
        return
    history = load_history(run_folder, kinds=())
    end_ns = examination_start_ns(history) or FOREVER_NS
    reader = RecordReader(run_folder, history.manifest.get("began_ns", 0), is_growing=False)
    clocks, waiting = VectorClocks(), steps_by_host(history)
    events: list[BoardEvent] = []
    for read_ns in count(STRETCH_NS, STRETCH_NS):
        events += (event for event in reader.read_until(read_ns).events if event.received_ns <= end_ns)
        # A fault can hold events up, so the last minutes wait for those that are still to come.
        until_ns = read_ns - HELD_UP_NS if reader.has_later_events else FOREVER_NS
        due_events, events = _split_off_due_events(events, until_ns)
        due = steps_by_host(replace(history, operations=[], events=due_events))
        for host, steps in list(waiting.items()):
            due_count = bisect_right(steps, until_ns, key=lambda step: step.at_ns)
            due[host], waiting[host] = steps[:due_count], steps[due_count:]
            if not waiting[host]:
                del waiting[host]
        yield from clocks.assign(due)
        clocks.forget_before(until_ns - MAX_CAUSE_AGE_NS)
        if not reader.has_later_events:
            return


def _split_off_due_events(events: list[BoardEvent], until_ns: int) -> tuple[list[BoardEvent], list[BoardEvent]]:
    """Each board's events, in its own order, up to the last one that had arrived by then; and all the others."""
    due, later = [], []
    for _board, group in groupby(sort_events(events), key=lambda event: event.board):
        own = list(group)
        due_count = max((place for place, event in enumerate(own, start=1) if event.received_ns <= until_ns), default=0)
        due += own[:due_count]
        later += own[due_count:]
    return due, later


def steps_by_host(history: History) -> dict[str, list[ShivizStep]]:
    """Host -> its events, in its own order."""
    board_names = history.board_names()
    steps_by_kind = vote_steps_by_event(history.plan)
    step_lists: dict[str, list[ShivizStep]] = defaultdict(list)
    for event in history.events:
        if event.kind in EVENT_KINDS or event.kind in steps_by_kind:
            step_lists[event.board].append(_board_event_to_step(event, board_names, steps_by_kind))
    for operation in history.operations:
        step_lists[f"client-{operation.process}"] += _operation_to_steps(operation)
    for host, host_steps in step_lists.items():
        if host.startswith("client-"):
            host_steps.sort(key=lambda step: step.at_ns)
    return step_lists


def _board_event_to_step(event: BoardEvent, board_names: dict[int, str], vote_steps: Mapping[str, Vote]) -> ShivizStep:
    fields: dict[str, Any] = dict(event.fields)
    field_text = " ".join(f"{name}={value}" for name, value in fields.items() if value is not None)
    step = ShivizStep(event.board, f"{event.kind} {field_text}".replace("\n", " "), event.received_ns)
    step.name = event_key(event.board, event.kind, fields, vote_steps)
    cause = cause_key(event.kind, fields, board_names, vote_steps)
    if cause is not None:
        step.causes.append(cause)
    return step


def _operation_to_steps(operation: Operation) -> list[ShivizStep]:
    host = f"client-{operation.process}"
    request = (operation.client, operation.request)
    invocation = ShivizStep(
        host,
        f"{operation.operation} {operation.key} {operation.value or ''}".rstrip().replace("\n", " "),
        operation.invoked_ns,
    )
    invocation.name = ("invoked", *request)
    if operation.finished_ns is None:
        return [invocation]
    result = "" if operation.result is None else f" {operation.result}"
    completion = ShivizStep(
        host,
        f"{operation.outcome} {operation.operation} {operation.key}{result}".replace("\n", " "),
        operation.finished_ns,
    )
    if operation.outcome is Outcome.OK:
        completion.causes.append(("applied", operation.answered or operation.board, *request))
    return [invocation, completion]


def assign_vector_clocks(steps_per_host: dict[str, list[ShivizStep]]) -> list[ClockedStep]:
    """Every step with its vector clock, in an order in which causes come first."""
    return list(VectorClocks().assign(steps_per_host))


class VectorClocks:
    """Gives steps their clocks, one stretch of a run after another."""

    def __init__(self) -> None:
        self._clocks: dict[str, dict[str, int]] = defaultdict(dict)  # by host
        self._named_steps: dict[Hashable, ClockedStep] = {}

    def assign(self, steps_per_host: dict[str, list[ShivizStep]]) -> Iterator[ClockedStep]:
        """A lying board may name a cause that comes after its effect. The earliest waiting step goes without it."""
        step_names = {step.name for steps in steps_per_host.values() for step in steps if step.name is not None}
        pending = {host: deque(steps) for host, steps in steps_per_host.items() if steps}
        while pending:
            ready_hosts = [
                host
                for host, queue in pending.items()
                if all(cause in self._named_steps or cause not in step_names for cause in queue[0].causes)
            ]
            host = min(ready_hosts or pending, key=lambda name: pending[name][0].at_ns)
            step = pending[host].popleft()
            if not pending[host]:
                del pending[host]
            clock = self._clocks[host]
            for cause in step.causes:
                for other_host, tick in self._named_steps.get(cause, (None, {}))[1].items():
                    clock[other_host] = max(clock.get(other_host, 0), tick)
            clock[host] = clock.get(host, 0) + 1
            clocked_step = step, dict(clock)
            if step.name is not None:
                self._named_steps.setdefault(step.name, clocked_step)
            yield clocked_step

    def forget_before(self, at_ns: int) -> None:
        """Steps from before that time can no longer be causes."""
        self._named_steps = {name: pair for name, pair in self._named_steps.items() if pair[0].at_ns >= at_ns}
