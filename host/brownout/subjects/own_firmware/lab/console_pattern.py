"""Applies a campaign's patterns to console lines in which passwords may have been masked."""

from __future__ import annotations

import re

from ....history.passwords import MaskedLine, mask_line
from ....util.patterns import TimeLimitedPattern

CAPTURED_FIELDS = ("key", "value", "reason")  # of events: what a pattern has taken from a line or a message


class ConsolePattern(TimeLimitedPattern):
    """A match may hold a password, so whoever stores its groups has to mask them."""

    def search(self, line: str) -> re.Match[str] | None:
        match = super().search(line)

        # A password can be an ordinary word of the pattern, as `sensor` is in `sensor alive`.
        if match is None and isinstance(line, MaskedLine):
            match = super().search(line.original)

            # A group that holds only a part of a password could not be masked afterwards, so such a match is dropped.
            if match and any(mask_line(group) not in line for group in match.groups("")):
                return None
        return match
