"""Wrappers for the power, supply, link and broker controls that record each change alongside the boards' output.

Each behaves like the control that it wraps, whether the caller is a fault, healing, or the start of a run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from ....config.faults.planned import AMOUNT_PARAMETERS
from ....contracts import LinkCount, Power, PowerState, Reading, Supply, Switches
from ....errors import RigError
from ....on_gateway.devices.events import MqttEventKind
from ....on_gateway.links.rule import LinkRule
from ....on_gateway.links.rules import HOST, MUTING_ACTIONS, WILDCARD
from .observer import BoardObserver

OUTPUT_DRAIN_NS = 1_000_000_000  # output from before a power cut may still arrive this long after it
DISCONNECTING_ACTIONS = ("drop", "reset", *MUTING_ACTIONS)  # actions that leave a board without its network


class ObservedPower:
    """Satisfies contracts.Power. finish_output(board): delivers the rest of the output of a board that is off."""

    def __init__(
        self, inner: Power, observer: BoardObserver, finish_output: Callable[[str], None] = lambda _board: None
    ) -> None:
        self._finish_output = finish_output
        self._inner = inner
        self._observer = observer
        self._powered_off: set[str] = set()
        self._switching_on: set[str] = set()  # recorded as on already, though a slow switch may still report off
        self._powered_off_ns: dict[str, int] = {}

    def off(self, boards: Sequence[str]) -> None:
        self._inner.off(boards)
        self.state(boards)

    def on(self, boards: Sequence[str]) -> None:
        with suppress(RigError):  # a switch that cannot be read may still obey
            self.state(boards)
        returning_boards = self._powered_off & set(boards)
        self._powered_off -= returning_boards
        for board in returning_boards:  # output that was under way at the cut must not become part of the next boot
            self._finish_output(board)
        self._switching_on |= returning_boards
        self._observer.record_power_change(sorted(returning_boards), available=True)
        try:
            self._inner.on(boards)
        finally:
            self._switching_on -= returning_boards

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        """Also records boards that lost power by themselves, as in a cut inside a write, or that have regained it."""
        states = self._inner.state(boards)
        for board in self._powered_off & set(boards):  # if the port remains, only silence proves that the switch works
            if states[board].evidence.get("enumerated") and self._has_output_since_cut(board):
                states[board] = replace(states[board], on=True)
        regained_power = {board for board, state in states.items() if state.on} & self._powered_off
        self._powered_off -= regained_power
        self._observer.record_detected_power(sorted(regained_power), available=True)
        lost_power = {board for board, state in states.items() if not state.on} - self._powered_off - self._switching_on
        self._powered_off |= lost_power
        self._powered_off_ns |= dict.fromkeys(lost_power, self._observer.now_ns())
        self._observer.record_power_change(sorted(lost_power), available=False)
        return states

    def _has_output_since_cut(self, board: str) -> bool:
        return self._observer.last_alive_ns.get(board, 0) > self._powered_off_ns[board] + OUTPUT_DRAIN_NS

    def expect_boots(self, boards: Sequence[str]) -> None:
        """Records that any of these boards that are off may start at any moment, since their voltage will change."""
        self._observer.expect_boots(self._powered_off & set(boards))

    def reset(self, boards: Sequence[str]) -> None:
        with self._observer.buffer_output_during_reset(boards):
            self._inner.reset(boards)

    def cut_mid_write(self, board: str, *, operation: int, byte: int) -> None:
        self._inner.cut_mid_write(board, operation=operation, byte=byte)


class ObservedSupply:
    """Satisfies contracts.Supply. Boards lose power when their voltage drops, and may start when it rises."""

    def __init__(self, inner: Supply, power: ObservedPower, boards: Sequence[str]) -> None:
        self._inner = inner
        self._power = power
        self._boards = boards

    def set(self, boards: Sequence[str], volts: float) -> None:
        self._power.expect_boots(boards)
        self._inner.set(boards, volts)
        self._power.state(boards)

    def read(self, boards: Sequence[str]) -> dict[str, Reading]:
        return self._inner.read(boards)

    def restore(self) -> list[str]:
        self._power.expect_boots(self._boards)
        repairs = self._inner.restore()
        if repairs:
            self._power.state(self._boards)
        return repairs


class ObservedLink:
    """Satisfies contracts.Link. An isolated board loses its whole connection; one in a partition keeps it.

    by_address: true if `inner` cuts boards off by address, as gateways do, and does not see individual messages; or a
        function that tells this for each rule.
    collect_events: has the observer record what a new rule did to the boards' connections.
    has_direct_links: the boards can also reach each other without the broker, under the same rules.
    """

    def __init__(
        self,
        inner: Any,
        observer: BoardObserver,
        boards: Sequence[str],
        *,
        by_address: bool | Callable[[LinkRule], bool],
        collect_events: Callable[[], None] = lambda: None,
        has_direct_links: bool = False,
    ) -> None:
        self._has_direct_links = has_direct_links
        self._collect_events = collect_events
        self.inner = inner
        self._is_by_address = by_address if callable(by_address) else lambda _rule: by_address
        self._observer = observer
        self._boards = boards
        self._isolated_by_rule: dict[str, tuple[str, ...]] = {}  # rule id -> boards that it cuts off

    def apply(self, rules: Sequence[LinkRule]) -> None:
        if not all(map(self._is_by_address, rules)):
            rules = [self._to_broker_rule(rule) for rule in rules if not self._is_redundant_rule(rule)]
        self.inner.apply(rules)
        for rule in rules:
            if _disconnects(rule):
                isolated = self._isolated_by_rule[rule.id] = tuple(
                    name for name in self._boards if name in rule.sources + rule.targets
                )
                self._observer.record_network_change(isolated, available=False, reason="isolated")
        self._collect_events()

    def clear(self, ids: Collection[str] | None = None) -> None:
        cleared_ids = [rule_id for rule_id in self._isolated_by_rule if ids is None or rule_id in ids]
        self.inner.clear(ids)
        for rule_id in cleared_ids:
            boards = self._isolated_by_rule.pop(rule_id)
            still_isolated = {board for isolated in list(self._isolated_by_rule.values()) for board in isolated}
            self._observer.record_network_change(
                [board for board in boards if board not in still_isolated], available=True, reason="isolated"
            )

    def expire_dead_connections(self, boards: Sequence[str]) -> None:
        """Has the boards' TCP give up now, instead of after many minutes."""
        self.inner.apply([LinkRule("expire", "expire", tuple(boards), (HOST,))])
        self.inner.clear(["expire"])
        self._collect_events()

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        counts: list[LinkCount] = self.inner.counts(ids)
        return counts

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        if all(map(self._is_by_address, rules)):
            return bool(self.inner.silences(rules))
        boards = {name for rule in rules for name in rule.sources}
        if self._has_direct_links and boards.isdisjoint(self._observer.sessions.broker_users):
            return False  # the broker never hears these boards, so only the counts can prove anything
        return bool(rules) and all(map(_disconnects, rules))

    def _to_broker_rule(self, rule: LinkRule) -> LinkRule:
        """Adapts a rule about pairs of boards to their connections to the broker."""
        if rule.action == "drop":
            return replace(rule, action="mute") if _disconnects(rule) else rule
        if rule.action in MUTING_ACTIONS:
            return rule
        if self._has_direct_links and rule.action in AMOUNT_PARAMETERS and set(rule.sources) != set(self._boards):
            # One rule leads from the selected boards to all boards, and the other from the rest to the selected ones.
            if set(rule.targets) == set(self._boards):
                return replace(rule, targets=(*rule.targets, HOST))
            return replace(rule, sources=(*rule.sources, HOST))
        return replace(rule, sources=(*rule.sources, HOST), targets=(*rule.sources, HOST))

    def _is_redundant_rule(self, rule: LinkRule) -> bool:
        """Whether the first half of a pair of rules affects both directions already; see pairs_involving."""
        if self._has_direct_links:
            return False
        return rule.action not in DISCONNECTING_ACTIONS and not set(rule.targets) >= set(self._boards)


