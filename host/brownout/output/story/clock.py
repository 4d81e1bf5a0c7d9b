"""Names the moments of a run: by seconds since its campaign began or, in a long run, by the time of day."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ...history.absences import BEGAN_AT_KEY

MIN_LONG_RUN_S = 600.0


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

    def format(self, at_s: float, digits: int = 3) -> str:
        """`2.057 s`, or `01:12:29.804` in this computer's time zone. digits: after the decimal point."""
        if self.zero_unix_s is None:
            return f"{at_s:z.{digits}f} s"
        moment = datetime.fromtimestamp(round(self.zero_unix_s + at_s, digits))
        return f"{moment:%H:%M:%S.%f}"[: len("hh:mm:ss.") + digits].rstrip(".")
