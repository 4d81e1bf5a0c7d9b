"""Checks the reset reason that a board reports against what its power supply is known to have done.

A board that reports a power cut as a watchdog reset misleads anyone who reads its logs. Many chips report something
other than "power" after a power loss, so only reasons that a power loss cannot cause count as wrong.
"""

from __future__ import annotations

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import IntervalIndex
from ....checkers.evidence import Findings
from ....history.consoles.parser import could_be_power_loss
from ....history.types import BoardEvent, Check
from ....util.plurals import format_count
from .uptime import find_unproven_power_cuts, sorted_board_events

WRONG = "a board reported a wrong reset reason after a power cut"


def check(run: Run) -> Check:
    findings = Findings("reset reasons")
    compared_count = 0
    for board in run.boards:
        unproven_cuts = IntervalIndex(find_unproven_power_cuts(run, board), lambda span: span)
        boot_event: BoardEvent | None = None
        powered_ns = None  # when the host last switched the power on, until the boot that follows
        is_after_cut = False
        for event in sorted_board_events(run, board, "power", "boot", "reason"):
            if event.kind == "power":
                powered_ns = event.received_ns if event.fields["there"] and event.fields["why"] == "power" else None
            elif event.kind == "boot":
                is_after_cut = powered_ns is not None and not unproven_cuts.has_overlap(powered_ns, powered_ns)
                boot_event, powered_ns = event, None
            elif boot_event is not None and is_after_cut:
                compared_count += 1
                reason = event.fields["reason"]
                # older records have only the reason
                if not event.fields.get("power_fits", could_be_power_loss(reason)):
                    description = (
                        f"{board} gave {reason} as the reason for its start at {run.moment(boot_event.received_ns)}"
                    )
                    findings.wrong(f"{description}, but its power had been cut", boot_event, event)
    if not compared_count:
        return findings.not_tested("no board gave a reset reason after a power cut")
    return findings.check(f"{format_count(compared_count, 'reset reason')} after power cuts, none of them wrong")
