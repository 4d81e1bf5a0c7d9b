"""Faults that take down whole links: `roaming`, `link_flap`, and `isolate` through an access point or nftables.

Like all faults, they are applied, proven and healed, and the healing is confirmed. The device that cuts the links
reports doing so, but counts no messages. For independent proof the host listens at the broker, where boards that send
several messages a second fall silent. Must not depend on what cuts the links: hostapd, a proxy or a model.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from typing import Any

from ...errors import RigError
from ...history.types import FaultStage
from ...on_gateway.links.rule import LinkRule
from .holds import BROKER, FIRMWARE, POWER, PROCESSOR, SUPPLY
from .lifecycle import PROOF_TIMEOUT_S, ActiveFault
from .links import link_rules_applied
from .testbed import FaultTestbed

TRAFFIC_TIMEOUT_S = 1.0  # boards gossip every 200 ms by default
MIN_SILENCE_S = 1.0
RECONNECT_TIMEOUT_S = 20.0  # longer than the keep-alive, after which a board drops a connection that died silently
POLL_INTERVAL_S = 0.05


class BrokerListener:
    """Records when each board was last heard at the broker. `on_message` is called from another thread."""

    def __init__(self, testbed: FaultTestbed) -> None:
        self._testbed = testbed
        self._changed = testbed.clock.condition()
        self._last_message_ns: dict[str, int] = {}

    def on_message(self, board: str) -> None:
        with self._changed:
            self._last_message_ns[board] = self._testbed.now_ns()
            self._changed.notify_all()

    def wait_for_traffic(self, boards: Iterable[str], since_ns: int, timeout_s: float) -> dict[str, bool]:
        """Waits until all boards are heard after `since_ns`, or time runs out. Returns whether each was heard."""
        names = tuple(boards)

        def traffic_by_board() -> dict[str, bool]:
            return {board: self._last_message_ns.get(board, -1) >= since_ns for board in names}

        with self._changed:
            self._changed.wait_for(lambda: all(traffic_by_board().values()), timeout_s)
            return traffic_by_board()

    def boards_active_since(self, since_ns: int) -> list[str]:
        with self._changed:
            return sorted(board for board, last_ns in self._last_message_ns.items() if last_ns > since_ns)

    def silence_duration_s(self, since_ns: int) -> float:
        """Returns how long all boards have been silent, counting from `since_ns` at the earliest."""
        with self._changed:
            return (self._testbed.now_ns() - max([since_ns, *self._last_message_ns.values()])) / 1e9


def run_radio_fault(active: ActiveFault, rules: Sequence[LinkRule]) -> None:
    testbed = active.testbed
    listener = BrokerListener(testbed)
    with active.brokers.monitor_traffic(active.boards, listener.on_message) as is_listening:
        traffic_before = listener.wait_for_traffic(_reachable_boards(active), testbed.now_ns(), TRAFFIC_TIMEOUT_S)
        with link_rules_applied(active, rules):
            active.record_stage(FaultStage.APPLIED, {"rules": len(rules), "heard_before": traffic_before})
            proven_ns = _prove_links_down(active, listener, is_listening, [rule.id for rule in rules])
            active.hold_for_duration()
            if proven_ns and (leaked := listener.boards_active_since(proven_ns)):
                active.record_proof(False, {"leaked": leaked})
        if active.is_lasting:
            return
        undone_ns = testbed.now_ns()
        heard_again = listener.wait_for_traffic(_reachable_boards(active), undone_ns, RECONNECT_TIMEOUT_S)
        active.record_healed(undone_ns, {"heard_again": heard_again})


def run_link_flap(active: ActiveFault, rules: Sequence[LinkRule]) -> None:
    """Cuts the links several times. The counters prove the fault, unless a board is heard late in every cut."""
    testbed, stop = active.testbed, active.shared.stop
    flap_count = int(active.fault.parameters.get("times", 3))
    period_s = active.fault.for_s / max(1, flap_count)
    rule_ids = {rule.id for rule in rules}
    evidence: dict[str, Any] = {"matched": 0, "cuts_ns": []}
    listener, leaked = BrokerListener(testbed), set(active.boards)
    with (
        active.brokers.monitor_traffic(active.boards, listener.on_message)
        if testbed.link.silences(rules)
        else nullcontext()
    ):
        for flap_index in range(flap_count):
            with link_rules_applied(active, rules):
                cut_ns = testbed.now_ns()
                drained_ns = cut_ns + int(period_s / 4 * 1e9)  # messages in transit have arrived by then
                if flap_index == 0:
                    active.record_stage(FaultStage.APPLIED, {"times": flap_count, "rules": len(rules)})
                stop.wait(period_s / 2)
                try:
                    evidence["matched"] += sum(count.matched for count in testbed.link.counts(rule_ids))
                except RigError as error:  # the other cuts may still prove the fault
                    evidence["error"] = str(error)
                    active.note_failed_reading(error)
                leaked.intersection_update(listener.boards_active_since(drained_ns))
            evidence["cuts_ns"].append([cut_ns, testbed.now_ns()])
            stop.wait(period_s / 2)
    has_matched = evidence["matched"] > 0 or testbed.may_send_nothing
    found_nothing = "" if leaked or "error" in evidence else "no message matched its rule"
    evidence |= {"leaked": sorted(leaked)} if leaked else {}
    active.record_proof(has_matched and not leaked, evidence, found_nothing)
    active.record_stage(FaultStage.HEALED, {})


def _reachable_boards(active: ActiveFault) -> list[str]:
    """Returns the fault's boards that no other fault keeps from sending to the broker."""
    if active.shared.holds_on(BROKER).held_boards():
        return []
    return [board for board in active.boards if not active.rivals(board, POWER, PROCESSOR, FIRMWARE)]


