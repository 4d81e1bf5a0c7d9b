"""Names the lines of a user's program at which it waits, spins or has raised an exception. Must not judge."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence

from ....checkers.analysis.run.run import Run
from ....history.consoles.tracebacks import DEATH_NOTICE, TRACEBACK_HEADER, Frame, Stack, TracebackFinder, list_frames
from .uptime import sorted_board_events

LIBRARY_FILE = re.compile(
    r"(?:^|/)(?:lib/|u?asyncio/|u?requests|umqtt|mqtt_as|(?:ntptime|ssl|simple\d?|robust\d?)\.py)"
)
MAX_TRACEBACK_NS = 2_000_000_000  # all lines of a traceback arrive within this time
MIN_RECURSIONS = 5
MAX_CALLERS, MAX_STACKS = 3, 6  # that a sentence names; the manifest has all


def describe_stacks(stacks: Sequence[Stack], *, has_other_tasks: bool = False) -> str:
    """Such as "it waits in link.py:15, called from main.py:13". Tasks that are all a library's come last."""
    ordered = sorted(stacks, key=lambda stack: not select_own_frames(stack.frames))
    texts = list(dict.fromkeys(map(_describe_stack, ordered)))
    if len(texts) == 1 and not has_other_tasks:
        return f"it {texts[0]}"
    others_text = f"; {len(texts) - MAX_STACKS} more are in manifest.json" if len(texts) > MAX_STACKS else ""
    return "; ".join(f"a task {text}" for text in texts[:MAX_STACKS]) + others_text


def describe_returned_task(function: str, frames: Sequence[Frame]) -> str:
    """frames: of its last wait, if it had one."""
    place_text = f" after its wait in {describe_frames(frames)}" if frames else ""
    return f"the task `{function}` returned{place_text}"


def describe_caught_error(error: str, frames: Sequence[Frame]) -> str:
    """error: as the last line of its traceback has it."""
    exception, _, message = error.partition(":")
    message_text = f" ({message.strip()})" if message.strip() else ""
    return f"it keeps catching {exception} from {describe_frames(frames)}{message_text}"


def keep_own_lines(description: str) -> str:
    """Drops what this module puts in parentheses: a library's line and an error's message, which vary for one bug."""
    return re.sub(r" \([^;]*\)", "", description)


def select_own_frames(frames: Sequence[Frame]) -> list[Frame]:
    return [frame for frame in frames if not LIBRARY_FILE.search(frame.file)]


def _describe_stack(stack: Stack) -> str:
    return f"{'spins' if stack.is_spinning else 'waits'} in {describe_frames(stack.frames)}"


def describe_frames(frames: Sequence[Frame]) -> str:
    """The innermost line of the user's own code and its callers, and then the place in a library."""
    place, *callers = dict.fromkeys(reversed(select_own_frames(frames) or frames))
    text = f"{place}, called from {', '.join(map(str, callers[:MAX_CALLERS]))}" if callers else str(place)
    return text if place == frames[-1] else f"{text} (inside {frames[-1]})"


def describe_traceback(traceback: str) -> str:
    """Its exception, its place, and its message."""
    lines = traceback.splitlines()
    exception, _, message = lines[-1].partition(":")
    place_text = f" at {describe_frames(frames)}" if (frames := list_frames(lines)) else ""
    return exception + place_text + (f" ({message.strip()})" if message.strip() else "")


def describe_uncaught_exception(run: Run, board: str, at_ns: int, error: str) -> str:
    """Names the line of the user's own code in the traceback that ended then; empty if there is no traceback."""
    events = sorted_board_events(run, board, "line")
    lines = (event.fields["text"] for event in events if at_ns - MAX_TRACEBACK_NS <= event.received_ns <= at_ns)
    frames = list_frames("\n".join(lines).rpartition(TRACEBACK_HEADER)[2].splitlines())
    return f"uncaught {_describe_exception(error, frames)}" if frames else ""


def _describe_exception(error: str, frames: Sequence[Frame]) -> str:
    last = len(frames) - 1
    index = max((index for index, frame in enumerate(frames) if not LIBRARY_FILE.search(frame.file)), default=last)
    call_text = ""
    if index < last:
        module = re.sub(r"^/?lib/|(?:/__init__)?\.m?py$", "", frames[index + 1].file).strip("/").replace("/", ".")
        call_text = f" from {module}.{frames[index + 1].function}()"
    # Where the stack runs out is chance. The calls that have filled it are the mistake.
    cycle = [str(frame) for frame, count in Counter(frames).items() if count >= MIN_RECURSIONS]
    cycle_text = f", in a recursion through {' and '.join(cycle[:MAX_CALLERS])}" if cycle else ""
    return f"{re.split('[: ]', error)[0]}{call_text} at {frames[index]}{cycle_text}"


def describe_dead_task(run: Run, board: str, from_ns: int, until_ns: int) -> str:
    """Names the exception of the first task or thread that died in that time, and in its last boot. Else empty."""
    lines: list[str] = []
    for event in sorted_board_events(run, board, "line", "boot"):
        if not from_ns <= event.received_ns <= until_ns:
            continue
        if event.kind == "boot":
            lines.clear()
        else:
            lines.append(event.fields["text"])
    return describe_first_death(lines)


def describe_first_death(lines: Iterable[str]) -> str:
    """Names the exception of the first task or thread whose death these console lines report. Else empty."""
    finder, is_dying = TracebackFinder(), False
    for text in lines:
        is_dying = is_dying or bool(DEATH_NOTICE.match(text))
        if (found := finder.feed(text)) and is_dying:
            return f"a task died of {describe_traceback(found[1])}"
    return ""
