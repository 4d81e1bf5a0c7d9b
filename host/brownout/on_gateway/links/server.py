"""The links of one gateway: the message proxy between its boards and the broker, with a lease on every rule.

    python3 brownout-links.pyz DIRECTORY

Boards connect with TLS unless listed as plain, and the broker is reached over loopback. DIRECTORY/settings.json
holds the addresses, and the messages that rules may name. Rules last only while the host renews them, so a vanished
host leaves no partition behind. `linkctl` sends commands through DIRECTORY/control.sock:

    link apply JSON [LEASE_S], link clear [ID...], link counts, link renew LEASE_S [ID...], link state
    serve replicas|devices        which proxy has the boards' ports: this folder's, or the one for users' own firmware
    devices events|probe|drop     devices mode MODE       for the latter; see on_gateway/devices/proxy.py

DIRECTORY/probe.sock leads to the broker as a board's port does, but no rule applies to it.

Must not know why a rule was set, and must not write files.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
import ssl
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from ..devices.packets import LOGIN_FAULTS
from ..devices.port import ACCEPTS, REFUSES, SILENT
from ..devices.proxy import DeviceProxy
from ..devices.socket_filters import can_count_syns
from .proxy import LinkProxy
from .session import RelaySession

DEFAULT_LEASE_S = 15.0
MAX_LEASE_S = 3600.0
MAX_REQUEST_BYTES = 1 << 20
REQUEST_TIMEOUT_S = 5.0
PROBE_NAME, PROBE_SOCKET = "probe", "probe.sock"
REPLICAS, DEVICES = "replicas", "devices"
# Users' own firmware logs in with its board's name. With this added, the broker lets it use topics of its own.
DEVICE_USER_SUFFIX = "@device"


class CommandError(Exception):
    """An invalid command (exit code 2). The message says what is allowed."""


def _parse_lease_seconds(text: str) -> float:
    try:
        lease_s = float(text)
    except ValueError:
        lease_s = 0.0
    if not 0.1 <= lease_s <= MAX_LEASE_S:
        raise CommandError(f"a lease is 0.1 to {MAX_LEASE_S:.0f} seconds, not {text!r}")
    return lease_s


class LinkController:
    """Executes `link` commands and keeps a lease for each rule. Everything runs in the event loop's thread."""

    def __init__(self, proxy: LinkProxy) -> None:
        self.proxy = proxy
        self._expiry_timers: dict[str, asyncio.TimerHandle] = {}  # by rule
        self.expired_count = 0
        self._started_s = time.monotonic()

    def run_command(self, argv: list[str]) -> Any:
        if len(argv) < 2 or argv[0] != "link" or argv[1] not in ("apply", "clear", "counts", "renew", "state"):
            raise CommandError("link takes one of: apply, clear, counts, renew, state")
        action, args = argv[1], argv[2:]
        if action == "apply":
            if not 1 <= len(args) <= 2:
                raise CommandError("link apply takes a JSON list of rules, and a lease in seconds")
            lease_s = _parse_lease_seconds(args[1]) if len(args) == 2 else DEFAULT_LEASE_S
            try:
                rules = json.loads(args[0])
                self.proxy.apply(rules)
            except (ValueError, TypeError) as error:
                raise CommandError(f"link apply: {error}") from error
            self._renew_leases(lease_s, [rule["id"] for rule in rules])
        elif action == "clear":
            self.proxy.clear(args or None)
            if not args and isinstance(self.proxy, DeviceProxy):
                self.proxy.set_broker_mode(ACCEPTS)
        elif action == "renew":
            lease_s = _parse_lease_seconds(args[0] if args else str(DEFAULT_LEASE_S))
            self._renew_leases(lease_s, args[1:] or list(self.proxy.rules.rule_ids()))
        elif action == "state":
            return {
                "connected": self.proxy.connection_states(),
                "rules": sorted(self.proxy.rules.rule_ids()),
                "expired": self.expired_count,
                "up_s": time.monotonic() - self._started_s,
                "messages": self.proxy.message_count,
            }
        return self.proxy.counts()

    def _renew_leases(self, lease_s: float, rule_ids: list[str]) -> None:
        for rule_id in rule_ids:
            if rule_id in self._expiry_timers:
                self._expiry_timers[rule_id].cancel()
            self._expiry_timers[rule_id] = asyncio.get_running_loop().call_later(lease_s, self._expire_lease, rule_id)

    def _expire_lease(self, rule_id: str) -> None:
        del self._expiry_timers[rule_id]
        if rule_id in self.proxy.rules.rule_ids():
            self.expired_count += 1
            print(f"the host did not renew rule {rule_id}: it is lifted", file=sys.stderr, flush=True)
            self.proxy.clear([rule_id])


async def serve_command(
    run_command: Callable[[list[str]], Awaitable[tuple[int, str]]],
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
) -> None:
    """Serves one call of labctl or linkctl: reads words separated by zero bytes, writes an exit code and a text."""
    with contextlib.closing(writer):
        try:
            request = await asyncio.wait_for(reader.read(MAX_REQUEST_BYTES), REQUEST_TIMEOUT_S)
            while not reader.at_eof() and len(request) < MAX_REQUEST_BYTES:
                request += await asyncio.wait_for(reader.read(MAX_REQUEST_BYTES), REQUEST_TIMEOUT_S)
            code, text = await run_command(request.decode(errors="surrogateescape").split("\0"))
            writer.write(f"{code}\n{text}\n".encode(errors="surrogateescape"))
            await writer.drain()
        except (ConnectionError, asyncio.TimeoutError) as error:
            print(f"a command was aborted: {error!r}", file=sys.stderr, flush=True)


