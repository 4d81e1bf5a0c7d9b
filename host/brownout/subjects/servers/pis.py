"""Raspberry Pis of a bench as boards for servers. Their power is switched by the bench's outlets.

    <tools>/server/agent.py, <tools>/server/files/ (the start script), <tools>/server/data/ (the server's folder)
    ~/.config/systemd/user/brownout-server.service

The service returns after a boot. The host follows it through an SSH session, whose silence is the second witness of a
power cut. All of this is removed at the end of a run, before the next one, and by `heal`. A folder counts as
Brownout's only if it has Brownout's mark. If the user has a `server` there, `brownout-server` takes its place.
"""

from __future__ import annotations

import ipaddress
import socket
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

from ...config.rig.file import Rig
from ...config.rig.ledger import read_set_aside_boards
from ...contracts import Gateway, Progress
from ...errors import CannotResumeError, RigError, UsageError
from ...execution.base_session import RunStoppedError
from ...hardware.gateway.computers import (
    NFT_ADVICE,
    RETRY_INTERVAL_S,
    find_nft_prefix,
    require_lasting_files,
    wait_for_computer,
)
from ...hardware.gateway.connection import GatewayUnreachableError, SshGateway, open_gateway
from ...hardware.gateway.service import START_TIMEOUT_S, SystemdService, find_python, find_unit_folder, start_service
from ...hardware.gateway.setup import GatewayFile, install_files, sync_paths
from ...hardware.gateway.wifi_profiles import after_first_sync, require_lasting_wifi
from ...history.absences import BOARD_GATEWAYS_KEY
from ...labs import premises
from ...labs.bench import BenchSpec
from ...labs.bench.lab import BenchLab
from ...labs.bench.power import BenchPower
from ...labs.bench.qualify import saved_hardware_times
from ...labs.healing import ensure_powered
from ...labs.kinds import lab_kind_for
from ...labs.lab import wait_until
from .board import AGENT_FILE, ANSWER_TIMEOUT_S, ServerBoard, iter_messages
from .campaign import ServerTable
from .links import fit_to_kernel, remove_all_rules
from .machines import PacketFilter, run_for_each
from .pi_network import choose_packet_filter, read_network
from .start_command import place_files

SERVICE_NAME = "brownout-server"
UNIT = f"{SERVICE_NAME}.service"
FOLDER_NAMES = ("server", SERVICE_NAME)
MARK_FILE = "made-by-brownout"
# Prints `own`, `foreign` or `free` for each folder. Earlier releases left no mark but their agent.
OWNER_SCRIPT = f"""
for folder; do
    if [ -f "$folder/{MARK_FILE}" ] || grep -qs '^...Runs beside the server on each board' "$folder/agent.py"; then
        echo own
    elif [ -e "$folder" ] || [ -L "$folder" ]; then echo foreign
    else echo free
    fi
done
"""


def read_folder_owners(gateway: Gateway, tools: str) -> dict[str, str]:
    """Each folder that a server's files may be in -> `own`, `foreign` or `free`."""
    folders = [f"{tools}/{name}" for name in FOLDER_NAMES]
    owners = gateway.run(["sh", "-c", OWNER_SCRIPT, "sh", *folders]).stdout.split()[-len(folders) :]
    return dict(zip(folders, owners, strict=True))


def is_own_address(address: str) -> bool:
    """Whether packets to this address stay on this computer. Connecting a UDP socket sends nothing."""
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 1))
        return bool(probe.getsockname()[0] == address)
    return False


def _remove_rules(gateway: Gateway, nft_prefix: Sequence[str] | None) -> list[str]:
    had_rules = nft_prefix is not None and remove_all_rules(gateway, nft_prefix)
    return [f"{gateway.name}: the rules of link faults removed"] if had_rules else []


