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

from ..broker import answers
from ..process import CommandError, LabError, spawn
from .namespaces import end_all
from .namespaces import processes as processes
from .namespaces import tell as tell
from .parts import Parts
from .servers import SSH_PORT
from .standins import Answer

NAME = "mishap"
WITHIN_S = 20.0
DISK_BYTES = 256 * 1024
LIBFAKETIME = ("usr/lib/*/faketime/libfaketime.so.1", "usr/lib*/faketime/libfaketime.so.1")
WORDS = "sshd kill|start, reboot off|on, disk full|free, clock SECONDS, rename BOARD NAME, plug out|in BOARD, gang"


def ask(directory: Path, gateway: str, *words: str) -> str:
    """Causes a mishap on a gateway of the bench in `directory`. Raises LabError with the reason if that fails."""
    folder = os.open(directory / "gateways" / gateway, os.O_PATH | os.O_DIRECTORY)
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(WITHIN_S)
            connection.connect(f"/proc/self/fd/{folder}/control.sock")  # the real path may be too long for a socket
            request = "\0".join([NAME, *words]).encode()
            connection.sendall(b"%d\n%s" % (len(request), request))
            answer = b""
            while data := connection.recv(65536):
                answer += data
    finally:
        os.close(folder)
    head, _, text = answer.decode().partition("\n")
    if head.split()[0] != "0":
        raise LabError(text.strip())
    return text


def clock(folder: Path) -> tuple[str, ...]:
    """Returns the libfaketime environment variables that let a file in a gateway's folder shift its clock."""
    found = [path for pattern in LIBFAKETIME for path in sorted(Path("/").glob(pattern))]
    if not found:
        raise LabError("no libfaketime on this machine: install it (`apt install faketime`)")
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "clock").write_text("+0s\n", encoding="utf-8")
    return (
        f"LD_PRELOAD={found[0]}",
        f"FAKETIME_TIMESTAMP_FILE={folder / 'clock'}",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "FAKETIME_CACHE_DURATION=1",
    )


class Mishaps:
    """All methods run in the event loop thread of the bench's daemon."""

    def __init__(self, bench: Parts) -> None:
        self._bench = bench

    async def run(self, gateway: str, words: Sequence[str]) -> Answer:
        bench = self._bench
        match words:
            case ["rename", board, name]:
                self._rename(board, name)
            case ["plug", way, board] if board in bench.chips:
                (bench.chips[board].power_off if way == "out" else bench.chips[board].power_on)()
            case ["gang"]:  # one switch for all ports from now on, as in most cheap hubs
                for outlet in bench.supplies[gateway].outlets:
                    outlet.gang = "all"
            case ["sshd", "kill"]:
                self._kill_sshd(gateway)
            case ["sshd", "start"]:
                await self._start_sshd(gateway)
            case ["reboot", "off"]:
                self._off(gateway)
            case ["reboot", "on"]:
                await self._on(gateway)
            case ["disk", "full" | "free" as how]:
                self._disk(gateway, how == "full")
            case ["clock", seconds]:
                self._clock(gateway, seconds)
            case _:
                raise CommandError(f"allowed: {WORDS}")
        return 0, ""

    def _kill_sshd(self, gateway: str) -> None:
        """Kills sshd, its sessions and their commands, but not the broker, its proxy or processes that hold a pin."""
        bench = self._bench
        others = {bench.broker.pid if bench.broker else None, *bench.units[gateway].pids, *bench.holders}
        bench.sshd[gateway].stop()
        end_all(bench.network.gateways[gateway], others)

    async def _start_sshd(self, gateway: str) -> None:
        """Starts sshd, and returns when it answers."""
        self._bench.sshd[gateway].start()
        async with asyncio.timeout(WITHIN_S):
            while not await answers(self._bench.network.gateways[gateway].address, SSH_PORT):
                await asyncio.sleep(0.01)

    def _off(self, gateway: str) -> None:
        """Kills everything on the gateway, and its network; boards and hubs keep their power."""
        bench = self._bench
        bench.sshd[gateway].stop()
        bench.units[gateway].stop()
        if gateway == bench.broker_gateway.name and bench.broker is not None:
            bench.broker.kill()
        end_all(bench.network.gateways[gateway])
        bench.network.remove_gateway(gateway)

    async def _on(self, gateway: str) -> None:
        """Boots the gateway, with a network that has no rules and with the services that start automatically."""
        bench = self._bench
        await asyncio.to_thread(bench.network.restore_gateway, gateway)
        bench.air[gateway].restart()
        await self._start_sshd(gateway)
        if gateway == bench.broker_gateway.name and bench.broker is not None:
            await bench.broker.start()
        await bench.units[gateway].boot()

    def _disk(self, gateway: str, full: bool) -> None:
        """Mounts a small, full disk on the folders that sessions write to (tools and home), or unmounts it."""
        sshd = self._bench.sshd[gateway]
        for folder in (self._bench.folder(gateway) / "bin", self._bench.folder(gateway) / "home"):
            if full:
                script = (
                    'mount -t tmpfs -o size="$2" disk /mnt && cp -a "$1/." /mnt && mount --move /mnt "$1" && '
                    '{ cat /dev/zero > "$1/ballast" 2>/dev/null || test -s "$1/ballast"; }'
                )
            else:
                script = 'umount "$1"'
            self._inside(sshd.pid, "sh", "-c", script, "sh", str(folder), str(DISK_BYTES))

    @staticmethod
    def _inside(process: int | None, *words: str) -> None:
        """Runs a command in the mount namespace of a gateway's sessions."""
        command = spawn(["nsenter", f"--mount=/proc/{process}/ns/mnt", *words], stderr=subprocess.PIPE)
        _, said = command.communicate(timeout=WITHIN_S)
        if command.returncode:
            raise LabError(f"{words[0]}: {said.decode(errors='replace').strip() or command.returncode}")

    def _clock(self, gateway: str, seconds: str) -> None:
        """Shifts the wall clock for all processes on the gateway. The monotonic clock does not change."""
        file = self._bench.folder(gateway) / "clock"
        if not file.exists() or not re.fullmatch(r"[+-]\d{1,9}", seconds):
            raise CommandError("clock takes seconds such as +3600, on a bench that was started with --movable-clocks")
        file.write_text(f"{seconds}s\n", encoding="utf-8")

    def _rename(self, board: str, name: str) -> None:
        """Makes the board's device reappear under another name. An empty name restores the original one."""
        if board not in self._bench.chips:
            raise CommandError(f"no board {board!r}")
        self._bench.chips[board].cable.rename(self._bench.paths.serial / (name or board))
