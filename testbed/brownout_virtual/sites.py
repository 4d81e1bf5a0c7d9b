"""The sites of a virtual lab: one mosquitto each, with bridges between them over lines that have latency.

The bridges are mosquitto's own. Each connects through a `Line`, which delays bytes by the latency and can be cut:
connections are then reset, and new ones refused. Only messages between boards (`<bed>/g/#`) cross a bridge, because the
host connects to every broker and would receive anything else twice. Must not inspect the traffic.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from pathlib import Path
from typing import Any

from brownout.config.rig.sites import Sites
from brownout.labs.components.broker import HOST, Broker, free_port
from brownout.labs.components.process import BoundedLog

HIGH_WATER = 256 * 1024  # bytes in flight in one direction, above which reading from the sender pauses
CHUNK_BYTES = 64 * 1024  # the most bytes read at once


class Line:
    """A proxy between one site's bridge and the next site's broker. Only start and close are asynchronous."""

    def __init__(self, latency_ms: float, broker_port: int) -> None:
        self.port = free_port()
        self.latency_s = latency_ms / 1e3
        self.passed_bytes = 0
        self.cut_count = 0
        self.is_joined = True
        self._broker_port = broker_port
        self._server: asyncio.Server | None = None
        self._writers: set[asyncio.StreamWriter] = set()

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._accept_bridge, HOST, self.port)

    async def _accept_bridge(self, bridge_reader: asyncio.StreamReader, bridge_writer: asyncio.StreamWriter) -> None:
        """Connects a bridge to the broker. If the broker is down, the bridge is disconnected, as without a line."""
        self._writers.add(bridge_writer)
        with contextlib.suppress(OSError):
            if self.is_joined:
                broker_reader, broker_writer = await asyncio.open_connection(HOST, self._broker_port)
                self._writers.add(broker_writer)
                try:
                    if bridge_writer in self._writers:  # otherwise the line was cut while connecting
                        await asyncio.gather(
                            self._forward_with_latency(bridge_reader, broker_writer),
                            self._forward_with_latency(broker_reader, bridge_writer),
                        )
                finally:
                    self.forget(broker_writer)
        self.forget(bridge_writer)

    async def _forward_with_latency(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Forwards each chunk after the latency, until either end closes."""
        in_flight: deque[bytes] = deque()

        def deliver_chunk() -> None:
            data = in_flight.popleft()
            if not writer.is_closing():
                self.passed_bytes += len(data)
                writer.write(data)

        while data := await reader.read(CHUNK_BYTES):
            in_flight.append(data)
            asyncio.get_running_loop().call_later(self.latency_s, deliver_chunk)
            if sum(map(len, in_flight)) > HIGH_WATER:
                await asyncio.sleep(self.latency_s)
        raise ConnectionResetError

    def forget(self, end: asyncio.StreamWriter) -> None:
        """Aborts a connection, dropping any data in flight."""
        self._writers.discard(end)
        end.transport.abort()

    def cut(self) -> None:
        self.cut_count += self.is_joined
        self.is_joined = False
        for writer in list(self._writers):
            self.forget(writer)

    def join(self) -> None:
        self.is_joined = True

    def state(self) -> dict[str, Any]:
        connection_count = len(self._writers) // 2
        return {
            "whole": self.is_joined,
            "cuts": self.cut_count,
            "connections": connection_count,
            "passed_bytes": self.passed_bytes,
        }

    async def close(self) -> None:
        self.cut()
        if self._server is not None:
            self._server.close()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._server.wait_closed(), 1.0)


class VirtualSites:
    """The brokers of a lab by site name, and its bridges by pair of sites."""

    def __init__(self, sites: Sites, bed: str, directory: Path, logs: Path) -> None:
        self.sites = sites
        self.brokers: dict[str, Broker] = {}
        self.lines: dict[tuple[str, str], Line] = {}
        next_hop: tuple[str, Line] | None = None
        for index in reversed(range(len(sites.names))):  # a bridge needs the port of the line to the next site
            site = sites.names[index]
            folder = directory / site
            folder.mkdir(mode=0o700, exist_ok=True)
            bridge_config = [] if next_hop is None else _bridge_config_lines(site, next_hop[0], next_hop[1].port, bed)
            # only mosquitto has bridges
            broker = Broker(folder, BoundedLog(logs / f"broker-{site}.log"), "mosquitto", bridge_config)
            self.brokers[site] = broker
            if index:
                next_hop = site, Line(sites.latency_ms[index - 1], broker.port)
                self.lines[sites.names[index - 1], site] = next_hop[1]

    def line(self, first: str, last: str) -> Line | None:
        return self.lines.get((first, last)) or self.lines.get((last, first))

    async def start(self) -> None:
        for line in self.lines.values():
            await line.start()
        for broker in self.brokers.values():
            await broker.start()

    def check(self) -> None:
        for broker in self.brokers.values():
            broker.check()

    async def close(self) -> None:
        for broker in self.brokers.values():
            broker.close()
        for line in self.lines.values():
            await line.close()

    def addresses(self) -> dict[str, tuple[str, int]]:
        return {site: (HOST, self.brokers[site].port) for site in self.sites.names}


def _bridge_config_lines(site: str, next_site: str, port: int, topic_prefix: str) -> list[str]:
    """The lines of mosquitto.conf for a bridge to the next site."""
    return [
        f"connection {site}-to-{next_site}",
        f"address {HOST}:{port}",
        f"topic {topic_prefix}/g/# both 0",
        "bridge_protocol_version mqttv311",
        "try_private true",  # messages do not loop back over the bridge
        "cleansession true",
        "keepalive_interval 5",
        "restart_timeout 1 2",
        "notifications true",  # $SYS/broker/connection/.../state
    ]
