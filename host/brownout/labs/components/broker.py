"""The broker of a virtual lab, as a child process: mosquitto if it starts here, otherwise iotcore (from pip).

It keeps the same port, even across kills. Its state comes from the kernel's process state and from whether the port
accepts connections. Must not know about boards: the proxy decides what passes between them.
"""

from __future__ import annotations

import asyncio
import importlib.metadata
import importlib.util
import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...errors import extra_install_command
from ...util.mosquitto import (
    CONFIG_NAME,
    NOT_INSTALLED,
    describe_mosquitto_problem,
    find_mosquitto,
    lab_config_lines,
)
from .process import REAP_WITHIN_S, BoundedLog, LabError, describe_exit, process_state, run_program

HOST = "127.0.0.1"
LISTENS_WITHIN_S = 30.0  # a Python broker takes a while to load
STOPS_WITHIN_S = 2.0
CONNECT_TIMEOUT_S = 1.0
IOTCORE = "import sys; sys.path[:] = [p for p in sys.path if p]; from iotcore._serve import main; main()"
# iotcore's own options cannot limit the segments, and by default its memory grows without bound.
RUMQTTD = """\
id = 0
[router]
id = 0
max_connections = 1000
max_outgoing_packet_count = 200
max_segment_size = 1048576
max_segment_count = 4
"""
RUMQTTD_LISTENER = """\
[{version}.1]
name = "{version}-1"
listen = "{address}"
next_connection_delay_ms = 1
[{version}.1.connections]
connection_timeout_ms = 60000
max_payload_size = 268435455
max_inflight_count = 100
dynamic_filters = true
"""


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return int(probe.getsockname()[1])


