r"""Applies users' regular expressions to console lines, with a time limit.

    pattern = TimeLimitedPattern(r"^state (\w+ ?)+$")
    pattern.search("state ok")                                   ->  a match, as from `re`
    pattern.search("state waiting for the sensor to answer!")    ->  SlowPatternError

`re` has no time limit, and outside the main thread a search blocks the whole process, Ctrl-C included. So the steps
that a search can take are estimated from the pattern's structure and the line's length. If they could be too many, the
search is first tried in a child process, which can be stopped. Must not change what a pattern matches.
"""

from __future__ import annotations

import atexit
import math
import os
import re
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from re import _parser  # type: ignore[attr-defined]
from typing import Any

from ..errors import UsageError

MAX_INLINE_STEPS = 5_000_000  # some tens of milliseconds
CPU_TIMEOUT_S = 1.0  # of processor time, for one line
WALL_TIMEOUT_S = 20.0  # for systems that cannot limit processor time
MAX_QUOTED_LENGTH = 120
VALUE_GROUP = re.compile(r"value\d*")
# Answers each request with a newline. The timer's signal ends the process, also if its parent is gone.
DEFAULT_RESTARTS_PATTERN = r"(?i)^restarting\b|\brestarting\W*$"  # a line that announces a restart
TRIAL_PROGRAM = f"""
import re, signal, sys
signal.signal(signal.SIGINT, signal.SIG_IGN)
for request in sys.stdin.buffer:
    pattern, line = (bytes.fromhex(part).decode(errors="surrogatepass") for part in request.decode().split(","))
    if hasattr(signal, "setitimer"):
        signal.setitimer(signal.ITIMER_VIRTUAL, {CPU_TIMEOUT_S})
    re.search(pattern, line)
    print(flush=True)
"""


class SlowPatternError(UsageError):
    """A user's regular expression did not finish with a line in time."""


@dataclass(frozen=True)
class _BacktrackingChoices:
    """The points to which a search can backtrack: alternatives, and repeats whose length has no small bound."""

    alternative_count: float = 1
    repeat_count: int = 0


class TimeLimitedPattern:
    """A compiled pattern. Raises re.error if it is invalid.

    on_timeout: is given the SlowPatternError, which is then not raised; from then on the pattern matches nothing.
    """

    def __init__(self, pattern: str, on_timeout: Callable[[SlowPatternError], None] | None = None) -> None:
        self._compiled = re.compile(pattern)
        self.pattern = pattern
        self.groupindex = self._compiled.groupindex
        self.groups = self._compiled.groups
        self._on_timeout = on_timeout
        self._is_disabled = False
        items = list(_parser.parse(pattern))
        self._literals = [] if self._compiled.flags & re.IGNORECASE else _required_literals(items)
        is_anchored = bool(items) and str(items[0][1]) in ("AT_BEGINNING", "AT_BEGINNING_STRING")
        choices = _count_backtracking_choices(items)
        self._max_safe_length = _max_safe_line_length(
            choices.alternative_count, choices.repeat_count + (not is_anchored)
        )

    def search(self, line: str) -> re.Match[str] | None:
        if self._is_disabled:
            return None
        if len(line) > self._max_safe_length:
            if not all(literal in line for literal in self._literals):
                return None
            if not _TRIAL_PROCESS.search_finishes_in_time(self.pattern, line):
                self._handle_timeout(line)
                return None
        return self._compiled.search(line)

    def _handle_timeout(self, line: str) -> None:
        quoted = line[:MAX_QUOTED_LENGTH] + ("..." if len(line) > MAX_QUOTED_LENGTH else "")
        error = SlowPatternError(
            f"the regular expression '{self.pattern}' takes more than {CPU_TIMEOUT_S:g} s for the line {quoted!r}; "
            r"allowed: one that backtracks less, such as [\w ]+ in place of (\w+ ?)+"
        )
        if self._on_timeout is None:
            raise error
        self._is_disabled = True
        self._on_timeout(error)