class Pi:
    """Implements machines.Machine. Creating it asks the Pi, and raises RigError if that does not answer."""

    def __init__(self, rig: Rig, name: str, gateway: Gateway) -> None:
        assert isinstance(gateway, SshGateway)
        self.gateway = gateway
        script = 'case $1 in /*) echo "$1";; *) echo "$PWD/$1";; esac; echo "$SSH_CONNECTION"'
        tools, connection = gateway.run(["sh", "-c", script, "sh", rig.gateways[name].tools]).stdout.splitlines()[-2:]
        if len(connection.split()) != 4:
            raise RigError(f"{name}: its SSH server does not set SSH_CONNECTION, so link faults could not spare SSH")
        host_address, _host_port, own_address, ssh_port = connection.split()
        self.address = rig.board(name).address or own_address
        self.network = read_network(gateway, self.address, host_address, int(ssh_port))
        self.hardware_addresses: Sequence[str] = self.network.hardware_addresses
        self.packet_filter = PacketFilter()  # it is chosen once the networks of all Pis are known
        self._tools = tools
        self._is_taken_over = False
        owners = read_folder_owners(gateway, tools)
        usable_folders = [folder for wanted in ("own", "free") for folder in owners if owners[folder] == wanted]
        if not usable_folders:
            raise RigError(f"{name}: Brownout has not made {' or '.join(owners)}; set `tools` to another folder")
        self._root = usable_folders[0]
        self.folder = f"{self._root}/data"
        self._agent_argv = [find_python(gateway), "-IS", f"{self._root}/{AGENT_FILE.name}"]
        self._nft_prefix = find_nft_prefix(gateway)

    @property
    def nft_prefix(self) -> Sequence[str]:
        """Raises RigError if this Pi's user may not change the rules."""
        if self._nft_prefix is None:
            raise RigError(f"board {self.gateway.name}: {NFT_ADVICE}")
        return self._nft_prefix

    def install(self, server: ServerTable) -> list[str]:
        require_lasting_files(self.gateway, self._root)
        self.gateway.run(["sh", "-c", f'mkdir -p -- "$1" && : >"$1/{MARK_FILE}"', "sh", self._root])
        paths = {word: f"{self._root}/files/{Path(word).name}" for word in server.files}
        files = [GatewayFile(self._agent_argv[-1], AGENT_FILE.read_bytes())]
        files += [GatewayFile(path, Path(server.folder, word).read_bytes()) for word, path in paths.items()]
        if self._is_taken_over and install_files(self.gateway, files[1:], dry_run=True):
            raise CannotResumeError(f"the server's files differ from those on {self.gateway.name}")
        install_files(self.gateway, files)
        self.gateway.run(["mkdir", "-p", "--", self.folder])
        sync_paths(self.gateway, [self.folder, self._root])
        argv = [*self._agent_argv, "serve", self._root]
        service = SystemdService(SERVICE_NAME, "Brownout: a server under test", argv, notifies=False)
        start_service(self.gateway, service, changed=True)
        return place_files(server.words, paths)

    def follow_agent(self, board: ServerBoard) -> None:
        """Returns when the session has ended."""
        with closing(self.gateway.open_stream(after_first_sync([*self._agent_argv, "attach", self._root]))) as stream:
            board.follow(stream)

    def restart_agent(self) -> bool:
        """Returns False if the Pi does not answer."""
        try:
            self.gateway.run(["systemctl", "--user", "start", UNIT], timeout_s=START_TIMEOUT_S)
        except GatewayUnreachableError:
            return False
        return True

    def stop_server(self) -> None:
        """Ends the server and its link faults, and keeps its data."""
        self._kill_server()
        _remove_rules(self.gateway, self._nft_prefix)

    def take_over_server(self) -> None:
        """For a run that is resumed. Raises CannotResumeError if its data has gone."""
        if self.gateway.run(["test", "-d", self.folder], check=False).exit_code:
            raise CannotResumeError(
                f"the server's data on {self.gateway.name} has been removed. `brownout heal` does that, and so does a"
                " run that was begun without --resume"
            )
        self._is_taken_over = True
        self.stop_server()

    def remove_server(self) -> list[str]:
        """Removes the server, its service, its files and its link faults. Returns a sentence for what there was."""
        gateway, removed = self.gateway, []
        unit_path = f"{find_unit_folder(gateway)}/{UNIT}"
        folders = [folder for folder, owner in read_folder_owners(gateway, self._tools).items() if owner == "own"]
        if folders or not gateway.run(["test", "-e", unit_path], check=False).exit_code:
            self._kill_server()
            for verb in ("stop", "disable"):
                gateway.run(["systemctl", "--user", verb, UNIT], timeout_s=START_TIMEOUT_S, check=False)
            gateway.run(["rm", "-rf", "--", *folders, unit_path], timeout_s=START_TIMEOUT_S)
            gateway.run(["systemctl", "--user", "daemon-reload"], timeout_s=START_TIMEOUT_S, check=False)
            removed.append(f"{gateway.name}: the server stopped, and its service and data removed")
        # This comes last, so that a right that was lost meanwhile keeps nothing else from being removed.
        return removed + _remove_rules(gateway, self._nft_prefix)

    def _kill_server(self) -> None:
        """An orderly end may wait long for peers that have gone."""
        with suppress(OSError), closing(self.gateway.open_stream([*self._agent_argv, "attach", self._root])) as stream:
            stream.set_timeout(ANSWER_TIMEOUT_S)
            stream.send(b'{"do": "kill", "number": 0}\n')
            for message in iter_messages(stream):
                if message.get("answers") == 0:
                    return


