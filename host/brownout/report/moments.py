"""The time range of a run's drawings, and how times are written: by the clock of analysis/moments.py."""

from __future__ import annotations

from dataclasses import dataclass

from ..analysis.run import Run


@dataclass(frozen=True)
class Moments:
    """All by the record's count. zero_ns: the campaign's start. first_ns: where drawings begin, with the boards."""

    zero_ns: int
    first_ns: int
    ended_ns: int

    def since(self, at_ns: float) -> float:
        """Seconds since the campaign began."""
        return (at_ns - self.zero_ns) / 1e9 + 0.0

    def said(self, at_ns: int | None, digits: int = 2) -> str:
        return "–" if at_ns is None else f"{self.since(at_ns):.{digits}f} s"


def moments_of(run: Run) -> Moments:
    boots = [boot.start.received_ns for lives in run.boots.values() for boot in lives if boot.start is not None]
    first_ns = min(boots, default=0)
    return Moments(run.zero_ns, min(first_ns, run.zero_ns), max(run.ended_ns, run.zero_ns))


def told(at_s: float) -> str:
    """Formats a time of verdict.json."""
    return f"{at_s + 0.0:.3f}"


def lasted(seconds: float) -> str:
    """A duration as one says it: 4.2 s, 44 s, 17 min 5 s, 8 h 2 min."""
    if seconds < 120:
        return f"{round(seconds, 1 if seconds < 10 else None):g} s"
    minutes, rest_s = divmod(round(seconds), 60)
    return f"{minutes} min {rest_s} s" if minutes < 60 else f"{minutes // 60} h {minutes % 60} min"