def captured_key_values(match: re.Match[str]) -> list[tuple[str, str]]:
    """Returns (key, value) for the groups `key` and `value`, `key2` and `value2`, and so on, if they have matched."""
    groups = match.groupdict()
    suffixes = [name[5:] for name, text in groups.items() if text is not None and VALUE_GROUP.fullmatch(name)]
    return [(groups.get(f"key{suffix}") or "value", groups[f"value{suffix}"].strip()) for suffix in suffixes]


def _required_literals(items: list[Any]) -> list[str]:
    """The texts that every matching line contains."""
    runs = groupby(items, key=lambda item: str(item[0]) == "LITERAL")
    return ["".join(chr(code) for _, code in run) for is_literal, run in runs if is_literal]


def _count_backtracking_choices(items: Any) -> _BacktrackingChoices:
    """An upper bound for a parsed pattern. A choice inside a repeat, or an unusual construct, has no bound."""
    alternative_count, repeat_count = 1.0, 0
    for operator, argument in items:
        match str(operator):
            case "LITERAL" | "NOT_LITERAL" | "ANY" | "IN" | "AT":
                continue
            case "SUBPATTERN" | "ASSERT" | "ASSERT_NOT":
                inner = _count_backtracking_choices(argument[-1])
            case "BRANCH":
                branches = [_count_backtracking_choices(branch) for branch in argument[1]]
                inner = _BacktrackingChoices(
                    sum(branch.alternative_count for branch in branches),
                    max(branch.repeat_count for branch in branches),
                )
            case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
                min_count, max_count, body = argument
                inner = _count_backtracking_choices(body)
                if max_count <= 1:
                    inner = _BacktrackingChoices(inner.alternative_count + (min_count < max_count), inner.repeat_count)
                elif inner == _BacktrackingChoices() and body.getwidth()[0]:
                    inner = _BacktrackingChoices(1, min_count < max_count)
                else:
                    inner = _BacktrackingChoices(math.inf)
            case _:
                inner = _BacktrackingChoices(math.inf)
        alternative_count, repeat_count = alternative_count * inner.alternative_count, repeat_count + inner.repeat_count
    return _BacktrackingChoices(alternative_count, repeat_count)


def _max_safe_line_length(alternative_count: float, repeat_count: int) -> int:
    """The length up to which lines are safe, or -1. k repeats can share n characters in (n + k choose k) ways."""
    length = 1 << 16
    while length and math.comb(length + repeat_count, repeat_count) > MAX_INLINE_STEPS / alternative_count:
        length = length * 3 // 4
    return length or -1


class _TrialSearchProcess:
    """The child that tries searches. It starts on demand, and ends with its input."""

    def __init__(self) -> None:
        self.detach_child()

    def detach_child(self) -> None:
        """Drops the child without ending it. A forked process must not use its parent's."""
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None

    def search_finishes_in_time(self, pattern: str, line: str) -> bool:
        request = ",".join(text.encode(errors="surrogatepass").hex() for text in (pattern, line)) + "\n"
        with self._lock:
            if self._process is None or self._process.poll() is not None:
                self._start()
            has_finished = False
            try:
                has_finished = self._send_request(request.encode())
            finally:
                if not has_finished:  # also after Ctrl-C, or its late answer would be taken for the next one
                    self.close()
            return has_finished

    def _start(self) -> None:
        self.close()
        argv = [sys.executable, "-I", "-S", "-W", "ignore", "-c", TRIAL_PROGRAM]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)

    def _send_request(self, request: bytes) -> bool:
        assert self._process is not None and self._process.stdin is not None and self._process.stdout is not None
        timer = threading.Timer(WALL_TIMEOUT_S, self._process.kill) if os.name != "posix" else None
        if timer is not None:
            timer.start()
        try:
            self._process.stdin.write(request)
            self._process.stdin.flush()
            return bool(self._process.stdout.readline())
        finally:
            if timer is not None:
                timer.cancel()

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with suppress(OSError), process:
                process.kill()


_TRIAL_PROCESS = _TrialSearchProcess()
atexit.register(_TRIAL_PROCESS.close)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_TRIAL_PROCESS.detach_child)