class Pis:
    """Implements machines.Machines. holder: shown to others who want the bench meanwhile.

    awaits_resume: if the run breaks off, the servers are stopped, but their data stays.
    """

    client_prefix: Sequence[str] = ()
    leftovers = ""
    power: BenchPower

    def __init__(
        self, rig: Rig, holder: str, progress: Progress, has_link_faults: bool, awaits_resume: bool = False
    ) -> None:
        assert isinstance(rig.place, BenchSpec)
        self.lease_s = rig.place.links.lease_s
        self.machines: dict[str, Pi] = {}
        self._rig, self._holder, self._progress, self._has_link_faults = rig, holder, progress, has_link_faults
        self._boards: Mapping[str, ServerBoard] = {}
        self._errors: dict[str, RigError] = {}  # board -> why it could not be followed, the last time
        self._has_ended = threading.Event()
        self._awaits_resume = awaits_resume

    def open(self, stack: ExitStack, boards: Mapping[str, ServerBoard]) -> None:
        self._boards = boards
        guard = stack.enter_context(lab_kind_for(self._rig).lock_boards(self._holder))
        lab = stack.enter_context(closing(BenchLab(self._rig, guard, carried_boards=())))
        self._lab = lab
        lab.undo_faults_if_host_dies(list(boards))
        power = lab.open_switches().power
        assert isinstance(power, BenchPower)
        power.is_enumerated = lambda board: boards[board].is_reachable
        power.revive = lambda board: self.machines[board].restart_agent()
        self.power = power
        power.switch_on(list(boards))  # a killed run may have left one off

        def reach(name: str) -> None:
            if error := wait_for_computer(lab.gateways[name], self._rig.boots_within_s(name)):
                raise error
            if self._rig.board(name).outlet:
                require_lasting_wifi(lab.gateways[name])
            self.machines[name] = Pi(self._rig, name, lab.gateways[name])
            if self._rig.use is not None and self._rig.use.is_continued:
                self.machines[name].take_over_server()
            else:
                self.machines[name].remove_server()

        run_for_each(reach, boards)
        self._require_network()
        if self._has_link_faults:
            run_for_each(self._prepare_link_faults, boards)
        for line in premises.describe_failures(list(premises.list_computer_checks(self._rig, list(boards)))):
            self._progress(f"warning: {line}", 1, 1)
        stack.push(self._remove_servers)

    def _require_network(self) -> None:
        for name, pi in self.machines.items():
            address = ipaddress.ip_address(pi.address)
            if address.version != 4 or address.is_loopback:
                raise UsageError(
                    f"{self._rig.source}: board {name} is reached at {address}; give its [[board]] the IPv4 `address`"
                    " under which the other Pis and this computer reach it"
                )
            if self._has_link_faults and is_own_address(pi.address):
                raise UsageError(
                    f"{self._rig.source}: board {name} is this computer, so link faults would cut the clients too; run"
                    " Brownout on another one"
                )

    def _prepare_link_faults(self, name: str) -> None:
        pi, networks = self.machines[name], {other: pi.network for other, pi in self.machines.items()}
        pi.packet_filter = fit_to_kernel(choose_packet_filter(name, networks), pi.gateway, pi.nft_prefix)

    def start(self) -> None:
        for name in self._boards:
            threading.Thread(target=self._keep_following, args=(name,), name=f"agent of {name}", daemon=True).start()
        self._wait_for_agents(list(self._boards))
        if missing := [name for name, board in self._boards.items() if not board.is_reachable]:
            advice = f"run `journalctl --user-unit {SERVICE_NAME}` there"
            raise self._errors.get(missing[0]) or RigError(f"board {missing[0]}: {UNIT} does not answer; {advice}")

    def _keep_following(self, name: str) -> None:
        while not self._has_ended.is_set():
            try:
                self.machines[name].follow_agent(self._boards[name])
            except RigError as error:  # it is off, or still booting
                self._errors[name] = error
            self._has_ended.wait(RETRY_INTERVAL_S)

    def _wait_for_agents(self, names: Sequence[str]) -> None:
        timeout_s = max(map(self._rig.boots_within_s, names), default=0.0)
        wait_until(lambda: all(self._boards[name].is_reachable for name in names), timeout_s, RETRY_INTERVAL_S / 4)

    def heal(self, lost_boards: frozenset[str]) -> list[str]:
        names = [name for name in self._boards if name not in lost_boards]
        # A Pi whose switch is on may be booting, and must not lose its power for that.
        states = self.power.state(names)
        self._wait_for_agents([name for name in names if states[name].evidence["switch"] == "on"])
        switched_on = ensure_powered(self.power, names, self._wait_for_agents)
        return [f"power switched on: {', '.join(switched_on)}"] if switched_on else []

    def check(self) -> None:
        """A Pi that has gone is a mishap, which the run notices by itself."""

    def find_switch_window_ns(self, board: str) -> tuple[int, int] | None:
        window = self.power.switch_windows.get(board)
        return None if window is None else (window.started_ns, window.ended_ns)

    def facts(self, start_s: float) -> dict[str, Any]:
        """The session makes room in the plan for switches and boots. A boot here includes the server's start."""
        boot_s, switch_times = saved_hardware_times(self._rig, list(self._boards))
        return {"boot_s": round(boot_s + start_s, 1), "switch_times": switch_times}

    def last_facts(self) -> dict[str, Any]:
        return {BOARD_GATEWAYS_KEY: {name: list(self._lab.gateways_for_board(name)) for name in self._boards}}

    def unreachable_gateways(self) -> dict[str, int]:
        needed = {gateway for name in self._boards for gateway in self._lab.gateways_for_board(name)}
        return {name: since_ns for name, since_ns in self._lab.unreachable_gateways().items() if name in needed}

    def _remove_servers(self, error_class: type[BaseException] | None, *_details: object) -> None:
        self._has_ended.set()
        has_broken_off = error_class is not None and not issubclass(error_class, RunStoppedError)
        if keeps_data := self._awaits_resume and has_broken_off:
            self.leftovers = "the servers' data is kept for --resume"

        def remove(name: str) -> None:
            if not self._boards[name].is_reachable:  # a fault may have taken it for good
                self.power.switch_on([name])
                wait_for_computer(self.machines[name].gateway, self._rig.boots_within_s(name))
            if keeps_data:
                self.machines[name].stop_server()
            else:
                self.machines[name].remove_server()

        try:
            run_for_each(remove, self.machines)
        except RigError as error:
            self.leftovers = f"a server or its link faults may be left: {error}"
            self._progress(f"warning: {self.leftovers}; the next run or `brownout heal` removes them", 1, 1)


def remove_servers(rig: Rig) -> list[str]:
    """Removes what runs with servers have left on the rig's Pis. Returns what it did."""
    removed: list[str] = []

    def remove(name: str) -> None:
        # Healing has already named a Pi that is out of reach, or the run has given it up.
        with suppress(GatewayUnreachableError), closing(open_gateway(rig.gateways[name])) as gateway:
            if "own" in read_folder_owners(gateway, rig.gateways[name].tools).values():
                removed.extend(Pi(rig, name, gateway).remove_server())
            else:
                removed.extend(_remove_rules(gateway, find_nft_prefix(gateway)))

    set_aside = read_set_aside_boards(rig.source)
    run_for_each(remove, [name for name in rig.computers if name not in set_aside])
    return sorted(removed)
