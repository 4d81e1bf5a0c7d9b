"""Checks that after each boot a board still has what it promised to remember, and what it had found earlier.

A board makes a promise by printing a line once a value is stored, and reports after a boot which values it found.
promises.py compares the two. A board is not blamed if its first lines could not be captured.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

from ...analysis.outside import events_of, under_test
from ...analysis.run import Run
from ...campaign.under_test import FOUND, PROMISED, UnderTest
from ...history.types import BoardEvent, Check
from ..evidence import Findings
from .consoles import lines_there
from .promises import LOOKED_AT, Habit, Look, habits, looks

WRONG = "after a start a board did not know any more what it had promised to remember"
MOMENTS_S = (0.1, 0.5, 1.0, 5.0, 30.0)  # bucket limits for the time from a promise to the next cut
ANNOUNCE = "let it count up, or print `saving KEY VALUE` before each write"


@dataclass
class Moment:
    """One bucket: the cuts that came at most `within_s` after a promise, and how many of them lost data."""

    within_s: float | None
    cuts: int = 0
    lost: int = 0


def check(run: Run) -> Check | None:
    findings = Findings("remembers")
    wanted = under_test(run)
    if _unmet(run, wanted, findings):
        return findings.check("")
    events = {board: events_of(run, board, *LOOKED_AT) for board in run.boards}
    about = habits(events.values())
    moments = [Moment(within_s) for within_s in (*MOMENTS_S, None)]
    promised = looked = kept = 0
    for board, told in events.items():
        made = [event for event in told if event.kind == "promised"]
        found = [look for look in looks(told, about) if _counts(look, about, wanted)]
        for look in found:
            _judge(run, board, look, findings, is_setting=wanted.found != FOUND or _was_promised(look, about))
            if look.last.kind == "promised":
                _count(moments, (look.went_ns - look.last.received_ns) / 1e9, look.lost)
        promised, looked = promised + len(made), looked + len(found)
        kept += sum(not (look.lost or look.unsure) for look in found)
        if made and not found:
            _silent(board, made, told, findings)
    if promised and not (looked or findings.unknown):
        if not _asks(run):
            return None
        findings.open(f"{promised} promises, but no board restarted after one")
    if not (promised or looked or findings.unknown):
        return None
    by_moment = [asdict(moment) for moment in moments if moment.cuts]
    findings.metrics |= {"promises": promised, "looked_at": looked, "kept": kept, "by_moment": by_moment}
    if not promised:
        return findings.check(f"nothing was promised; all {looked} values loaded at startup were found again")
    return findings.check(f"{promised} promises; all {looked} that were checked after a restart were kept")


def _asks(run: Run) -> bool:
    """Whether a board that stores values lost its power or was reset. If none did, there is nothing to remember."""
    storing = {event.board for event in run.of("promised")} or {*run.boards}
    return any(event.board in storing for event in run.of("power"))


def _was_promised(look: Look, about: Mapping[str, Habit]) -> bool:
    return about[look.last.fields["key"]].promised > 0


def _counts(look: Look, about: Mapping[str, Habit], wanted: UnderTest) -> bool:
    """Filters out lines that only resemble a setting: many consoles print `found` about a sensor or a network."""
    return look.at.kind == "found" or wanted.found != FOUND or _was_promised(look, about)


def _judge(run: Run, board: str, look: Look, findings: Findings, *, is_setting: bool) -> None:
    key, had, found = look.last.fields["key"], look.last.fields["value"], look.at.fields.get("value")
    from_ns = max(look.went_ns, look.last.received_ns)
    when = run.moment(from_ns)
    if look.lost and found is None and look.at.kind == "works" and run.was_late(from_ns, look.at.received_ns):
        findings.open(f"{board} was not seen to find `{key}` after {when}; the host was too slow to say", look.last)
    elif look.unsure or (look.lost and not is_setting):
        why = f"{look.unsure}; {ANNOUNCE}" if look.unsure else "if that is a setting, name its line as `found`"
        what = f"{board} had {had!r} as `{key}`, and found {found!r} after a start, at {when}"
        findings.open(f"{what}: {why}", look.last, look.at)
    elif look.lost:
        after_s = (look.went_ns - look.last.received_ns) / 1e9
        saved = (
            f": power went {after_s:.1f} s after it was saved" if after_s >= 0 and look.last.kind == "promised" else ""
        )
        what = "it is no longer found" if found is None else f"it had {had!r} and found {found!r}"
        if look.at.kind == "forgot":
            what = f"it had {had!r} and says {look.at.fields['text']!r}"
        findings.wrong(f"{board} lost `{key}`{saved}, at {when}; {what}", look.last, look.at)


def _silent(board: str, made: Sequence[BoardEvent], told: Sequence[BoardEvent], findings: Findings) -> None:
    """Reports a board that has booted since its first promise, but never reported what it found."""
    starts = [event for event in told if event.kind == "boot" and event.received_ns > made[0].received_ns]
    why = "let it print `found KEY VALUE`, or name the line that says so as `found`"
    if any(event.fields.get("unheard") for event in starts):
        why = "its port disappears without power, so its first lines are lost; let it repeat them after a second"
    if starts:
        what = f"{board} promised `{made[0].fields['key']}`, but was not seen to report what it found after a restart"
        findings.open(f"{what}: {why}", made[0], starts[0])


def _unmet(run: Run, wanted: UnderTest, findings: Findings) -> bool:
    """Reports each campaign pattern that matches no line, which leaves promises unknown. Returns whether any did."""
    are_heard = not any(event.fields.get("unheard") for event in run.of("boot"))
    are_heard = are_heard and _asks(run)
    for kind, text, usual in (("promised", wanted.promised, PROMISED), ("found", wanted.found, FOUND)):
        if text not in ("", usual) and not any(run.of(kind)) and (are_heard or kind == "promised"):
            findings.open(f"`{kind}` in [under_test], {text!r}, matches no line of any console; {lines_there(run)}")
    return bool(findings.unknown)


def _count(moments: list[Moment], after_s: float, lost: bool) -> None:
    """Counts a cut that came `after_s` after a promise. A restart without a power cut is not counted."""
    if after_s >= 0:
        moment = next(one for one in moments if one.within_s is None or after_s <= one.within_s)
        moment.cuts += 1
        moment.lost += lost
