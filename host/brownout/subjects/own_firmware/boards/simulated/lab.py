"""Puts a simulated lab together, and carries out the commands of `labctl` in it."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, cast

from .....config.rig.sim_timing import SimSettings
from .....errors import NotSimulatedError, RigError
from .....labs.components.broker import HOST
from .....labs.components.chip import ChipModel
from .....labs.components.flash_image import ROM, Geometry, read_files
from .....labs.components.memory import BoardMemory
from .....labs.components.process import LabError, find_micropython
from .....labs.simulated.engine import SimEngine
from .....on_gateway.devices.proxy import DeviceProxy
from .....util.clock import Clock
from ..commands import Commands
from ..program_board import DEFAULT_HEAP_BYTES
from ..project_boards import ProjectBoards
from ..radio.links import DirectLinks
from ..radio.streams import BoardEnd
from .board import SimulatedBoard, Simulation
from .broker import BrokerModel, Message
from .compiled_rom import ROM_LINK, find_compiled_rom
from .loop import EPOCH_S, MemoryPort, SimulatedLoop


class SimulatedProxy(DeviceProxy):
    port_class = MemoryPort  # type: ignore[assignment]


class SimulatedLab:
    """Its methods are for tasks of `clock`. Its boards start switched off."""

    sites = None
    broker: BrokerModel
    proxy: DeviceProxy
    direct_links: DirectLinks

    def __init__(self, engine: SimEngine, clock: Clock, timing: SimSettings, names: Sequence[str], seed: int) -> None:
        self._engine, self._clock, self._timing, self._names, self._seed = engine, clock, timing, names, seed
        self._latency_randoms = {name: Random(f"{seed}:latency:{name}") for name in names}
        self._commands = Commands(cast("Any", self))
        self._stack = ExitStack()
        self._has_refused = False
        self.chips: dict[str, SimulatedBoard] = {}

    def start(
        self,
        project: Mapping[str, Any],
        identities: Mapping[str, Mapping[str, str]],
        on_message: Callable[[str, bytes], None],
        warn: Callable[[str], None],
    ) -> None:
        """project: the fields of ProjectBoards. on_message(topic, payload): hears what the broker passes on."""
        folder = Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="brownout-sim-")))
        (folder / ROM_LINK).symlink_to(find_compiled_rom())
        loop = SimulatedLoop(self._engine)
        loop.open()
        self._stack.callback(loop.close)
        self.broker = BrokerModel(on_message, self._refuse_run)
        self.proxy = SimulatedProxy(
            "",
            self._names,
            HOST,
            self.broker.port,
            messages={},
            seed=self._seed,
            on_wifi=self._set_wifi,
            imitates_lwip=True,
        )
        self._wait_for(self.proxy.start())
        links = self.direct_links = DirectLinks(self.proxy, identities, self._seed)
        links.stream_port = MemoryPort.serve(lambda: BoardEnd(links.streams)).number
        links.air.draw_latency_s = self._draw_latency_s
        links.datagrams.read_date_s = lambda: EPOCH_S + loop.time()
        boot_s = self._timing.boot_ms / 1000
        simulation = Simulation(self._seed, boot_s, links.datagrams, self._draw_latency_s, self._refuse_run)
        try:
            self.interpreter = find_micropython()
            micropython = self.interpreter.path
            model = ChipModel(
                micropython,
                ROM,
                Geometry(),
                BoardMemory(DEFAULT_HEAP_BYTES),
                real_timings=False,
                niceness=0,
                foreign=True,
            )
            create_board = partial(SimulatedBoard, simulation)
            for board in ProjectBoards(**project).create(
                create_board, model, folder, folder, self.proxy.ports, links, warn
            ):
                self.chips[board.name] = board
                self._stack.callback(board.close)
        except LabError as error:
            raise RigError(str(error)) from None

    def close(self) -> None:
        self._stack.close()

    def request(self, *words: str) -> Any:
        """Carries out a command of `labctl`."""
        try:
            return self._wait_for(self._commands.run(words))
        except LabError as error:
            raise RigError(f"{words[0]}: {error}") from None

    def read_files(self, board: str) -> dict[str, bytes]:
        return read_files(self.chips[board].image, self.chips[board].model.geometry)

    def publish(self, topic: str, text: str, retain: bool, qos: int = 0) -> None:
        self.broker.publish(Message(topic.encode(), text.encode(), qos, retain))

    def _wait_for(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        task, has_ended = asyncio.get_running_loop().create_task(coroutine), self._clock.signal()
        task.add_done_callback(lambda _task: has_ended.set())
        has_ended.wait()
        return task.result()

    def _set_wifi(self, board: str, is_there: bool, has_uplink: bool) -> None:
        self.direct_links.air.set_router(board, is_there, has_uplink)

    def _draw_latency_s(self, board: str) -> float:
        random, (low_ms, high_ms) = self._latency_randoms[board], self._timing.latency_ms
        if self._timing.latency == "exponential":
            return (low_ms + high_ms * random.expovariate(1)) / 1000
        return (random.uniform(low_ms, high_ms) if self._timing.latency == "uniform" else low_ms) / 1000

    def _refuse_run(self, what: str) -> None:
        """Raises only once, so that the run can clean up although other boards do the same."""
        if not self._has_refused:
            self._has_refused = True
            for board in self.chips.values():
                board.set_paused(True)
            raise NotSimulatedError(f"{what}, which the simulator cannot run; use --rig virtual")
