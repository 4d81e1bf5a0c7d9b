"""Names the moments of a run: by seconds since its campaign began or, in a long run, by the time of day."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ...history.absences import BEGAN_AT_KEY

MIN_LONG_RUN_S = 600.0
MOMENT_PATTERN = re.compile(r"\b(at|from|until|since) (\d+\.\d+) s\b")  # as checks name a moment of the run


@dataclass(frozen=True)
class RunClock:
    """zero_unix_s: when the campaign began; None if moments are named by their seconds."""

    zero_unix_s: float | None = None

    @classmethod
    def for_run(cls, manifest: Mapping[str, Any], plan: Mapping[str, Any]) -> RunClock:
        if float(plan.get("duration_s") or 0) < MIN_LONG_RUN_S or not manifest.get("started_utc"):
            return cls()
        if BEGAN_AT_KEY in manifest:
            return cls(datetime.fromisoformat(manifest[BEGAN_AT_KEY]).timestamp())
        return cls(datetime.fromisoformat(manifest["started_utc"]).timestamp() + manifest.get("began_ns", 0) / 1e9)

    @property
    def zone(self) -> str:
        return datetime.fromtimestamp(self.zero_unix_s or 0).astimezone().strftime("%Z, from %d %B %Y on")

    @property
    def zero_of_day_s(self) -> float:
        """When the campaign began, in seconds since midnight in this computer's time zone."""
        zero = datetime.fromtimestamp(self.zero_unix_s or 0)
        return (zero - zero.replace(hour=0, minute=0, second=0, microsecond=0)).total_seconds()

    def restate_moments(self, sentence: str, later_s: float = 0.0) -> str:
        """A sentence, with the moments in it named by this clock. later_s: by which this is ahead of the sentence's."""
        if self.zero_unix_s is None and not later_s:
            return sentence

        def restate(match: re.Match[str]) -> str:
            return f"{match[1]} {self.format(float(match[2]) + later_s, len(match[2].partition('.')[2]))}"

        return MOMENT_PATTERN.sub(restate, sentence)

    def format(self, at_s: float, digits: int = 3) -> str:
        """`2.057 s`, or `01:12:29.804` in this computer's time zone. digits: after the decimal point."""
        if self.zero_unix_s is None:
            return f"{at_s:z.{digits}f} s"
        moment = datetime.fromtimestamp(round(self.zero_unix_s + at_s, digits))
        return f"{moment:%H:%M:%S.%f}"[: len("hh:mm:ss.") + digits].rstrip(".")
