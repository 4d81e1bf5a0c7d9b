"""Link faults on a bench. The proxy beside the broker filters messages; a board's gateway takes rules it does better.

    linkctl link apply JSON LEASE_S, link clear ID..., link counts, link renew LEASE_S ID...
    nft add element inet brownout up { ADDRESS timeout 10s }

Every rule has a lease, which the host renews while it lives. If the host vanishes, the gateways therefore undo
partitions by themselves (a dead man's switch). Must not leave a rule without a lease.
"""

from __future__ import annotations

import ipaddress
import json
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Protocol

from ...contracts import Gateway, LinkCount
from ...errors import LeaseExpiredError, RigError, run_all_collecting_errors
from ...hardware.gateway.renewals import LeaseRenewal, LeaseRenewer
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.links.rules import are_all_resets
from ..virtual.switches import LabControlClient, VirtualLinkSwitch

HOST = "host"
SET_NAMES = ("up", "down")
PROXY_TIMEOUT_S = 10.0


@dataclass(frozen=True)
class NftTable:
    """A table whose sets `up` and `down` hold what identifies the isolated boards, and the commands for it.

    up_match, down_match: the field of a packet from a board, or to it, that is looked up. parse: validates an element.
    """

    name: str
    element_type: str
    up_match: str
    down_match: str
    hooks: tuple[str, ...]
    parse: Callable[[str], object]
    family: str = "inet"

    @property
    def path(self) -> str:
        """How nft's commands name it."""
        return f"{self.family} {self.name}"

    @property
    def ruleset(self) -> str:
        lines = [f"add table {self.path}"]
        lines += [
            f"add set {self.path} {set_name} {{ type {self.element_type}; flags timeout; counter; }}"
            for set_name in SET_NAMES
        ]
        lines.append(f"flush table {self.path}")
        for hook in self.hooks:
            lines.append(f"add chain {self.path} {hook} {{ type filter hook {hook} priority 0; }}")
            for match, set_name, other_hook in ((self.up_match, "up", "output"), (self.down_match, "down", "input")):
                if hook != other_hook:
                    rule = f"add rule {self.path} {hook} {match} @{set_name}"
                    lines += [f"{rule} meta l4proto tcp reject with tcp reset", f"{rule} drop"]
        return "\n".join(lines) + "\n"


BY_ADDRESS = NftTable(
    "brownout", "ipv4_addr", "ip saddr", "ip daddr", ("input", "forward", "output"), ipaddress.IPv4Address
)
# A board's port on the proxy identifies it behind any router, and whatever address it was given.
BY_PORT = NftTable("brownout_ports", "inet_service", "tcp dport", "tcp sport", ("input", "output"), int)


def nft_add_command(set_name: str, addresses: Sequence[str], lease_s: float, table: NftTable = BY_ADDRESS) -> list[str]:
    """The command that isolates these addresses for `lease_s`. Those already isolated keep their old timeout."""
    elements = ", ".join(f"{table.parse(address)} timeout {max(1, round(lease_s))}s" for address in addresses)
    return ["nft", f"add element {table.path} {set_name} {{ {elements} }}"]


def nft_renew_command(
    set_name: str, packet_counts: Mapping[str, int], lease_s: float, table: NftTable = BY_ADDRESS
) -> list[str]:
    """The command that renews these addresses and keeps their packet counts. It fails if one has already expired.

    Each element is deleted and added in one transaction, because adding it again would keep the old timeout.
    """
    timeout = f"timeout {max(1, round(lease_s))}s"
    renewed_elements = [
        f"{table.parse(address)} counter packets {packet_count} bytes 0 {timeout}"
        for address, packet_count in packet_counts.items()
    ]
    lines = (
        f"delete element {table.path} {set_name} {{ {', '.join(packet_counts)} }}",
        f"add element {table.path} {set_name} {{ {', '.join(renewed_elements)} }}",
    )
    return ["nft", "; ".join(lines)]


