"""Says what a board has handled in one turn: a message, a request, a timer, or a fault. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import sha256

from ..config.campaign.led_steps import OFF, ON, RESET, WIPED, Step
from ..execution.steps.post import Letter
from ..output.story import words
from ..protocols.registry import MESSAGE_IDS, MESSAGES
from ..util.plurals import join_names
from ..util.value_changes import format_value
from .watch import Line

MAX_BODY_LENGTH = 200
POWER_WORDS = {OFF: "loses power", WIPED: "loses power, and its journal", ON: "restarts", RESET: "restarts"}


def describe_action(line: Line, content: str = "", delay_ms: int = 0) -> tuple[str, str]:
    """In a word or two, and in full. content, delay_ms: those of its message, if that was late."""
    names = join_names([repr(name) for name in line.timers]) if line.timers else ""
    timers = f"runs its {'timer' if len(line.timers) == 1 else 'timers'} {names}" if names else ""
    if line.turn.step.wait_ms is not None and line.turn.received is None:
        return timers or "lets time pass", timers or "lets time pass"
    label, action = _describe_input(line, content, delay_ms)
    return label, f"{timers}, and {action}" if timers else action


def _describe_input(line: Line, content: str, delay_ms: int) -> tuple[str, str]:
    step = line.turn.step
    if (letter := line.turn.received) is not None:
        head = "gets"
        if not line.turn.is_unnamed and (step.again or step.older):
            head = "gets a copy of" if step.again else "gets an old"
        delay = f", sent {delay_ms} ms earlier," if delay_ms and not step.again else ""
        return f"{head} {letter.kind}", f"{head} {letter.kind}{content}{delay}"
    if step.request is not None:
        entry = {"operation": step.request, "key": step.key, "value": step.value, "expected": step.expected}
        head = "is asked again to" if step.again else "is asked to"
        return f"{head} {step.request}", f"{head} {words.describe_request(entry)}"
    if step.power is not None:
        text = POWER_WORDS[step.power]
    elif step.drift_ppm is not None:
        text = _describe_clock(step)
    else:
        text = "connects" if step.connects else "starts"
    return text, text


def _describe_clock(step: Step) -> str:
    parts = []
    if step.drift_ppm:
        parts.append(f"{'gains' if step.drift_ppm > 0 else 'loses'} {abs(step.drift_ppm) / 1e4:g} % by drift")
    if step.ahead_ms:
        parts.append(f"is set {abs(step.ahead_ms)} ms {'ahead' if step.ahead_ms > 0 else 'back'}")
    return f"has a clock that {' and '.join(parts) or 'keeps true time again'}"


def describe_content(letter: Letter, board_names: Mapping[int, str], *, is_own: bool) -> str:
    if isinstance(letter.content, bytes):  # a program's body
        text = letter.content.decode(errors="replace")
        return f" {text[:MAX_BODY_LENGTH]}" + ("…" if len(text) > MAX_BODY_LENGTH else "")
    assert isinstance(letter.content, tuple | list)
    names = [declaration.partition(":")[0] for declaration in MESSAGES[MESSAGE_IDS[letter.kind]][2].split()]
    values = dict(zip(names, letter.content, strict=False))
    if not is_own:  # a built-in protocol has codes, and empty fields
        named = words.name_codes(values, board_names)
        values = {
            name.removesuffix("_id"): _decode_built_in(letter.kind, name, value)
            for name, value in named.items()
            if value is not None or name == "value_id"
        }
    fields = [f"{name} {format_value(value)}" for name, value in values.items()]
    return f"({', '.join(fields)})" if fields else ""


def _decode_built_in(kind: str, name: str, value: object) -> object:
    """A proposal is shown by the hash with which votes name it, so that the story gives both the same letter."""
    if (kind, name) == ("proposal", "value") and isinstance(value, bytes):
        return _Word(sha256(value).hexdigest()[:16])
    return _Word(value.hex()) if name == "value_id" and isinstance(value, bytes) else value


class _Word(str):
    """A text that is shown without quotes."""

    def __repr__(self) -> str:
        return str(self)
