"""Uses tc to throttle, delay or drop the traffic from a gateway to one of its boards, under a lease on the gateway.

    [links]
    bandwidth = "tc"
    delay = "tc"              # these two need netem in the gateway's kernel; brownout rig doctor checks that
    loss = "tc"
    [[board]]
    device = "lan3"           # the gateway's device that leads only to this board

    brownout-lease set 15 rate=16000 line,lan3, renew 15 line,lan3, clear line,lan3, counts line,lan3

It accepts rules for all traffic towards boards; the proxy handles what boards send. Boards that share a radio have no
device of their own. A device has one queueing discipline, so a second fault on it also goes to the proxy. netem drops
packets, which TCP then resends. Manuals: tc-tbf(8), tc-netem(8), https://man7.org/linux/man-pages/man8/tc-netem.8.html
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from ...contracts import LinkCount
from ...hardware.gateway.leases import GatewayLeases, LeaseTarget
from ...on_gateway.links.rule import LinkRule
from .links import LinkMechanism, applies_to_all_messages

WILDCARD = "*"
# action -> the gateway's argument
ACTION_ARGUMENTS = {"bandwidth": "rate={:.0f}", "delay": "delay={:g}", "loss": "loss={:g}"}


class TrafficShaper(LinkMechanism):
    """devices and gateway_names are by board. actions: the keys of `ACTION_ARGUMENTS` that tc handles."""

    takes_all_inbound = True

    def __init__(
        self,
        devices: Mapping[str, str],
        gateway_names: Mapping[str, str],
        leases: GatewayLeases,
        actions: Collection[str],
    ) -> None:
        super().__init__()
        self._devices = devices
        self._gateway_names = gateway_names
        self._leases = leases
        self._actions = actions

    def can_apply(self, rule: LinkRule) -> bool:
        """Accepts rules for all traffic to boards that have a device, unless another rule already uses that device."""
        if rule.action not in self._actions or rule.jitter_ms or not applies_to_all_messages(rule):
            return False
        sources, targets = set(rule.sources), set(rule.targets)
        already_shaped = {board for other_rule in list(self._rules.values()) for board in other_rule.targets}
        if not targets <= set(self._devices) or targets & already_shaped:
            return False
        return sources == targets or not sources & targets

    def _leased_devices(self, rules: Sequence[LinkRule]) -> list[LeaseTarget]:
        boards = [board for rule in rules for board in rule.targets]
        return [LeaseTarget(self._gateway_names[board], f"line,{self._devices[board]}") for board in boards]

    def apply(self, rule: LinkRule) -> None:
        self._leases.apply_change(ACTION_ARGUMENTS[rule.action].format(rule.amount), self._leased_devices([rule]))

    def clear(self, ids: Sequence[str]) -> None:
        """Clears the rules. Until that is done, other rules for the same devices go to the proxy."""
        try:
            self._leases.clear_changes(
                self._leased_devices([self._rules[rule_id] for rule_id in ids if rule_id in self._rules])
            )
        finally:
            for rule_id in ids:
                self._rules.pop(rule_id, None)

    def counts_for_rule(self, rule: LinkRule) -> list[LinkCount]:
        """Counts the packets that passed through each board's discipline, or for `loss` those that it dropped."""
        counter_name = "drops" if rule.action == "loss" else "packets"
        devices = self._leased_devices([rule])
        lease_counts = self._leases.read_counters(devices)
        pairs = zip(rule.targets, devices, strict=True)
        return [
            LinkCount(rule.id, WILDCARD, board, matched=int(lease_counts[device][counter_name]), passed=0)
            for board, device in pairs
        ]
