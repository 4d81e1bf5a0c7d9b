"""What a Workload asks of each of its sources of requests. Sources must not know each other."""

from __future__ import annotations

from ...history.types import Operation
from .requests import RequestLoop


class RequestSource:
    """A kind of client, which decides what to ask and when, and leaves the rest to the loop."""

    def __init__(self, loop: RequestLoop) -> None:
        self._loop = loop

    def start(self, now_s: float) -> None:
        """Called when the load begins. The source ends by itself, once the loop `is_draining`."""

    def start_beside_script(self, now_s: float) -> None:
        """Called when the first of a script's periods of load begins. Between them, the loop `should_pause`."""

    def recall(self, operation: Operation) -> None:
        """Called before `start` in a resumed run, with each operation from before the break."""

    def list_final_reads(self) -> list[tuple[str, str]]:
        """(operation, key) for each key of its own that the final reads have to cover."""
        return []
