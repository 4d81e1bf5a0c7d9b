"""Faults of links and messages. The device that applies the rules counts matching messages, which proves the fault.

Like all faults, they are applied, proven or unproven, and healed on time even if something else fails. radio.py handles
faults that take down whole links. Must not depend on what applies the rules: a proxy, a gateway or a model.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

from ...config.faults.kinds import PAIR_CUT_KINDS
from ...contracts import Link, LinkCount
from ...errors import RigError
from ...history.types import ENDED_EARLY, NOTHING_TO_ACT_ON, FaultStage
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.links.rules import MAX_HELD_BY_RULE
from ...util.plurals import format_count
from ..equipment_log import describe_error
from .holds import LINK_RULE
from .lifecycle import ActiveFault

MIN_CHANCE = 1e-4  # a rule that loses no message, although that is less likely than this, does not work
POLL_INTERVAL_S = 0.2  # the polling interval for counters, which send no notifications


def run_link_fault(active: ActiveFault, rules: Sequence[LinkRule]) -> None:
    with link_rules_applied(active, rules):
        active.record_stage(FaultStage.APPLIED, {"rules": len(rules)})
        _prove_link_fault(active, {rule.id for rule in rules})
    if not active.is_lasting:
        active.record_stage(FaultStage.HEALED, {})


@contextmanager
def link_rules_applied(active: ActiveFault, rules: Sequence[LinkRule]) -> Iterator[None]:
    """Applies the rules for the duration of the block. After an error, the injector removes them."""
    link = active.testbed.link

    def switch_rules(rule_ids: list[str], _before: bool | None, is_applied: bool | None) -> None:
        if is_applied:
            link.apply(rules)
        else:
            link.clear(rule_ids)

    active.take(LINK_RULE, [rule.id for rule in rules], switch_rules)
    yield
    if active.is_lasting:
        active.shared.lasting.append((active, partial(_confirm_lasting_rules, active, {rule.id for rule in rules})))
    else:
        active.release(LINK_RULE)


def _confirm_lasting_rules(active: ActiveFault, rule_ids: set[str]) -> None:
    counts = active.testbed.link.counts(rule_ids)
    if not counts and active.is_proven:
        active.record_proof(False, {ENDED_EARLY: "something else removed its rules"})
    elif blocks_all_messages(active.fault.kind) and any(count.passed for count in counts):
        active.record_proof(False, {"leaked": link_evidence(counts)})


def count_network_effects(link: Link, rules: Sequence[LinkRule]) -> dict[str, Any]:
    """What the rules of a campaign's [network] have done to messages; with `error` if they did not hold."""
    actions = {rule.id: rule.action for rule in rules}
    effects: dict[str, Any] = {"blocked": 0, "delayed": 0, "lost": 0, "spared": 0}
    try:
        counts = link.counts(set(actions)) if rules else []
    except Exception as error:  # the run is over, and still gets its verdict
        return {**effects, "error": describe_error(error)}
    for count in counts:
        effects[{"drop": "blocked", "delay": "delayed", "loss": "lost"}[actions[count.rule]]] += count.matched
        if actions[count.rule] == "loss":
            effects["spared"] += count.passed
        elif count.passed:
            effects["error"] = (
                f"{format_count(count.passed, 'message')} from {count.source} to {count.target} escaped its rule"
            )
    if actions.keys() - {count.rule for count in counts}:
        effects["error"] = "something else removed its rules"
    return effects


def _list_boards_to_prove(active: ActiveFault, counts: Sequence[LinkCount]) -> list[str]:
    """The fault's boards, without those of which it cuts no link: as the topology has none, or its far end is dead."""
    network, dead_boards = active.shared.network, active.shared.dead_boards
    if not network.neighbours and not dead_boards:
        return list(active.boards)
    pairs = ((count.source, count.target) for count in counts)
    ends = {end for pair in pairs if network.has_link(*pair) and dead_boards.isdisjoint(pair) for end in pair}
    return [board for board in active.boards if board in ends]


