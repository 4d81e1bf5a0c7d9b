"""A real-time testbed for programs that speak JSON lines: those that `--rig sim` runs step by step, with real kills.

A board's node, journal and telemetry are the simulator's. Its program is a process that lives while the board has
power, and answers at its own pace. All programs run concurrently, and a power cut kills one in the middle of whatever
it is doing. What it had stored by then stays in the journal, and its folder stays too. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from brownout_node.core.node import Node

from ...labs.simulated.board import SimBoard
from ...protocols.programs.command import Program
from ...protocols.programs.exit_reason import StderrLog
from ...protocols.programs.lines import DONE, Effect, ProgramError, parse_effects
from ...protocols.programs.processes import ANSWER_TIMEOUT_S, assign_process_to_board
from ...protocols.programs.protocol import ProgramReplica
from .process import NonBlockingProcess, ProgramDisk
from .real_time import RealTimeEngine
from .testbed import ProgramTestbed


class AsyncProgram:
    """One run of a program. Implements ProgramChannel, but delivers all answers later, to on_effect."""

    has_ended = False

    def __init__(
        self,
        engine: RealTimeEngine,
        program: Program,
        folder: Path,
        log: StderrLog,
        on_effect: Callable[[Effect], None],
        on_error: Callable[[ProgramError], None],
    ) -> None:
        self._engine = engine
        self._name = " ".join(program.run)
        self._log = log
        self._on_effect = on_effect
        self._on_error = on_error
        self._request_count = self._answer_count = 0
        self._process = NonBlockingProcess(
            engine,
            program.absolute_argv,
            folder,
            log,
            self._on_line,
            lambda reason: on_error(self.stop_with_error(reason)),
        )

    def send_input(self, line: bytes) -> list[Effect]:
        self._request_count += 1
        self._process.write(line)
        self._engine.call_at(
            self._engine.now_ns + int(ANSWER_TIMEOUT_S * 1e9), self._fail_if_unanswered, self._request_count
        )
        return []

    @property
    def is_computing(self) -> bool:
        return self._answer_count < self._request_count

    def _on_line(self, line: bytes) -> None:
        if line.strip() == DONE:
            self._answer_count += 1
            return
        try:
            effects = parse_effects(line)
        except ValueError as error:
            self._on_error(self.stop_with_error(str(error)))
            return
        for effect in effects:
            self._on_effect(effect)

    def _fail_if_unanswered(self, request_number: int) -> None:
        """Reports an error if the input with this number has not been answered."""
        if not self.has_ended and self._answer_count < request_number:
            self._on_error(self.stop_with_error(f"did not write {DONE.decode()} within {ANSWER_TIMEOUT_S:g} s"))

    def stop_with_error(self, reason: str) -> ProgramError:
        self.stop()
        error_suffix = f"; its last output: {self._log.last_error_line}" if self._log.last_error_line else ""
        return ProgramError(f"`{self._name}` {reason}{error_suffix}", self._log.error_excerpt)

    @property
    def pid(self) -> int | None:
        return self._process.pid

    def truncate_stderr(self) -> None:
        """Does nothing: the log's size is already limited."""

    def stop(self) -> None:
        if not self.has_ended:
            self.has_ended = True
            self._process.kill()


class JsonLinesBoard(SimBoard):
    """directory: the run's folder."""

    def __init__(self, program: Program, directory: Path, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._program = program
        self._disk = ProgramDisk(directory / "lab" / self.name)
        self.log = StderrLog(directory / "serial" / f"{self.name}.log")
        self._running_program: AsyncProgram | None = None

    def _run_boot(self, generation: int, cause: str) -> None:
        if generation != self.generation:
            return
        assert isinstance(self.engine, RealTimeEngine)
        try:
            program = self._program.with_board_number(self.number)
            self._running_program = AsyncProgram(
                self.engine,
                program,
                self._disk.folder,
                self.log,
                partial(self._apply_effect, generation),
                self._handle_crash,
            )
        except OSError as error:
            self._handle_crash(ProgramError(f"`{self._program.run[0]}` does not start: {error}"))
            return
        assign_process_to_board(self._program.numeric_id, self.number, self._running_program)
        super()._run_boot(generation, cause)

    @property
    def is_computing(self) -> bool:
        return self._running_program is not None and self._running_program.is_computing

    def wipe(self) -> None:
        super().wipe()
        self._disk.wipe()

    def _drop_volatile_state(self) -> None:
        if self._running_program is not None:
            self._running_program.stop()
        super()._drop_volatile_state()

    def _apply_effect(self, generation: int, effect: Effect) -> None:
        """Carries out one effect of the program, as one step."""
        if generation != self.generation or self.halted or not isinstance(self.node, Node):
            return  # a board that is off, halted or degraded does nothing
        self.node.now_ms = self.follower.protocol_ms(self.now_ms()) if self.follower else self.now_ms()
        replica = next(protocol for protocol in self.node.protocols if isinstance(protocol, ProgramReplica))
        try:
            replica.apply_effect(effect)
        except ProgramError as error:
            self._handle_crash(error)
            return
        self.work()

    @property
    def pid(self) -> int | None:
        return None if self._running_program is None else self._running_program.pid

    def close(self) -> None:
        self.power_off()
        self.log.close()


class JsonLinesTestbed(ProgramTestbed):
    def _make_board(self, *arguments: Any) -> SimBoard:
        return JsonLinesBoard(self.program, self.directory, *arguments)
