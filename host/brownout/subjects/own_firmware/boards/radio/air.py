"""Which board is on which Wi-Fi network, with which address, and whether a message gets from one to another.

A station joins the lab's router under any name, except the names of networks that the boards offer themselves. Faults
come only from the link rules:

    rule                               ESP-NOW    UDP and TCP    a station of another board's access point
    drop, loss, delay of a pair        applies    applies        loses it, if both directions are dropped
    mute, suspend, forget (isolate)    stops      stop           loses it
    reset (roaming)                    see below  stop           loses it
    offline (no internet)              works      work           keeps it

A station that searches for the router is on all channels in turn, and so hears few ESP-NOW frames. A `reset` rule with
an amount moves the router to that channel.

Must not carry any message: datagrams.py and streams.py do.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from random import Random
from typing import Any, NamedTuple, Protocol, cast

from .....on_gateway.links.rules import HOST, RuleBook
from ...projects.activity import Activity
from ...projects.chip_facts import OTHER_CHANNEL, SEARCHING
from ...projects.chip_table import CHIPS
from .witness import Witness

ROUTER = ""  # as the name of a network; the others are named after the board that offers them
NETMASK = "255.255.255.0"
DEFAULT_SUBNET, DEFAULT_CHANNEL = "192.0.2", 1
ISOLATING_ACTIONS = ("mute", "suspend", "forget")
MAX_UNKNOWN_PEERS = 8
CHANNEL_COUNT = 13
VISITOR_NUMBER = 254  # the last part of the host's address on any network
COPY_GAP_MS = 5  # after a packet, as when a radio has missed its acknowledgement


class Antenna(Protocol):
    """The part of a board's supervisor through which its stand-ins learn of their surroundings."""

    def set_wifi(self, is_there: bool, has_uplink: bool = True) -> None: ...

    def set_surroundings(self, surroundings: Mapping[str, Any]) -> None: ...


@dataclass(frozen=True)
class Interface:
    """A board's station or its access point. address: empty for DHCP. name: None for a station that joins nothing."""

    is_active: bool = False
    mac: str = ""
    name: str | None = None
    address: str = ""


@dataclass(frozen=True)
class RadioSettings:
    """What a program has set; see `report` in rom/lib/stock/wifi.py. count: of its reports in this boot."""

    count: int = 0
    station: Interface = Interface()
    access_point: Interface = Interface()
    channel: int = DEFAULT_CHANNEL
    chosen_channel: int = 0  # the last that the program has named, for itself or for a peer
    hostname: str = ""
    is_joined: bool = False
    search_ms: int = -1  # for how long it would look for an access point that is gone; negative: for ever

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> RadioSettings:
        interfaces: dict[str, Any] = {name: Interface(*document[name]) for name in ("station", "access_point")}
        return cls(**{**document, **interfaces})


@dataclass(eq=False)
class Radio:
    """One board. router_address: what the router's DHCP gives it. network: the one that its station is on."""

    board: str
    antenna: Antenna
    router_address: str
    platform: str = "esp32"
    activity: Activity = field(default_factory=Activity)
    reported_s: float = 0.0  # when it last reported its settings
    wifi_lost_s: float = 0.0
    settings: RadioSettings = RadioSettings()
    boot: int = 0  # grows whenever its program stops
    has_wifi: bool = True
    has_given_up: bool = False  # its tries were used up before the router returned, though it has not said so yet
    has_uplink: bool = True
    network: str | None = None
    last_visit: tuple[int, str] | None = None  # the port and the request for which the host last got a page
    leases: dict[str, str] = field(default_factory=dict)  # station -> its address at this board's access point


class Route(NamedTuple):
    """The way to another board on the same network, with the addresses that both have there."""

    target: Radio
    target_address: str
    source_address: str
    network: str


def subnet_of(address: str) -> str:
    return address.rpartition(".")[0]


