"""Operates a rig without a campaign: switches power and links, flashes boards, and heals faults.

It works the same on every kind of lab. Listening to the boards is left to watched_rig.py.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Self

from ..config.campaign.file import Campaign
from ..config.faults.kinds import HOST
from ..config.faults.planned import PlannedFault, link_rules
from ..config.rig.boards import (
    SMALL_HEAP_FETCH_BYTES,
    SMALL_HEAP_PLATFORM,
    BoardModel,
    load_board_model,
    with_uart_window,
)
from ..config.rig.file import PlannedBoard, Rig, choose_boards
from ..config.rig.ledger import format_set_aside_advice, read_set_aside_boards
from ..config.rig.usb_ports import find_usb_port_kind
from ..contracts import Progress, Support, quiet
from ..errors import HealError, RigError, UsageError
from ..hardware.flashing.board_heap import KEEPS_BLUETOOTH_KEY
from ..hardware.flashing.build import Firmware, build_firmware
from ..hardware.flashing.flash import flash_boards, install_projects, raise_if_flash_failed, restore_boards
from ..hardware.flashing.heap_needs import required_heap_kib
from ..hardware.flashing.install_advice import format_install_advice
from ..hardware.flashing.memory_limits import describe_capacity, find_shared_limits
from ..hardware.flashing.project_record import AFTER_FOLDER, BoardProject, name_files
from ..hardware.flashing.session import FlashResult, FlashTarget
from ..on_gateway.serial_agent import GatewayPort
from ..protocols.registry import DEFAULT_PROTOCOLS, protocol_config_entries, signing_keys_entry
from ..subject_table import list_subject_folders
from . import cluster_file
from .bench import budgets
from .bench.power import BenchPower
from .founding import ClusterRecord, describe_readmission
from .healing import RigHealer, ensure_powered
from .kinds import lab_kind_for
from .lab import Lab, LabSetup
from .run_part import RunPart

MAX_VOTERS = 7  # among boards that `brownout flash` flashes


@dataclass(frozen=True)
class BoardEndpoints:
    """Where one board is reached."""

    name: str
    serial_port: str
    mqtt_host: str
    mqtt_port: int


def board_roles_outside_run(rig: Rig) -> tuple[PlannedBoard, ...]:
    """Returns the roles of the boards outside a run: the first seven vote, and the others are learners."""
    set_aside_boards = read_set_aside_boards(rig.source)
    rig = rig.to_flash()
    boards = [board for board in rig.boards if board.model and board.name not in set_aside_boards]
    serial_count, board_count = sum(board.mesh == "serial" for board in boards), len(boards)
    return choose_boards(rig, "by hand", min(MAX_VOTERS, board_count), max(0, board_count - MAX_VOTERS), serial_count)


class OpenRig:
    """The switches of a rig that is up: what `brownout power`, `link`, `flash` and `heal` use.

    holder: shown to others who want the rig meanwhile. read_only: a persistent virtual lab is then not locked.
    A bench is locked even then, because its serial ports are opened.
    """

    def __init__(self, rig: Rig, *, holder: str = "brownout at work", read_only: bool = False) -> None:
        self.rig = rig
        self.holder = holder
        self._read_only = read_only
        self._stack = ExitStack()

    def __enter__(self) -> Self:
        try:
            self.acquire_lab()
        except BaseException:
            self._stack.close()
            raise
        return self

    def __exit__(self, *_exception: object) -> None:
        self._stack.close()

    def acquire_lab(self, setup: LabSetup | None = None) -> Lab:
        """Opens and locks the lab. setup: given if it is for a run."""
        rig = self.rig if setup is None else self.rig.in_use()
        lab = self._stack.enter_context(lab_kind_for(rig).open_lab(self.holder, setup, read_only=self._read_only))
        self.attach_lab(lab)
        return lab

    def attach_lab(self, lab: Lab) -> None:
        self.lab = lab
        set_aside_boards = read_set_aside_boards(self.rig.source)  # left out of `all`; a command has to name them
        self.names: tuple[str, ...] = tuple(name for name in lab.description["boards"] if name not in set_aside_boards)
        self.endpoints = {
            name: BoardEndpoints(name, lab.serial_port(name), *lab.broker_address(name))
            for name in lab.description["boards"]
        }
        self.broker_address = lab.broker_address()
        self.brokers: dict[str, tuple[str, int]] = lab.site_broker_addresses()
        self.broker_addresses = list(self.brokers.values()) or [self.broker_address]
        switches = lab.open_switches()
        self._stack.callback(switches.close)
        self.switches = switches
        self.gateway = switches.gateway
        self.power = switches.power
        self.link = switches.link
        self.broker = switches.broker
        self.cable = switches.cable
        self.storage = switches.storage
        self.conditions = switches.conditions
        self.supply = switches.supply

    def support(self, kind: str) -> Support:
        return self.rig.support[kind]

    def open_cluster_record(self) -> ClusterRecord:
        every_board = replace(self.rig, chosen=None)  # a run may use only some
        return ClusterRecord(self.lab.cluster_path, board_roles_outside_run(every_board))

    def write_flash_targets(self, targets: Sequence[FlashTarget], **options: Any) -> list[FlashResult]:
        """Calls `flash_boards` within a bench's erase budget. RigError names every board that could not be flashed."""
        self.prepare_flashing(targets, options.get("progress", quiet))
        return self.write_prepared_targets(targets, **options)

    def prepare_flashing(self, targets: Sequence[FlashTarget], progress: Progress) -> None:
        """Raises RigError if these boards cannot be flashed now."""
        self.lab.require_free_ports([target.board for target in targets])
        self.lab.prepare_for_replicas()
        if self.lab.ledger is not None:
            budgets.require_erase_budget(self.lab.ledger, targets)
        self._set_up_computers([target.board for target in targets], progress)

    def write_prepared_targets(
        self, targets: Sequence[FlashTarget], *, is_for_run: bool = False, **options: Any
    ) -> list[FlashResult]:
        """is_for_run: the boards leave the cluster that `brownout flash` gave them."""
        ledger = self.lab.ledger
        custom_bytes = max(
            (sum(len(file.data) for file in target.firmware.custom_files) for target in targets), default=0
        )
        results = flash_boards(
            targets, rescue=self.reset_board, need_kib=partial(required_heap_kib, custom_bytes=custom_bytes), **options
        )
        if ledger is not None:
            budgets.record_flash_erases(ledger, targets, results)
        if is_for_run:
            self._note_departed([result.board for result in results if result.genesis], for_run=True)
        if latecomers := [result.board for result in results if result.awaits_readmission]:
            options.get("progress", quiet)(describe_readmission(latecomers), 1, 1)
        _report_set_aside_files(results, options.get("progress", quiet))
        for result in results:
            for path, name in result.kept.items():
                options.get("progress", quiet)(f"{result.board}: its own {path} is kept there as {name}", 1, 1)
        if tight_boards := [result.board for result in results if not result.line_numbers]:
            note = f"{', '.join(tight_boards)}: short of memory, so the firmware's tracebacks have no line numbers"
            options.get("progress", quiet)(note, 1, 1)
        if shared_limits := find_shared_limits(result.limits for result in results):
            capacity_text = describe_capacity({**targets[0].config, **shared_limits})
            options.get("progress", quiet)(f"the boards have memory for {capacity_text}", 1, 1)
        if short_boards := [result.board for result in results if result.may_run_out_of_memory]:
            options.get("progress", quiet)(f"{', '.join(short_boards)}: too little memory, flashed by --force", 1, 1)
        raise_if_flash_failed(results)
        return results

    def install_projects(
        self, targets: Sequence[FlashTarget], projects: Mapping[str, BoardProject], **options: Any
    ) -> list[FlashResult]:
        """Calls `install_projects` within a bench's erase budget. RigError names every board that has failed."""
        names, ledger, progress = [target.board for target in targets], self.lab.ledger, options["progress"]
        self.lab.require_free_ports(names)
        if ledger is not None:
            budgets.require_erase_budget(ledger, targets)
        self._set_up_computers(names, progress)
        results = install_projects(targets, projects, **{"rescue": self.reset_board, **options})
        if ledger is not None:
            budgets.record_flash_erases(ledger, targets, results)
        if not options.get("is_for_run"):
            self._note_departed([result.board for result in results if not result.error], for_run=False)
            _report_set_aside_files(results, progress)
        raise_if_flash_failed(results)
        return results

    def uninstall_firmware(self, progress: Progress = quiet, boards: Sequence[str] | None = None) -> list[FlashResult]:
        """Removes the firmware or a project from boards, and restores the user's files that `flash` had replaced."""
        targets = self.flash_targets_outside_run(boards)
        self.lab.require_free_ports([target.board for target in targets])
        results = restore_boards(targets, rescue=self.reset_board, progress=progress)
        self._note_departed([result.board for result in results if not result.error], for_run=False)
        _report_set_aside_files(results, progress)
        raise_if_flash_failed(results)
        return results

    def _note_departed(self, boards: Sequence[str], *, for_run: bool) -> None:
        do_boards_last = self.lab.was_already_running or self.lab.ledger is not None
        if boards and do_boards_last:
            with suppress(RigError):  # a damaged record stops the next `brownout flash`, and nothing else
                self.open_cluster_record().note_departed(boards, for_run=for_run)

    def reset_board(self, board: str) -> None:
        self.power.reset([board])

    def _set_up_computers(self, names: Sequence[str], progress: Progress) -> None:
        """Installs the board service on the Raspberry Pis among these. Raises RigError if one does not answer."""
        computers = [name for name in names if name in self.rig.computers]
        if computers:
            progress("setting up computers", 0, len(computers))
            if unreachable := self.lab.wait_for_ports(computers):
                raise RigError(
                    f"{', '.join(unreachable)} cannot be flashed: {self.lab.explain_missing_ports(unreachable)}"
                )

    def flash_targets_outside_run(
        self, boards: Sequence[str] | None = None, extra_protocols: Sequence[str] = (), campaign: Campaign | None = None
    ) -> list[FlashTarget]:
        """The firmware and configuration that `flash` writes to each board. campaign: gives protocols and settings."""
        all_boards = board_roles_outside_run(self.rig)
        roster = [[board.board, board.name, board.weight] for board in all_boards]
        chosen_boards = [board for board in all_boards if boards is None or board.name in boards]
        incarnation = cluster_file.read_cluster_file(self.lab.cluster_path)
        protocols = (*incarnation.protocols, *(name for name in extra_protocols if name not in incarnation.protocols))
        settings = incarnation.board_settings | ({"protocols": list(protocols)} if extra_protocols else {})
        sources = {}
        if campaign is not None:
            protocols = campaign.protocols
            settings = {**campaign.timing, **protocol_config_entries(protocols, campaign.options)}
            sources = {name: text for name, text in campaign.sources.items() if name != campaign.checker}

        def config_for_board(board: PlannedBoard) -> dict[str, Any]:
            keys = signing_keys_entry(protocols, 0, board.board, [other.board for other in all_boards])
            return self.board_config(board, roster, cluster=incarnation.cluster, seed=0, **settings, **keys)

        return self.build_flash_targets(chosen_boards, config_for_board, None, sources, protocols)

    def build_flash_targets(
        self,
        boards: Sequence[PlannedBoard],
        config_for_board: Callable[[PlannedBoard], dict[str, Any]],
        firmware: Path | None = None,
        custom_protocols: Mapping[str, str] | None = None,
        protocols: Sequence[str] = DEFAULT_PROTOCOLS,
    ) -> list[FlashTarget]:
        """Builds each board's firmware. firmware: a folder to use instead of Brownout's."""
        models = {name: load_board_model(name) for name in sorted({board.model for board in boards})}
        firmware_by_model = {
            name: build_firmware(model, firmware, custom_protocols, protocols) for name, model in models.items()
        }
        uses_bluetooth = any(built.uses_bluetooth for built in firmware_by_model.values())
        return [
            self.build_flash_target(
                board,
                self._firmware_with_extra_files(firmware_by_model[board.model], board.name),
                config_for_board(board) | ({KEEPS_BLUETOOTH_KEY: 1} if uses_bluetooth else {}),
            )
            for board in boards
        ]

    def build_flash_target(self, board: PlannedBoard, firmware: Firmware, config: Mapping[str, Any]) -> FlashTarget:
        model = load_board_model(board.model)
        if not board.model:
            model = replace(model, baud_rate=self.rig.board(board.name).console_baud_rate)
        return FlashTarget(
            board=board.name,
            port=self.endpoints[board.name].serial_port,
            model=self._model_at_its_port(model, board.name),
            firmware=firmware,
            config=config,
            no_prompt_advice=format_install_advice(model, board.name, self._local_port(board.name)),
            is_remote=not self._local_port(board.name),
            is_forced=self.rig.is_forced,
            is_recorder_optional=not self.rig.boards or self.rig.board(board.name).flight is None,
        )

    def _model_at_its_port(self, model: BoardModel, board: str) -> BoardModel:
        """Returns the model with a UART's small window, unless the port is known to be the chip's own USB.

        Every ESP32 may be plugged in by an adapter, and then loses what its buffer cannot hold during a flash write.
        """
        if model.platform != SMALL_HEAP_PLATFORM or not self.rig.boards:
            return model
        local_port = self._local_port(board)
        kind = find_usb_port_kind(self.rig.board(board).port)
        if (kind and not kind.is_bridge) or (local_port and GatewayPort(local_port).has_native_usb()):
            return model
        return with_uart_window(model)

    def _local_port(self, board: str) -> str:
        """The board's serial port on this machine; empty if it is connected to another one."""
        gateway_spec = self.rig.gateways.get(self.rig.board(board).gateway) if self.rig.boards else None
        return (
            "" if gateway_spec is not None and gateway_spec.transport != "local" else self.endpoints[board].serial_port
        )

    def _firmware_with_extra_files(self, firmware: Firmware, board: str) -> Firmware:
        """Adds the files that this lab's boards need, such as a bench's CA certificate."""
        extra_files = self.lab.extra_board_files(board)
        if not extra_files:
            return firmware
        files = sorted([*firmware.files, *extra_files], key=lambda file: file.path)
        return replace(firmware, files=tuple(files))

    def board_config(
        self, board: PlannedBoard, roster: list[list[Any]], *, cluster: int, seed: int, **more: Any
    ) -> dict[str, Any]:
        """A board's config.json."""
        endpoints = self.endpoints[board.name]
        config: dict[str, Any] = {
            "cluster": cluster,
            "board": board.board,
            "name": board.name,
            "bed": self.rig.bed,
            "seed": seed,
            "roster": roster,
            "mesh": board.mesh,
            "telemetry": "serial",
            **more,
        }
        if self.rig.boards and (mhz := self.rig.board(board.name).clock_mhz):
            config["clock_mhz"] = mhz
        if board.mesh == "mqtt":
            is_esp32 = load_board_model(board.model).platform == SMALL_HEAP_PLATFORM
            if self.rig.boards and is_esp32 and not self.rig.board(board.name).psram:
                config.setdefault("fetch_bytes", SMALL_HEAP_FETCH_BYTES)
            config["mqtt"] = {
                "host": endpoints.mqtt_host,
                "port": endpoints.mqtt_port,
                **self.lab.mqtt_options(board.name),
            }
            if self.rig.wifi is not None and board.name not in self.rig.computers:
                config["wifi"] = {key: value for key, value in self.rig.wifi.items() if value}  # if open, no password
                if self.rig.boards and (dbm := self.rig.board(board.name).txpower_dbm or config["wifi"].get("txpower")):
                    # A Pico W's driver raises TypeError for a float.
                    config["wifi"]["txpower"] = int(dbm) if load_board_model(board.model).platform == "rp2" else dbm
        return config

    def wait_for_powered_ports(self, boards: Sequence[str]) -> None:
        """Waits for the serial ports of the boards whose switches are on."""
        if self.lab.ports_appear_late:
            states = self.power.state(boards).items()
            self.lab.wait_for_ports([board for board, state in states if state.evidence["switch"] != "off"])

    def switch_on(self, boards: Sequence[str]) -> None:
        """Gives these boards power. Unlike `power.on`, it never restarts a real board whose port is missing."""
        if isinstance(self.power, BenchPower):
            self.power.switch_on(boards)
        else:
            self.power.on(boards)

    def ensure_powered(self, boards: Sequence[str]) -> list[str]:
        """Switches on those of these boards that are off, and returns them. RigError names any that stay off."""
        return ensure_powered(self.power, boards, self.wait_for_powered_ports)

    @property
    def heal_command(self) -> str:
        """The command that heals this rig, for error messages."""
        return f"brownout heal --rig {shlex.quote(self.rig.source)}"

    def heal(self) -> list[str]:
        """Undoes everything that a fault may have left, and returns a sentence for each thing undone."""
        return heal_rig(self)

    def boards_by_gateway(self) -> list[Sequence[str]]:
        """Groups the boards by the gateways that they and their switches are connected to."""
        groups: dict[tuple[str, ...], list[str]] = {}
        for board in self.names:
            groups.setdefault(self.lab.gateways_for_board(board), []).append(board)
        return list(groups.values())


