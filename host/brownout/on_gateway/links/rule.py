"""A rule of the links as plain data, the same on every rung. Runs on gateways too: Python 3.9, no other module."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class LinkRule:
    """One thing done to the messages between boards.

    action: drop | hold | duplicate | delay | loss | bandwidth | stall | reset
    sources, targets: board names; "host" is the controller with its clients; "*" is everything else.
    kinds: names of schema messages, empty for all; height: only messages of that height; nth: only the n-th match, from
    1; amount: loss in percent, delay in ms, bandwidth in bytes per second, duplicates, by action. body: a pattern as
    JSON, for messages of programs.
    """

    id: str
    action: str
    sources: tuple[str, ...]
    targets: tuple[str, ...]
    kinds: tuple[str, ...] = ()
    height: int | None = None
    nth: int | None = None
    amount: float | None = None
    body: str | None = None