def nft_remove_command(set_name: str, addresses: Sequence[str], table: NftTable = BY_ADDRESS) -> list[str]:
    """The command that ends the isolation of these addresses. It succeeds even if they have already expired."""
    bare_elements = ", ".join(str(table.parse(address)) for address in addresses)
    expiring_elements = ", ".join(f"{table.parse(address)} timeout 1s" for address in addresses)
    lines = (
        f"add element {table.path} {set_name} {{ {expiring_elements} }}",
        f"delete element {table.path} {set_name} {{ {bare_elements} }}",
    )
    return ["nft", "; ".join(lines)]


def parse_nft_elements(text: str, set_name: str | None = None) -> dict[str, int]:
    """Parses the output of `nft -j list` into address -> matched packets. set_name: the only set that counts."""
    try:
        entries = [entry["set"] for entry in json.loads(text)["nftables"] if "set" in entry]
        entries = [entry for entry in entries if set_name is None or entry["name"] == set_name]
        elements = [element["elem"] for entry in entries for element in entry.get("elem", [])]
        return {str(element["val"]): int(element["counter"]["packets"]) for element in elements}
    except (ValueError, KeyError, TypeError) as error:
        raise RigError(f"nft answered {text[:100]!r}", definite=False) from error


class LinkMechanism:
    """Applies some rules instead of the proxy: `NftablesIsolation`, `TrafficShaper`, `AccessPointControl`.

    Several threads call a mechanism, each for its own rules.
    `silences` is true if the boards lose their whole link, so that the broker hears nothing from them. Its own
    counts are then not independent evidence, and the broker must confirm them.
    """

    silences = False
    takes_all_inbound = False  # it acts on all that a rule's targets receive, whatever the rule's sources

    def __init__(self) -> None:
        self._rules: dict[str, LinkRule] = {}

    def can_apply(self, rule: LinkRule) -> bool:
        raise NotImplementedError

    def claim(self, rule: LinkRule) -> None:
        """Takes ownership of the rule until it is cleared. Must be quick: calls are serialised by a lock."""
        self._rules[rule.id] = rule

    def disclaim(self, rule: LinkRule) -> None:
        del self._rules[rule.id]

    def apply(self, rule: LinkRule) -> None:
        """Applies a rule that it has claimed."""
        raise NotImplementedError

    def apply_together(self, rules: Sequence[LinkRule]) -> None:
        """The same for the rules of one fault, which a mechanism may be able to apply with fewer commands."""
        for rule in rules:
            self.apply(rule)

    def clear(self, ids: Sequence[str]) -> None:
        raise NotImplementedError

    def forget_rules(self) -> None:
        """Forgets all rules. Their holder undoes whatever is still in effect."""
        self._rules.clear()

    def active_rules(self, ids: Collection[str] | None) -> list[LinkRule]:
        """Returns those of these rules that it owns, or all of its rules if `ids` is None."""
        return [rule for rule in self._rules.copy().values() if ids is None or rule.id in ids]

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        return [count for rule in self.active_rules(ids) for count in self.counts_for_rule(rule)]

    def counts_for_rule(self, rule: LinkRule) -> list[LinkCount]:
        raise NotImplementedError


def applies_to_all_messages(rule: LinkRule) -> bool:
    """Whether the rule applies to all messages, regardless of their content."""
    return not rule.kinds and rule.height is None and rule.nth is None


def isolation_set_and_boards(rule: LinkRule) -> tuple[str, tuple[str, ...]]:
    """For a rule that isolates boards, returns the name of its nftables set and those boards."""
    return ("up", rule.sources) if rule.targets == ("*",) else ("down", rule.targets)


