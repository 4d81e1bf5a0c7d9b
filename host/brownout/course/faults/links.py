"""Carries out faults of links and messages: what they meet is counted by whoever applies them, and the counts prove it.

As injector.py for other faults: applied, proven or unproven, and healed at its time whatever else fails. Faults that
take boards' whole links are radio.py's. Must not know who applies the rules: a proxy, a gateway or a model.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from ...contracts import LinkCount
from ...errors import RigError
from ...faults.kinds import PAIR_CUTS
from ...history.types import ENDED_EARLY, FaultStage
from ...on_gateway.links.rule import LinkRule
from .life import ActiveFault

LOOK_S = 0.2  # between two looks at counters, which cannot notify


def run(life: ActiveFault, rules: Sequence[LinkRule]) -> None:
    with standing(life, rules):
        life.note(FaultStage.APPLIED, {"rules": len(rules)})
        _prove(life, {rule.id for rule in rules})
    life.note(FaultStage.HEALED, {})


@contextmanager
def standing(life: ActiveFault, rules: Sequence[LinkRule]) -> Iterator[None]:
    """The rules stand until this is left; where something fails, what stands of them goes at once."""
    link, ids = life.testbed.link, [rule.id for rule in rules]
    try:
        link.apply(rules)
        yield
    except RigError:
        with suppress(RigError):  # the first error says why, and the run's healing names what is left
            link.clear(ids)
        raise
    link.clear(ids)


def _prove(life: ActiveFault, ids: set[str]) -> None:
    """Wait for the counters to show it, and note it; the fault stands for its time all the same."""
    until_ns = life.testbed.now_ns() + int(life.fault.for_s * 1e9)
    try:
        _watch_counters(life, ids, until_ns)
    except RigError as error:
        life.record_proof(False, {"error": str(error)})
        life.shared.stop.wait(max(0.0, (until_ns - life.testbed.now_ns()) / 1e9))


def _watch_counters(life: ActiveFault, ids: set[str], until_ns: int) -> None:
    testbed, stop, kind = life.testbed, life.shared.stop, life.fault.kind
    proven, standing_rules = False, set[str]()
    while not stop.is_set() and testbed.now_ns() < until_ns:
        if not proven:
            counts = testbed.link.counts(ids)
            proven = link_proven(kind, life.boards, counts)
            if proven:
                life.record_proof(True, link_evidence(counts))
                standing_rules = {count.rule for count in counts}
        stop.wait(min(LOOK_S, max(0.0, (until_ns - testbed.now_ns()) / 1e9)))
    counts = testbed.link.counts(ids)
    if not proven:
        # Programs run only where Brownout itself carries every message, so the rules' own word is evidence enough.
        sealed = bool(counts) and cuts_everything(kind) and not any(count.passed for count in counts)
        proven = link_proven(kind, life.boards, counts) or (sealed and testbed.may_send_nothing)
        life.record_proof(proven, link_evidence(counts))
    elif cuts_everything(kind) and any(count.passed for count in counts):
        life.record_proof(False, {"leaked": link_evidence(counts)})
    elif lifted := standing_rules - {count.rule for count in counts}:
        life.record_proof(False, {ENDED_EARLY: f"somebody lifted {', '.join(sorted(lifted))} before its time"})


def cuts_everything(kind: str) -> bool:
    """Whether no message may pass the pairs that this kind of fault names."""
    return kind in PAIR_CUTS


def link_proven(kind: str, boards: Iterable[str], counts: list[LinkCount]) -> bool:
    """Whether the counters show the fault: it met messages, for cuts of every board it names, and let none through."""
    met = {count.source for count in counts if count.matched} | {count.target for count in counts if count.matched}
    if not met:
        return False
    if cuts_everything(kind):
        return set(boards) <= met and not any(count.passed for count in counts)
    return True


def link_evidence(counts: list[LinkCount]) -> dict[str, Any]:
    """Messages met and passed by directed pair, those without any left out."""
    return {
        f"{count.source} -> {count.target}": {"matched": count.matched, "passed": count.passed}
        for count in counts
        if count.matched or count.passed
    }