def _report_set_aside_files(results: Sequence[FlashResult], progress: Progress) -> None:
    boards_by_files: dict[str, list[str]] = {}
    for result in results:
        if result.set_aside:
            boards_by_files.setdefault(name_files(sorted(result.set_aside)), []).append(result.board)
    for files, boards in boards_by_files.items():
        progress(f"{', '.join(boards)}: not written by Brownout, and so kept in {AFTER_FOLDER}/: {files}", 1, 1)


def heal_rig(open_rig: OpenRig, timeout_s: float | None = None, retry_command: str = "") -> list[str]:
    """OpenRig.heal with options. timeout_s: how long to retry. retry_command: suggested if healing fails."""
    from .bench import runs_only_servers

    healer = RigHealer(
        open_rig.switches,
        open_rig.boards_by_gateway(),
        open_rig.wait_for_powered_ports,
        open_rig.lab.is_remote,
        has_broker=not runs_only_servers(open_rig.rig),
    )
    try:
        actions = healer.run(timeout_s, retry_command or open_rig.heal_command)
    except HealError as error:
        if not healer.dead_boards or open_rig.rig.rung != "bench":
            raise
        details = filter(
            None,
            [
                open_rig.lab.explain_missing_ports([board])
                for board in healer.dead_boards
                if board in open_rig.rig.computers
            ],
        )
        advice = format_set_aside_advice(open_rig.rig.source, healer.dead_boards)
        raise HealError({}, message="\n".join([str(error), *details, advice])) from error
    # This comes last, since a subject can reach only boards that have power.
    subjects = map(RunPart.find_class, list_subject_folders())
    return actions + [action for subject in subjects for action in subject.heal_rig(open_rig.rig)]


def apply_link_fault(open_rig: OpenRig, kind: str, boards: Sequence[str], parameters: Mapping[str, Any]) -> list[str]:
    """Applies a link fault as a campaign would, and returns the ids of its rules. Earlier faults stay as they are."""
    endpoints = (*boards, *parameters.get("from", ()), *parameters.get("to", ()))
    for board in endpoints:
        if board != HOST:
            open_rig.rig.board(board)
    name, used_ids = (
        f"hand.{kind}.{'-'.join(endpoints)}",
        {count.rule.rpartition(".")[0] for count in open_rig.link.counts()},
    )
    fault_id = next(
        candidate
        for candidate in (name, *(f"{name}+{number}" for number in range(1, len(used_ids) + 1)))
        if candidate not in used_ids
    )
    fault = PlannedFault(fault_id, kind, 0.0, 0.0, tuple(boards), parameters=parameters)
    rules = link_rules(fault, boards, open_rig.names)
    if not rules:
        raise UsageError(f"link {kind}: nothing to do; name at least one board")
    open_rig.link.apply(rules)
    return [rule.id for rule in rules]
