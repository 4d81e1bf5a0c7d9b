"""Operates the proxy for users' own firmware on a bench's gateway, so that such firmware meets what it meets at a desk.

The commands are those of on_gateway/links/server.py. Must not judge what the firmware does.
"""

from __future__ import annotations

import socket
import ssl
from typing import Any

from ...contracts import Gateway
from ...errors import RigError
from ...hardware.gateway.certificates import SERVER_NAME
from ...on_gateway.devices.port import ACCEPTS, REFUSES, SILENT
from ...on_gateway.links.server import DEVICE_USER_SUFFIX
from ...on_gateway.mqtt_packets import build_connect
from ..virtual.switches import LabControlClient
from .broker import BenchBroker
from .links import PROXY_TIMEOUT_S

REFUSAL_CODES = (b"\x04", b"\x05")  # CONNACK's "bad user name or password" and "not authorised"


def is_device_login_refused(address: tuple[str, int], ca: str, board: str, password: str) -> bool:
    """Whether the broker lacks the board's second user. False if it does not answer: healing starts it."""
    login = build_connect("brownout-login-check", user=board + DEVICE_USER_SUFFIX, password=password)
    try:
        with (
            socket.create_connection(address, PROXY_TIMEOUT_S) as connection,
            ssl.create_default_context(cafile=ca).wrap_socket(connection, server_hostname=SERVER_NAME) as tls,
        ):
            tls.sendall(login)
            return tls.recv(4)[3:] in REFUSAL_CODES
    except OSError:
        return False


class DeviceEvents:
    """Fetches what the firmware has done at the broker. gateway: a connection that serves nothing else."""

    def __init__(self, gateway: Gateway, control: str) -> None:
        self._control = LabControlClient(gateway, control, PROXY_TIMEOUT_S)
        self.has_seen_any = False

    def fetch(self) -> list[dict[str, Any]]:
        self._control.gateway.commands.clear()  # there are several a second, for hours
        events = list(self._control.request("devices", "events"))
        self.has_seen_any |= bool(events)
        return events


class DeviceBroker:
    """Implements execution.faults.testbed.DeviceBroker: the real broker, and what the boards find in front of it."""

    def __init__(self, broker: BenchBroker, control: LabControlClient) -> None:
        self._broker = broker
        self._control = control
        self._mode = ACCEPTS

    def restore_mode(self) -> None:
        """For a proxy that has restarted."""
        self._set_mode(self._mode)

    def _set_mode(self, mode: str) -> None:
        self._mode = mode
        self._control.request("devices", "mode", mode)

    def kill(self) -> None:
        self._broker.kill()  # first, so that it publishes no last will
        self._set_mode(REFUSES)

    def switch_off(self) -> None:
        self._set_mode(SILENT)  # first, so that no board sees its connection end
        self._broker.kill()

    def stall(self) -> None:
        self._broker.stall()

    def refuse_logins(self, reason: str) -> None:
        self._set_mode(reason)

    def drop_connections(self, *, in_order: bool = False) -> None:
        self._control.request("devices", "close" if in_order else "drop")

    def start(self) -> None:
        self._broker.start()
        if not self._broker.state()["running"]:
            raise RigError("the broker did not start", definite=False)
        self._set_mode(ACCEPTS)

    def state(self) -> dict[str, Any]:
        return self._broker.state() | dict(self._control.request("devices", "probe"))
