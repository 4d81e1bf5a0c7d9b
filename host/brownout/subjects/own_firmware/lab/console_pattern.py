"""Applies a campaign's patterns to console lines in which passwords may have been masked."""

from __future__ import annotations

import re

from ....history.passwords import MaskedLine
from ....util.patterns import TimeLimitedPattern

CAPTURED_FIELDS = ("key", "value", "reason")  # of events: what a pattern has taken from a line or a message


class ConsolePattern(TimeLimitedPattern):
    """A match may hold a password, so whoever stores its groups has to mask them."""

    def search(self, line: str) -> re.Match[str] | None:
        match = super().search(line)

        # A password can be an ordinary word of the pattern, as `sensor` is in `sensor alive`.
        if match is None and isinstance(line, MaskedLine):
            return super().search(line.original)
        return match