async def is_port_open(host: str, port: int) -> bool:
    """Whether that port accepts connections."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            _, writer = await asyncio.open_connection(host, port)
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True


class Broker:
    """All methods run in the event loop's thread."""

    host = HOST
    start_count = 0
    _process: subprocess.Popen[bytes] | None = None
    _last_exit: str | None = None
    _stdin_pipe_fd: int | None = None  # iotcore exits when its standard input is closed
    _should_run = False
    mqtt5_port: int | None = None  # iotcore has a port of its own for MQTT 5
    warning = ""  # why it is iotcore, although mosquitto is installed

    def __init__(self, directory: Path, log: BoundedLog, kind: str | None = None, more: Sequence[str] = ()) -> None:
        """more: further lines of mosquitto.conf."""
        self._port_holders: list[socket.socket] = []
        self.port = self._reserve_port()
        self._log = log
        mosquitto = find_mosquitto()
        problem = "" if kind == "iotcore" else describe_mosquitto_problem(directory)
        if mosquitto is not None and not problem and kind != "iotcore":
            self.kind, self.version = "mosquitto", mosquitto_version(mosquitto)
            self._command = [mosquitto, "-c", str(self._write_mosquitto_config(directory, more))]
        elif importlib.util.find_spec("iotcore") is not None and kind in (None, "iotcore"):
            self.kind, self.version = "iotcore", importlib.metadata.version("iotcore")
            if problem not in ("", NOT_INSTALLED):
                self.warning = f"the lab's broker is iotcore, because {problem}"
            path = directory / "rumqttd.toml"
            self.mqtt5_port = self._reserve_port()
            listeners = [
                RUMQTTD_LISTENER.format(version=version, address=f"{HOST}:{port}")
                for version, port in (("v4", self.port), ("v5", self.mqtt5_port))
            ]
            path.write_text(RUMQTTD + "".join(listeners), encoding="utf-8")
            self._command = [sys.executable, "-c", IOTCORE, json.dumps({"config_path": str(path)})]
        elif problem not in ("", NOT_INSTALLED):
            alternative = "" if kind else f"; or install iotcore with: {extra_install_command('virtual')}"
            raise LabError(f"this lab needs {kind or 'an MQTT broker'}, but {problem}{alternative}")
        else:
            broker_name = kind or "MQTT broker"
            raise LabError(f"no {broker_name}: install mosquitto, or iotcore with: {extra_install_command('virtual')}")

    def _reserve_port(self) -> int:
        """Binds a free port without listening, so that no other socket takes it while the broker is down."""
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        self._port_holders.append(holder)
        return int(holder.getsockname()[1])

    def _write_mosquitto_config(self, directory: Path, extra_lines: Sequence[str]) -> Path:
        path = directory / CONFIG_NAME
        path.write_text("\n".join([*lab_config_lines(self.port), *extra_lines]) + "\n", encoding="utf-8")
        return path

    async def start(self) -> None:
        """Starts the broker, or resumes it after a stall. On return it is listening, unless it was killed meanwhile."""
        self._should_run = True
        if self._process is not None:
            self._process.send_signal(signal.SIGCONT)
        else:
            self._spawn_process()
        deadline = asyncio.get_running_loop().time() + LISTENS_WITHIN_S
        while not await self.listening():
            if not self._should_run:
                return
            self.check()
            if self._process is None or asyncio.get_running_loop().time() > deadline:
                raise LabError(f"the broker ({self.kind}) does not listen on port {self.port}: {self._log.tail()}")
            await asyncio.sleep(0.01)

    def _spawn_process(self) -> None:
        read_fd, self._stdin_pipe_fd = os.pipe()
        try:
            self._process = self._log.spawn(self._command, stdin=read_fd)
        finally:
            os.close(read_fd)
        self.start_count += 1

    def kill(self) -> None:
        """Kills the broker without notifying its clients."""
        self._should_run = False
        self._stop_process(signal.SIGKILL)

    def _stop_process(self, signal_number: signal.Signals) -> None:
        if self._process is not None:
            self._process.send_signal(signal_number)
            try:
                code = self._process.wait(STOPS_WITHIN_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                code = self._process.wait(REAP_WITHIN_S)
            self._on_process_exit(code)

    def _on_process_exit(self, exit_code: int) -> None:
        self._last_exit = describe_exit(exit_code)
        self._process = None
        if self._stdin_pipe_fd is not None:
            os.close(self._stdin_pipe_fd)
            self._stdin_pipe_fd = None

    @property
    def pid(self) -> int | None:
        return None if self._process is None else self._process.pid

    @property
    def is_alive(self) -> bool:
        return self._process is not None

    async def stall(self) -> None:
        """Suspends the broker with SIGSTOP: connections stay open, but no messages move."""
        if self._process is None:
            raise LabError("the broker is not running: nothing to stall (`broker start` first)")
        self._process.send_signal(signal.SIGSTOP)
        deadline = asyncio.get_running_loop().time() + STOPS_WITHIN_S
        while process_state(self._process.pid) != "T":
            if asyncio.get_running_loop().time() > deadline:
                raise LabError("the broker did not stop within 2 s of SIGSTOP")
            await asyncio.sleep(0.001)

    def check(self) -> None:
        """Called when a child has ended, which may be the broker."""
        if self._process is not None and self._process.poll() is not None:
            self._on_process_exit(self._process.returncode)

    async def listening(self) -> bool:
        return all([await is_port_open(self.host, port) for port in (self.port, self.mqtt5_port) if port])

    async def state(self) -> dict[str, Any]:
        """The kernel's view of the process. `running`: it can serve; a stalled one only accepts connections."""
        pid = self._process.pid if self._process is not None else None
        state_letter = process_state(pid)
        is_running = state_letter is not None and state_letter not in "TZX"
        return {
            "kind": self.kind,
            "version": self.version,
            "port": self.port,
            "pid": pid,
            "process": state_letter,
            "running": is_running,
            "stalled": state_letter == "T",
            "listening": is_running and await self.listening(),
            "starts": self.start_count,
            "exit": self._last_exit,
        }

    def close(self) -> None:
        """Stops the broker permanently."""
        if self._process is not None and process_state(self._process.pid) == "T":
            self._process.send_signal(signal.SIGCONT)
        self._stop_process(signal.SIGTERM)
        for holder in self._port_holders:
            holder.close()


def mosquitto_version(program: str) -> str:
    match = re.search(r"mosquitto version (\S+)", run_program([program, "-h"], 5.0).stdout)
    return match.group(1) if match else "unknown"
