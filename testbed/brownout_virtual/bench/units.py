"""A stand-in for systemd's user manager on a bench's gateway: units from files, run in the gateway's namespace.

    systemctl --user daemon-reload
    systemctl --user enable|start|stop|restart|is-active|is-enabled|show [--quiet] [-p PROPERTY] NAME
    systemctl --user kill --signal=KILL NAME

It reads only the keys that our units use: ExecStart, Environment, Type and Restart. Output and exit codes follow
systemctl. Must not know any unit by name.
"""

from __future__ import annotations

import asyncio
import configparser
import shlex
import signal
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from brownout.labs.components.process import REAP_WITHIN_S, SYSTEM_PATH, BoundedLog

from .namespaces import Node
from .standins import Answer

READY_WITHIN_S = 20.0
RESTART_S = 1.0
LOOK_S = 0.1  # interval for checking whether a starting unit has exited instead
EXIT_NOT_RUNNING, EXIT_NOT_FOUND = 3, 5


@dataclass
class Unit:
    """A loaded unit file and its process. should_run: the unit was started, and has not been stopped since."""

    argv: list[str]
    environment: dict[str, str]
    notifies: bool
    restarts: bool
    should_run: bool = False
    process: subprocess.Popen[bytes] | None = None


def read_unit(text: str) -> Unit:
    parser = configparser.RawConfigParser(strict=False, delimiters=("=",), comment_prefixes=("#", ";"))
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    environment: dict[str, str] = {}
    for line in text.split("\n"):  # this key may occur several times
        if line.startswith("Environment="):
            for entry in shlex.split(line.partition("=")[2]):
                name, _, value = entry.replace("%%", "%").partition("=")
                environment[name] = value
    parser.read_string(text)
    service = parser["Service"]
    argv = [argument.replace("%%", "%").replace("$$", "$") for argument in shlex.split(service["ExecStart"])]
    return Unit(argv, environment, service.get("Type") == "notify", service.get("Restart") == "always")