class ControlServer:
    """Answers linkctl with JSON, and exchanges the controller's proxy when the boards get other firmware."""

    def __init__(self, controller: LinkController, settings: dict[str, Any] | None = None) -> None:
        self._controller = controller
        self._settings = settings or {}
        self._exchange_lock = asyncio.Lock()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await serve_command(self._answer_command, reader, writer)

    async def _answer_command(self, argv: list[str]) -> tuple[int, str]:
        try:
            if argv[0] == "serve":
                return 0, json.dumps(await self._choose_proxy(argv[1:]))
            if argv[0] == DEVICES:
                return 0, json.dumps(await self._run_device_command(argv[1:]))
            return 0, json.dumps(self._controller.run_command(argv))
        except CommandError as error:
            return 2, f"linkctl: {error}"

    async def _choose_proxy(self, args: list[str]) -> dict[str, Any]:
        """Returns the settings that the host has to agree with."""
        if args not in ([REPLICAS], [DEVICES]):
            raise CommandError(f"serve takes one of: {REPLICAS}, {DEVICES}")
        async with self._exchange_lock:
            # A run of devices always gets a new proxy, which knows nothing of earlier connections.
            if args == [DEVICES] or isinstance(self._controller.proxy, DeviceProxy):
                await self._controller.proxy.stop()
                self._controller.proxy = await start_proxy(self._settings, for_devices=args == [DEVICES])
        return {"ports": self._settings["ports"], "plain": self._settings["plain"], "counts_syns": can_count_syns()}

    async def _run_device_command(self, args: list[str]) -> Any:
        proxy = self._controller.proxy
        if not isinstance(proxy, DeviceProxy):
            raise CommandError("the proxy serves Brownout's firmware; was it restarted?")
        if args == ["events"]:
            return proxy.pop_events()
        if args in (["drop"], ["close"]):
            proxy.drop_connections(in_order=args == ["close"])
        elif len(args) == 2 and args[0] == "mode" and args[1] in (ACCEPTS, REFUSES, SILENT, *LOGIN_FAULTS):
            proxy.set_broker_mode(args[1])
        elif args != ["probe"]:
            raise CommandError("devices takes one of: events, probe, drop, close, mode MODE")
        return await proxy.probe_broker_ports() if args == ["probe"] else {}


def notify_systemd_ready() -> None:
    """Tells systemd that the links are ready, if it asked for that (Type=notify)."""
    address = os.environ.get("NOTIFY_SOCKET")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
            notify_socket.connect("\0" + address[1:] if address.startswith("@") else address)
            notify_socket.send(b"READY=1")


def message_rows_by_kind(table: list[list[Any]]) -> dict[int, tuple[int, str, str]]:
    """Converts the table of messages in the settings to kind -> row."""
    return {kind: (kind, name, fields) for kind, name, fields in table}


async def start_proxy(settings: dict[str, Any], *, for_devices: bool = False) -> LinkProxy:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(settings["certificate"], settings["key"])
    create_proxy: Callable[..., LinkProxy] = LinkProxy
    if for_devices:
        create_proxy = partial(DeviceProxy, user_suffix=DEVICE_USER_SUFFIX)
    proxy = create_proxy(
        settings["bed"],
        settings["boards"],
        settings["broker"][0],
        settings["broker"][1],
        messages=message_rows_by_kind(settings["messages"]),
        seed=settings["seed"],
        listen=settings["listen"],
        tls=context,
        plain_boards=settings["plain"],
    )
    await proxy.start(settings["ports"])
    return proxy


async def serve_probes(settings: dict[str, Any]) -> None:
    """A second proxy in the same event loop, which never gets a rule, makes a probe wait as long as any message."""
    proxy = LinkProxy(settings["bed"], [PROBE_NAME], settings["broker"][0], settings["broker"][1], messages={})
    await asyncio.get_running_loop().create_unix_server(lambda: RelaySession(proxy, PROBE_NAME).up_side, PROBE_SOCKET)


async def _serve_links(settings: dict[str, Any]) -> None:
    controller = LinkController(await start_proxy(settings))
    await serve_probes(settings)
    control = ControlServer(controller, settings)
    server = await asyncio.start_unix_server(control.serve, "control.sock", limit=MAX_REQUEST_BYTES)
    async with server:
        notify_systemd_ready()
        await server.serve_forever()


def main() -> int:
    if len(sys.argv) != 2:
        print(__doc__, file=sys.stderr)
        return 2
    os.umask(0o077)
    os.chdir(sys.argv[1])  # keeps the socket's path short; paths in the settings are relative to this folder
    settings = json.loads(Path("settings.json").read_text(encoding="utf-8"))
    Path("control.sock").unlink(missing_ok=True)
    try:
        asyncio.run(_serve_links(settings))
    except OSError as error:
        print(f"brownout-links: {error}", file=sys.stderr)
        return 4
    return 0


if __name__ == "__main__":
    sys.exit(main())
