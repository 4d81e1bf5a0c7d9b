"""A bench: real boards behind gateways, with a permanent broker and link proxy."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from ...config.rig.boards import BoardSpec, read_network_device_name
from ...config.rig.file import RIG_KEYS, Rig
from ...config.rig.outlets import read_outlets
from ...config.rig.wired import BROKER_KEYS, WiredLabConfig, read_jig_commands, read_safety_limits
from ...errors import RigError
from ...util.toml_keys import RIG_FILE, TCP_PORT, TEXT, Key, TableKeys, number_in, one_of, text_up_to
from ...util.toml_reader import TomlTable

ISOLATION_METHODS = ("proxy", "nftables", "nftables-port", "hostapd")
TC_FAULT_KINDS = ("bandwidth", "delay", "loss")  # keys of [links] that take "proxy" or "tc"
BOARD_KEY_BY_METHOD = {"nftables": "address", "hostapd": "access_point", "tc": "device"}  # what each needs
SETUP_ADVICE = "`brownout rig setup --install` brings the gateways up to date"
LINK_KEYS = TableKeys(RIG_FILE, "[links]",
    "How a bench [causes network faults](../guides/bench.md#choose-what-cuts-a-link). By default the *link proxy* in"
    " front of the broker drops or delays messages.", {
    "gateway": Key(TEXT, "the gateway that runs the proxy and the broker"),
    "control": Key(text_up_to(1024), "the absolute path `FOLDER/bin/linkctl`; Brownout installs the proxy into FOLDER"),
    "isolate": Key(one_of(ISOLATION_METHODS), "what causes the fault `isolate`", "proxy"),
    **{
        kind: Key(one_of(("proxy", "tc")), f"what causes the fault `{kind}`", "proxy")
        for kind in TC_FAULT_KINDS
    },
    "lease_s": Key(number_in(2, 3600),
        "how long the gateway keeps a fault after your computer has fallen silent", 15.0),
    "slower": Key(number_in(1, 100),
        "the smallest factor by which times are scaled, for [a slow gateway](../guides/bench.md#a-slow-gateway)", 1.0),
    "listen": Key(text_up_to(255), "the address that the proxy listens on; by default the broker's `host`", None),
    "plain_port": Key(TCP_PORT,
        "the loopback port at which the proxy reaches mosquitto. The setup takes the first free one from here on, by"
        " default from 1884, and skips 1883", None),
})  # fmt: skip
ACCESS_POINT_KEYS = TableKeys(RIG_FILE, "[access_point.NAME]",
    "A Wi-Fi access point that a bench's gateway provides with hostapd.", {
    "gateway": Key(TEXT, "the `[gateway.NAME]` that runs hostapd"),
    "device": Key(TEXT, "the `interface` of hostapd.conf, which must also set `ctrl_interface=/var/run/hostapd`"),
})  # fmt: skip


@dataclass(frozen=True)
class AccessPointSpec:
    """An access point that hostapd runs. device: its network interface."""

    gateway: str
    device: str


@dataclass(frozen=True)
class LinksSpec:
    """The link proxy, on the broker's gateway. lease_s: a gateway ends a fault that is not renewed for this long.

    by_tc: the faults of TC_FAULT_KINDS that the boards' own gateways apply. listen: the proxy's address for boards, if
    it differs from the broker's. plain_port: the broker's port on loopback. slower: the least stretch of campaigns.
    """

    gateway: str
    control: str
    isolate: str
    lease_s: float
    by_tc: tuple[str, ...] = ()
    listen: str = ""
    plain_port: int = 1883
    slower: float = 1.0


@dataclass(frozen=True)
class BrokerUnit:
    """The broker's gateway, and the files with which clients log in."""

    gateway: str
    ca: str
    passwords: str
    through_ssh: bool = False  # the host reaches it through the gateway's sshd


