"""One start of an emulated chip: what its program prints and writes, and how it ends.

Must not know how the flash got into its state, or judge promises.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

from ...history.consoles.lines import ConsoleLineReader, PartialLine
from ...labs.emulated.image import FLASH_ADDRESS, FLASH_BYTES
from ..call_stacks import CORTEX_M, CallStack, CodeRange, pack_memory
from ..dialogue import crash_output
from ..expected_values import FOUND, PROMISED, RESTART, SAVING, ValueReport
from ..flash_states import RecordedFlashOperation
from ..target import CRASHED, DEAD, FAILED, FILES_LOST, Damage
from .program import START_MARKER, ProgramUnderTest
from .user_input import SimulatedUser

PROMPT = ">>> "
TRACEBACK = "Traceback (most recent call last):"
BANNER_PREFIXES = ("MicroPython v", 'Type "help()"')
UDF_UPPER_BYTE = b"\xde"  # the upper byte of the instruction UDF, which compilers emit for a trap
PIO = "PIO"  # as the chip names it among what it lacks
MAX_STACK_BYTES = 16 << 10
STEP_NS = 50_000_000
SETTLE_NS = 100_000_000  # how long after its first line a program without promises is watched for failures
SILENT_WATCH_NS = 500_000_000  # how long a program that never prints is watched after a cut
LINE_LATENCY_NS = 5_000_000  # how long a line may take to reach the host
REPAIR_TIMEOUT_NS = 60_000_000_000
WRITE_GAP_NS = 150_000_000  # flash operations further apart than this are separate writes; an erase takes 45 ms


class MergedConsole:
    """The lines received over USB or a serial port. A line that arrives on several of them counts once."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._readers = [ConsoleLineReader(), ConsoleLineReader(), ConsoleLineReader()]
        self._line_counts_by_port: list[Counter[str]] = [Counter(), Counter(), Counter()]
        self._max_line_counts: Counter[str] = Counter()

    def feed(self, port: int, data: bytes) -> None:
        line_counts = self._line_counts_by_port[port]
        for line in self._readers[port].feed(data):
            line_counts[line] += 1
            if line_counts[line] > self._max_line_counts[line]:
                self._max_line_counts[line] += 1
                self.lines.append(line)

    @property
    def has_prompt(self) -> bool:
        return self._readers[0].unfinished_line.endswith(PROMPT)

    @property
    def program_line_indexes(self) -> list[int]:
        """The indexes of the lines other than MicroPython's banner and prompt."""
        prefixes = (PROMPT.strip(), *BANNER_PREFIXES)
        return [index for index, line in enumerate(self.lines) if not line.startswith(prefixes)]

    @property
    def unfinished_line(self) -> str:
        return max((reader.unfinished_line for reader in self._readers), key=len)

    @property
    def last_text(self) -> str:
        """The prompt or other unfinished line, or else the last line."""
        return self.unfinished_line.strip() or "".join(self.lines[-1:]).strip()

    @property
    def text(self) -> str:
        return "\n".join([*self.lines, self.unfinished_line]).strip()


