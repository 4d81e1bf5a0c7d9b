"""Prepares real or virtual boards for a campaign.

It flashes them, switches them off, starts listening, and switches them on; in that order no event is lost. It sees only
boards, ports and switches, so it works with any campaign and any kind of lab.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Self

from ..config.campaign.board_settings import find_tolerated_delay_ms
from ..config.campaign.network import NETWORK_KEY, Network
from ..config.rig.file import PlannedBoard, Rig
from ..config.rig.ledger import format_set_aside_advice
from ..config.rig.sites import routes_config
from ..errors import CannotResumeError, HealError, RigError, UsageError, join_with_cleanup_error
from ..execution.faults.links import count_network_effects
from ..execution.faults.testbed import FaultGroups
from ..execution.resumption import Resumption
from ..hardware.flashing import next_release
from ..hardware.flashing.memory_limits import MEMORY_LIMITS_KEY
from ..history.types import FIRST_UNCOUNTED_BOOT
from ..on_gateway.links.rule import LinkRule
from ..protocols.registry import DEFAULT_PROTOCOLS, signing_keys_entry
from . import readiness
from .bench.budgets import FLASHING_KINDS
from .bench.qualify import saved_hardware_times
from .lab import LabSetup
from .watched_rig import POWER_POLL_INTERVAL_S, WatchedRig

DEAD_AFTER_S = 10.0  # the firmware reports its metrics much more often
PORT_TIMEOUT_S = 10.0  # for a serial port to appear after power-on
CATCH_UP_S = 3.0  # between two boards that are restarted in turn
PORT_ADVICE = (
    "is the board plugged in, and is `port` right? /dev/ttyUSB0 may come back under another name: "
    "brownout rig discover shows the stable names"
)


def redact_passwords(configuration: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a board's configuration without passwords, for the run's folder."""
    redacted = dict(configuration)
    if redacted.get("mqtt"):
        redacted["mqtt"] = {key: value for key, value in redacted["mqtt"].items() if key != "password"}
    if redacted.get("wifi"):
        redacted["wifi"] = {key: value for key, value in redacted["wifi"].items() if key != "password"}
    return redacted


