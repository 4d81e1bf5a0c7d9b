"""Writes a bench's rig file, as `brownout rig discover` and an afternoon of cabling would have produced it.

Must not include anything that the host could not know about a real bench.
"""

from __future__ import annotations

import json
from typing import Any

from ..process import LabError
from .air import DEVICE
from .parts import Parts
from .servers import BROKER_PORT, SSH_PORT

PHYSICAL = (
    "cut", "cycle", "power_flap", "blackout", "reset", "cut_mid_write", "wipe", "isolate", "broker_kill",
    "broker_stall", "unplug", "roaming",
)  # fmt: skip
INJECTED = (
    "split", "one_way", "loss", "delay", "bandwidth", "link_flap", "drop", "hold", "duplicate", "trap",
    "silent",
    "equivocate", "lie", "replay_old", "delay_votes", "corrupt",
)  # fmt: skip
DEVICES = {"1-": "uhubctl", "BRLY": "usbrelay", "gpiochip": "gpioset"}


def _driver(device: str) -> str:
    for start, driver in DEVICES.items():
        if device.startswith(start):
            return driver
    raise LabError(f"no driver for {device}")


def _table(head: str, **values: Any) -> list[str]:
    """Returns the lines of a TOML table. Strings, numbers and lists have the same syntax as in JSON."""
    return ["", head, *(f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in values.items())]


def write_rig(bench: Parts) -> None:
    root = bench.root
    for name in ("rig.qualified.json", "rig.ledger.json"):  # left by an earlier bench in this folder
        (root / name).unlink(missing_ok=True)
    trust = {"key": "user_key", "known_hosts": "known_hosts"}

    def reached(name: str, address: str) -> dict[str, Any]:
        return {"host": address, "port": SSH_PORT, "user": "root", **trust, "tools": str(bench.folder(name) / "bin")}

    lines = ["# The bench that `brownout lab up --bench` made; it is gone with it."]
    about = "gateways and boards in network namespaces on this machine"
    lines += _table("[rig]", name="bench", rung="bench", bed=bench.settings.bed, description=about)
    for name, node in bench.network.gateways.items():
        lines += _table(f"[gateway.{name}]", transport="ssh", **reached(name, node.address))
    for name in bench.network.gateways:
        lines += _table(f"[access_point.{name}]", gateway=name, device=DEVICE)
    first = bench.broker_gateway
    broker = {"host": first.address, "port": BROKER_PORT, "gateway": first.name, "unit": "mosquitto"}
    lines += _table("[broker]", **broker, ca="secrets/ca.pem", passwords="secrets/passwords.json")
    links = {"gateway": first.name, "lease_s": 10.0, "isolate": "nftables", "bandwidth": "tc"}
    lines += _table("[links]", **links, control=str(bench.folder(first.name) / "links" / "bin" / "linkctl"))
    actions = {action: ["boardjig", action, "{board}"] for action in ("reset", "wipe", "arm", "unplug", "plug")}
    actions["arm"] += ["{operation}", "{byte}"]
    lines += _table("[jig]  # commands on a board's own gateway", **actions)
    outlets: dict[str, str] = {}
    for gateway, supply in bench.supplies.items():
        for device in supply.devices():
            name = f"{gateway}-{device.lower()}"
            driver = _driver(device)
            release = {"libgpiod": bench.libgpiod(gateway)} if driver == "gpioset" else {}
            lines += _table(f"[power.{name}]", driver=driver, gateway=gateway, device=device, **release)
            for outlet in supply.of(device):
                if outlet.board is not None:
                    outlets[outlet.board] = f"{name}/{outlet.number}"
    ports = bench.link_ports()
    for name, node in sorted(bench.network.boards.items(), key=lambda item: (len(item[0]), item[0])):  # b2 before b10
        board = {"name": name, "address": node.address, "mqtt_port": ports[name], "outlet": outlets[name]}
        if name in bench.settings.serial_only:
            board["mesh"] = "serial"
        if name in bench.computers:
            lines += _table("[[board]]", **board, model="raspberry-pi")
            lines += _table("[board.ssh]", **reached(name, node.address))
        else:
            cable = {"gateway": node.gateway, "device": node.device, "port": bench.port(name)}
            radio = {"access_point": node.gateway, "station": node.station}
            lines += _table("[[board]]", **board, model="virtual", **cable, **radio)
    faults = dict.fromkeys(PHYSICAL, "physical") | dict.fromkeys(INJECTED, "injected")
    lines += _table("[faults]", **faults)
    (root / "rig.toml").write_text("\n".join(lines) + "\n", encoding="utf-8")