class Units:
    """All methods run in the event loop thread of the bench's daemon. folder: contains the unit files.

    runtime: the units' XDG_RUNTIME_DIR, which is empty after a boot.
    """

    def __init__(self, node: Node, folder: Path, log: BoundedLog, runtime: Path | None = None) -> None:
        self._runtime_folder = runtime
        self._node = node
        self.prefix: tuple[str, ...] = ()  # a command through which the units are run
        self.folder = folder
        self._log = log
        self._units: dict[str, Unit] = {}
        self._enabled_names: set[str] = set()

    async def run(self, words: Sequence[str]) -> Answer:
        """Answers as `systemctl --user` would."""
        verb, args = words[0], list(words[1:])
        if verb == "daemon-reload":
            self._reload_unit_files()
            return 0, ""
        properties = [args[index + 1] for index, arg in enumerate(args[:-1]) if arg == "-p"]
        name = args[-1].removesuffix(".service") if args else ""
        unit = self._load_unit(name)
        if unit is None:
            not_found_message = f"Unit {name}.service could not be found.\n"
            return (1, "disabled\n") if verb == "is-enabled" else (EXIT_NOT_FOUND, not_found_message)
        if verb == "is-enabled":
            return (0, "enabled\n") if name in self._enabled_names else (1, "disabled\n")
        if verb == "is-active":
            return (0, "active\n") if self.pid(name) else (EXIT_NOT_RUNNING, "inactive\n")
        if verb == "show":
            state = {"MainPID": str(self.pid(name) or 0), "ActiveState": "active" if self.pid(name) else "inactive"}
            return 0, "".join(f"{key}={state.get(key, '')}\n" for key in properties or state)
        if verb in ("enable", "disable"):
            (self._enabled_names.add if verb == "enable" else self._enabled_names.discard)(name)
            return 0, ""
        if verb == "kill" and unit.process is not None:  # systemd restarts it
            if args[:-1] != ["--signal=KILL"]:
                return 1, f"Failed to parse signal string {args[0]}.\n"
            unit.process.kill()
            return 0, ""
        if verb in ("stop", "restart"):
            self._kill_unit(unit)
        if verb in ("start", "restart"):
            return await self._start_unit(name, unit)
        return (0, "") if verb == "stop" else (1, f"Unknown command verb {verb}.\n")

    def _load_unit(self, name: str) -> Unit | None:
        path = self.folder / f"{name}.service"
        if name not in self._units and name and "/" not in name and path.exists():
            self._units[name] = read_unit(path.read_text(encoding="utf-8"))
        return self._units.get(name)

    def _reload_unit_files(self) -> None:
        for name, unit in list(self._units.items()):
            path = self.folder / f"{name}.service"
            if path.exists():
                reloaded = read_unit(path.read_text(encoding="utf-8"))
                unit.argv, unit.environment = reloaded.argv, reloaded.environment
                unit.notifies, unit.restarts = reloaded.notifies, reloaded.restarts
            elif unit.process is None:
                del self._units[name]

    async def _start_unit(self, name: str, unit: Unit) -> Answer:
        """Starts a unit; if it notifies, waits until it is ready."""
        unit.should_run = True
        if unit.process is not None and unit.process.poll() is None:
            return 0, ""
        failure_reply = 1, f"Job for {name}.service failed because the control process exited with error code.\n"
        with (
            tempfile.TemporaryDirectory(prefix="brownout-") as folder,  # a bench's own path may be too long
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket,
        ):
            address = f"{folder}/notify"
            notify_socket.bind(address)
            notify_socket.setblocking(False)
            environment = {"PATH": SYSTEM_PATH, **unit.environment}
            if self._runtime_folder is not None:
                environment["XDG_RUNTIME_DIR"] = str(self._runtime_folder)
            if unit.notifies:
                environment["NOTIFY_SOCKET"] = address
            unit.process = self._log.spawn([*self._node.inside, *self.prefix, *unit.argv], env=environment)
            if not unit.notifies:
                return 0, ""
            return (0, "") if await self._wait_for_ready(notify_socket, unit) else failure_reply

    async def _wait_for_ready(self, notify_socket: socket.socket, unit: Unit) -> bool:
        """Waits for READY=1 with a single read, because cancelling and retrying a read could lose the message."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + READY_WITHIN_S
        receive_task = loop.create_task(loop.sock_recv(notify_socket, 4096))
        while (
            not receive_task.done()
            and loop.time() < deadline
            and unit.process is not None
            and unit.process.poll() is None
        ):
            await asyncio.wait({receive_task}, timeout=LOOK_S)
        if receive_task.done():
            return receive_task.result().startswith(b"READY=1")
        receive_task.cancel()
        await asyncio.wait({receive_task})
        self._kill_unit(unit)
        return False

    @staticmethod
    def _kill_unit(unit: Unit) -> None:
        unit.should_run = False
        if unit.process is not None:
            unit.process.send_signal(signal.SIGKILL)
            unit.process.wait(REAP_WITHIN_S)
            unit.process = None

    def pid(self, name: str) -> int | None:
        unit = self._units.get(name)
        return unit.process.pid if unit is not None and unit.process is not None else None

    @property
    def last_words(self) -> str:
        """The last line of the units' log, for an error message."""
        return self._log.tail()

    @property
    def pids(self) -> set[int]:
        return {unit.process.pid for unit in self._units.values() if unit.process is not None}

    def check(self) -> None:
        """Called when child processes have ended. Units with Restart=always are restarted after a short delay."""
        for name, unit in self._units.items():
            if unit.process is not None and unit.process.poll() is not None:
                unit.process = None
                if unit.should_run and unit.restarts:
                    asyncio.get_running_loop().call_later(RESTART_S, self._restart_unit, name)

    def _restart_unit(self, name: str) -> None:
        unit = self._units.get(name)
        if unit is not None and unit.should_run and unit.process is None:
            self._restart_task = asyncio.get_running_loop().create_task(self._start_unit(name, unit))

    def stop(self) -> None:
        """Ends everything at once, as a power cut does."""
        for unit in self._units.values():
            self._kill_unit(unit)

    async def boot(self) -> None:
        """Starts the units that are enabled."""
        self._units.clear()
        for name in sorted(self._enabled_names):
            unit = self._load_unit(name)
            if unit is not None:
                await self._start_unit(name, unit)
