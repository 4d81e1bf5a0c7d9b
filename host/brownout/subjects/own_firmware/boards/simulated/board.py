"""A virtual board whose interpreter takes turns with the simulator. rom/stepped/turns.py is the other side.

All that a board does in a turn happens at the time at which the turn began. Messages and answers are integers:

    from the board                                answer
    WAIT, turn's time, busy until, wait until     time, horizon, bit masks of readable, writable, failed descriptors,
                                                  when the Wi-Fi last went, a descriptor and a length; then its data
    HALT, turn's time                             none; its last request says why
    READ or PEEK or READ_LINE, -, descriptor, size    length, whether there is more; then the data

Each switch between the two processes is dear, so the data of one socket comes with the turn. A message ends with how
many of those bytes the board has read, and with whether it is deaf: it waits only for the time, so nothing wakes it.
Then comes a FlashUse.
The horizon is the time of the simulator's next event. A board that has nothing to tell sleeps up to it without asking.
A horizon of SHOW_STACKS has it end its program, and write where that was.
Besides the boot ROM's requests, a board writes `connect DESCRIPTOR PORT`, `send DESCRIPTOR HEX` and
`close DESCRIPTOR`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from .....history.consoles.tracebacks import Inspection
from .....labs.components.chip import RESTART_AFTER_S, ChipModel
from .....labs.components.process import LabError, processor_time_s
from ..program_board import PROGRAM_BOOT, ProgramBoard
from ..radio.datagrams import DatagramSwitch
from .actions import ActionKind, ActionListener, BoardAction, MessageReader, SocketKind
from .compiled_rom import ROM_LINK
from .endpoints import READ, DatagramSocket, SimulatedCable, StreamSocket
from .interpreter import EndlessTurnError, InterpreterFiles, spawn_interpreter
from .loop import ORIGIN_US, SimulatedLoop
from .one_core import OneCore
from .stacks import parse_inspection

WAIT, HALT = 0, 1
SHOW_STACKS = -1
LINE_US, BUFFERED_LINES = 1000, 2000  # a line of ten characters takes this long at 115200 baud
FOREVER_US = 1 << 60
CONSOLE, RADIO_PORT = 0, 0
NO_DESCRIPTOR = -1
NVS_SETTING = '["nvs'  # how a request to keep a value of NVS begins
MAX_AHEAD_BYTES = 4096  # the size of the board's buffer
STEPPED_HEAP_BYTES = 28 * 1024  # what rom/stepped takes, so that a program finds as much free as on a virtual board


class ProgramStop(Enum):
    POWER_LOSS = auto()
    RESTART = auto()
    DEEP_SLEEP = auto()


class FlashUse(NamedTuple):
    """The flash operations of a turn, and how many bytes of its requests and its output came before the first."""

    operation_count: int = 0
    request_bytes: int = 0
    output_bytes: int = 0


@dataclass(frozen=True)
class Simulation:
    """What a board needs of its lab. draw_latency_s(board): of one hop. refuse_run(what): ends the run."""

    seed: int
    boot_s: float
    datagrams: DatagramSwitch
    draw_latency_s: Callable[[str], float]
    refuse_run: Callable[[str], None]
    one_core: OneCore = field(default_factory=OneCore)


class SimulatedBoard(ProgramBoard):
    boot_code = PROGRAM_BOOT.replace(
        '__import__("stock").run(globals())', '__import__("stepped").run(__import__("stock").run, globals())'
    )
    keeps_tasks = False  # set it before the boot, for `inspect` to include the tasks of asyncio
    keeps_errors_from_ns: int | None = None  # with that, for `inspect` to include the exceptions from then on
    overflow_ns = 0  # when `ticks_diff` first overflowed, in the last boot in which it did
    cable: Any
    _loop: SimulatedLoop

    def __init__(
        self, simulation: Simulation, name: str, model: ChipModel, image: Path, port: Path, settings: dict[str, Any]
    ) -> None:
        super().__init__(name, model, image, port, settings)
        self._simulation, self._engine = simulation, self._loop.engine
        self._random = Random(f"{simulation.seed}:boots:{name}")
        # The lab's path must not reach the board's heap, where its length would move the garbage collections.
        self._settings |= {key: Path(path).name for key, path in self._settings.items() if key.endswith("_file")}
        self._files: InterpreterFiles | None = None
        self._sockets: dict[int, StreamSocket | DatagramSocket] = {}
        self._printed_until_us = 0
        self._masks = 0, 0, 0  # as the board knows them
        self._ahead_descriptor = NO_DESCRIPTOR  # the socket whose data has come with this turn
        self._is_deaf = False
        self._flash_use = FlashUse()
        self.on_action: ActionListener | None = None  # set it before the boot
        self._message_readers: dict[int, MessageReader] = {}  # by descriptor
        self._last_wifi_loss_ms = 0
        self._turn = 0  # grows with each turn and each stop, which voids the calls that were scheduled before
        self._busy_until_us: int | None = None  # set while it waits, and no change has woken it yet
        self._after_pause: Callable[[], None] | None = None
        self.on_stop: Callable[[ProgramStop], None] = lambda _stop: None  # called at the very instant
        self._is_falling_asleep = False
        self._lacks_watch = False  # a test has begun to drive the pins of the running program

    # What the host sees and does.

    @property
    def plugged(self) -> bool:
        return bool(self.cable.plugged)

    @property
    def last_output_ns(self) -> int:
        return int(self.cable.last_output_ns)

    @property
    def pid(self) -> None:
        """It is left out of the evidence, which must be the same in every run."""

    def write_console(self, data: bytes) -> None:
        console = self._sockets.get(CONSOLE)
        if self.plugged and isinstance(console, StreamSocket):
            console.data_received(data)

    def drive_pin(self, number: int, level: float | None) -> None:
        super().drive_pin(number, level)
        if self._settings["watched"]:
            return
        # The running program has to wake up and start its watch, and later boots have one from the beginning.
        self._settings["watched"] = {"expressions": [], "quiet_boards": []}
        self._lacks_watch = True
        self._wake_now()

    def set_wifi(self, is_there: bool, has_uplink: bool = True) -> None:
        super().set_wifi(is_there, has_uplink)
        self._last_wifi_loss_ms = self._wifi_gone_ms or self._last_wifi_loss_ms

    def _write_surroundings(self, text: bytes) -> None:
        """The program reads the file in one call, between two turns. Replacing it would make ext4 write to the disk."""
        self._surroundings_file.touch()
        with self._surroundings_file.open("r+b") as file:
            file.write(text)
            file.truncate()

    def set_paused(self, is_paused: bool) -> None:
        self.is_paused = is_paused and bool(self._sockets)
        if self._after_pause is not None and not is_paused:
            self._loop.call_soon(self._after_pause)
            self._after_pause = None

    def is_suspended(self) -> bool:
        return self.is_paused

    def read_processor_s(self) -> float:
        """What its present interpreter has used."""
        return processor_time_s(self._process.pid) if self._process else 0.0

    def inspect(self) -> Inspection:
        """Where the program is. That ends it, so the run cannot go on."""
        files = self._files
        if files is None or self._process is None:
            return Inspection()
        self._grant_turn(files, SHOW_STACKS)
        with suppress(EndlessTurnError):
            files.receive(self._process.pid)
        return parse_inspection(files.take_contents(files.requests_fd).decode(errors="replace"))

    # Starts and stops.

    def _create_cable(self, port: Path) -> Any:
        return SimulatedCable(self._loop, port)

    def _add_to_console(self, data: bytes) -> None:
        self.cable.carry(data)

    def _heap_bytes(self) -> tuple[int, int]:
        heap_bytes = super()._heap_bytes()[0] + STEPPED_HEAP_BYTES
        return heap_bytes, heap_bytes

    def _environment(self) -> dict[str, str]:
        """The place where Brownout is installed must not reach the board's heap either."""
        paths = {"MICROPYPATH": f".frozen:{ROM_LINK}", "STAND_INS": f"/proc/self/cwd/{ROM_LINK}/lib"}
        return super()._environment() | paths

    def _boot_code_with_clock(self) -> str:
        return '__import__("stepped")\n' + super()._boot_code_with_clock()

    def _spawn_interpreter(self, cause: str) -> None:
        """Boots take different times, so boards that get power together start in any order."""
        self._sockets[CONSOLE] = StreamSocket(self._wake)
        self._loop.call_soon(self.cable.carry, self._banner(cause))
        boot_s = self._simulation.boot_s * self._random.uniform(1, 2)
        self._loop.call_later(boot_s, self._boot, self._turn, cause)

    def _boot(self, turn: int, cause: str) -> None:
        if turn != self._turn:
            return
        if self.is_paused:
            self._after_pause = partial(self._boot, turn, cause)
            return
        files = self._files = InterpreterFiles()
        flash_fd, control_fd = (os.open(path, os.O_RDWR | os.O_CLOEXEC) for path in (self.image, self.control.path))
        child_fds = (flash_fd, control_fd, *files.child_fds)
        numbers = (
            *files.child_fds,
            files.requests_fd,
            self._now_us(),
            self._random.getrandbits(30),
            int(self.keeps_tasks),
            FOREVER_US if self.keeps_errors_from_ns is None else ORIGIN_US + self.keeps_errors_from_ns // 1000,
        )
        variables = {"STEPPED": " ".join(f"{number:019}" for number in numbers)}
        argv = [word for word in self._interpreter_argv(flash_fd, control_fd, files.requests_fd, cause) if word != "-i"]
        argv[-2] = ",".join(number.zfill(8) for number in argv[-2].split(","))  # of one length, like the paths
        try:
            self._process = spawn_interpreter(
                argv,
                stdout=files.console_fd,
                stderr=files.console_fd,
                env=self._environment() | variables | {"PYTHONHASHSEED": "0"},
                folder=self.image.parent,
                pass_fds=(*child_fds, files.requests_fd),
            )
        except OSError as error:
            raise LabError(f"{self.name} does not start: {self.model.micropython}: {error.strerror}") from error
        finally:
            for fd in child_fds:
                os.close(fd)
        self._masks, self._lacks_watch = (0, 0, 0), False
        self._serve_turn(files)

    def _sleep_deeply(self, sleep_ms: int) -> None:
        self._is_falling_asleep = True
        super()._sleep_deeply(sleep_ms)
        self._is_falling_asleep = False

    def _reap_process(self, *, powered: bool) -> None:
        super()._reap_process(powered=powered)
        self._simulation.one_core.release()
        stop = ProgramStop.RESTART if powered else ProgramStop.POWER_LOSS
        if not (powered or self._is_falling_asleep):
            self._tell(ActionKind.LOSES_POWER)
        self.on_stop(ProgramStop.DEEP_SLEEP if self._is_falling_asleep else stop)
        self._turn, self._busy_until_us, self._after_pause = self._turn + 1, None, None
        if self._files is not None:
            self._files.close()
            self._files = None
        while self._sockets:
            self._sockets.popitem()[1].close()

    # Turns.

    def _now_us(self) -> int:
        return ORIGIN_US + self._engine.now_ns // 1000

    def _read_masks(self) -> tuple[int, int, int]:
        readable = writable = failed = 0
        for descriptor, socket in self._sockets.items():
            readable |= socket.is_readable << descriptor
            writable |= socket.is_writable << descriptor
            failed |= socket.has_failed << descriptor
        return readable, writable, failed

    def _wake(self) -> None:
        if self._busy_until_us is not None and not self._is_deaf and self._read_masks() != self._masks:
            self._wake_now()

    def _wake_now(self) -> None:
        if self._busy_until_us is not None:
            self._engine.call_at(1000 * (self._busy_until_us - ORIGIN_US), self._begin_turn, self._turn)
            self._busy_until_us = None

    def _begin_turn(self, turn: int) -> None:
        if turn != self._turn or self._files is None:
            return
        if self.is_paused:
            self._after_pause = partial(self._begin_turn, turn)
            return
        self._turn, self._busy_until_us, self._masks = turn + 1, None, self._read_masks()
        horizon_us = ORIGIN_US + self._engine.heap[0][0] // 1000 if self._engine.heap else 0
        if self._lacks_watch:
            horizon_us, self._lacks_watch = SHOW_STACKS, False  # see `begin` in the ROM's unwinding.py
        assert self._process is not None
        self._simulation.one_core.note_turn(self._process.pid)
        self._grant_turn(self._files, horizon_us)
        self._serve_turn(self._files)

    def _grant_turn(self, files: InterpreterFiles, horizon_us: int) -> None:
        descriptor = self._masks[0].bit_length() - 1  # the highest that is readable
        socket = self._sockets.get(descriptor)
        data = socket.peek_all(MAX_AHEAD_BYTES) if isinstance(socket, StreamSocket) else b""
        self._ahead_descriptor = descriptor if data else NO_DESCRIPTOR
        times = self._now_us(), horizon_us
        files.answer(*times, *self._masks, self._last_wifi_loss_ms, self._ahead_descriptor, len(data), data=data)

    def _receive(self, files: InterpreterFiles) -> tuple[int, ...] | None:
        """The board's next message, without the numbers that end each. None if its process has ended."""
        assert self._process is not None
        if (message := files.receive(self._process.pid)) is None:
            return None
        taken_bytes, self._is_deaf = message[4], bool(message[5])
        self._flash_use = FlashUse(*message[6:])
        if taken_bytes:
            self._tell(ActionKind.READS, self._sockets[self._ahead_descriptor].read(READ, taken_bytes))
            self._masks = self._read_masks()
        return message[:4]

    def _serve_turn(self, files: InterpreterFiles) -> None:
        try:
            while (message := self._receive(files)) is not None and message[0] >= READ:
                kind, _turn_us, descriptor, size = message
                socket = self._sockets[descriptor]
                data = socket.read(kind, size) if socket.is_readable else b""
                self._tell(ActionKind.READS, data)
                files.answer(len(data), socket.is_readable, 0, 0, 0, 0, 0, 0, data=data)
                self._masks = self._read_masks()
        except EndlessTurnError as error:
            self._simulation.refuse_run(f"the program of {self.name} {error}")
            return
        if message is None:
            self._restart_after_crash(files)
        else:
            # The board may have slept up to the horizon, before which nothing else was due.
            self._engine.now_ns = max(self._engine.now_ns, 1000 * (message[1] - ORIGIN_US))
            self._end_turn(files, message[0], *message[2:])

    def _end_turn(self, files: InterpreterFiles, kind: int, busy_until_us: int, until_us: int) -> None:
        output, requests = files.take_contents(files.console_fd), files.take_contents(files.requests_fd)
        if (flash := self._flash_use).operation_count:
            # Whether a board stores something before or after it tells of it is the heart of many bugs.
            request_bytes = requests.rfind(b"\n", 0, flash.request_bytes) + 1
            output_bytes = output.rfind(b"\n", 0, flash.output_bytes) + 1
            self._carry_out(output[:output_bytes], requests[:request_bytes], busy_until_us)
            self._tell(ActionKind.WRITES_FLASH, count=flash.operation_count)
            self._carry_out(output[output_bytes:], requests[request_bytes:], busy_until_us)
        elif output or requests:
            self._carry_out(output, requests, busy_until_us)
        if kind == WAIT:
            if held_until_us := self._pace_console(output):
                busy_until_us, until_us = max(busy_until_us, held_until_us), max(until_us, held_until_us)
            self._busy_until_us = busy_until_us
            if until_us < FOREVER_US:
                self._engine.call_at(1000 * (until_us - ORIGIN_US), self._begin_turn, self._turn)
            if requests:
                self._wake()

    def _carry_out(self, output: bytes, requests: bytes, busy_until_us: int) -> None:
        if output:
            self.cable.carry(output)
        for line in self._join_requests(requests.splitlines()):
            request, _, argument = line.decode(errors="replace").partition(" ")
            if request == "overflows":
                # The board's wait there begins at the end of this turn, which may have lasted some milliseconds.
                self.overflow_ns = 1000 * (busy_until_us - ORIGIN_US)
            else:
                self._handle_rom_request(request, argument)

    def _tell(self, kind: ActionKind, data: bytes = b"", topic: bytes = b"", count: int = 0) -> None:
        if self.on_action is not None:
            self.on_action(BoardAction(self.name, kind, data, topic, count))

    def _join_requests(self, lines: list[bytes]) -> Iterator[bytes]:
        """Writes to a stream that follow each other leave as one packet, and reads in a row are told once."""
        for start, group in groupby(lines, key=lambda line: line.rpartition(b" ")[0] or line):
            request, _, number = start.partition(b" ")
            if start == b"takes":
                yield from dict.fromkeys(group)
            elif request == b"send" and number and isinstance(self._sockets.get(int(number)), StreamSocket):
                yield start + b" " + b"".join(line[len(start) + 1 :] for line in group)
            else:
                yield from group

    def _pace_console(self, output: bytes) -> int:
        """A board that prints faster than its console can carry has to wait. Returns until when, or 0."""
        if not output:
            return 0
        self._printed_until_us = max(self._printed_until_us, self._now_us()) + LINE_US * output.count(b"\n")
        return self._printed_until_us - LINE_US * BUFFERED_LINES

    def _restart_after_crash(self, files: InterpreterFiles) -> None:
        self.cable.carry(files.take_contents(files.console_fd))
        self._reap_process(powered=True)
        self._restart_timer = self._loop.call_later(RESTART_AFTER_S, self._start_process, "reset")

    def _handle_rom_request(self, request: str, argument: str) -> None:
        number, _, rest = argument.partition(" ")
        if request == "send":
            self._send(int(number), bytes.fromhex(rest))
        elif request == "connect":
            self._sockets[int(number)] = self._connect(int(rest))
            socket_kinds = {RADIO_PORT: SocketKind.RADIO, self._settings["stream_port"]: SocketKind.PEER}
            self._message_readers[int(number)] = MessageReader(socket_kinds.get(int(rest), SocketKind.BROKER))
        elif request == "close":
            if (socket := self._sockets.pop(int(number), None)) is not None:
                socket.close()
                readable, writable, failed = (mask & ~(1 << int(number)) for mask in self._masks)
                self._masks = readable, writable, failed
        else:
            if request == "keep" and argument.startswith(NVS_SETTING):
                self._tell(ActionKind.WRITES_NVS, argument.encode())
            super()._handle_rom_request(request, argument)

    def _send(self, descriptor: int, data: bytes) -> None:
        for topic, payload in self._message_readers[descriptor].feed(data) if self.on_action else ():
            self._tell(ActionKind.SENDS, payload, topic)
        self._sockets[descriptor].write(data)

    def _connect(self, port: int) -> StreamSocket | DatagramSocket:
        if port == RADIO_PORT:
            return DatagramSocket(self._simulation.datagrams, self._wake)
        socket = StreamSocket(self._wake)
        socket.transport = self._loop.dial(port, socket, partial(self._simulation.draw_latency_s, self.name))
        return socket
