"""Judges whether a rule came to hold within its time limit. `eventually`, `agreement` and `one leader` share this.

    |------ the limit ------|=========== the rule is due ===========|

A check says when its rule held, failed or could not be seen. Only a failure that was seen while the rule was due is a
violation, and missing evidence excuses only the time that it hides. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple

from .analysis.stats.interval_index import Span, find_end_excluding_ns, subtract_spans


class Spell(NamedTuple):
    """A time in which a rule's result stays the same. has_held: None if that is not known."""

    from_ns: int
    until_ns: int
    has_held: bool | None


class Outcome(Enum):
    HELD = auto()
    FAILED = auto()
    UNSEEN = auto()
    NOT_DUE = auto()  # the time was over before the limit


class Ruling(NamedTuple):
    """How a rule fared. at_ns: when it failed; otherwise when it became due, or its time ended before that."""

    outcome: Outcome
    at_ns: int
    due_spells: Sequence[Spell] = ()


def judge_spells(
    spells: Iterable[Spell], span: Span, limit_ns: int, *, may_relapse: bool, standstills: Sequence[Span] = ()
) -> Ruling:
    """Judges one undisturbed time. spells: they cover it, in order.

    may_relapse: each new failure gets the whole limit again. So does one that may have begun anew while unseen.
    standstills: the times that do not count towards the limit.
    """
    due_ns, until_ns = find_end_excluding_ns(span[0], limit_ns, standstills), span[1]
    if until_ns <= due_ns:
        return Ruling(Outcome.NOT_DUE, until_ns)
    due_spells = [
        Spell(max(spell.from_ns, due_ns), min(spell.until_ns, until_ns), spell.has_held)
        for spell in spells
        if spell.until_ns > due_ns and spell.from_ns < until_ns
    ]
    for spell in due_spells:
        if spell.has_held is False:
            if spell.from_ns == due_ns or not may_relapse:
                return Ruling(Outcome.FAILED, spell.from_ns, due_spells)
            if (relapse_due_ns := find_end_excluding_ns(spell.from_ns, limit_ns, standstills)) < spell.until_ns:
                return Ruling(Outcome.FAILED, relapse_due_ns, due_spells)
    # The rule passes only if it was seen to hold for at least as long as nothing was seen.
    is_known = measure_spells_ns(due_spells, has_held=True) >= measure_spells_ns(due_spells, has_held=None)
    return Ruling(Outcome.HELD if is_known else Outcome.UNSEEN, due_ns, due_spells)


def judge_failure(span: Span, unseen_spans: Iterable[Span], limit_ns: int, standstills: Sequence[Span] = ()) -> Ruling:
    """For a rule that may relapse: judges one time in which the boards' last reports broke it."""
    seen_spans = subtract_spans([span], sorted(unseen_spans))
    spells = [Spell(from_ns, until_ns, False) for from_ns, until_ns in seen_spans]
    spells += [Spell(from_ns, until_ns, None) for from_ns, until_ns in subtract_spans([span], seen_spans)]
    return judge_spells(sorted(spells), span, limit_ns, may_relapse=True, standstills=standstills)


def measure_spells_ns(spells: Iterable[Spell], *, has_held: bool | None) -> int:
    return sum(spell.until_ns - spell.from_ns for spell in spells if spell.has_held is has_held)
