"""Finds out from a user's protocol whether it uses the common start, timers or `observe`, and prepares it for them.

Protocols older than these features may have methods with the same names. So `on_start` counts only if it takes no
argument and the file never calls it, and `observe` is read only if the campaign's check asks for observations.
firmware/brownout_node/hooks.py does the work on the board. Must not change the protocol's line numbers.
"""

from __future__ import annotations

import ast
import re
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from .digest_reports import reporting_code
from .imports import parse_or_empty

START_KEY, OBSERVE_KEY = "brownout_start", "brownout_observe"  # in the `options` of config.json
STARTED_EVENT, OBSERVED_EVENT = "brownout_started", "brownout_observed"
STATE_PAGE_EVENT = "brownout_state_page"
HOOKING_CODE = """

try:
    from brownout_node.hooks import with_hooks as _with_hooks

    PROTOCOL = _with_hooks(PROTOCOL, {name!r}, {only_observes})
except ImportError:  # the firmware is that of an earlier release
    pass
"""
_START_NAME_PATTERN = re.compile(r"on_(start|%s|\{.*\})?")  # also as in getattr(self, "on_" + kind)


class HookUse(NamedTuple):
    """What a protocol's file uses. A line is 0 if there is no such method."""

    start_line: int  # of an `on_start` that Brownout calls
    own_start_line: int  # of an `on_start` that the file calls itself
    observe_line: int
    reads_start: bool  # node.has_started
    sets_timers: bool

    @property
    def needs_start(self) -> bool:
        return bool(self.start_line or self.reads_start)


@lru_cache(256)
def find_hook_use(source: str) -> HookUse:
    nodes = list(ast.walk(parse_or_empty(source)))
    methods = [item for node in nodes if isinstance(node, ast.ClassDef) for item in node.body]
    lines = {
        method.name: method.lineno
        for method in methods
        if isinstance(method, ast.FunctionDef) and len(method.args.args) - len(method.args.defaults) == 1
    }
    attributes = [node for node in nodes if isinstance(node, ast.Attribute)]
    # `self.set_timer` is the protocol's own; any other object with that member is taken for the node.
    of_node = {node.attr for node in attributes if ast.unparse(node.value) != "self"}
    calls_start = any(node.attr == "on_start" and ast.unparse(node.value) != "super()" for node in attributes) or any(
        isinstance(node, ast.Constant) and isinstance(node.value, str) and _START_NAME_PATTERN.fullmatch(node.value)
        for node in nodes
    )
    # No file that is older than the common start asks the node about it.
    reads_start = any(node.attr == "has_started" and ast.unparse(node.value).endswith("node") for node in attributes)
    is_own_start, start_line = calls_start and not reads_start, lines.get("on_start", 0)
    return HookUse(
        0 if is_own_start else start_line,
        start_line if is_own_start else 0,
        lines.get("observe", 0),
        reads_start,
        not of_node.isdisjoint(("set_timer", "cancel_timer")),
    )


def hooking_code(file: str, source: str) -> str:
    """What is appended to the file for these features; empty if it uses none."""
    use = find_hook_use(source)
    only_observes = not (use.needs_start or use.sets_timers)
    if "PROTOCOL" not in source or (only_observes and not use.observe_line):
        return ""
    return HOOKING_CODE.format(name=Path(file).stem, only_observes=only_observes)


def board_source(file: str, source: str) -> str:
    """The source of a user's protocol as boards run it."""
    return source + hooking_code(file, source) + reporting_code(file, source)
