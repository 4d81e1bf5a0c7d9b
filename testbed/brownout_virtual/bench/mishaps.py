"""Breaks a bench in unplanned ways, for tests: sshd dies, a gateway reboots, a port is renamed, a disk fills up.

    ask(DIRECTORY, "west", "reboot", "off")      called by a test; the daemon handles it in `Mishaps.run`

Reachable only through a gateway's control socket, so no campaign or stand-in tool can call it. Must not know how the
host responds.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

from brownout.labs.components.broker import is_port_open
from brownout.labs.components.process import CommandError, LabError, spawn

from .namespaces import kill_node_processes
from .namespaces import processes as processes
from .namespaces import tell as tell
from .parts import BenchComponents
from .servers import SSH_PORT
from .standins import Answer

NAME = "mishap"
WITHIN_S = 20.0
DISK_BYTES = 256 * 1024
LIBFAKETIME = ("usr/lib/*/faketime/libfaketime.so.1", "usr/lib*/faketime/libfaketime.so.1")
WORDS = (
    "sshd kill|start, reboot off|on [hub], disk full|free, clock SECONDS, rename BOARD NAME, plug out|in BOARD,"
    " die BOARD, gang, renumber"
)


def ask(directory: Path, gateway: str, *words: str) -> str:
    """Causes a mishap on a gateway of the bench in `directory`. Raises LabError with the reason if that fails."""
    folder_fd = os.open(directory / "gateways" / gateway, os.O_PATH | os.O_DIRECTORY)
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(WITHIN_S)
            connection.connect(f"/proc/self/fd/{folder_fd}/control.sock")  # the real path may be too long for a socket
            request = "\0".join([NAME, *words]).encode()
            connection.sendall(b"%d\n%s" % (len(request), request))
            reply = b""
            while data := connection.recv(65536):
                reply += data
    finally:
        os.close(folder_fd)
    header, _, text = reply.decode().partition("\n")
    if header.split()[0] != "0":
        raise LabError(text.strip())
    return text


def find_libfaketime() -> Path:
    libraries = [path for pattern in LIBFAKETIME for path in sorted(Path("/").glob(pattern))]
    if not libraries:
        raise LabError("no libfaketime on this machine: install it (`apt install faketime`)")
    return libraries[0]


def clock(folder: Path) -> tuple[str, ...]:
    """Returns the libfaketime environment variables that let a file in a gateway's folder shift its clock."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "clock").write_text("+0s\n", encoding="utf-8")
    return (
        f"LD_PRELOAD={find_libfaketime()}",
        f"FAKETIME_TIMESTAMP_FILE={folder / 'clock'}",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "FAKETIME_CACHE_DURATION=1",
    )


