"""A testbed of emulated chips: the simulator's network, clients and clock around boards that run a real image.

Runs are recorded as on real boards: each chip's own record arrives with its events, and the messages are stored here.
Must not judge, and all randomness must come from the plan's seed.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from brownout_node.core import codec, schema

from ...config.campaign.planner import Plan
from ...config.faults.kinds import TRAP_ACTIONS
from ...config.rig.boards import load_board_model
from ...config.rig.file import Rig
from ...execution.recording.tap import HOST, RecordingWriter
from ...hardware.flashing.board_heap import BoardHeap
from ...hardware.flashing.build import build_firmware
from ...hardware.flashing.firmware_fit import fit_firmware
from ...hardware.flashing.heap_needs import required_heap_kib
from ...hardware.flashing.memory_limits import MEMORY_LIMITS_KEY
from ...protocols.registry import DEFAULT_PROTOCOLS
from ..simulated.board import SimBoard
from ..simulated.engine import SimEngine
from ..simulated.network import NetworkNoise
from ..simulated.testbed import SimTestbed
from ..simulated.world import HOST_SOURCE, SimWorld
from ..weak_supply import CHIP_THRESHOLDS
from . import ChipSpec
from .image import ChipImage, read_image
from .lockstep import LockstepScheduler

if TYPE_CHECKING:
    from .board import ChipBoard

WORD_BITS = 32


@cache
def _cached_image(path: Path | None) -> ChipImage:
    return read_image(path)


class ChipWorld(SimWorld):
    """Also stores the messages between chips and host in the run's flight record, if there is one."""

    def __init__(
        self, recording_writer: RecordingWriter | None, plan: Plan, engine: SimEngine, *arguments: Any
    ) -> None:
        self._recording_writer = recording_writer
        self._acknowledgement_count = 0
        self.roster = {board.name: board.board for board in plan.boards}
        self.lockstep = LockstepScheduler(engine)
        super().__init__(engine, *arguments)

    def _record_message(self, board: int, data: bytes) -> None:
        if self._recording_writer is not None:
            self._recording_writer.record_message(board, data)

    def mesh(self, board: SimBoard, to: int, data: bytes, depart_ns: int) -> None:
        self._record_message(board.number, data)
        super().mesh(board, to, data, depart_ns)

    def reply(self, board: SimBoard, client: int, data: bytes, depart_ns: int) -> None:
        self._record_message(board.number, data)
        super().reply(board, client, data, depart_ns)

    def send_client_request(self, name: str, data: bytes) -> None:
        self._record_message(HOST, data)
        super().send_client_request(name, data)

    def send_control_message(self, name: str, number: int, kind: int, fields: tuple[Any, ...]) -> None:
        self._record_message(HOST, codec.encode_message(self.cluster, HOST_SOURCE, 0, number, kind, fields))
        super().send_control_message(name, number, kind, fields)

    def acknowledge(self, board: str, boot: int, sequence: int) -> None:
        """Acknowledges all events up to `sequence`; 0 asks for all that the board still holds."""
        self._acknowledgement_count += 1
        self.send_control_message(board, self._acknowledgement_count, schema.TELEMETRY_ACK, (boot, sequence))


class ChipTestbed(SimTestbed):
    """directory: the run's folder, if it is to be recorded. firmware: a folder to flash instead of Brownout's."""

    world: ChipWorld
    voltage_thresholds = CHIP_THRESHOLDS["rp2"]

    def __init__(
        self,
        plan: Plan,
        rig: Rig,
        directory: Path | None = None,
        noise: NetworkNoise | None = None,
        firmware: Path | None = None,
    ) -> None:
        assert isinstance(rig.place, ChipSpec)
        self.image, self.clock_mhz = _cached_image(rig.place.image), rig.place.clock_mhz
        custom_protocols = {name: text for name, text in plan.sources.items() if name != plan.checker}
        self.firmware = build_firmware(
            load_board_model(rig.place.model),
            firmware,
            custom_protocols,
            tuple(plan.configuration.get("protocols", DEFAULT_PROTOCOLS)),
        )
        self._limits_by_board: dict[str, Mapping[str, int]] = {}
        self._boards_short_of_memory: list[str] = []
        self.recording_writer: RecordingWriter | None = None
        if directory is not None:
            self.recording_writer = RecordingWriter(
                directory, lambda: self.engine.now_ns, by_events=True, firmware=firmware
            )
        super().__init__(plan, rig, noise=noise)
        self.described = {name: dict(self.firmware.hashes) for name in self.names}

    def _make_world(self, *arguments: Any) -> SimWorld:
        return ChipWorld(self.recording_writer, self.plan, *arguments)

    def _make_board(self, world: Any, name: str, config: dict[str, Any], *_others: object) -> SimBoard:
        from .board import ChipBoard

        if self.clock_mhz:
            config = {**config, "clock_mhz": self.clock_mhz}
        if self.recording_writer is not None:
            config = {**config, "flight": 1}
        if limits := self._choose_limits(name, config):
            self._limits_by_board[name] = limits
            config = {**config, **limits}
        if self.recording_writer is not None:
            self.recording_writer.add_board(config)
        board = ChipBoard(world, config, self.image, self.firmware, self.plan.seed)
        return cast(SimBoard, board)  # it has everything that the world, testbed and switches use

    def _choose_limits(self, name: str, config: Mapping[str, Any]) -> Mapping[str, int]:
        """Returns the limits that `flash` gives a real Pico with this image."""
        if self.image.heap_bytes is None:  # the run shows what such an image does instead
            return {}
        custom_bytes = sum(len(file.data) for file in self.firmware.custom_files)
        estimate_heap_kib = partial(required_heap_kib, custom_bytes=custom_bytes)
        heap = BoardHeap(self.image.heap_bytes, WORD_BITS)
        fit = fit_firmware(
            name,
            heap,
            self.firmware,
            config,
            estimate_heap_kib,
            has_machine_code=True,
            is_new_cluster=True,
            is_forced=self.rig.is_forced,
        )
        if fit.lacks_memory:
            self._boards_short_of_memory.append(name)
        return fit.worst_case.limits

    def _release_resources(self) -> None:
        self.world.lockstep.close()
        if self.recording_writer is not None:
            self.recording_writer.close()

    def facts(self) -> dict[str, Any]:
        flashed = {"files": dict(self.firmware.hashes), "hash": self.firmware.hash}
        image = {"name": self.image.path.name, "sha256": self.image.sha256}
        metadata = super().facts()
        del metadata["sim"]["image"]  # its path means nothing on another machine
        if self._limits_by_board:
            metadata[MEMORY_LIMITS_KEY] = self._limits_by_board
        if self._boards_short_of_memory:
            metadata["short_of_memory"] = self._boards_short_of_memory
        return {**metadata, "firmware_flashed": flashed, "image": image}

    def last_facts(self) -> dict[str, Any]:
        chips = {name: getattr(board, "diagnostics", {}) for name, board in self.world.boards.items()}
        return {**super().last_facts(), "chips": chips}

    def arm_trap(self, board: str, parameters: Mapping[str, Any]) -> None:
        powers_off = TRAP_ACTIONS[parameters.get("action", "power off")] == schema.POWER_OFF
        cast("ChipBoard", self.world.boards[board]).powers_off_at_reset = powers_off and parameters.get("count", 1) > 0
        super().arm_trap(board, parameters)
