"""Checks that a board works again after each power or network outage, within the time that the campaign allows.

It also must not stop working while it has both. Boards are not blamed if the host was too slow to observe them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

from ...analysis.outside import (
    BAD_NETWORK,
    NETWORK,
    POWER,
    Return,
    bad_networks,
    events_of,
    longest_pause_ns,
    returns,
    spells,
    under_test,
)
from ...analysis.run import Run
from ...analysis.unplanned import SILENCE
from ...consoles.reading import kind_of
from ...history.types import Check
from ..evidence import Findings, Shown

WRONG = "a board did not work again in time after an outage, or stopped working without one"
NAMES = {POWER: "power cut", NETWORK: "network outage", BAD_NETWORK: "bad network"}
FLAPS = ("power_flap", "link_flap")


def check(run: Run) -> Check:
    findings = Findings("comes back")
    every = [back for board in run.boards for back in returns(run, board)]
    for board in run.boards:
        if not run.boots.get(board):
            findings.open(f"nothing was seen of {board}: is its port in use, or its cable loose?", {"board": board})
        elif not events_of(run, board, "works"):
            error = run.history.manifest.get("sign_errors", {}).get(board)
            findings.wrong(f"{board} never worked" + (f": {error}" if error else ""), {"board": board})
    bound_s = under_test(run).back_within_s
    judged = [back for back in every if _judge(run, back, bound_s, findings)]
    cut_short = [back for back in every if back not in judged and not _is_flap(run, back)]
    for board in run.boards:
        _calm(run, board, findings)
    _unplanned(run, findings)
    slowest_s = max((back.took_s for back in judged), default=0.0)
    findings.metrics["outages"] = len(judged)
    findings.metrics["survived"] = sum(back.took_s <= bound_s for back in judged)
    findings.metrics["not_judged"] = len(cut_short)
    findings.metrics["slowest_s"] = round(slowest_s, 3)
    findings.metrics["by_fault"] = _by_fault(judged)
    why = f"the next fault or the end of the run came within the {bound_s:g} s that boards have to work again"
    for kind in (POWER, NETWORK):
        findings.metrics[kind] = sum(_kind(back) == kind for back in judged)
        lost = [back for back in cut_short if _kind(back) == kind]
        if lost and not findings.metrics[kind]:
            findings.open(f"none of {_counted(lost)} could be judged: {why}", {"board": lost[0].board})
    if not judged:
        findings.open("the run did not see the end of any outage")
    boards = len({back.board for back in judged})
    left = f"; not judged: {_counted(cut_short)}, since {why}" if cut_short else ""
    where = f"on {boards} board{'' if boards == 1 else 's'}"
    return findings.check(f"{_counted(judged)} {where}, recovered within {slowest_s:.1f} s{left}")


def _is_flap(run: Run, back: Return) -> bool:
    """Whether a flapping fault took the power or network away again, as intended, just after restoring it."""
    met = run.outages_in(back.at_ns, back.until_ns)
    return any(
        one.kind in FLAPS
        and one.applied.at_ns <= back.at_ns
        and (one.until_ns is None or one.until_ns >= back.until_ns)
        and (back.board in one.boards or not one.boards)
        for one in met
    )


def _unplanned(run: Run, findings: Findings) -> None:
    """Reports restarts that no fault explains. A restart during a network outage may be how a board reconnects."""
    patience_ns = int(under_test(run).back_within_s * 1e9)
    woke = {(event.board, event.boot) for event in run.of("reason") if kind_of(event.fields["reason"]) == "deep-sleep"}
    found = [one for one in run.unplanned if one.kind != SILENCE]
    gone = {board: [one for one in spells(run, board) if not one.network] for board in {one.board for one in found}}
    for one in found:
        is_for_network = any(
            spell.from_ns <= one.until_ns and spell.until_ns + patience_ns >= one.from_ns for spell in gone[one.board]
        )
        if not is_for_network and (one.board, one.evidence[-1].boot) not in woke:
            findings.open(f"{one.told}, and no fault explains that", *one.evidence)


def _judge(run: Run, back: Return, bound_s: float, findings: Findings) -> bool:
    """Judges one outage. Returns whether it is conclusive: the board worked again, or had enough time to."""
    if back.took_s <= bound_s:
        return back.works_ns is not None
    what = f"{back.board} did not work again within {bound_s:g} s of {_named(back)} at {run.moment(back.at_ns)}"
    if back.works_ns is not None:
        what += f", only after {back.took_s:.1f} s"
    lines = events_of(run, back.board, "line")
    said = [event for event in lines if back.at_ns < event.received_ns <= (back.works_ns or back.until_ns)][:3]
    before = [event for event in lines if event.received_ns <= back.at_ns][-1:]
    evidence: Sequence[Shown] = said or before or [{"board": back.board, "at_s": back.at_ns / 1e9}]
    if run.fair_ns(back.at_ns, back.works_ns or back.until_ns) < bound_s * 1e9:
        findings.open(f"{what}; the machine was too slow to say", *evidence)
    else:
        findings.wrong(what, *evidence)
    return True


def _named(back: Return) -> str:
    told = " and ".join(kind.replace("_", " ") for kind in back.faults)
    return f"the end of {told}" if told else "a start without a fault"


def _calm(run: Run, board: str, findings: Findings) -> None:
    """Reports periods in which a board had everything it needs but showed no sign of work."""
    wanted = under_test(run)
    most_ns = longest_pause_ns(wanted.every_s)
    signs = [event.received_ns for event in events_of(run, board, "works")]
    excuses = [bad.span() for bad in bad_networks(run, board)]
    excuses += [(spell.from_ns, spell.from_ns) for spell in spells(run, board)][1:]
    for before_ns, after_ns in pairwise([*signs, run.ended_ns] if signs else []):
        if after_ns - before_ns <= most_ns or before_ns < run.zero_ns:
            continue
        since_ns = before_ns - most_ns
        if any(from_ns <= after_ns and (until_ns or after_ns) >= since_ns for from_ns, until_ns in excuses):
            continue
        times = f"from {run.moment(before_ns)} to {run.moment(after_ns)}"
        what = f"{board} did not work {times}, and no fault explains that"
        said = [event for event in events_of(run, board, "line") if before_ns < event.received_ns < after_ns]
        evidence: Sequence[Shown] = said[:3] or [{"board": board, "at_s": before_ns / 1e9}]
        if run.fair_ns(before_ns, after_ns) <= most_ns or not run.finished:
            findings.open(what, *evidence)
        else:
            findings.wrong(what, *evidence)


def _kind(back: Return) -> str:
    """The kind of outage that this counts as. Power comes first: a fresh boot does not test reconnecting."""
    return next(kind for kind in NAMES if kind in back.what)


def _counted(judged: list[Return]) -> str:
    counts = Counter(NAMES[_kind(back)] for back in judged)
    return ", ".join(f"{count} {name}{'' if count == 1 else 's'}" for name, count in counts.items())


def _by_fault(judged: list[Return]) -> dict[str, dict[str, float]]:
    """Fault kinds -> the number of outages, and the median and longest time until the board worked again."""
    found: dict[str, list[float]] = {}
    for back in judged:
        found.setdefault(", ".join(back.faults) or "none", []).append(back.took_s)
    return {
        name: {"count": len(took), "median_s": round(sorted(took)[len(took) // 2], 3), "slowest_s": round(max(took), 3)}
        for name, took in sorted(found.items())
    }
