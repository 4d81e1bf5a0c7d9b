"""Writes a bench's rig file, as `brownout rig discover` and an afternoon of cabling would have produced it.

Must not include anything that the host could not know about a real bench.
"""

from __future__ import annotations

import json
from typing import Any

from brownout.config.faults.kinds import DEVICE_KINDS
from brownout.labs.components.process import LabError

from .air import DEVICE
from .parts import BenchComponents
from .servers import BROKER_PORT, SSH_PORT

PHYSICAL = (
    "cut", "cycle", "power_flap", "blackout", "reset", "cut_mid_write", "wipe", "restore", "isolate", "broker_kill",
    "broker_stall", "unplug", "roaming",
)  # fmt: skip
INJECTED = (
    "split", "one_way", "loss", "delay", "bandwidth", "link_flap", "drop", "hold", "duplicate", "trap",
    "bitrot", "silent",
    "equivocate", "lie", "replay_old", "delay_votes", "corrupt", "broker_off", "broker_refuse", "broker_drop",
    "retained_command",
)  # fmt: skip
DEVICES = {"1-": "uhubctl", "BRLY": "usbrelay", "gpiochip": "gpioset"}


def _driver_for_device(device: str) -> str:
    for prefix, driver in DEVICES.items():
        if device.startswith(prefix):
            return driver
    raise LabError(f"no driver for {device}")


def _toml_table_lines(head: str, **values: Any) -> list[str]:
    """Returns the lines of a TOML table. Strings, numbers and lists have the same syntax as in JSON."""
    return ["", head, *(f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in values.items())]


def write_rig(bench: BenchComponents) -> None:
    root = bench.root
    for name in ("rig.qualified.json", "rig.ledger.json"):  # left by an earlier bench in this folder
        (root / name).unlink(missing_ok=True)
    ssh_keys = {"key": "user_key", "known_hosts": "known_hosts"}

    def ssh_settings(name: str, address: str) -> dict[str, Any]:
        return {
            "host": address,
            "port": SSH_PORT,
            "user": bench.computers[name].user_name if name in bench.computers else "root",
            **ssh_keys,
            "tools": str(bench.gateway_folder(name) / "bin"),
        }

    lines = ["# The bench that `brownout lab up --bench` made; it is gone with it."]
    description = "gateways and boards in network namespaces on this machine"
    lines += _toml_table_lines("[rig]", name="bench", bed=bench.settings.bed, description=description)
    for name, node in bench.network.gateways.items():
        lines += _toml_table_lines(f"[gateway.{name}]", transport="ssh", **ssh_settings(name, node.address))
    for name in bench.network.gateways:
        lines += _toml_table_lines(f"[access_point.{name}]", gateway=name, device=DEVICE)
    broker_gateway = bench.broker_gateway
    broker_keys = {
        "host": broker_gateway.address,
        "port": BROKER_PORT,
        "gateway": broker_gateway.name,
    }
    lines += _toml_table_lines("[broker]", **broker_keys, ca="secrets/ca.pem", passwords="secrets/passwords.json")
    link_keys = {"gateway": broker_gateway.name, "lease_s": 10.0, "isolate": "nftables", "bandwidth": "tc"}
    lines += _toml_table_lines(
        "[links]", **link_keys, control=str(bench.gateway_folder(broker_gateway.name) / "links" / "bin" / "linkctl")
    )
    jig_commands = {action: ["boardjig", action, "{board}"] for action in ("reset", "wipe", "arm", "unplug", "plug")}
    jig_commands["arm"] += ["{operation}", "{byte}"]
    lines += _toml_table_lines("[jig]  # commands on a board's own gateway", **jig_commands)
    outlets: dict[str, str] = {}
    for gateway, supply in bench.supplies.items():
        for device in supply.devices():
            name = f"{gateway}-{device.lower()}"
            driver = _driver_for_device(device)
            version_option = {"libgpiod": bench.libgpiod_version(gateway)} if driver == "gpioset" else {}
            lines += _toml_table_lines(
                f"[power.{name}]", driver=driver, gateway=gateway, device=device, **version_option
            )
            for outlet in supply.of(device):
                if outlet.board is not None:
                    outlets[outlet.board] = f"{name}/{outlet.number}"
    ports = bench.link_ports()
    for name, node in sorted(bench.network.boards.items(), key=lambda item: (len(item[0]), item[0])):  # b2 before b10
        board_keys = {"name": name, "address": node.address, "mqtt_port": ports[name], "outlet": outlets[name]}
        if name in bench.settings.serial_only:
            board_keys["mesh"] = "serial"
        if name in bench.settings.plain_boards:
            board_keys["tls"] = False
        if name in bench.computers:
            lines += _toml_table_lines("[[board]]", **board_keys, model="raspberry-pi")
            lines += _toml_table_lines("[board.ssh]", **ssh_settings(name, node.address))
        else:
            cable_keys = {"gateway": node.gateway, "device": node.device, "port": bench.serial_port_path(name)}
            radio_keys = {"access_point": node.gateway, "station": node.station}
            lines += _toml_table_lines("[[board]]", **board_keys, model="virtual", **cable_keys, **radio_keys)
    faults = dict.fromkeys(PHYSICAL, "physical") | dict.fromkeys((*INJECTED, *DEVICE_KINDS), "injected")
    lines += _toml_table_lines("[faults]", **faults)
    (root / "rig.toml").write_text("\n".join(lines) + "\n", encoding="utf-8")
