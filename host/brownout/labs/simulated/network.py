"""The simulated network: messages travel from board to broker to board, by default in order within each pair.

Link rules are evaluated by the same code as in the virtual lab (on_gateway/links/rules.py), and at the same point: on
the way down to the receiver, or on the way up for messages to the host. A broker is a hop that can die (its messages
are lost and connections end) or stall (its messages arrive late). There is one broker, or one per site; a bridge
between two sites adds latency and can be cut. Must not look into messages any further than the rules need.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from heapq import heappush
from itertools import pairwise
from math import inf
from random import Random

from ...config.campaign.network import Network
from ...config.rig.sites import Sites
from ...contracts import LinkCount
from ...on_gateway.links.rule import LinkRule, draw_delay_ms
from ...on_gateway.links.rules import HOST, MAX_HELD_BY_RULE, RuleBook, read_kind_and_height
from ...protocols.programs.bodies import has_matching_body
from ...protocols.registry import MESSAGES
from . import SimSpec
from .burst_loss import BurstLoss
from .engine import SimEngine
from .uplink import MAX_SILENCE_NS

TOPIC_BYTES = 16  # the overhead of an MQTT packet, for links with limited bandwidth
MAX_CACHED_HEADERS = 64
MAX_HELD_MESSAGES = MAX_HELD_BY_RULE


@dataclass(frozen=True)
class NetworkNoise:
    """Random faults that the network applies by itself, in percent of messages.

    late_ms: the longest delay of a late message. until_s: when it ends, on the simulation's clock; None means never.
    `lasting` (percent by kind of message) and `unheard_percent` (of rounds) are losses that also hit resent messages
    for `spell_ms`; see burst_loss.py.
    aged: the boards begin with old journals; see old_age.py. It is kept here since it is drawn and stored with these.
    """

    loss_percent: float = 0.0
    duplicate_percent: float = 0.0
    late_percent: float = 0.0
    late_ms: float = 200.0
    until_s: float | None = None
    lasting: Mapping[str, float] = field(default_factory=dict)
    spell_ms: float = 400.0
    unheard_percent: float = 0.0
    aged: bool = False

    @property
    def is_disabled(self) -> bool:
        return not (
            self.loss_percent or self.duplicate_percent or self.late_percent or self.lasting or self.unheard_percent
        )


@dataclass(frozen=True)
class AffectedMessage:
    """A message that the noise hit, identified as the nth of its kind and height on its directed pair.

    action: drop | duplicate | hold. for_s: the delay of a held message.
    """

    action: str
    kind: str
    height: int | None
    source: str
    target: str
    nth: int
    at_s: float
    for_s: float = 0.0


SINGLE_BROKER = ("",)  # the `via` of a network with only one broker


@dataclass(slots=True)
class NetworkHop:
    """A broker, or a bridge between two."""

    up: bool = True
    stalled: bool = False
    deaths: int = 0
    stalled_ns: int = 0  # when its last stall began


class BrokerPath:
    """A path of brokers and bridges, with their combined state. Call `refresh` again whenever one of them changes."""

    __slots__ = ("between_ns", "deaths", "hops", "stalled", "up", "via")

    def __init__(self, via: tuple[str, ...], hops: list[NetworkHop], between_ns: int) -> None:
        self.via = via
        self.hops = hops
        self.between_ns = between_ns
        self.refresh()

    def refresh(self) -> None:
        self.up = all(hop.up for hop in self.hops)
        self.stalled = any(hop.stalled for hop in self.hops)
        self.deaths = sum(hop.deaths for hop in self.hops)


@dataclass(slots=True)
class Packet:
    """A message on one directed pair that leaves the fast path. deliver(data) is called if it arrives."""

    source: str
    target: str
    data: bytes
    deliver: Callable[[bytes], None]
    path: BrokerPath
    deaths: int  # the path's count of deaths when it was sent
    seen_rules: set[str] | None = None
    holding_rules: set[str] | None = None


class SimNetwork:
    """on_broker_change(site, up) is called when a broker starts or dies. The site of a single broker is ""."""

    def __init__(
        self,
        engine: SimEngine,
        spec: SimSpec,
        boards: Sequence[str],
        seed: int,
        noise: NetworkNoise | None = None,
        sites: Sites | None = None,
        links: Network | None = None,
    ) -> None:
        self.engine = engine
        self.rules = RuleBook(boards, MESSAGES, seed, has_matching_body)
        self._links = links if links is not None and any(links.worst_conditions) else None
        self._loss_random = Random(f"{seed} links")
        self._jitter_random = Random(f"{seed} jitter")
        self.link_effects = {"blocked": 0, "delayed": 0, "lost": 0, "spared": 0}  # what the campaign's [network] did
        if links is not None:
            self.rules.has_link = links.has_link
        self.brokers = {site: NetworkHop() for site in (SINGLE_BROKER if sites is None else sites.names)}
        self.bridges = {bridge: NetworkHop() for bridge in (() if sites is None else sites.bridges)}
        self.cut_uplinks: set[tuple[str, str]] = set()  # the (board, site) links that are cut
        self._sites = sites
        self.noise = noise or NetworkNoise()
        until_s = inf if self.noise.until_s is None else self.noise.until_s
        self._noise_until_ns = 0 if self.noise.is_disabled else until_s * 1e9
        self.on_broker_change: Callable[[str, bool], None] | None = None
        # Called with (source, target, data, deliver) for each message that reaches the rules, whatever they do to it.
        self.arrival_listener: Callable[[str, str, bytes, Callable[[bytes], None]], None] | None = None
        # Called with the (source, target) pairs that any rule covers, whenever those may have changed.
        self.rules_listener: Callable[[frozenset[tuple[str, str]]], None] = lambda _pairs: None
        self.sent_count = 0
        self.lost_count = 0
        self.records_affected_messages = True  # False if `affected_messages` is not needed
        self.affected_messages: list[AffectedMessage] = []
        self._message_counts: dict[tuple[str, str, int, int | None], int] = {}
        # Cached, since one message has many receivers.
        self._read_header = lru_cache(MAX_CACHED_HEADERS)(partial(read_kind_and_height, messages=MESSAGES))
        self._burst_loss = None
        if self.noise.lasting or self.noise.unheard_percent:
            noise = self.noise
            percents, unheard_percent = noise.lasting, noise.unheard_percent
            self._burst_loss = BurstLoss(percents, unheard_percent, noise.spell_ms, boards, seed, self._read_header)
        self._random = Random(f"{seed} network")
        self._sample_hop_ns, self._sample_two_hops_ns = _latency_samplers(spec, self._random)
        # source -> target -> when the last message of that pair arrives
        self._last_arrival_ns: defaultdict[str, dict[str, int]] = defaultdict(dict)
        self._stalled_packets: list[Packet] = []  # behind a stalled broker
        self._paths: dict[tuple[str, ...], BrokerPath] = {}
        self._pairs_with_rules: frozenset[tuple[str, str]] = frozenset()  # the pairs that any rule applies to
        self._held_packets: deque[Packet] = deque()
        self._held_counts: dict[str, int] = {}

    # Sending.

    def send(
        self,
        source: str,
        target: str,
        data: bytes,
        deliver: Callable[[bytes], None],
        depart_ns: int,
        hops: int = 2,
        via: tuple[str, ...] = SINGLE_BROKER,
    ) -> None:
        """Sends one message through the brokers `via`. deliver(data) is called if and when it arrives."""
        self.send_to_targets(source, [(target, deliver)], data, depart_ns, hops, via)

    def send_to_targets(
        self,
        source: str,
        targets: Sequence[tuple[str, Callable[[bytes], None]]],
        data: bytes,
        depart_ns: int,
        hop_count: int = 2,
        via: tuple[str, ...] = SINGLE_BROKER,
    ) -> None:
        """Sends one message to each (target, deliver). This is the hot path, so rare cases are handled elsewhere."""
        path = self._paths.get(via) or self._build_path(via)
        if not path.up:
            self.lost_count += len(targets)
            return
        self.sent_count += len(targets)
        engine, on_arrival, deaths = self.engine, self._on_arrival, path.deaths
        heap = engine.heap
        sample_latency_ns = self._sample_two_hops_ns if hop_count == 2 else self._sample_hop_ns
        depart_ns += path.between_ns
        is_noisy = engine.now_ns < self._noise_until_ns and source != HOST
        last_arrival_ns, bridged_sites = self._last_arrival_ns[source], via[1:]
        links = None if source == HOST else self._links
        for target, deliver in targets:
            arrive_ns, keeps_order = depart_ns + sample_latency_ns(), True
            if links is not None and target != HOST:
                delay_ms, loss_percent = links.fixed_conditions(source, target)
                if loss_percent:
                    is_lost = self._loss_random.random() * 100 < loss_percent
                    self.link_effects["lost" if is_lost else "spared"] += 1
                    if is_lost:
                        self.lost_count += 1
                        continue
                if links.jitter_ms:
                    delay_ms = draw_delay_ms(delay_ms, links.jitter_ms, links.distribution, self._jitter_random)
                    keeps_order = not links.overtaking
                if delay_ms:
                    self.link_effects["delayed"] += 1
                    arrive_ns += int(delay_ms * 1e6)
            if bridged_sites:
                arrive_ns += sum(self._sample_hop_ns() for _bridge in bridged_sites)
            if (
                is_noisy
                and target != HOST
                and self._apply_noise(Packet(source, target, data, deliver, path, deaths), arrive_ns)
            ):
                continue
            earliest_ns = last_arrival_ns.get(target, 0) + 1
            if arrive_ns < earliest_ns and keeps_order:
                arrive_ns = earliest_ns
            last_arrival_ns[target] = arrive_ns
            engine.order = order = engine.order + 1  # call_at inlined; this time cannot be in the past
            heappush(heap, (arrive_ns, order, on_arrival, (source, target, data, deliver, path, deaths)))

    def _apply_noise(self, packet: Packet, arrive_ns: int) -> bool:
        """Applies the noise to a message. Returns True if the message is lost or delayed."""
        noise = self.noise
        random_fraction = self._random.random
        nth = self._count_message(packet) if self.records_affected_messages else 0
        burst_loss = self._burst_loss
        is_burst_loss = burst_loss is not None and burst_loss.should_drop(
            packet.source, packet.target, packet.data, self.engine.now_ns
        )
        if is_burst_loss or random_fraction() * 100 < noise.loss_percent:
            self._record_affected_message("drop", packet, nth)
            self.lost_count += 1
            return True
        if random_fraction() * 100 < noise.duplicate_percent:
            self._record_affected_message("duplicate", packet, nth)
            self.engine.call_at(arrive_ns + self._sample_hop_ns(), self._route_packet, packet)
        if random_fraction() * 100 < noise.late_percent:  # overtaken by others
            late_ns = int(random_fraction() * noise.late_ms * 1e6)
            self._record_affected_message("hold", packet, nth, late_ns / 1e9)
            self.engine.call_at(arrive_ns + late_ns, self._route_packet, packet)
            return True
        return False

    def _build_path(self, via: tuple[str, ...]) -> BrokerPath:
        hops = [self.brokers[site] for site in via]
        between_ns = 0
        if self._sites is not None:
            hops += [self.bridge_between(pair) for pair in pairwise(via)]
            between_ns = int(self._sites.path_latency_ms(via) * 1e6)
        path = self._paths[via] = BrokerPath(via, hops, between_ns)
        return path

    def bridge_between(self, site_pair: Sequence[str]) -> NetworkHop:
        first, last = site_pair
        return self.bridges[(first, last) if (first, last) in self.bridges else (last, first)]

    def _count_message(self, packet: Packet) -> int:
        """The number of this message among those of its kind and height on its pair."""
        kind, height = self._read_header(packet.data)
        key = (packet.source, packet.target, kind, height)
        self._message_counts[key] = self._message_counts.get(key, 0) + 1
        return self._message_counts[key]

    def _record_affected_message(self, action: str, packet: Packet, nth: int, for_s: float = 0.0) -> None:
        if not self.records_affected_messages:
            return
        kind, height = self._read_header(packet.data)
        if kind not in MESSAGES:
            return  # a malicious board has garbled it, so no rule could select it again
        at_s = self.engine.now_ns / 1e9
        self.affected_messages.append(
            AffectedMessage(action, MESSAGES[kind][1], height, packet.source, packet.target, nth, at_s, for_s)
        )

    def _on_arrival(
        self, source: str, target: str, data: bytes, deliver: Callable[[bytes], None], path: BrokerPath, deaths: int
    ) -> None:
        if self.arrival_listener is not None:
            self.arrival_listener(source, target, data, deliver)
        if path.deaths == deaths and not path.stalled and (source, target) not in self._pairs_with_rules:
            deliver(data)
        else:
            self._route_packet(Packet(source, target, data, deliver, path, deaths))

    def _route_packet(self, packet: Packet) -> None:
        if packet.deaths != packet.path.deaths:
            self.lost_count += 1
        elif packet.path.stalled:
            self._stalled_packets.append(packet)
        elif self._pairs_with_rules:
            self._filter_packet_by_rules(packet)
        else:
            packet.deliver(packet.data)

    def _filter_packet_by_rules(self, packet: Packet) -> None:
        now_s = self.engine.now_ns / 1e9
        size = len(packet.data) + TOPIC_BYTES
        verdict = self.rules.evaluate_message(
            packet.source, packet.target, packet.data, size, now_s, seen_rules=packet.seen_rules
        )
        if verdict is None:
            packet.deliver(packet.data)
            return
        if packet.seen_rules is None:  # as in the proxy, a message that was held gets no late copies when it goes on
            for late_ms in verdict.late_copies_ms:
                self.deliver_late_copy(self.engine.now_ns, late_ms, packet.deliver, packet.data)
        if verdict.keeping_rules:
            engine = self.engine
            self.rules.keep_copies(verdict, lambda: engine.call_at(engine.now_ns, packet.deliver, packet.data))
        if verdict.drop:
            self.lost_count += 1
        elif verdict.holding_rules:
            self._hold_packet(packet, verdict.holding_rules)
        elif verdict.delay_s > 0:
            self.engine.call_at(
                self.engine.now_ns + int(verdict.delay_s * 1e9), self._deliver_delayed, packet, verdict.copies
            )
        else:
            self._deliver_copies(packet, verdict.copies)

    def deliver_late_copy(self, due_ns: int, late_ms: int, deliver: Callable[[bytes], None], data: bytes) -> None:
        """due_ns: when the original arrived.

        Boards send at whole ticks, so a copy would often arrive in the same nanosecond as another message. The order
        of the two would then depend on when the copy was scheduled, which is earlier in a script than for an adversary.
        A few nanoseconds more for each millisecond avoid that.
        """
        self.engine.call_at(due_ns + late_ms * 1_000_003, deliver, data)

    def _deliver_delayed(self, packet: Packet, extra_copies: int) -> None:
        if packet.deaths == packet.path.deaths:
            self._deliver_copies(packet, extra_copies)
        else:
            self.lost_count += 1

    @staticmethod
    def _deliver_copies(packet: Packet, extra_copies: int) -> None:
        for _ in range(1 + extra_copies):
            packet.deliver(packet.data)

    # Rules.

    def apply_link_rules(self, rules: Sequence[LinkRule]) -> None:
        self._release_held_packets(self.rules.clear([rule.id for rule in rules]))
        self.rules.apply(rules)
        self._pairs_with_rules = self.rules.covered_pairs()
        self.rules_listener(self._pairs_with_rules)

    def clear_link_rules(self, ids: Iterable[str] | None = None) -> None:
        self._release_held_packets(self.rules.clear(None if ids is None else list(ids)))
        self._pairs_with_rules = self.rules.covered_pairs()
        self.rules_listener(self._pairs_with_rules)

    def link_counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        return [LinkCount(**entry) for entry in self.rules.counts(ids)]

    def _hold_packet(self, packet: Packet, holding_rules: set[str]) -> None:
        holding_rules = {rule for rule in holding_rules if self._held_counts.get(rule, 0) < MAX_HELD_MESSAGES}
        if not holding_rules:
            self.lost_count += 1
            return
        for rule in sorted(holding_rules):
            self._held_counts[rule] = self._held_counts.get(rule, 0) + 1
        packet.holding_rules = holding_rules
        packet.seen_rules = (packet.seen_rules or set()) | self.rules.rule_ids()
        self._held_packets.append(packet)

    def _release_held_packets(self, cleared_rules: list[str]) -> None:
        """Releases the messages that only these rules held back, in their order of arrival."""
        if not cleared_rules:
            return
        for rule in cleared_rules:
            self._held_counts.pop(rule, None)
        held_packets, self._held_packets = self._held_packets, deque()
        for packet in held_packets:
            assert packet.holding_rules is not None and packet.seen_rules is not None
            packet.holding_rules.difference_update(cleared_rules)
            packet.seen_rules.difference_update(cleared_rules)
            if packet.holding_rules:
                self._held_packets.append(packet)
            else:
                self.engine.call_at(self.engine.now_ns, self._filter_packet_by_rules, packet)

    # The brokers and bridges. A site of None means all brokers.

    def _selected_sites(self, site: str | None) -> list[str]:
        return list(self.brokers) if site is None else [site]

    def kill_broker(self, site: str | None = None) -> None:
        for name in self._selected_sites(site):
            broker = self.brokers[name]
            if broker.up:
                broker.up = broker.stalled = False
                broker.deaths += 1
                self._refresh_paths()
                self._stalled_packets = [packet for packet in self._stalled_packets if name not in packet.path.via]
                self._notify_broker_change(name, False)

    def stall_broker(self, site: str | None = None) -> None:
        for name in self._selected_sites(site):
            broker = self.brokers[name]
            if broker.up and not broker.stalled:
                broker.stalled, broker.stalled_ns = True, self.engine.now_ns
                self.engine.call_at(
                    broker.stalled_ns + MAX_SILENCE_NS, self._expire_keep_alive, name, broker.stalled_ns
                )
        self._refresh_paths()

    def _expire_keep_alive(self, site: str, stalled_ns: int) -> None:
        if self.brokers[site].stalled and self.brokers[site].stalled_ns == stalled_ns:
            self._notify_broker_change(site, False)

    def start_broker(self, site: str | None = None) -> None:
        for name in self._selected_sites(site):
            broker = self.brokers[name]
            broker.stalled = False
            was_down = not broker.up
            broker.up = True
            self._refresh_paths()
            if was_down:
                self._notify_broker_change(name, True)
        stalled_packets, self._stalled_packets = self._stalled_packets, []
        for packet in stalled_packets:
            self.engine.call_at(self.engine.now_ns, self._route_packet, packet)

    def cut_bridge(self, site_pair: Sequence[str]) -> None:
        """Cuts a bridge. The messages in transit on it are lost."""
        bridge = self.bridge_between(site_pair)
        bridge.deaths += bridge.up
        bridge.up = False
        self._refresh_paths()

    def restore_bridge(self, site_pair: Sequence[str]) -> None:
        self.bridge_between(site_pair).up = True
        self._refresh_paths()

    def _refresh_paths(self) -> None:
        for path in self._paths.values():
            path.refresh()

    def _notify_broker_change(self, site: str, up: bool) -> None:
        if self.on_broker_change is not None:
            self.on_broker_change(site, up)

    def is_broker_answering(self, site: str | None = None) -> bool:
        """Whether the site's broker is up and not stalled; without a site, whether any broker is."""
        return any(self.brokers[name].up and not self.brokers[name].stalled for name in self._selected_sites(site))

    @property
    def is_any_broker_up(self) -> bool:
        return any(broker.up for broker in self.brokers.values())

    @property
    def is_any_broker_stalled(self) -> bool:
        return any(broker.stalled for broker in self.brokers.values())


def _latency_samplers(spec: SimSpec, random: Random) -> tuple[Callable[[], int], Callable[[], int]]:
    """Returns two functions that draw a latency in nanoseconds: for one hop, and for two hops in a row."""
    low_ns, high_ns = (int(bound * 1e6) for bound in spec.latency_ms)
    random_fraction = random.random
    if spec.latency == "constant":
        return lambda: low_ns, lambda: 2 * low_ns
    if spec.latency == "uniform":
        spread_ns = high_ns - low_ns
        return (
            lambda: low_ns + int(random_fraction() * spread_ns),
            lambda: 2 * low_ns + int(random_fraction() * spread_ns) + int(random_fraction() * spread_ns),
        )

    def sample_exponential_ns() -> int:
        return low_ns + int(min(random.expovariate(1.0), 20.0) * high_ns)

    return sample_exponential_ns, lambda: sample_exponential_ns() + sample_exponential_ns()
