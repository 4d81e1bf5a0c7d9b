"""Formats durations for people."""

from __future__ import annotations


def format_duration(seconds: float) -> str:
    """Formats a duration for people: 4.2 s, 44 s, 17 min 5 s, 8 h 2 min."""
    if seconds < 120:
        return f"{round(seconds, 1 if seconds < 10 else None):g} s"
    minutes, remainder_s = divmod(round(seconds), 60)
    return f"{minutes} min {remainder_s} s" if minutes < 60 else f"{minutes // 60} h {minutes % 60} min"