class ChipBoot:
    """chip: already powered on. boot_number: from 1."""

    def __init__(self, chip: Any, program: ProgramUnderTest, *, record_writes: bool, boot_number: int = 1) -> None:
        self.chip = chip
        self.program = program
        self.console = MergedConsole()
        self.user = SimulatedUser(chip, program, boot_number)
        self.reports: list[ValueReport] = []
        self.output_chunks: list[tuple[int, bytes]] = []  # all output as (port, bytes), in order of arrival
        self.first_line_ns = 0
        self.line_counts: list[int] = []  # for each flash operation, the lines received when it began
        self.text_before_input = ""  # the last text that it printed before the first input
        self._last_busy_ns = 0
        self._has_greeted = not program.greeting
        self._ungreeted_line_count = self._pio_used_ns = 0
        self._has_outlived_pio = program.works_without_pio
        self._output_ports: set[int] = set()  # the ports on which it has printed
        self._records_writes = record_writes
        self._flash_operations: list[RecordedFlashOperation] = []
        self._parsed_line_count = 0
        self._announced_writes: list[ValueReport] = []  # writes that were announced and may not be finished
        self._promised_keys: set[str] = set()  # by a line of their own, which an announcement then has to wait for

    @property
    def promise_count(self) -> int:
        return sum(report.kind == PROMISED for report in self.reports)

    def run_until(self, until_ns: int) -> list[ValueReport]:
        """Runs the chip until `until_ns` or until something happens. Returns the program's new reports."""
        chip = self.chip
        usb_output = chip.run(until_ns, stop_at_operation=self._records_writes, stop_at_serial=True)
        chunks = [(0, usb_output)] if usb_output else []
        if chip.has_serial:
            chunks += [(1 + port, chip.take_serial(port)) for port in range(2)]
        self.feed_output(chunks)
        previous_count = len(self.reports)
        for line in self.console.lines[self._parsed_line_count :]:
            self._parse_report_line(line)
        self._parsed_line_count = len(self.console.lines)
        if self._records_writes:
            self._record_flash_operations()
        if not self._has_outlived_pio and PIO in chip.lacks:
            self._pio_used_ns = self._pio_used_ns or chip.now_ns
            # output can be older than it looks, since it takes time to arrive
            self._has_outlived_pio = chip.is_writing or self._last_busy_ns > self._pio_used_ns + LINE_LATENCY_NS
        if not self.user.is_done and self._is_listening():
            if not self.user.first_input_ns:
                self.text_before_input = self.console.last_text
            self.user.send_next_input(self._last_busy_ns, self.input_port)
        return self.reports[previous_count:]

    def _is_listening(self) -> bool:
        """Whether the program has greeted as it does without a cut. If it has not in half its time, input is tried."""
        program = self.program
        if program.is_micropython and START_MARKER not in self.console.lines:
            return False
        if not self._has_greeted:  # each line is read once, since a broken program may print without end
            new_lines = [*self.console.lines[self._ungreeted_line_count :], self.console.unfinished_line]
            self._has_greeted = any(program.greeting in line for line in new_lines)
            self._ungreeted_line_count = len(self.console.lines)
        return self._has_greeted or self.chip.now_ns > program.listens_ns + program.lasts_ns // 2

    @property
    def input_port(self) -> int:
        """The port to type on: 0 is USB, 1-2 UARTs. Unless it is known, the one on which the program prints."""
        if self.program.input_port is not None:
            return self.program.input_port
        return min(self._output_ports, default=int(not self.chip.is_connected))

    @property
    def missing_features(self) -> tuple[str, ...]:
        """What the program used and the chip lacks. PIO mostly drives lights, and counts only if the program stalls."""
        has_ended_well = self.program_end_status() == (True, None) and (self.chip.halted or self.console.has_prompt)
        return tuple(name for name in self.chip.lacks if name != PIO or not (self._has_outlived_pio or has_ended_well))

    def feed_output(self, chunks: list[tuple[int, bytes]]) -> None:
        self.output_chunks += chunks
        for port, data in chunks:
            self.console.feed(port, data)
            if data:
                self._last_busy_ns = self.chip.now_ns
                self._output_ports.add(port)
        if self.console.lines and not self.first_line_ns:
            self.first_line_ns = self.chip.now_ns

    def _parse_report_line(self, line: str) -> None:
        for report in () if isinstance(line, PartialLine) else self.program.parse_reports(line, self.chip.now_ns):
            kind = report.kind
            if kind == RESTART:
                self._announced_writes.clear()  # an update is not promised until it is confirmed
            if kind == PROMISED:
                self._promised_keys.add(report.key)
            if kind == SAVING:
                self._promote_announced_writes(report.key)
            if kind != FOUND:
                self._announced_writes = [other for other in self._announced_writes if other.key != report.key]
            if kind == SAVING and report.key not in self._promised_keys:
                self._announced_writes.append(report)
            self.reports.append(report)

    def _promote_announced_writes(self, key: str | None = None) -> None:
        """Turns writes announced before the last flash operation into promises. key: only this one; None for all."""
        cutoff_ns = self._flash_operations[-1].at_ns + LINE_LATENCY_NS if self._flash_operations else 0
        for report in [
            report for report in self._announced_writes if report.at_ns <= cutoff_ns and key in (None, report.key)
        ]:
            self.reports.append(report._replace(kind=PROMISED))
            self._announced_writes.remove(report)

    @property
    def is_between_writes(self) -> bool:
        """Whether the program is not in the middle of a write."""
        last_write_ns = self._flash_operations[-1].at_ns if self._flash_operations else 0
        return self.program_end_status()[0] or (
            not self.chip.is_writing and self.chip.now_ns > last_write_ns + WRITE_GAP_NS
        )

    def finish(self) -> None:
        """Finishes this start. A write that was announced but never made is not a promise."""
        if self.is_between_writes:
            self._promote_announced_writes()
            self._announced_writes.clear()

    def _record_flash_operations(self) -> None:
        chip, recorded_operations = self.chip, self._flash_operations
        new_operations = chip.operations(recorded_operations[-1].number if recorded_operations else 0)
        if recorded_operations and not recorded_operations[-1].after and (new_operations or not chip.is_writing):
            last_operation = recorded_operations[-1]
            recorded_operations[-1] = replace(
                last_operation, after=chip.read_flash(last_operation.address, len(last_operation.before))
            )
            self._last_busy_ns = chip.now_ns
        for operation in new_operations:
            if recorded_operations and operation.at_ns > recorded_operations[-1].at_ns + WRITE_GAP_NS:
                self._promote_announced_writes()
            self.line_counts.append(len(self.console.lines))
            cells_before = chip.read_flash(operation.address, operation.length)
            recorded_operations.append(
                RecordedFlashOperation(
                    operation.number,
                    operation.at_ns,
                    operation.erases,
                    operation.address,
                    cells_before,
                    b"",
                    len(self.reports),
                    stack=_copy_stack(chip, self.program.image_path),
                )
            )

    @property
    def finished_flash_operations(self) -> list[RecordedFlashOperation]:
        """The flash operations that have finished."""
        return [operation for operation in self._flash_operations if operation.after]

    def has_timed_out(self, timeout_ns: int) -> bool:
        """Whether its time is up. Sleep before the first line does not count, since some programs pause in repairs."""
        now_ns, slept_ns = self.chip.now_ns, 0 if self.console.lines else self.chip.slept_ns
        if now_ns <= self.program.listens_ns + self.program.lasts_ns:
            return False
        return bool(now_ns > REPAIR_TIMEOUT_NS or now_ns - slept_ns > timeout_ns)

    def has_settled(self) -> bool:
        """Whether the program has run for a while without trouble. MicroPython's own first lines do not count."""
        if self.program.is_silent:
            return bool(self.chip.now_ns > SILENT_WATCH_NS)
        has_started = not self.program.is_micropython or START_MARKER in self.console.lines
        return has_started and bool(self.first_line_ns) and self.chip.now_ns - self.first_line_ns > SETTLE_NS

    def program_end_status(self) -> tuple[bool, Damage | None]:
        """Returns whether the program has ended, and the problem if it ended badly."""
        from brownout_chip.chip import NEVER_NS, HaltReason

        chip, lines = self.chip, self.console.lines
        if self.console.has_prompt and (self.program.is_micropython or self.user.is_done):
            if self.program.is_micropython and START_MARKER not in lines:
                return True, (FILES_LOST, self.console.text[-200:])
            if TRACEBACK in lines:
                return True, (FAILED, _first_traceback(lines))
            return True, None
        if chip.halted == HaltReason.NOT:
            return chip.wakes_ns == NEVER_NS and self.user.is_done, None
        if chip.halted not in (HaltReason.LOCKED_UP, HaltReason.BREAKPOINT):
            return True, (DEAD, f"the chip has no program to start ({chip.halted.name.lower().replace('_', ' ')})")
        if crash := crash_output(lines):
            return True, (CRASHED, crash)
        if chip.halted == HaltReason.BREAKPOINT:
            return True, None  # `main` has returned: pico-sdk's exit() ends there
        return True, (CRASHED, _describe_processor_fault(chip))