class Testbed(WatchedRig):
    """A rig that is flashed, watched and ready. Use as a context manager; leaving it takes an ephemeral lab down.

    settings: the configuration that all boards share. custom_protocols: file name -> text. The other
    arguments are those of WatchedRig. A lab that is started for the run lives in a subfolder of `directory`.
    """

    state_observer = None

    def __init__(
        self,
        rig: Rig,
        boards: Sequence[PlannedBoard],
        *,
        settings: Mapping[str, Any] | None = None,
        own: Mapping[str, str] | None = None,
        network: Network | None = None,
        kills_boards: bool = False,
        barrier_rules: Sequence[LinkRule] = (),
        is_for_run: bool = True,
        **watched: Any,
    ) -> None:
        super().__init__(rig, boards, **watched)
        self.settings = dict(settings or {})
        self.tolerated_delay_ms = find_tolerated_delay_ms(self.settings)
        self.custom_protocols = dict(own or {})
        self.network = network
        self._kills_boards = kills_boards  # then a board that stays silent need not be broken
        self._network_rules = network.link_rules([board.name for board in boards]) if network else []
        self._barrier_rules = barrier_rules  # the script lifts these when it begins
        self._is_for_run = is_for_run  # then its boards leave the cluster that `brownout flash` gave them
        self.flashed_hashes: dict[str, str] = {}
        self._flashed_hashes_by_board: dict[str, dict[str, str]] = {}
        self._limits_by_board: dict[str, dict[str, int]] = {}  # those that fit its firmware to its memory
        self._boards_short_of_memory: list[str] = []
        self._must_restore_power = False
        self._powered_ns = 0

    def __enter__(self) -> Self:
        try:
            self._open_lab()
            if self.resumption is None:
                self._flash_and_boot()
            else:
                self._restart_after_break(self.resumption)
        except BaseException as error:
            self._restore_power_and_close(error)
            raise
        return self

    def _restore_power_and_close(self, error: BaseException) -> None:
        """After a failed start, switches real boards on again and closes the lab."""
        try:
            if self._must_restore_power:
                self.heal()
        except HealError as heal_error:
            if isinstance(error, RigError):
                raise HealError({}, message=join_with_cleanup_error(error, heal_error)) from error
        finally:
            self._stack.close()

    @property
    def heal_command(self) -> str:
        return f"brownout heal {shlex.quote(str(self.directory))}"

    @property
    def groups(self) -> FaultGroups:
        return replace(super().groups, firmware=self)

    def heal(self) -> list[str]:
        """Heals the rig. Raises RigError if a serial port does not reappear, since its events would be lost."""
        repairs = super().heal()
        self._require_serial_ports(repairs)
        return repairs

    def _open_lab(self) -> None:
        lab = self.acquire_lab(
            LabSetup(
                self.directory / "lab",
                self.boards,
                self.seed,
                self.custom_protocols,
                self.sites,
                self.progress,
                protocols=self.loaded_protocols,
            )
        )
        missing = [board.name for board in self.boards if board.name not in self.names]
        if missing:
            raise UsageError(f"{self.rig.source}: no board {', '.join(missing)}; it has {', '.join(self.names)}")
        self.names = tuple(board.name for board in self.boards)
        lab.mark_serial_only([board.name for board in self.boards if board.mesh == "serial"])
        lab.require_free_ports(self.names)

    def _flash_and_boot(self) -> None:
        if self.lab.was_already_running:  # a killed run may have left faults, and flashing needs power and ports
            self._require_serial_ports(super().heal())
        self._flash_all_boards()
        still_powered = self._stop_boards(self.names)
        self.lab.discard_console_output()
        self._apply_first_rules()
        self.start_telemetry()
        self._start_boards(self.names, still_powered)
        self.open_serial_ports()
        self.lab.set_serial_hub(self.hub)
        readiness.wait_until_ready(self)

    def _apply_first_rules(self) -> None:
        if first_rules := [*self._network_rules, *self._barrier_rules]:  # before the first message
            self.link.apply(first_rules)

    def _stop_boards(self, names: Sequence[str]) -> list[str]:
        """Returns those that still have power. The SD cards of computers are spared a cut."""
        self._must_restore_power = self.lab.restores_power_on_failure
        chips = [name for name in names if name not in self.rig.computers]
        self.lab.stop_computers([name for name in names if name not in chips])
        # At a desk, some boards may have an outlet and others none.
        has_outlets = any(board.outlet for board in self.rig.boards)
        self.power.off([name for name in chips if not has_outlets or self.rig.board(name).outlet])
        return [name for name, state in self.power.state(chips).items() if state.on]

    def _start_boards(self, names: Sequence[str], still_powered: Sequence[str]) -> None:
        self.power.on([name for name in names if name not in self.rig.computers])
        self.lab.start_computers([name for name in names if name in self.rig.computers])
        # their switches do not cut power, so they are reset instead; power cuts on them will be unproven
        if still_powered:
            self.power.reset(still_powered)
        self._powered_ns = self.now_ns()

    def _restart_after_break(self, resumption: Resumption) -> None:
        """Heals the rig, and restarts the boards with the journals that they have."""
        self._limits_by_board = dict(resumption.manifest.get(MEMORY_LIMITS_KEY, {}))
        self._heal_all_but_a_minority()
        self.lab.prepare_for_replicas()
        self._apply_first_rules()
        names = [name for name in self.names if name not in self.lost_boards]
        self.telemetry.ignore_running_boots(names)
        self.start_telemetry()
        self.open_serial_ports()
        self.lab.set_serial_hub(self.hub)
        # A board that a reset restarts is never off, so its old boot has to be known by then.
        self.telemetry.wait_for_running_boots(DEAD_AFTER_S)
        # A user's protocol may count on what its peers have in memory, so there the boards take turns.
        for group in [[name] for name in names] if self.custom_protocols else [names]:
            self.progress(f"restarting {', '.join(group)}", 1, 1)
            still_powered = self._stop_boards(group)
            resumption.skip_console_output(group)
            self.telemetry.accept_next_boots(group)
            self._start_boards(group, still_powered)
            readiness.wait_until_ready(self, group)
            self._require_same_firmware(resumption, group)
            if self.custom_protocols:
                self.clock.sleep(CATCH_UP_S)

    def _heal_all_but_a_minority(self) -> None:
        """A run goes on without a few boards that stay dead, as it would have without its break."""
        try:
            self.heal()
        except HealError:
            dead_boards = [name for name, state in self.power.state(self.names).items() if not state.on]
            if not 0 < 2 * len(dead_boards) < len(self.names):
                raise
            self.lost_boards = frozenset(dead_boards)
            self.heal()

    def _require_same_firmware(self, resumption: Resumption, names: Sequence[str]) -> None:
        upgrades = (records[0] for records in resumption.faults.values() if records[0].kind in FLASHING_KINDS)
        unchanged_boards = set(names).difference(*(record.boards for record in upgrades))
        for earlier in resumption.manifest["boards"]:
            if (name := earlier["name"]) not in unchanged_boards:
                continue
            boot = self.cluster_state.last_boot_event(name)
            assert boot is not None, "the board is ready"
            changes = sorted({path for path, _hash in self.described[name].items() ^ earlier["files"].items()})
            changes = changes or [
                key for key in ("implementation", "version", "firmware") if boot.fields[key] != earlier[key]
            ]
            if changes:
                raise CannotResumeError(f"the firmware of {name} has changed ({', '.join(changes[:3])})")
            if boot.boot <= resumption.boards[name].boot < FIRST_UNCOUNTED_BOOT:
                raise CannotResumeError(f"{name} has another journal: it counts fewer boots than the run has seen")

    def _require_serial_ports(self, repairs: list[str]) -> None:
        missing = self.lab.wait_for_ports([name for name in self.names if name not in self.lost_boards])
        if missing:
            raise RigError(
                f"{self.rig.source}: no serial port of {', '.join(missing)} at its gateway, with power on"
                + (f" (before: {'; '.join(repairs)})" if repairs else "")
                + f"; {self.lab.explain_missing_ports(missing) or PORT_ADVICE}"
            )

    def roster(self) -> list[list[Any]]:
        return [[board.board, board.name, board.weight] for board in self.boards]

    @property
    def loaded_protocols(self) -> tuple[str, ...]:
        """The protocols that the boards load."""
        return tuple(self.settings.get("protocols", DEFAULT_PROTOCOLS))

    def prepare_board_config(self, board: PlannedBoard) -> dict[str, Any]:
        """The config.json of one board."""
        board_numbers = [other.board for other in self.boards]
        keys = signing_keys_entry(self.loaded_protocols, self.seed, board.board, board_numbers)
        extra_keys = {"seed": self.seed, **self.settings, **keys, **self._limits_by_board.get(board.name, {})}
        if self.network is not None:
            extra_keys |= self.network.board_config(board.name, {other.name: other.board for other in self.boards})
        if self.recording_writer is not None:
            extra_keys.setdefault("flight", int(self.rig.is_recording(board.name)))  # its memory may have decided
        config = self.board_config(board, self.roster(), cluster=self.cluster, **extra_keys)
        if self.sites is not None and board.mesh == "mqtt":
            route_names = self.sites.route_names(board.name)
            if len(route_names) > 1:
                config["routes"] = routes_config(route_names, self.lab.broker_addresses_for_board(board.name))
        if self.recording_writer is not None:
            self.recording_writer.add_board(redact_passwords(config))
        return config

    def _flash_all_boards(self) -> None:
        """Reflashes every board with a fresh journal, and leaves it at its prompt."""
        targets = self.build_flash_targets(
            self.boards, self.prepare_board_config, self.firmware, self.custom_protocols, self.loaded_protocols
        )
        results = self.write_flash_targets(
            targets, is_for_run=self._is_for_run, genesis="always", reset=False, progress=self.progress
        )
        for result in results:
            self.flashed_hashes |= result.hashes
            self._flashed_hashes_by_board[result.board] = result.hashes
            if result.may_run_out_of_memory:
                self._boards_short_of_memory.append(result.board)
            if result.limits:
                self._limits_by_board[result.board] = result.limits
        for board in self.boards:
            if board.name in self._limits_by_board:
                self.prepare_board_config(board)  # records it again, since a replay needs the same limits

    def facts(self) -> dict[str, Any]:
        flashed: dict[str, Any] = {"files": self.flashed_hashes}
        # Boards of another model, or with less memory, get other files.
        other_boards = {
            board: hashes for board, hashes in self._flashed_hashes_by_board.items() if hashes != self.flashed_hashes
        }
        if other_boards:
            flashed["boards"] = other_boards
        metadata = {**super().facts(), "firmware_flashed": flashed}
        if self._limits_by_board:
            metadata[MEMORY_LIMITS_KEY] = self._limits_by_board
        if self._boards_short_of_memory:
            metadata["short_of_memory"] = self._boards_short_of_memory
        if self.rig.place.stretches_campaigns:  # the time that the slowest board took from power-on until it was ready
            ready_times_ns = [
                event.received_ns for event in self.telemetry.events() if event.kind in ("boot", "connected")
            ]
            qualified_boot_s, switch_times = saved_hardware_times(self.rig, self.names)
            metadata["boot_s"] = round(max(qualified_boot_s, (max(ready_times_ns) - self._powered_ns) / 1e9), 1)
            metadata["switch_times"] = switch_times
        return metadata

    def last_facts(self) -> dict[str, Any]:
        """Also names real boards that the run has lost, or that have fallen silent behind a working serial adapter."""
        metadata, now_ns = super().last_facts(), self.now_ns()
        if (hub := getattr(self, "hub", None)) is not None and (lost_frames := hub.lost_frame_counts()):
            metadata["lost_frames"] = lost_frames
        if self.network is not None:
            metadata[NETWORK_KEY] = count_network_effects(self.link, self._network_rules)
        silent_since_ns = now_ns - int(DEAD_AFTER_S * self.rig.pace[1] * 1e9)
        silent_boards = [
            name for name in self.names if (self._signs_of_life.last_ns(name, now_ns) or now_ns) < silent_since_ns
        ]
        dead_boards = [name for name in self.names if name in silent_boards or name in self.lost_boards]
        # A board whose port leads to another one needs its cable put back, and is not broken.
        swapped_boards = {cable.board for cable in hub.cables.values() if cable.strangers} if hub else set()
        dead_boards = [name for name in dead_boards if name not in swapped_boards]
        if self.rig.place.is_wired and not self._kills_boards and 0 < len(dead_boards) < len(self.names):
            what = "fell silent for good" if dead_boards == silent_boards else "did not come back"
            advice = format_set_aside_advice(self.rig.source, dead_boards)
            metadata["dead_boards"] = f"{', '.join(dead_boards)} {what}, and may be broken. {advice}"
            self.progress(metadata["dead_boards"], 1, 1)
        return metadata

    def prepare_upgrade(self, boards: Sequence[str]) -> Callable[[], None]:
        """Builds the next release. Returns a function that flashes it and leaves the boards at their prompt."""
        folder = self.directory / "next-release" / "-".join(boards)
        next_release.write_next_release(folder, self.firmware)
        chosen_boards = [board for board in self.boards if board.name in boards]
        targets = self.build_flash_targets(
            chosen_boards, self.prepare_board_config, folder, self.custom_protocols, self.loaded_protocols
        )

        def flash_next_release() -> None:
            for name in boards:
                self.hub.release_port(name)
            self.write_flash_targets(targets, genesis="never", reset=False)

        return flash_next_release

    def reconnect(self, boards: Sequence[str]) -> None:
        """Reopens the serial ports of boards that have power again, waiting for each port to appear."""
        for name in boards:
            deadline_ns = self.now_ns() + int(max(PORT_TIMEOUT_S, self.rig.boots_within_s(name)) * 1e9)
            while not self.hub.is_open(name):
                try:
                    self.hub.reclaim_port(name)
                except RigError:
                    if self.now_ns() > deadline_ns:
                        raise
                    self.clock.sleep(POWER_POLL_INTERVAL_S)