def _prove_links_down(
    active: ActiveFault, listener: BrokerListener, is_listening: Callable[[], bool], rule_ids: Sequence[str]
) -> int:
    """Waits until all links are reported down and the boards are silent. Returns the time of proof, or 0 if none."""
    try:
        return _wait_for_link_silence(active, listener, is_listening, rule_ids)
    except RigError as error:
        active.record_failed_proof(error)
        return 0


def _wait_for_link_silence(
    active: ActiveFault, listener: BrokerListener, is_listening: Callable[[], bool], rule_ids: Sequence[str]
) -> int:
    testbed, stop = active.testbed, active.shared.stop
    listening_since_ns = testbed.now_ns()  # silence before this time proves nothing
    planned_end_ns = listening_since_ns + int(active.fault.for_s * 1e9)
    deadline_ns = listening_since_ns + int(max(active.fault.for_s, PROOF_TIMEOUT_S) * 1e9)
    while True:
        # While another fault keeps the broker down nothing can be heard, and the report of the links must do.
        if not is_listening() and not active.shared.holds_on(BROKER).held_boards():
            listening_since_ns = testbed.now_ns()
        silent_s = listener.silence_duration_s(listening_since_ns)
        # Reading the counters takes a command on a gateway, and is of no use until the boards have been silent.
        if silent_s < MIN_SILENCE_S and not stop.is_set() and testbed.now_ns() < deadline_ns:
            stop.wait(POLL_INTERVAL_S)
            continue
        disconnected = {count.source for count in testbed.link.counts(rule_ids) if count.matched}
        evidence = {board: {"link_gone": board in disconnected} for board in active.boards} | {
            "silent_s": round(silent_s, 2)
        }
        if silent_s >= MIN_SILENCE_S and disconnected >= set(active.boards):
            active.record_proof(True, evidence)
            return int(testbed.now_ns())
        idle = active.explain_idle_boards(set(active.boards) - disconnected, POWER, SUPPLY, PROCESSOR, FIRMWARE)
        is_due = testbed.now_ns() >= planned_end_ns and silent_s >= MIN_SILENCE_S
        if idle and is_due and idle.keys() | disconnected >= set(active.boards):
            active.record_board_proofs(disconnected, evidence, idle)
            return 0
        if stop.is_set() or testbed.now_ns() >= deadline_ns:
            leaked = listener.boards_active_since(testbed.now_ns() - int(MIN_SILENCE_S * 1e9))
            active.record_proof(False, evidence | ({"leaked": leaked} if leaked else {}))
            return 0
        stop.wait(POLL_INTERVAL_S if silent_s < MIN_SILENCE_S else 4 * POLL_INTERVAL_S)