class Mishaps:
    """All methods run in the event loop thread of the bench's daemon."""

    def __init__(self, bench: BenchComponents) -> None:
        self._bench = bench

    async def run(self, gateway: str, words: Sequence[str]) -> Answer:
        bench = self._bench
        match words:
            case ["rename", board, name]:
                self._rename_port(board, name)
            case ["plug", direction, board] if board in bench.chips:
                (bench.chips[board].power_off if direction == "out" else bench.chips[board].power_on)()
            case ["die", board] if board in bench.chips:  # for good: its outlet feeds nothing any more
                for outlet in bench.supplies[gateway].outlets:
                    outlet.board = None if outlet.board == board else outlet.board
                bench.chips[board].power_off()
            case ["renumber"]:
                self._renumber_usb_buses(gateway)
            case ["gang"]:  # one switch for all ports from now on, as in most cheap hubs
                for outlet in bench.supplies[gateway].outlets:
                    outlet.gang = "all"
            case ["sshd", "kill"]:
                self._kill_sshd(gateway)
            case ["sshd", "start"]:
                await self._start_sshd(gateway)
            case ["reboot", "off"]:
                self._shut_down_gateway(gateway)
            case ["reboot", "on"]:
                await self._boot_gateway(gateway)
            case ["reboot", "off", "hub"]:
                self._shut_down_gateway(gateway)
                self._switch_all_outlets(gateway, on=False)
            case ["reboot", "on", "hub"]:
                await self._boot_gateway(gateway, powers_hub=True)
            case ["disk", "full" | "free" as disk_state]:
                self._set_disk_full(gateway, disk_state == "full")
            case ["clock", seconds]:
                self._shift_clock(gateway, seconds)
            case _:
                raise CommandError(f"allowed: {WORDS}")
        return 0, ""

    def _switch_all_outlets(self, gateway: str, *, on: bool) -> None:
        """Many hubs drop all ports when their host shuts down, and power them all when it boots."""
        supply = self._bench.supplies[gateway]
        for outlet in supply.outlets:
            supply.switch(outlet.device, outlet.number, on)

    def _renumber_usb_buses(self, gateway: str) -> None:
        """As after a reboot in which another USB controller was found first."""

        def renumber(hub: str) -> str:
            bus, _, path = hub.partition("-")
            return f"{int(bus) + 2}-{path}"

        for outlet in self._bench.supplies[gateway].outlets:
            if outlet.halves:
                outlet.device = renumber(outlet.device)
                outlet.halves = {renumber(half): on for half, on in outlet.halves.items()}

    def _kill_sshd(self, gateway: str) -> None:
        """Kills sshd, its sessions and their commands, but not the broker, its proxy or processes that hold a pin."""
        bench = self._bench
        spared_pids = {bench.broker.pid if bench.broker else None, *bench.units[gateway].pids, *bench.pin_holder_pids}
        bench.sshd[gateway].stop()
        kill_node_processes(bench.network.gateways[gateway], spared_pids)

    async def _start_sshd(self, gateway: str) -> None:
        """Starts sshd, and returns when it answers."""
        self._bench.sshd[gateway].start()
        async with asyncio.timeout(WITHIN_S):
            while not await is_port_open(self._bench.network.gateways[gateway].address, SSH_PORT):
                await asyncio.sleep(0.01)

    def _shut_down_gateway(self, gateway: str) -> None:
        """Kills everything on the gateway, and its network; boards and hubs keep their power."""
        bench = self._bench
        bench.sshd[gateway].stop()
        bench.units[gateway].stop()
        if gateway == bench.broker_gateway.name and bench.broker is not None:
            bench.broker.kill()
        kill_node_processes(bench.network.gateways[gateway])
        bench.network.remove_gateway(gateway)

    async def _boot_gateway(self, gateway: str, *, powers_hub: bool = False) -> None:
        """Boots the gateway, with a network that has no rules and with the services that start automatically."""
        bench = self._bench
        await asyncio.to_thread(bench.network.restore_gateway, gateway)
        bench.access_points[gateway].restart()
        if powers_hub:  # only now, since boards that get power need their links
            self._switch_all_outlets(gateway, on=True)
        await self._start_sshd(gateway)
        if gateway == bench.broker_gateway.name and bench.broker is not None:
            await bench.broker.start()
        await bench.units[gateway].boot()

    def _set_disk_full(self, gateway: str, is_full: bool) -> None:
        """Mounts a small, full disk on the folders that sessions write to (tools and home), or unmounts it."""
        sshd = self._bench.sshd[gateway]
        for folder in (self._bench.gateway_folder(gateway) / "bin", self._bench.gateway_folder(gateway) / "home"):
            if is_full:
                script = (
                    'mount -t tmpfs -o size="$2" disk /mnt && cp -a "$1/." /mnt && mount --move /mnt "$1" && '
                    '{ cat /dev/zero > "$1/ballast" 2>/dev/null || test -s "$1/ballast"; }'
                )
            else:
                script = 'umount "$1"'
            self._run_in_mount_namespace(sshd.pid, "sh", "-c", script, "sh", str(folder), str(DISK_BYTES))

    @staticmethod
    def _run_in_mount_namespace(pid: int | None, *argv: str) -> None:
        """Runs a command in the mount namespace of a gateway's sessions."""
        command = spawn(["nsenter", f"--mount=/proc/{pid}/ns/mnt", *argv], stderr=subprocess.PIPE)
        _, stderr = command.communicate(timeout=WITHIN_S)
        if command.returncode:
            raise LabError(f"{argv[0]}: {stderr.decode(errors='replace').strip() or command.returncode}")

    def _shift_clock(self, gateway: str, seconds: str) -> None:
        """Shifts the wall clock for all processes on the gateway. The monotonic clock does not change."""
        file = self._bench.gateway_folder(gateway) / "clock"
        if not file.exists() or not re.fullmatch(r"[+-]\d{1,9}", seconds):
            raise CommandError("clock takes seconds such as +3600, on a bench that was started with --movable-clocks")
        file.write_text(f"{seconds}s\n", encoding="utf-8")

    def _rename_port(self, board: str, name: str) -> None:
        """Makes the board's device reappear under another name. An empty name restores the original one."""
        if board not in self._bench.chips:
            raise CommandError(f"no board {board!r}")
        self._bench.chips[board].cable.rename(self._bench.paths.serial / (name or board))
