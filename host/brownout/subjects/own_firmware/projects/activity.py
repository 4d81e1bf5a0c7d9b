"""What a virtual or simulated MicroPython board has been seen to do. Its lab fills this in, and the host reads it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import ceil
from typing import Any

# Kinds of event. HEARD has the field `sender`, which is another board.
JOINED_WIFI, LOST_WIFI, HEARD = "joined_wifi", "lost_wifi", "heard"
# It has opened a connection to a web server, or was refused one. The field `tasks` has the caller and then its
# creators, each as FUNCTION or FUNCTION#NUMBER.
CALLED_WEB = "called_web"
READ_FROM_BROKER = "read_from_broker"  # for the first time since a message was delivered; not stored
MQTT_ONLY_KEY = "mqtt_only_boards"  # in the manifest: they have loaded a client, and had neither peers nor visitors
ASSUMED_KIND_KEY = "board_kind_assumed"  # in the manifest: neither the campaign nor the project names the hardware
WITNESSED_KEY = "links_witnessed"  # in the manifest: the lab recorded all logins, joins and contacts
NETWORK_USERS_KEY = "network_users"  # in the manifest: the boards with `uses_network`
SPARED_SERVERS_KEY = "spared_servers"  # in the manifest: the boards with `was_spared`
CONTROLS_KEY = "boards_with_controls"  # in the manifest: those with `offers_controls`
PEERS_KEY = "direct_peers"  # in the manifest: board -> its `peers`
LARGER_HEAP_KEY = "has_larger_heap"  # in the manifest: `heap_kib` is more than some board really has
OVERFLOWS_KEY = "overflows_ns"  # in the manifest: simulated board -> when an old stamp made `ticks_diff` overflow
MIN_REPEATED_REQUESTS = 3
MIN_FINAL_PAUSE_S = 1000  # after which its web requests count as ended; many programs send one every 15 minutes


@dataclass
class Activity:
    joins_router: bool = False
    offers_network: bool = False  # it has opened an access point of its own
    channel: int = 0  # of the router, when it first joined
    uses_espnow: bool = False
    has_mqtt_client: bool = False  # it has loaded one
    uses_web: bool = False  # it has sent a request to the internet
    internet_after_s: float = 0.0  # from its boot until it first asked a web server or NTP; 0 if it has not
    powered_s: float = 0.0  # since its power last came. The next two count from then
    web_request_count: int = 0
    last_web_request_s: float = 0.0
    web_gap_s: float = 0.0  # the longest time until its next request
    has_lost_task: bool = False  # to an exception; only `new outage` notes this
    keeps_stamps: bool = False  # it has compared ticks that lay seconds apart
    created_files: dict[str, float] = field(default_factory=dict)  # the first few -> how long it had had power
    broadcasts: bool = False
    sent_count: int = 0  # of its packets and calls, except those for the broker
    acknowledges: bool = False  # its radio has answered an ESP-NOW frame
    waits_long: bool = False  # for ESP-NOW, with the default timeout
    was_visited: bool = False  # by the host, at a port or a page
    offers_controls: bool = False  # a page that it has served has a form, a button or a link
    was_spared: bool = False  # it served a page and lost its router, but no request was interrupted
    sleeps: bool = False  # deeply, which restarts it
    longest_sleep_s: float = 0.0  # of those
    reads_console: bool = False  # only the simulator notes this
    spins: bool = False  # as a virtual board it takes a whole processor; only the simulator notes this
    tcp_ports: set[int] = field(default_factory=set)  # at which it has listened
    udp_ports: set[int] = field(default_factory=set)
    called_ports: set[int] = field(default_factory=set)  # to which it has sent, or tried to connect
    peers: set[str] = field(default_factory=set)  # the boards with which it has exchanged packets, in either direction
    access_points: set[str] = field(default_factory=set)  # the boards whose own network it has joined
    router_names: set[str] = field(default_factory=set)  # under which it has joined the router
    offered_names: set[str] = field(default_factory=set)  # of its own access point
    unknown_peers: set[str] = field(default_factory=set)  # MACs and addresses to which it has sent, and no board has
    wake_levels: dict[str, int] = field(default_factory=dict)  # pin -> the level at which it ends a deep sleep
    outside_hosts: dict[str, str] = field(default_factory=dict)  # port -> the first host that the lab answered for
    host_names: set[str] = field(default_factory=set)  # that it has looked up, except for the broker and the time
    read_buses: set[str] = field(default_factory=set)  # SPI or UART, if it may be waiting for data there
    opened_files: set[str] = field(default_factory=set)  # of its project; it may also have imported or looked for them
    facts: set[str] = field(default_factory=set)  # those of chip_facts.py that it has met

    @property
    def uses_sockets(self) -> bool:
        """For anything but the broker and the internet."""
        return bool(self.tcp_ports or self.udp_ports or self.called_ports)

    @property
    def uses_network(self) -> bool:
        """For anything but the broker."""
        return self.uses_sockets or self.uses_web or self.uses_espnow

    @property
    def uses_internet(self) -> bool:
        """For anything but the broker."""
        return bool(self.internet_after_s)

    @property
    def needs_router(self) -> bool:
        """ESP-NOW needs none, so a board that uses nothing else may have joined only to find the channel."""
        return self.joins_router and (self.uses_sockets or self.uses_web or not self.uses_espnow)

    @property
    def repeats_web_requests(self) -> bool:
        """Whether it is still sending them at intervals, and did not just send a few when it started."""
        is_overdue = self.powered_s - self.last_web_request_s > 2 * self.web_gap_s
        return self.web_request_count >= MIN_REPEATED_REQUESTS and not is_overdue

    @property
    def web_interval_s(self) -> float | None:
        """For `calls_every_s`: 0 if it has ended its requests, and None if that is not known."""
        if self.repeats_web_requests:
            return float(ceil(self.web_gap_s))
        is_quiet = self.powered_s - self.last_web_request_s > MIN_FINAL_PAUSE_S
        return 0.0 if is_quiet and not self.has_lost_task else None

    def note_web_request(self, powered_s: float) -> None:
        self.web_gap_s = max(self.web_gap_s, powered_s - self.last_web_request_s)
        self.web_request_count += 1
        self.last_web_request_s = powered_s

    def add_habits(self, other: Activity) -> None:
        """Adds what another look at the board has shown. The rhythm of its requests is that of the longer look."""
        self.uses_web |= other.uses_web
        self.internet_after_s = self.internet_after_s or other.internet_after_s
        self.keeps_stamps |= other.keeps_stamps
        self.created_files = max(other.created_files, self.created_files, key=len)
        if other.powered_s > self.powered_s:
            self.powered_s, self.web_gap_s = other.powered_s, other.web_gap_s
            self.web_request_count, self.last_web_request_s = other.web_request_count, other.last_web_request_s

    def to_json(self) -> dict[str, Any]:
        return {name: sorted(value) if isinstance(value, set) else value for name, value in vars(self).items()}

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Activity:
        values: dict[str, Any] = {
            name: set(value) if isinstance(value, list) else value for name, value in document.items()
        }
        return cls(**values)