class NftablesIsolation(LinkMechanism):
    """Uses nftables to cut whole boards off from all others, in one direction or the other.

    addresses: board -> its element of `table`. A gateway sees only packets that it routes or receives. If the access
    point is bridged to another machine's broker, they bypass it unless the kernel has br_netfilter.

    Starting nft through sudo is dear on a small gateway, so each step takes one command there. Nothing is remembered
    about the table, which a reboot removes.
    """

    silences = True

    def __init__(
        self,
        addresses: Mapping[str, str],
        board_gateways: Mapping[str, Gateway],
        lease_s: float,
        table: NftTable = BY_ADDRESS,
    ) -> None:
        super().__init__()
        self._table = table
        self._addresses = addresses
        self._board_gateways = board_gateways
        self._lease_s = lease_s
        # One operation at a time per gateway, or a renewal could bring back an address that was just released.
        self._gateway_locks = {gateway.name: threading.Lock() for gateway in board_gateways.values()}
        self._addresses_to_renew: dict[tuple[str, str], set[str]] = {}  # gateway, set -> addresses

    def can_apply(self, rule: LinkRule) -> bool:
        has_addresses = set(isolation_set_and_boards(rule)[1]) <= set(self._addresses)
        return (
            rule.action == "drop"
            and applies_to_all_messages(rule)
            and ("*",) in (rule.sources, rule.targets)
            and has_addresses
        )

    def apply(self, rule: LinkRule) -> None:
        self.apply_together([rule])

    def apply_together(self, rules: Sequence[LinkRule]) -> None:
        for gateway, addresses_by_set in self._group_by_gateway(rules):
            additions = [
                nft_add_command(set_name, sorted(addresses), self._lease_s, self._table)[1]
                for set_name, addresses in addresses_by_set.items()
            ]
            with self._gateway_locks[gateway.name]:
                gateway.run(["nft", self._table.ruleset + "\n".join(additions)])
                for set_name, addresses in addresses_by_set.items():
                    self._addresses_to_renew.setdefault((gateway.name, set_name), set()).update(addresses)

    def _group_by_gateway(self, rules: Sequence[LinkRule]) -> list[tuple[Gateway, dict[str, set[str]]]]:
        """For each gateway that these rules concern: the name of a set -> the addresses that they put into it."""
        grouped: dict[str, tuple[Gateway, dict[str, set[str]]]] = {}
        for set_name, boards in map(isolation_set_and_boards, rules):
            for board in boards:
                gateway = self._board_gateways[board]
                _gateway, addresses_by_set = grouped.setdefault(gateway.name, (gateway, {}))
                addresses_by_set.setdefault(set_name, set()).add(self._addresses[board])
        return list(grouped.values())

    def clear(self, ids: Sequence[str]) -> None:
        cleared_rules = [self._rules.pop(rule_id) for rule_id in ids if rule_id in self._rules]
        run_all_collecting_errors(
            partial(self._release_addresses, gateway, addresses_by_set)
            for gateway, addresses_by_set in self._group_by_gateway(cleared_rules)
        )

    def _release_addresses(self, gateway: Gateway, addresses_by_set: Mapping[str, set[str]]) -> None:
        with self._gateway_locks[gateway.name]:
            still_isolated = {other.name: sets for other, sets in self._group_by_gateway(self.active_rules(None))}
            removals = []
            for set_name, addresses in addresses_by_set.items():
                if released := addresses - still_isolated.get(gateway.name, {}).get(set_name, set()):
                    # Stop renewing first, so that the lease expires if the removal fails.
                    self._addresses_to_renew.get((gateway.name, set_name), set()).difference_update(released)
                    removals.append(nft_remove_command(set_name, sorted(released), self._table)[1])
            if not removals:
                return
            result = gateway.run(["nft", "; ".join(removals)], check=False)
            if result.exit_code and self._read_table(gateway) is not None:
                raise RigError(f"gateway {gateway.name}: nft: {result.stderr.strip()[-300:]}", definite=False)

    def forget_rules(self) -> None:
        super().forget_rules()
        self._addresses_to_renew = {}

    def clear_all(self) -> int:
        """Removes whatever any host has left on these gateways. Returns how many addresses were still isolated."""
        self.forget_rules()
        gateways = {gateway.name: gateway for gateway in self._board_gateways.values()}
        return sum(run_all_collecting_errors(partial(self._clear_gateway, gateway) for gateway in gateways.values()))

    def _clear_gateway(self, gateway: Gateway) -> int:
        with self._gateway_locks[gateway.name]:
            if (sets := self._read_table(gateway)) is None:
                return 0
            gateway.run(["nft", f"delete table {self._table.path}"])
            return sum(map(len, sets.values()))

    def _read_table(self, gateway: Gateway) -> dict[str, dict[str, int]] | None:
        """The name of each set -> address -> its matched packets. None if the gateway lacks the table."""
        result = gateway.run(["nft", "-j", f"list table {self._table.path}"], check=False)
        return None if result.exit_code else {name: parse_nft_elements(result.stdout, name) for name in SET_NAMES}

    def renewals(self) -> list[LeaseRenewal]:
        gateways = {gateway.name: gateway for gateway in self._board_gateways.values()}
        return [LeaseRenewal(gateway, partial(self._renew_gateway_leases, gateway)) for gateway in gateways.values()]

    def _renew_gateway_leases(self, gateway: Gateway) -> None:
        """Renews the gateway's addresses. BenchLink adds expired ones again, once it has noted the gap."""
        with self._gateway_locks[gateway.name]:
            due = {name: self._addresses_to_renew.get((gateway.name, name), set()) for name in SET_NAMES}
            if not any(due.values()):
                return
            sets, renewals, expired = self._read_table(gateway) or {}, [], set()
            for set_name, addresses in due.items():
                packet_counts = sets.get(set_name, {})
                expired |= addresses - packet_counts.keys()
                if unexpired := {address: count for address, count in packet_counts.items() if address in addresses}:
                    renewals.append(nft_renew_command(set_name, unexpired, self._lease_s, self._table)[1])
            if renewals:
                gateway.run(["nft", "; ".join(renewals)])
            if expired:
                problem = f"{', '.join(sorted(expired))}: {_lease_expired_message()}"
                raise RigError(f"gateway {gateway.name}: {problem}", definite=False)

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        return self._count_packets(self.active_rules(ids))

    def counts_for_rule(self, rule: LinkRule) -> list[LinkCount]:
        return self._count_packets([rule])

    def _count_packets(self, rules: Sequence[LinkRule]) -> list[LinkCount]:
        tables = {gateway.name: self._read_table(gateway) or {} for gateway, _sets in self._group_by_gateway(rules)}
        counts = []
        for rule in rules:
            set_name, boards = isolation_set_and_boards(rule)
            for board in boards:
                gateway_name = self._board_gateways[board].name
                packet_count = tables[gateway_name].get(set_name, {}).get(self._addresses[board])
                if packet_count is None:
                    raise LeaseExpiredError(f"gateway {gateway_name}: {board}: {_lease_expired_message()}")
                pair = (board, HOST) if set_name == "up" else (HOST, board)
                counts.append(LinkCount(rule.id, *pair, packet_count, passed=0))
        return counts


