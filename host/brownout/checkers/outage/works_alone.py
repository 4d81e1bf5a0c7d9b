"""Checks that a board keeps doing its local work without a network, going by the sign that the campaign names."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from ...analysis.outside import events_of, longest_pause_ns, spells, under_test
from ...analysis.run import Run
from ...campaign.under_test import LINE
from ...history.types import Check
from ..evidence import Findings, Shown
from .consoles import lines_there

WRONG = "a board stopped its local work while it had no network"


def check(run: Run) -> Check | None:
    wanted = under_test(run)
    alone = {board: sign for board in run.boards if (sign := wanted.signs(board).get("alone"))}
    if not alone:
        return None
    findings = Findings("works alone")
    lines = [text for kind, text in alone.values() if kind == LINE]
    if lines and not any(run.of("alone")):
        findings.open(f"`alone` in [under_test], {lines[0]!r}, matches no line of any console; {lines_there(run)}")
        return findings.check("")
    most_ns = longest_pause_ns(wanted.every_s)
    starts_ns = int(wanted.back_within_s * 1e9)
    judged = 0
    for board in alone:
        is_reached = events_of(run, board, "attempt", "message") or not run.history.manifest.get("counts_connections")
        signs = [event.received_ns for event in events_of(run, board, "alone")]
        before = None
        for spell in spells(run, board):
            since_ns = spell.from_ns + (starts_ns if before is not None and not before.power else 0)
            if spell.power and not spell.network and spell.until_ns - since_ns > most_ns:
                if not is_reached:
                    what = f"{board} never connected to the broker of this run, so it never lost its network"
                    findings.open(f"{what}; docs/own-firmware.md says where that broker is", {"board": board})
                    break
                judged += 1
                times = [since_ns, *(at_ns for at_ns in signs if since_ns < at_ns < spell.until_ns), spell.until_ns]
                for earlier_ns, later_ns in pairwise(times):
                    if later_ns - earlier_ns > most_ns:
                        excused = run.fair_ns(earlier_ns, later_ns) <= most_ns
                        _accuse(run, board, earlier_ns, later_ns, findings, excused=excused)
                        break
            before = spell
    if not judged and not findings.unknown:
        return None
    how_often = "once" if judged == 1 else f"{judged} times"
    return findings.check(f"{how_often} without a network, and the boards kept doing their local work")


def _accuse(run: Run, board: str, from_ns: int, until_ns: int, findings: Findings, *, excused: bool) -> None:
    """Reports a period without local work. excused: the machine was too slow for boards to show any sign of work."""
    times = f"from {run.moment(from_ns)} to {run.moment(until_ns)}"
    what = f"{board} did nothing {times}, while it had no network"
    if excused:
        what = f"cannot tell whether {board} worked {times}: the machine was too slow, or a part of the rig failed"
    said = [event for event in events_of(run, board, "line") if from_ns <= event.received_ns <= until_ns]
    evidence: Sequence[Shown] = said[:3] or [{"board": board, "at_s": from_ns / 1e9}]
    (findings.open if excused else findings.wrong)(what, *evidence)