def _disconnects(rule: LinkRule) -> bool:
    """Whether the rule leaves boards without their network. One that names both ends only parts them."""
    is_partition = rule.action == "drop" and WILDCARD not in rule.sources + rule.targets
    return rule.action in DISCONNECTING_ACTIONS and not is_partition


class ObservedBroker:
    """Satisfies DeviceBroker if `inner` does, and otherwise contracts.Broker. collect_events: see ObservedLink."""

    def __init__(
        self,
        inner: Any,
        observer: BoardObserver,
        boards: Sequence[str],
        collect_events: Callable[[], None] = lambda: None,
    ) -> None:
        self._inner = inner
        self._collect_events = collect_events
        self._observer = observer
        self._boards = boards
        self._is_down = False

    def kill(self) -> None:
        self._inner.kill()
        self._record_loss_of_state()

    def stall(self) -> None:
        self._inner.stall()
        self._record_availability(available=False)

    def switch_off(self) -> None:
        self._inner.switch_off()
        self._record_loss_of_state()

    def _record_loss_of_state(self) -> None:
        self._record_availability(available=False)
        for board in self._boards:
            self._observer.record_mqtt_event(board, MqttEventKind.WIPED, {})

    def drop_connections(self, *, in_order: bool = False) -> None:
        """An outage of no length. It has a reason of its own, so that it does not end another fault of the broker."""
        self._observer.record_network_change(self._boards, available=False, reason="dropped")
        try:
            self._inner.drop_connections(in_order=in_order)
            if in_order:  # the time to notice that is part of this outage, so it has to begin before this ends
                self._collect_events()
        finally:
            self._observer.record_network_change(self._boards, available=True, reason="dropped")

    def refuse_logins(self, reason: str) -> None:
        self._inner.refuse_logins(reason)
        self._record_availability(available=False)

    def start(self) -> None:
        self._inner.start()
        if self._is_down:
            self._record_availability(available=True)

    def _record_availability(self, *, available: bool) -> None:
        self._is_down = not available
        self._observer.record_network_change(self._boards, available=available, reason="broker")

    def state(self) -> dict[str, Any]:
        return dict(self._inner.state())


def observe_switches(
    switches: Switches,
    observer: BoardObserver,
    names: Sequence[str],
    collect_link_events: Callable[[], None],
    *,
    finish_output: Callable[[str], None] = lambda _board: None,
    by_address: bool | Callable[[LinkRule], bool] = False,
    has_direct_links: bool = True,
) -> Switches:
    """Wraps a lab's switches, so that every change is recorded, whoever makes it. The defaults suit the simulator."""
    power = ObservedPower(switches.power, observer, finish_output)
    link = ObservedLink(
        switches.link,
        observer,
        names,
        by_address=by_address,
        collect_events=collect_link_events,
        has_direct_links=has_direct_links,
    )
    broker = ObservedBroker(switches.broker, observer, names, collect_link_events)
    supply = None if switches.supply is None else ObservedSupply(switches.supply, power, names)
    return replace(switches, power=power, link=link, broker=broker, supply=supply)