def _prove_link_fault(active: ActiveFault, rule_ids: set[str]) -> None:
    """Waits for the counters to prove the fault, and records the result. The fault lasts its full time either way."""
    deadline_ns = active.testbed.now_ns() + int(active.fault.for_s * 1e9)
    try:
        _poll_link_counters(active, rule_ids, deadline_ns)
    except RigError as error:
        active.record_failed_proof(error)
        active.shared.stop.wait(max(0.0, (deadline_ns - active.testbed.now_ns()) / 1e9))


def _poll_link_counters(active: ActiveFault, rule_ids: set[str], deadline_ns: int) -> None:
    testbed, kind = active.testbed, active.fault.kind
    is_proven, active_rule_ids = False, set[str]()
    for _poll in active.shared.iter_polls(active.fault, deadline_ns, POLL_INTERVAL_S):
        if not is_proven:
            counts = testbed.link.counts(rule_ids)
            is_proven = is_link_fault_proven(kind, _list_boards_to_prove(active, counts), counts)
            if is_proven:
                active.record_proof(True, link_evidence(counts))
                active_rule_ids = {count.rule for count in counts}
    counts = testbed.link.counts(rule_ids)
    if not is_proven:
        # Some of the boards may never talk to each other, so a cut that has blocked any message is proven in the end.
        # A program may have nothing to send at all. subjects/programs/side_channels.py finds other ways that it sends.
        has_acted = testbed.may_send_nothing or any(count.matched for count in counts)
        is_fully_blocked = bool(counts) and blocks_all_messages(kind) and not any(count.passed for count in counts)
        is_proven = is_link_fault_proven(kind, _list_boards_to_prove(active, counts), counts) or (
            is_fully_blocked and has_acted
        )
        _record_final_proof(active, is_proven, counts)
    elif blocks_all_messages(kind) and any(count.passed for count in counts):
        active.record_proof(False, {"leaked": link_evidence(counts)})
    elif kind == "hold" and sum(count.matched for count in counts) > MAX_HELD_BY_RULE:
        active.record_proof(False, {"error": f"it can keep {MAX_HELD_BY_RULE} messages, and dropped the rest"})
    elif removed_rule_ids := active_rule_ids - {count.rule for count in counts}:
        active.record_proof(False, {ENDED_EARLY: f"something else removed {', '.join(sorted(removed_rule_ids))} early"})


def _record_final_proof(active: ActiveFault, is_proven: bool, counts: list[LinkCount]) -> None:
    """Records the proof of a fault that the counters had not proven while it lasted."""
    evidence, passed_count = link_evidence(counts), sum(count.passed for count in counts)
    percent = active.fault.parameters.get("percent")
    if is_proven or not counts or (passed_count and blocks_all_messages(active.fault.kind)):
        active.record_proof(is_proven, evidence)
    elif percent is not None and passed_count:  # the rule has drawn a lot for each of these messages
        is_chance = (1 - percent / 100) ** passed_count >= MIN_CHANCE
        note = {NOTHING_TO_ACT_ON: f"by chance, none of {passed_count} messages was lost"} if is_chance else {}
        active.record_proof(is_chance, evidence | note)
    else:
        active.record_proof(False, evidence, "no message matched its rule")


def blocks_all_messages(kind: str) -> bool:
    """Whether this kind of fault blocks all messages between the pairs of boards that it names."""
    return kind in PAIR_CUT_KINDS


def is_link_fault_proven(kind: str, boards: Iterable[str], counts: list[LinkCount]) -> bool:
    """Whether the counters prove the fault: messages matched. A cut must match for every board and let nothing pass."""
    matched_boards = {count.source for count in counts if count.matched} | {
        count.target for count in counts if count.matched
    }
    if not matched_boards:
        return False
    if blocks_all_messages(kind):
        return set(boards) <= matched_boards and not any(count.passed for count in counts)
    return True


def link_evidence(counts: list[LinkCount]) -> dict[str, Any]:
    """Returns the matched and passed counts for each directed pair that had any messages."""
    return {
        f"{count.source} -> {count.target}": {"matched": count.matched, "passed": count.passed}
        for count in counts
        if count.matched or count.passed
    }
