"""Tells what the boards do in a short list of steps, for the story of a violation. Must not judge, print or write."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from ..checkers import evidence
from ..config.campaign.led_steps import OFF, ON, RESET, TORN, WIPED
from ..execution.steps.post import Letter
from ..history.causes import ToldStep
from ..history.types import History
from ..output.story import words
from ..protocols.hooks import STARTED_EVENT
from ..protocols.registry import MESSAGE_IDS, MESSAGES, PROTOCOLS
from ..util.plurals import join_names
from ..util.value_changes import describe_value_changes, format_value
from .watch import Line, StepWatch

ROUTINE_EVENTS = ("boot", "connected", "digest", "metrics", "rejected", "update_held", "submitted", STARTED_EVENT)
MAX_EVENTS = 2  # of one line
MAX_BODY_LENGTH = 80
ORDER_S = 1e-6  # steps at one time are this far apart in the story, so that sorting keeps their order
POWER_WORDS = {OFF: "loses power", WIPED: "loses power, and its journal", ON: "restarts", RESET: "restarts"}


class Narrator(StepWatch):
    """Call `tell` after the trial that it has watched."""

    def tell(self, history: History, cited_events: set[tuple[str, int, int]]) -> list[ToldStep]:
        """cited_events: those in the proof of the violation, each by its board, boot and number."""
        self._history, self._cited_events = history, cited_events
        # Built-in protocols say in their events what they do.
        self._state_names = {name for name in self._state_names if "." not in name}
        self._events = {(event.board, event.boot, event.sequence): event for event in history.events}
        told, sent_s = [], dict[Letter, float]()
        for index, line in enumerate(self._select_lines()):
            at_s = line.at_ns / 1e9 + index * ORDER_S
            sent_s |= dict.fromkeys(line.turn.sent, at_s)
            label, action = self._describe_action(line)
            effects = "; ".join(self._iter_effects(line))
            letter = line.turn.received
            told.append(
                ToldStep(
                    boards=[line.turn.board],
                    at_s=at_s,
                    label=label,
                    action=action,
                    effects=effects,
                    sources=[letter.sender] if letter else [],
                    sent_s=sent_s.get(letter, letter.sent_ns / 1e9) if letter else None,
                    is_fault=bool(line.turn.step.power or line.stop or line.turn.step.again or line.turn.step.older),
                )
            )
        return _join_alike(told)

    def _select_lines(self) -> list[Line]:
        selected: list[Line] = []
        for line in filter(self._is_worth_telling, self.lines):
            step, board = line.turn.step, line.turn.board
            earlier = next((other for other in reversed(selected) if other.turn.board == board), None)
            # A power cut is told with the boot that follows it, and all that a board does in one wait together.
            if earlier is not None and step.power == ON and earlier.turn.step.power == OFF and earlier is selected[-1]:
                selected.pop()
            elif earlier is not None and step.wait_ms is not None and earlier.turn.step is step:
                selected = [other for other in selected if other is not earlier]
                line.old, line.events = earlier.old, earlier.events + line.events
                line.answered[:0], line.turn.sent[:0] = earlier.answered, earlier.turn.sent
            selected.append(line)
        return selected

    def _is_worth_telling(self, line: Line) -> bool:
        """Most ticks do nothing, or only send what nobody gets."""
        step = line.turn.step
        if step.board is not None and step.late_ms is None:
            return step.power != TORN
        is_cited = any((line.turn.board, *event) in self._cited_events for event in line.events)
        has_changed = not (self._observed_names or self._state_names).isdisjoint(line.changed_names)
        is_heard = any(letter.delivered_ns is not None for letter in line.turn.sent)
        # A message that a tick only repeats needs no line of its own, since its delivery names it.
        return bool(line.stop or line.answered or is_cited or has_changed or (is_heard and self._list_events(line)))

    def _describe_action(self, line: Line) -> tuple[str, str]:
        """In a word or two, and in full."""
        step = line.turn.step
        if (letter := line.turn.received) is not None:
            head = "gets a copy of" if step.again else "gets an old" if step.older else "gets"
            is_own = any(letter.kind in PROTOCOLS[name].handled_messages for name in self._own_protocols)
            return f"{head} {letter.kind}", f"{head} {letter.kind}{_describe_content(letter, is_own=is_own)}"
        if step.request is not None:
            entry = {"operation": step.request, "key": step.key, "value": step.value, "expected": step.expected}
            head = "is asked again to" if step.again else "is asked to"
            return f"{head} {step.request}", f"{head} {words.describe_request(entry)}"
        if step.power is not None:
            text = POWER_WORDS[step.power]
        elif step.drift_ppm is not None:
            text = f"has a clock that gains {step.drift_ppm / 1e4:g} % and is {step.ahead_ms} ms ahead"
        elif step.wait_ms is None:
            text = "starts"
        else:
            text = "lets time pass" if line.timer is None else f"runs its timer {line.timer!r}"
        return text, text

    def _iter_effects(self, line: Line) -> Iterator[str]:
        names = [name for name in line.changed_names if name in self._observed_names | self._state_names]
        if line.turn.step.power not in (ON, RESET):  # what a restart takes away is often not observed
            names = [name for name in names if name in self._observed_names] or names
        if names:
            yield describe_value_changes(*({name: values[name] for name in names} for values in (line.old, line.new)))
        events = self._list_events(line)
        cited = [event for event in events if event in self._cited_events]
        for event in cited or ([] if names else events[-MAX_EVENTS:]):
            yield words.describe_event(evidence.step(self._events[event]), self._history.board_names())
        heard = [letter.kind for letter in line.turn.sent if letter.delivered_ns is not None]
        if heard and line.turn.step.wait_ms is not None:
            yield f"sends {join_names(list(dict.fromkeys(heard)))}"
        for entry in map(evidence.operation, line.answered):
            yield f"answers {entry['operation']} {entry['key']} with {words.describe_answer(entry)}"
        if line.stop:
            yield line.stop

    def _list_events(self, line: Line) -> list[tuple[str, int, int]]:
        keys = [(line.turn.board, *event) for event in line.events]
        arrived = [key for key in keys if key in self._events]
        return [key for key in arrived if key in self._cited_events or self._events[key].kind not in ROUTINE_EVENTS]


def _join_alike(steps: list[ToldStep]) -> list[ToldStep]:
    """Makes one step of a message that several boards get in a row, or that one board gets from several."""
    joined = steps[:1]
    for step in steps[1:]:
        last = joined[-1]
        if step["action"] != last["action"]:
            joined.append(step)
        elif (step["sources"], step["effects"]) == (last["sources"], last["effects"]) and _adds(last, step, "boards"):
            last["boards"] += step["boards"]
        elif step["boards"] == last["boards"] and _adds(last, step, "sources"):
            last["sources"] += step["sources"]
            last["effects"] = "; ".join(filter(None, (last["effects"], step["effects"])))
        else:
            joined.append(step)
    return joined


def _adds(last: ToldStep, step: ToldStep, key: Literal["boards", "sources"]) -> bool:
    return not set(step[key]) <= set(last[key])


def _describe_content(letter: Letter, *, is_own: bool) -> str:
    """Most fields of a built-in protocol are codes, which say nothing to a reader."""
    if isinstance(letter.content, bytes):  # a program's body
        text = letter.content.decode(errors="replace")
        return f" {text[:MAX_BODY_LENGTH]}" + ("…" if len(text) > MAX_BODY_LENGTH else "")
    assert isinstance(letter.content, tuple | list)
    names = [declaration.partition(":")[0] for declaration in MESSAGES[MESSAGE_IDS[letter.kind]][2].split()]
    pairs = zip(names, letter.content, strict=False)
    fields = [f"{name} {format_value(value)}" for name, value in pairs if is_own or name in ("height", "round")]
    return f"({', '.join(fields)})" if fields else ""
