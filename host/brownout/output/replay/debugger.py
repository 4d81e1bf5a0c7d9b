"""Opens Python's debugger in the protocol that handles a board's next inputs."""

from __future__ import annotations

import linecache
import pdb
from collections.abc import Mapping
from functools import partial
from types import FrameType
from typing import Any

from .engine import BoardReplay

HOOKS_MODULE = "brownout_node.hooks"


class ProtocolDebugger(pdb.Pdb):
    """Passes over the code that Brownout puts around a user's protocol, some of which is appended to its file.

    sources: the text of the user's files in the run, by their names.
    """

    def __init__(self, sources: Mapping[str, str]) -> None:
        super().__init__()
        self._line_counts = {}
        for file, source in sources.items():
            lines = source.splitlines(keepends=True)
            self._line_counts[file] = len(lines)
            for path in (file, self.canonic(file)):  # the file on disk may have changed since
                linecache.cache[path] = len(source), None, lines, path

    def stop_here(self, frame: FrameType) -> bool:
        return self._serves_protocol(frame) and super().stop_here(frame)

    def user_call(self, frame: FrameType, argument_list: Any) -> None:
        """A handler stops at its first line, and not at the call that leads there."""
        if self._serves_protocol(frame.f_back):
            super().user_call(frame, argument_list)

    def _serves_protocol(self, frame: FrameType | None) -> bool:
        """Whether this is a protocol's own code, or has been called by that."""
        while frame is not None and frame is not self.botframe:
            if (line_count := self._line_counts.get(frame.f_code.co_filename)) is not None:
                return frame.f_code.co_firstlineno <= line_count
            if frame.f_globals.get("__name__") == HOOKS_MODULE:
                return False
            frame = frame.f_back
        return True


def attach_debugger(sources: Mapping[str, str], board: BoardReplay) -> None:
    """Wraps every handler of the node in a debugger that stops at its first line."""
    debugger = ProtocolDebugger(sources)
    node: Any = board.node
    for kind, handler in [item for item in node._handlers.items() if callable(item[1])]:
        node._handlers[kind] = partial(debugger.runcall, handler)
    for protocol in node.protocols:
        for name in ("on_tick", "on_command"):
            if method := getattr(type(protocol), name, None):
                setattr(protocol, name, partial(debugger.runcall, method, protocol))
    if hooks := getattr(node, "hooks", None):
        hooks.wake = partial(debugger.runcall, type(hooks).wake, hooks)
