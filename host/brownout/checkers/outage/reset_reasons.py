"""Checks the reset reason that a board reports against what its power supply is known to have done.

A board that reports a power cut as a watchdog reset misleads anyone who reads its logs. Many chips report something
other than "power" after a power loss, so only reasons that a power loss cannot cause count as wrong.
"""

from __future__ import annotations

from ...analysis.outside import events_of
from ...analysis.run import Run
from ...consoles.reading import fits_power
from ...history.types import BoardEvent, Check
from ..evidence import Findings

WRONG = "a board gave another reason for its start than the one that it had"


def check(run: Run) -> Check | None:
    findings = Findings("reset reasons")
    told = 0
    for board in run.boards:
        start: BoardEvent | None = None
        for event in events_of(run, board, "boot", "reason"):
            if event.kind == "boot":
                start = event
                continue
            told += 1
            reason = event.fields["reason"]
            fits = event.fields.get("power_fits", fits_power(reason))  # older records have only the reason
            if start is not None and start.fields["reset_cause"] == "power" and not fits:
                what = f"{board} gave {reason} as the reason for its start at {run.moment(start.received_ns)}"
                findings.wrong(f"{what}, but its power had been cut", start, event)
    return findings.check(f"{told} reasons told, each as it was") if told else None