class LeaseHolder(Protocol):
    """Holds the mechanisms' leases on gateways: `NftablesIsolation` its own, and `GatewayLeases` the others."""

    def renewals(self) -> list[LeaseRenewal]:
        """One renewal per gateway, for the rules in effect there. Another thread calls them."""

    def clear_all(self) -> int:
        """Undoes whatever any host has left on the gateways, and returns how many things that was."""


class BenchLink:
    """Implements contracts.Link. mechanisms: each applies the rules that it accepts, and the proxy applies the rest.

    A gateway that hangs blocks only the operations on that gateway.
    """

    def __init__(
        self,
        gateway: Gateway,
        control: str,
        lease_s: float,
        mechanisms: Sequence[LinkMechanism],
        lease_holders: Sequence[LeaseHolder] = (),
    ) -> None:
        self._gateway = gateway
        self._control = LabControlClient(gateway, control, PROXY_TIMEOUT_S)
        self._lease_argument = f"{lease_s:g}"
        self._proxy = VirtualLinkSwitch(self._control, self._lease_argument)
        self._mechanisms = tuple(mechanisms)
        self._lease_holders = tuple(lease_holders)
        self._uncleared: dict[str, tuple[LinkMechanism, LinkRule]] = {}  # by id: the rules whose removal has failed
        self._proxy_rule_ids: frozenset[str] = frozenset()  # replaced, never mutated, because other threads read it
        self._proxy_rules: dict[str, LinkRule] = {}  # by id
        self._interrupted_ids: frozenset[str] = frozenset()  # of those that a break has lifted for a while
        self._mechanism_by_rule_id: dict[str, LinkMechanism] = {}
        self._adopted_rule_ids: frozenset[str] = frozenset()
        self._applied_ids: frozenset[str] = frozenset()  # of the mechanisms' rules that this process has put in place
        self._mended_break_count = 0
        self._lock = threading.Lock()  # guards the ownership of rules; never held while waiting for a gateway
        holder_renewals = [renewal for holder in lease_holders for renewal in holder.renewals()]
        own_renewals = [LeaseRenewal(gateway, renew) for renew in (self._renew_proxy_lease, self._restore_after_break)]
        self._renewer = LeaseRenewer(lease_s, [*own_renewals, *holder_renewals])

    def apply(self, rules: Sequence[LinkRule]) -> None:
        if not rules:
            return
        self._renewer.start()
        assignments = [(rule, self._assign_rule(rule)) for rule in rules]
        for mechanism in self._mechanisms:
            own_rules = [rule for rule, owner in assignments if owner is mechanism]
            mechanism.apply_together(own_rules)
            own_ids = {rule.id for rule in own_rules}
            with self._lock:
                self._applied_ids = (self._applied_ids | own_ids).intersection(self._mechanism_by_rule_id)
                self._interrupted_ids -= own_ids
        shaped_rules = [
            rule for rule, mechanism in assignments if mechanism is not None and mechanism.takes_all_inbound
        ]
        if proxy_rules := [
            _without_shaped_targets(rule, shaped_rules) for rule, mechanism in assignments if mechanism is None
        ]:
            self._proxy.apply(proxy_rules)
            with self._lock:
                self._proxy_rule_ids |= {rule.id for rule in proxy_rules}
                self._interrupted_ids -= {rule.id for rule in proxy_rules}
                known_rules = self._proxy_rules | {rule.id: rule for rule in proxy_rules}
                self._proxy_rules = {rule_id: known_rules[rule_id] for rule_id in self._proxy_rule_ids}

    def restore_rules(self) -> None:
        """Gives the proxy the rules that a restart or a break has taken from it. Their faults stay unproven."""
        if not (due_ids := self._proxy_rule_ids):
            return
        missing_ids = due_ids - set(self._control.request("link", "state")["rules"])
        with self._lock:
            rules = [self._proxy_rules[rule_id] for rule_id in sorted(missing_ids & self._proxy_rule_ids)]
            self._interrupted_ids |= {rule.id for rule in rules}
        if rules:
            self._proxy.apply(rules)
        if ended_ids := [rule.id for rule in rules if rule.id not in self._proxy_rule_ids]:  # cleared meanwhile
            self._proxy.clear(ended_ids)

    def _restore_after_break(self) -> None:
        """Does the same for the mechanisms' rules, if the renewals have failed or paused."""
        break_count = self._renewer.break_count
        if break_count == self._mended_break_count:
            return
        for mechanism in self._mechanisms:
            for rule in mechanism.active_rules(self._applied_ids):
                try:
                    mechanism.counts_for_rule(rule)
                except LeaseExpiredError:
                    self._apply_again(mechanism, rule)
        self._mended_break_count = break_count

    def _apply_again(self, mechanism: LinkMechanism, rule: LinkRule) -> None:
        with self._lock:
            if rule.id not in self._mechanism_by_rule_id:
                return
            self._interrupted_ids |= {rule.id}
        mechanism.apply(rule)
        if rule.id not in self._mechanism_by_rule_id:  # cleared meanwhile
            mechanism.claim(rule)
            mechanism.clear([rule.id])

    @property
    def rules_beside_proxy(self) -> list[LinkRule]:
        return [rule for mechanism in self._mechanisms for rule in mechanism.active_rules(None)]

    def adopt(self, rules: Sequence[LinkRule]) -> list[str]:
        """Takes over the rules that earlier commands left with mechanisms, except expired ones. Never renews them.

        Returns a warning for each rule that it leaves out because its gateway could not be asked.
        """
        warnings = []
        for rule in rules:
            if (mechanism := self._assign_rule(rule)) is not None:
                try:
                    mechanism.counts([rule.id])
                except RigError as error:
                    self._forget_adopted_rule(rule)
                    if not isinstance(error, LeaseExpiredError):
                        warnings.append(f"the earlier rule {rule.id} may be in effect until it expires: {error}")
        self._adopted_rule_ids = frozenset(self._mechanism_by_rule_id)
        return warnings

    def _assign_rule(self, rule: LinkRule) -> LinkMechanism | None:
        """Assigns the rule to a mechanism (None: the proxy) beforehand, so that a failed apply can be cleared."""
        with self._lock:
            mechanism = self._mechanism_for_rule(rule)
            if mechanism is not None:
                mechanism.claim(rule)
                self._mechanism_by_rule_id[rule.id] = mechanism
            return mechanism

    def _mechanism_for_rule(self, rule: LinkRule) -> LinkMechanism | None:
        mechanism = next((mechanism for mechanism in self._mechanisms if mechanism.can_apply(rule)), None)
        if mechanism is not None and mechanism.silences:
            # It has one timer for each board, which an earlier command may be using. The proxy has one for each rule.
            adopted_rules = mechanism.active_rules(self._adopted_rule_ids)
            isolated = {board for adopted in adopted_rules for board in isolation_set_and_boards(adopted)[1]}
            if isolated.intersection(isolation_set_and_boards(rule)[1]):
                return None
        return mechanism

    def clear(self, ids: Sequence[str] | None = None) -> None:
        if ids is None:
            self._clear_all()
            return
        if not ids:
            return
        with self._lock:
            self._proxy_rule_ids -= set(ids)  # stop renewing first, so that the lease expires if the clear fails
            # A mechanism forgets a rule even if it fails to remove it, so a second attempt has to hand it back.
            for mechanism, rule in [self._uncleared[rule_id] for rule_id in ids if rule_id in self._uncleared]:
                mechanism.claim(rule)
                self._mechanism_by_rule_id[rule.id] = mechanism
            owners = {
                rule_id: self._mechanism_by_rule_id.pop(rule_id)
                for rule_id in ids
                if rule_id in self._mechanism_by_rule_id
            }
            for mechanism in self._mechanisms:
                self._uncleared |= {rule.id: (mechanism, rule) for rule in mechanism.active_rules(owners)}
        clear_calls = [
            partial(mechanism.clear, [rule_id for rule_id in owners if owners[rule_id] is mechanism])
            for mechanism in self._mechanisms
        ]
        run_all_collecting_errors(
            [*clear_calls, partial(self._proxy.clear, [rule_id for rule_id in ids if rule_id not in owners])]
        )
        with self._lock:
            for rule_id in owners:
                self._uncleared.pop(rule_id, None)

    def _clear_all(self) -> None:
        """Clears all rules, including those of other hosts. A gateway that does not answer blocks no other."""
        with self._lock:
            self._mechanism_by_rule_id.clear()
            self._uncleared.clear()
            self._proxy_rule_ids = frozenset()  # no longer renewed, so they expire if the proxy cannot be reached
            for mechanism in self._mechanisms:
                mechanism.forget_rules()
        clear_calls: list[Callable[[], Any]] = [holder.clear_all for holder in self._lease_holders]
        clear_calls.append(self._proxy.clear)
        run_all_collecting_errors(clear_calls)

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        try:
            proxy_counts = self._proxy_counts(ids)
            return proxy_counts + [
                count for mechanism in self._mechanisms for count in self._mechanism_counts(mechanism, ids)
            ]
        except RigError as error:  # rules that expired probably did so because a renewal failed
            renewal_failure = self.renewal_failure
            if renewal_failure is None or renewal_failure in str(error):
                raise
            raise RigError(f"{error}; leases could not be renewed: {renewal_failure}", definite=False) from error

    def _mechanism_counts(self, mechanism: LinkMechanism, ids: Collection[str] | None) -> list[LinkCount]:
        """Nobody renews an adopted rule, so it may end at any moment. That is no failure."""
        rules = mechanism.active_rules(ids)
        if interrupted_ids := sorted(self._interrupted_ids.intersection(rule.id for rule in rules)):
            raise LeaseExpiredError(f"rules {', '.join(interrupted_ids)}: {_lease_expired_message()}")
        counts = mechanism.counts([rule.id for rule in rules if rule.id not in self._adopted_rule_ids])
        for rule in rules:
            if rule.id in self._adopted_rule_ids:
                try:
                    counts += mechanism.counts([rule.id])
                except LeaseExpiredError:
                    self._forget_adopted_rule(rule)
        return counts

    def _forget_adopted_rule(self, rule: LinkRule) -> None:
        with self._lock:
            self._adopted_rule_ids -= {rule.id}  # a new rule may take its id
            self._mechanism_by_rule_id.pop(rule.id).disclaim(rule)

    def _proxy_counts(self, ids: Collection[str] | None) -> list[LinkCount]:
        expected_ids = self._proxy_rule_ids if ids is None else self._proxy_rule_ids & set(ids)
        if ids is not None and not expected_ids:
            return []
        counts = self._proxy.counts(None if ids is None else expected_ids)
        expired_ids = (expected_ids & self._proxy_rule_ids) - ({count.rule for count in counts} - self._interrupted_ids)
        if expired_ids:
            raise RigError(
                f"gateway {self._gateway.name}: rules {', '.join(sorted(expired_ids))}: {_lease_expired_message()}",
                definite=False,
            )
        return counts

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        if are_all_resets(rules):
            return True
        with self._lock:  # mechanisms inspect the rules in effect
            mechanisms = [self._mechanism_for_rule(rule) for rule in rules]
        return bool(mechanisms) and all(mechanism is not None and mechanism.silences for mechanism in mechanisms)

    def _renew_proxy_lease(self) -> None:
        if rule_ids := self._proxy_rule_ids:
            counts = self._control.request("link", "renew", self._lease_argument, *sorted(rule_ids))
            if rule_ids - {count["rule"] for count in counts}:
                self.restore_rules()

    @property
    def renewal_failure(self) -> str | None:
        """Why renewals currently fail. It is reported if the counters show that a fault has ended by itself."""
        return self._renewer.failure_reason

    def close(self) -> None:
        self._renewer.close()


def _without_shaped_targets(rule: LinkRule, shaped_rules: Sequence[LinkRule]) -> LinkRule:
    """Leaves to tc the messages that it meets anyway for the same fault, so that none is delayed or lost twice."""
    shaped = {
        board
        for other in shaped_rules
        if (other.action, other.amount) == (rule.action, rule.amount)
        for board in other.targets
    }
    return replace(rule, targets=tuple(board for board in rule.targets if board not in shaped) or rule.targets)


def _lease_expired_message() -> str:
    return (
        "the cut ended early: its gateway was restarted, or did not answer for so long that the lease ran out; later "
        "observations prove nothing, so run it again (consider a longer lease_s in [links])"
    )