class Air:
    """used_links: those over which a board has addressed another, such as "UDP".

    unknown_peers: the MACs and addresses to which boards have sent, and which no board has had.
    """

    def __init__(self, rules: RuleBook, seed: int) -> None:
        self.visitor = Radio(HOST, cast("Antenna", None), "")  # the host, when it asks a board for a page
        self._random = Random(f"{seed}:air")
        self._has_router_moved = self._is_channel_chosen = False
        self.rules, self.witness = rules, Witness()
        self.radios: dict[str, Radio] = {}
        self.senders_by_mac: dict[str, str] = {}  # kept, since a sender may be asleep when its frame is read
        self.used_links: set[str] = set()
        self.unknown_peers: set[str] = set()
        self.router_channel = DEFAULT_CHANNEL
        self.own_names: set[str] = set()  # of the networks that boards offer, or will
        self.on_change: Callable[[], None] = lambda: None
        self.before_router_goes: Callable[[Radio], None] = lambda _radio: None
        self.draw_latency_s: Callable[[str], float] = lambda _sender: 0.0  # in real time, the machine makes enough
        self._last_due_s: dict[tuple[str, str], float] = {}  # by pair
        self._last_addresses: dict[str, list[str]] = {}  # by board; they stay known while it is off
        self._hostnames: dict[str, str] = {}  # each with its address, which is empty while its board is away
        self._ever_used: set[str] = set()  # the boards' MACs and addresses
        self._isolated_by_action: dict[str, set[str]] = {}
        self._is_refresh_due = False

    # Changes.

    def set_radio(self, board: str, document: Mapping[str, Any] | None) -> None:
        """Takes a board's report of its settings; None if its program has stopped."""
        radio = self.radios[board]
        before = radio.settings
        radio.settings = after = RadioSettings() if document is None else RadioSettings.from_json(document)
        if (before.station, before.is_joined, before.search_ms) != (after.station, after.is_joined, after.search_ms):
            radio.has_given_up = False
        if after.chosen_channel:
            self.note_chosen_channel(after.chosen_channel)
        radio.reported_s = asyncio.get_running_loop().time()
        radio.activity.offers_network |= radio.settings.access_point.is_active
        if document is None:
            self.witness.note_departure(board, is_loss=radio.activity.needs_router and not radio.activity.sleeps)
            radio.boot, radio.network = radio.boot + 1, None
            radio.leases.clear()
        elif after.is_joined and not before.is_joined:
            self.witness.confirm_join(board)
        if radio.settings.access_point.is_active and radio.settings.access_point.name and len(self.radios) > 1:
            self.own_names.add(radio.settings.access_point.name)
            radio.activity.offered_names.add(radio.settings.access_point.name)
        self._refresh_soon()

    def set_router(self, board: str, is_there: bool, has_uplink: bool) -> None:
        """The proxy calls this for each board whenever the rules change."""
        if radio := self.radios.get(board):
            if radio.has_wifi and not is_there:
                self.before_router_goes(radio)
                radio.wifi_lost_s = asyncio.get_running_loop().time()
                self.witness.note_departure(board, is_loss=radio.activity.needs_router)
            elif is_there and not radio.has_wifi:
                radio.has_given_up |= self._find_search_s(radio)[1] <= asyncio.get_running_loop().time()
            for channel in self.rules.list_amounts("reset"):
                self.router_channel, self._has_router_moved = int(channel), True
            radio.has_wifi, radio.has_uplink = is_there, has_uplink
            if not is_there:
                self.rules.count_affected_connection("reset", board, HOST)
            elif not has_uplink and radio.activity.uses_internet:
                self.rules.count_affected_connection("offline", board, HOST)
            self._refresh_soon()

    def note_chosen_channel(self, channel: int) -> None:
        """The router is on the first channel that a program asks for, as that of the program's author was."""
        if not (self._is_channel_chosen or self._has_router_moved):
            self.router_channel, self._is_channel_chosen = channel, True
            for radio in self.radios.values():
                radio.activity.channel = radio.activity.channel and channel

    def _refresh_soon(self) -> None:
        if not self._is_refresh_due:
            self._is_refresh_due = True
            asyncio.get_running_loop().call_soon(self.refresh)

    def refresh(self) -> None:
        """Moves each station to the network that it can have now, and tells every board what it finds around it."""
        self._is_refresh_due = False
        for action in ISOLATING_ACTIONS:
            uplinks, downlinks = self.rules.boards_affected_by(action)
            self._isolated_by_action[action] = uplinks | downlinks
        hosts = [radio for radio in self.radios.values() if radio.settings.access_point.is_active and radio.has_wifi]
        for radio in self.radios.values():
            self._associate(radio, hosts)
            if radio.network == ROUTER:
                self.witness.note_arrival(radio.board)
            else:
                self.witness.note_departure(radio.board, is_loss=False)
            if addresses := self.list_addresses(radio):
                self._last_addresses[radio.board] = list(addresses.values())
        neighbours = {radio.router_address for radio in self.radios.values()}.union(*self._last_addresses.values())
        macs = (
            one.mac for radio in self.radios.values() for one in (radio.settings.station, radio.settings.access_point)
        )
        self._ever_used.update(neighbours, macs)
        self.unknown_peers = {peer for peer in self.unknown_peers if peer.replace(":", "") not in self._ever_used}
        self._hostnames = dict.fromkeys(self._hostnames, "") | {
            radio.settings.hostname.lower(): address
            for radio in self.radios.values()
            for address in self.list_addresses(radio).values()
        }
        shared = {
            "neighbours": sorted(neighbours) if len(self.radios) > 1 else [],
            "hostnames": self._hostnames,
            "own_names": sorted(self.own_names),
            "router_channel": self.router_channel,
        }
        for radio in self.radios.values():
            radio.activity.unknown_peers &= self.unknown_peers
            radio.antenna.set_surroundings(shared | self._describe_surroundings(radio, hosts))
        self.on_change()

    def _associate(self, radio: Radio, hosts: list[Radio]) -> None:
        name, old_network = radio.settings.station.name, radio.network
        if name not in self.own_names:
            radio.network = ROUTER if radio.has_wifi and name is not None and not radio.has_given_up else None
            if name is not None:
                radio.activity.router_names.add(name)
            if name is not None and not radio.activity.joins_router:
                radio.activity.joins_router, radio.activity.channel = True, self.router_channel
            radio.antenna.set_wifi(radio.has_wifi, radio.has_uplink)
            return
        # A station that came before its access point was taken to mean the router.
        radio.activity.joins_router = bool(radio.activity.router_names - self.own_names)
        offering = [host.board for host in self._list_in_range(radio, hosts) if host.settings.access_point.name == name]
        radio.network = old_network if old_network in offering else next(iter(offering), None)
        if old_network is not None and radio.network != old_network:
            radio.antenna.set_wifi(is_there=False, has_uplink=False)
            if old_network != ROUTER:  # a rule that did this has had its effect, though no message may follow
                self.is_cut(radio.board, old_network)
                self.is_cut(old_network, radio.board)
        radio.antenna.set_wifi(radio.network is not None, has_uplink=False)
        if radio.network is not None:
            host = self.radios[radio.network]
            radio.activity.access_points.add(host.board)
            subnet = subnet_of(host.settings.access_point.address)
            host.leases.setdefault(radio.board, f"{subnet}.{2 + len(host.leases)}")

    def _list_in_range(self, radio: Radio, hosts: list[Radio]) -> list[Radio]:
        isolated = set().union(*self._isolated_by_action.values())
        return [
            host
            for host in hosts
            if host is not radio
            and radio.has_wifi
            and isolated.isdisjoint((radio.board, host.board))
            and not (self.rules.drops(radio.board, host.board) and self.rules.drops(host.board, radio.board))
        ]

    def _describe_surroundings(self, radio: Radio, hosts: list[Radio]) -> dict[str, Any]:
        address, gateway = radio.router_address, f"{subnet_of(radio.router_address)}.1"
        if radio.network:
            host = self.radios[radio.network]
            address, gateway = host.leases[radio.board], host.settings.access_point.address
        stations = self.radios.values() if radio in hosts else ()
        return {
            "count": radio.settings.count,
            "lease": [address, NETMASK, gateway, gateway],
            "has_router": radio.has_wifi,
            "is_at_board": radio.settings.station.name in self.own_names,
            "channel": self.channel_of(radio),
            "access_points": [
                [host.settings.access_point.name, host.settings.access_point.mac, self.channel_of(host)]
                for host in self._list_in_range(radio, hosts)
            ],
            "stations": [other.settings.station.mac for other in stations if other.network == radio.board],
        }

    # Questions.

    def channel_of(self, radio: Radio) -> int:
        """A station takes the channel of its access point, and keeps the router's while that is away."""
        name = radio.settings.station.name
        if name is not None and name not in self.own_names:
            return self.router_channel
        host = self.radios[radio.network] if radio.network else radio
        return self.router_channel if host.network == ROUTER else host.settings.channel

    def is_tuned_to(self, target: Radio, source: Radio) -> bool:
        """Whether a frame that the source sends now finds the target on its channel."""
        if self._is_searching(target):
            target.activity.facts.add(SEARCHING)
            return self._random.randrange(CHANNEL_COUNT) == 0
        is_tuned = self.channel_of(target) == self.channel_of(source)
        if self._has_router_moved and not is_tuned:
            target.activity.facts.add(OTHER_CHANNEL)
        return is_tuned

    def _is_searching(self, radio: Radio) -> bool:
        if radio.has_wifi or radio.settings.station.name is None:
            return False
        from_s, until_s = self._find_search_s(radio)
        return from_s <= asyncio.get_running_loop().time() < until_s

    def _find_search_s(self, radio: Radio) -> tuple[float, float]:
        """From when until when a station looks for a router that is gone."""
        settings = radio.settings
        # A station that had the router first has to notice the loss, whether or not its program has asked since.
        had_router = settings.is_joined or radio.reported_s < radio.wifi_lost_s
        from_s = radio.wifi_lost_s + CHIPS[radio.platform].notice_s if had_router else radio.reported_s
        is_endless = settings.search_ms < 0 or (had_router and not CHIPS[radio.platform].retries_first_join)
        until_s = inf if is_endless else from_s + settings.search_ms / 1000
        return from_s, until_s

    def find_address_for_visitor(self, radio: Radio) -> str:
        """A board that belongs on the router's network is looked for only there, and not in a setup portal."""
        addresses = self.list_addresses(radio)
        return addresses.get(ROUTER, "") if radio.activity.joins_router else next(iter(addresses.values()), "")

    def list_addresses(self, radio: Radio) -> dict[str, str]:
        """Returns network -> the board's address there."""
        addresses = {}
        if radio.settings.access_point.is_active and radio.has_wifi:
            addresses[radio.board] = radio.settings.access_point.address
        if radio.network is not None:
            lease = self.radios[radio.network].leases.get(radio.board, "") if radio.network else radio.router_address
            addresses[radio.network] = radio.settings.station.address or lease
        return addresses

    def iter_routes(self, source: Radio) -> Iterator[Route]:
        """Yields a route to each board that shares a network with this one, and to itself."""
        own_addresses = self.list_addresses(source)
        for target in self.radios.values():
            for network, address in self.list_addresses(target).items():
                if network in own_addresses:
                    yield Route(target, address, own_addresses[network], network)

    def find_route(self, source: Radio, address: str) -> Route | None:
        if address.startswith("127."):
            return Route(source, address, address, source.board)
        return next((route for route in self.iter_routes(source) if route.target_address == address), None)

    def find_visitor_route(self, radio: Radio) -> Route | None:
        """The way from the host to this board."""
        address = self.find_address_for_visitor(radio)
        networks = (network for network, own in self.list_addresses(radio).items() if own == address)
        return next((Route(radio, address, f"{subnet_of(address)}.{VISITOR_NUMBER}", one) for one in networks), None)

    def note_contact(self, source: Radio, target: Radio, link: str) -> None:
        if source not in (target, self.visitor):
            self.used_links.add(link)
            source.activity.peers.add(target.board)
            target.activity.peers.add(source.board)

    def note_frame_read(self, board: str, from_mac: str) -> None:
        self.witness.note_heard(board, self.senders_by_mac[from_mac])

    def note_unknown_peer(self, source: Radio, peer: str) -> None:
        """peer: a MAC or an address at which a message has found no board."""
        if peer.replace(":", "") not in self._ever_used and len(self.unknown_peers) < MAX_UNKNOWN_PEERS:
            self.unknown_peers.add(peer)
        source.activity.unknown_peers |= self.unknown_peers & {peer}

    def _count_if_isolated(self, source: str, target: str) -> bool:
        is_isolated = False
        for action, boards in self._isolated_by_action.items():
            for board in boards.intersection((source, target)) if source != target else ():
                self.rules.count_affected_connection(action, board, HOST)
                is_isolated = True
        return is_isolated

    def is_cut(self, source: str, target: str) -> bool:
        """Whether nothing at all gets from one board to the other. The rules that cause that count a message."""
        is_dropped = self.rules.count_if_dropped(source, target)
        return self._count_if_isolated(source, target) or is_dropped

    def transmit(self, source: str, target: str, size: int, arrive: Callable[[], None]) -> bool:
        """Calls `arrive` when a packet has got there. Returns False if the rules lose it."""
        loop = asyncio.get_running_loop()
        verdict = self.rules.evaluate_message(source, target, b"", size, loop.time())
        if self._count_if_isolated(source, target) or (verdict is not None and verdict.drop):
            return False
        if verdict is not None:
            self.rules.keep_copies(verdict, arrive)
            for late_ms in (*[COPY_GAP_MS] * verdict.copies, *verdict.late_copies_ms):
                loop.call_later(verdict.delay_s + late_ms / 1000, arrive)
        if verdict is not None and verdict.delay_s:
            loop.call_later(verdict.delay_s, arrive)
        elif latency_s := self.draw_latency_s(source):  # only a rule lets packets overtake
            due_s = max(loop.time() + latency_s, self._last_due_s.get((source, target), 0.0))
            self._last_due_s[source, target] = due_s
            loop.call_at(due_s, arrive)
        else:
            arrive()
        return True