def _copy_stack(chip: Any, image_path: str) -> CallStack | None:
    if not image_path:
        return None
    registers, memory = chip.read_stack(MAX_STACK_BYTES)
    # the functions of the emulated boot ROM use no stack, so the link register leads out of them
    program_counter = registers[14 if registers[15] < FLASH_ADDRESS else 15]
    named_registers = {f"r{number}": registers[number] for number in (7, 13, 14)}
    code = CodeRange(FLASH_ADDRESS, 3 * FLASH_ADDRESS, image_path)  # the flash and the RAM
    return CallStack(CORTEX_M, program_counter, named_registers, pack_memory(memory), (code,))


def _first_traceback(lines: list[str]) -> str:
    """Returns its frames and the exception's first line. At a prompt, the answers to later input follow them."""
    traceback_lines = []
    for line in lines[lines.index(TRACEBACK) + 1 :]:
        traceback_lines.append(line)
        if not line.lstrip().startswith("File "):
            break
    return "\n".join(traceback_lines).strip()


def _describe_processor_fault(chip: Any) -> str:
    """Describes the processor's fault. An undefined instruction accesses no address, so none is given for it."""
    program_counter, address = chip.fault
    instruction = (
        chip.read_flash(program_counter - FLASH_ADDRESS, 2)
        if 0 <= program_counter - FLASH_ADDRESS < FLASH_BYTES
        else b""
    )
    if instruction == b"\xff\xff":
        return f"it runs into erased flash at {program_counter:#x}"
    if instruction[1:] == UDF_UPPER_BYTE:
        return f"an undefined instruction at {program_counter:#x}"
    return f"a fault at {program_counter:#x}, which accessed {address:#x}"