@dataclass(frozen=True, kw_only=True)
class BenchSpec(WiredLabConfig):
    stretches_campaigns = True

    links: LinksSpec
    broker: BrokerUnit
    access_points: Mapping[str, AccessPointSpec] = field(default_factory=dict)
    fits_campaigns: bool = False
    only_servers: bool = False  # it has neither a broker nor a link proxy

    @property
    def pace(self) -> tuple[str, float] | None:
        return ("`slower` of [links]", self.links.slower) if self.links.slower > 1 else None

    @classmethod
    def is_selected_by(cls, document: TomlTable) -> bool:
        return super().is_selected_by(document) and "links" in document

    @classmethod
    def read_wiring(cls, document: TomlTable, gateways: Sequence[str]) -> Self:
        links = LINK_KEYS.read(document.get_table("links"), gateway=one_of(gateways))
        broker = document.get_table("broker")
        links.setdefault("plain_port", 1884 if BROKER_KEYS.get(broker, "port") == 1883 else 1883)
        by_tc = tuple(name for name in TC_FAULT_KINDS if links.pop(name) == "tc")
        return cls(
            outlets={
                name: read_outlets(name, table, gateways) for name, table in document.get_named_tables("power").items()
            },
            links=LinksSpec(**links, by_tc=by_tc),
            broker=BrokerUnit(
                gateway=broker.get_choice("gateway", gateways),
                ca=BROKER_KEYS.get(broker, "ca"),
                passwords=BROKER_KEYS.get(broker, "passwords"),
                through_ssh=BROKER_KEYS.get(broker, "through_ssh"),
            ),
            jig=read_jig_commands(document),
            fits_campaigns=RIG_KEYS.get(document.get_table("rig", {}), "fit_campaigns"),
            only_servers=RIG_KEYS.get(document.get_table("rig", {}), "only_servers"),
            safety=read_safety_limits(document),
            access_points={
                name: _read_access_point(table, gateways)
                for name, table in document.get_named_tables("access_point").items()
            },
        )

    def describe_idle_keys(self, boards: Sequence[BoardSpec], kinds: Sequence[str], is_outage_test: bool) -> list[str]:
        warnings = []
        for kind, method in ({"isolate": self.links.isolate} | dict.fromkeys(self.links.by_tc, "tc")).items():
            if method == "proxy" or not (kind in kinds or (kind == "isolate" and "link_flap" in kinds)):
                continue
            key = BOARD_KEY_BY_METHOD.get(method, "mqtt_port")
            networked = [board for board in boards if board.mesh == "mqtt"]
            boards_by_reason = {
                f"no `{key}`": [board for board in networked if not (board.computer or getattr(board, key))],
                "its SSH connection must stay up": [board for board in networked if board.computer],
                "your own firmware, once it has connected": networked * is_outage_test,
            }
            warnings += [
                f'the proxy replaces links.{kind} = "{method}" for {names} ({reason})'
                for reason, affected in boards_by_reason.items()
                if (names := ", ".join(board.name for board in affected))
            ]
        return warnings


def gateways_needing_netem(rig: Rig) -> tuple[str, ...]:
    """The gateways whose kernels must delay or drop packets, according to [links]."""
    if not isinstance(rig.place, BenchSpec) or not {"delay", "loss"} & set(rig.place.links.by_tc):
        return ()
    return tuple(dict.fromkeys(board.gateway for board in rig.boards if board.device and not board.computer))


def require_gateway(rig: Rig, board: str) -> None:
    """Raises RigError unless the board has a gateway, through which a bench reaches its serial port."""
    if not rig.board(board).gateway:
        raise RigError(
            f"{rig.source}: {board} has no `gateway`; on a bench, each [[board]] names the gateway that it is plugged "
            f"into: {', '.join(name for name in rig.gateways if name not in rig.computers)}"
        )


def describe_uncuttable_computer(rig: Rig, board: str) -> str:
    """Why this computer's power must not or cannot be cut; empty if it can."""
    if not rig.board(board).outlet:
        return "which has no `outlet` in the rig file"
    login = rig.gateways[board]
    for name, gateway in rig.gateways.items():
        if name not in rig.computers and (gateway.host, gateway.port) == (login.host, login.port):
            return f"which is also the gateway {name}"
    return ""


def _read_access_point(table: TomlTable, gateways: Sequence[str]) -> AccessPointSpec:
    table.reject_unknown_keys(*ACCESS_POINT_KEYS)
    device = read_network_device_name(table)
    if not device:
        raise table.make_error("device", "it is missing", "the interface that hostapd runs on, such as wlan0")
    return AccessPointSpec(table.get_choice("gateway", gateways), device)


PLACE = BenchSpec


def runs_only_servers(rig: Rig) -> bool:
    return isinstance(rig.place, BenchSpec) and rig.place.only_servers
