"""Supervises one virtual board: its power, its reset pin, and the MicroPython process that acts as its processor.

A power cut is a SIGKILL, and the kernel reports how the process ended. Power-on starts a new process, which boots from
the flash image. The boot ROM sends the firmware's requests (power off, reset, a cut inside a flash operation) through a
pipe. An interpreter that deadlocks is reset, as a watchdog would do. Must not know what runs on the board, or keep a
board running that asked to be switched off.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .cable import ESP32_BYTES_PER_S, ESP32_CONSOLE_BYTES, Cable, board_terminal
from .console_cable import ConsoleCable
from .flash_image import BLOCK_BYTES, ControlPage, Geometry, flip, headers, tear_flash_operation, wipe_journal
from .memory import BoardMemory
from .process import REAP_WITHIN_S, LabError, be_nice, describe_exit, is_deadlocked, process_state, spawn

# Limits the restart rate, so that an interpreter that exits at once does not take the whole processor.
RESTART_AFTER_S = 0.2
NOMINAL_MV = 3300  # each board's normal supply voltage
# When to check for a deadlock after a Ctrl-C. Unlike a real chip, MicroPython's unix port raises KeyboardInterrupt
# inside the signal handler. During an allocation, that leaves the heap locked, and the next allocation waits for ever.
# While a `try` is being set up, it ends the process with "FATAL". This module recovers from both.
LOOKS_AFTER_S = (0.1, 0.5, 2.0)
ESP32_HEAP_BYTES = 392 * 1024  # rom/esp32.py reduces this to what a real ESP32 has
PICO_ROM_BYTES = 48 * 1024  # more than the boot ROM needs; rom/pico_heap.py fills the rest
# Marks a reset in the console of other firmware, and ends a line that was cut short. Our firmware sends a boot event.
REBOOT_BANNER = b"\nMPY: soft reboot\n"
# If the boot ROM fails, exit: the prompt would otherwise give access to the host's files.
BOOT = """\
try:
    import rom
    rom.start(rom.sys.argv)
except Exception as error:
    print("no boot ROM:", repr(error))
    raise SystemExit(1)
rom.run(globals())
"""


@dataclass(frozen=True)
class ChipModel:
    """What all boards of a lab have in common."""

    micropython: str
    rom: Path  # folder with the compiled rom.mpy
    geometry: Geometry
    memory: BoardMemory
    real_timings: bool
    niceness: int  # keeps the host responsive, however many boards there are
    slow_us: int = 0  # added to each call of len(), to make the board slow
    foreign: bool = False  # it runs the user's own firmware
    lossless_console: bool = False


class Chip:
    """One board. All methods run in the event loop's thread."""

    boot_code = BOOT

    def __init__(self, name: str, model: ChipModel, image: Path, port: Path, prefix: tuple[str, ...] = ()) -> None:
        """prefix: a command to run the interpreter with, for example to enter a network namespace."""
        self._command_prefix = prefix
        self.name = name
        self.model = model
        self.image = image
        self.control = ControlPage(image)
        self._loop = asyncio.get_running_loop()
        self.cable = self._create_cable(port)
        if not model.memory.heap_bytes:
            self.cable.bytes_per_s, self.cable.console_bytes = ESP32_BYTES_PER_S, ESP32_CONSOLE_BYTES
        self.cable.plug()
        self.control.set_error_rates(0, 0, 0)
        self.on = False
        self.supply_mv = NOMINAL_MV
        self._is_undervolted = False  # the voltage is too low to boot from flash
        # while the voltage is too low to start: whether the switch is on
        self._is_switched_on_in_brownout: bool | None = None
        self.starts = 0
        self._process: subprocess.Popen[bytes] | None = None
        self._request_pipe: int | None = None  # carries the boot ROM's requests
        self._request_buffer = b""
        self._started_s = 0.0
        self._interrupted_s = float("-inf")
        self._restart_timer: asyncio.TimerHandle | None = None
        self._renice_task: asyncio.Task[None] | None = None
        self._reset_cause = "power on"
        self._last_exit: str | None = None
        self._last_cut: dict[str, Any] | None = None
        self._cut_written_bytes: int | None = None  # how far the write had got at that cut
        self._fault: str | None = None
        self.is_paused = False
        self.next_uptime_us = 0  # where its clock begins at the next start
        self._uptime_origin_us: int | None = None  # on the monotonic clock, if this boot's clock was set
        self._uptime_us = 0  # how far that clock has got; 0 until the boot ROM has confirmed it

    def _create_cable(self, port: Path) -> Cable:
        return (ConsoleCable if self.model.lossless_console else Cable)(port, self._schedule_deadlock_checks)

    def _now_us(self) -> int:
        """The interpreter's own ticks."""
        return int(self._loop.time() * 1e6)

    @property
    def pid(self) -> int | None:
        """The ID of the process that acts as its processor, or None if there is none."""
        return None if self._process is None else self._process.pid

    # Power.

    def power_on(self, cause: str = "power on") -> None:
        """Switches the board on, unless it is on already. If the voltage is too low, it starts once that recovers."""
        if self.on:
            return
        if self._is_undervolted:
            self._is_switched_on_in_brownout = True
            return
        self.on = True
        self._start_process(cause)

    def pull(self) -> None:
        """Cuts the power without waiting, so that many boards can lose it at once. `power_off` must follow."""
        self.on = False
        if self._restart_timer is not None:
            self._restart_timer.cancel()
            self._restart_timer = None
        if self._process is not None:
            self._process.send_signal(signal.SIGKILL)

    def power_off(self) -> None:
        """Cuts the power and waits until the process has ended."""
        if self._is_switched_on_in_brownout is not None:
            self._is_switched_on_in_brownout = False
        self.pull()
        self._reap_process(powered=False)

    def set_supply(self, supply_mv: int, error_rates: tuple[int, int, int] | None) -> None:
        """Sets the supply voltage.

        error_rates: the flash's, as ControlPage.set_error_rates takes them, or None to hold the chip in reset. A chip
        that was held in reset starts again once its flash works.
        """
        self.supply_mv = supply_mv
        self._is_undervolted = error_rates is None or any(error_rates)
        if error_rates is None:
            if self._is_switched_on_in_brownout is None:
                was_on = self.on
                self.power_off()
                self._is_switched_on_in_brownout = was_on
            return
        self.control.set_error_rates(*error_rates)
        if self._is_switched_on_in_brownout is not None and not self._is_undervolted:
            is_on, self._is_switched_on_in_brownout = self._is_switched_on_in_brownout, None
            if is_on:
                self.power_on()

    def reset(self, cause: str = "reset") -> None:
        """Pulls the reset pin: the board restarts without losing power. The board must be on."""
        self.pull()
        self.on = True
        self._reap_process(powered=True)
        self._start_process(cause)

    def set_paused(self, is_paused: bool) -> None:
        if self._process is not None:
            self._process.send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)
            self.is_paused = is_paused

    def is_suspended(self) -> bool:
        return process_state(self.pid) == "T"

    def read_uptime_us(self) -> int:
        """How far the clock of `next_uptime_us` has counted, until now or until its boot ended."""
        if self._uptime_origin_us is not None and self._uptime_us:
            self._uptime_us = self._now_us() - self._uptime_origin_us
        return self._uptime_us

    def _boot_code_with_clock(self) -> str:
        if self._uptime_origin_us is None:
            return self.boot_code
        call = f"    wrapping_ticks.start(rom, {self._uptime_origin_us}, {self.model.foreign})\n"
        return "import wrapping_ticks\n" + self.boot_code.replace("except Exception", call + "except Exception", 1)

    def _start_process(self, cause: str) -> None:
        if self.next_uptime_us:
            self._uptime_origin_us = self._now_us() - self.next_uptime_us
            self._uptime_us = self.next_uptime_us = 0
        self._spawn_interpreter(cause)
        self.starts += 1
        self._reset_cause = cause
        self._fault = None
        self._started_s = self._loop.time()

    def _spawn_interpreter(self, cause: str) -> None:
        master, slave = board_terminal()
        read_fd, write_fd = os.pipe()
        os.set_blocking(read_fd, False)
        flash_fd = os.open(self.image, os.O_RDWR | os.O_CLOEXEC)
        control_fd = os.open(self.control.path, os.O_RDWR | os.O_CLOEXEC)
        os.write(slave, self._banner(cause))
        try:
            self._process = spawn(
                self._interpreter_argv(flash_fd, control_fd, write_fd, cause),
                stdin=slave,
                stdout=slave,
                stderr=slave,
                env=self._environment(),
                folder=self.model.rom,
                pass_fds=(flash_fd, control_fd, write_fd),
                terminal=True,
            )
        except OSError as error:
            os.close(master)
            os.close(read_fd)
            self.on = False
            raise LabError(f"{self.name} does not start: {self.model.micropython}: {error.strerror}") from error
        finally:
            terminal_path = os.ttyname(slave)
            for fd in (slave, write_fd, flash_fd, control_fd):
                os.close(fd)
        self._renice_task = self._loop.create_task(be_nice(self._process, self.model.niceness))
        self._request_pipe, self._request_buffer = read_fd, b""
        self._loop.add_reader(read_fd, self._read_rom_requests)
        self.cable.attach(master, terminal_path, self._process.pid)

    def _banner(self, cause: str) -> bytes:
        return REBOOT_BANNER if self.model.foreign and cause != "power on" else b""

    def _environment(self) -> dict[str, str]:
        return {"MICROPYPATH": ".frozen", "PATH": os.defpath, "TERM": "dumb"}

    def _heap_bytes(self) -> tuple[int, int]:
        """The interpreter's heap, and the ROM's `heap_limit`."""
        memory = self.model.memory
        if not memory.heap_bytes:
            return ESP32_HEAP_BYTES + memory.psram_bytes + memory.psram_bytes // 64, 0  # with the collector's tables
        return memory.heap_bytes + (PICO_ROM_BYTES if memory.is_pico else 0), memory.heap_bytes

    def _interpreter_argv(self, flash_fd: int, control_fd: int, pipe_fd: int, cause: str) -> list[str]:
        model, geometry = self.model, self.model.geometry
        block_counts = (geometry.filesystem_blocks, geometry.journal_blocks)
        heap_bytes, heap_limit = self._heap_bytes()
        rom_arguments = (
            flash_fd,
            control_fd,
            pipe_fd,
            *block_counts,
            int(model.real_timings),
            heap_limit,
            model.slow_us,
            model.memory.psram_bytes,
            int(model.memory.is_pico and not model.foreign),
            model.memory.minor_release,
        )
        command = [*self._command_prefix, model.micropython, "-X", f"heapsize={heap_bytes}", "-i", "-c"]
        return [*command, self._boot_code_with_clock(), ",".join(map(str, rom_arguments)), cause]

    def _reap_process(self, *, powered: bool) -> None:
        """Waits for the process to end, records how it ended, and closes its pipe and terminal."""
        self.read_uptime_us()
        self.is_paused, self._uptime_origin_us = False, None
        if self._process is not None:
            self._last_exit = describe_exit(self._process.wait(REAP_WITHIN_S))
            self._process = None
            self._finish_or_tear_interrupted_write(powered)
        if self._request_pipe is not None:
            self._loop.remove_reader(self._request_pipe)
            os.close(self._request_pipe)
            self._request_pipe = None
        self.cable.detach(powered=powered)

    def _finish_or_tear_interrupted_write(self, powered: bool) -> None:
        """Completes an interrupted flash operation if the flash still has power, and tears it otherwise."""
        if (operation := self.control.pop_pending_operation()) is not None:
            part = os.urandom(1)[0] if self._cut_written_bytes is None else self._cut_written_bytes
            tear_flash_operation(self.image, *operation, BLOCK_BYTES if powered else part, self.starts)
        self._cut_written_bytes = None

    # Events of the board itself.

    def _read_rom_requests(self) -> None:
        assert self._request_pipe is not None
        data = os.read(self._request_pipe, 4096)
        if not data:
            self._loop.remove_reader(self._request_pipe)
            return
        self._request_buffer += data
        *lines, self._request_buffer = self._request_buffer.split(b"\n")
        for line in lines:  # a request to stop or restart is that process's last
            request, _, argument = line.decode(errors="replace").partition(" ")
            self._handle_rom_request(request, argument)

    def _handle_rom_request(self, request: str, argument: str) -> None:
        if request == "ready":
            self.cable.listen()
        elif request == "cut":
            self._last_cut = {**self.control.describe_cut(self.model.geometry), "start": self.starts}
            self._cut_written_bytes = self._last_cut["bytes"]
            self.power_off()
            self.control.arm(0, 0)
        elif request == "uptime":
            self._uptime_us = 1
        elif request == "off":
            self.power_off()
        elif request == "reset":
            self.reset(argument)
        elif request == "fault":
            self._fault = argument

    def _schedule_deadlock_checks(self) -> None:
        self._interrupted_s = self._loop.time()
        for delay_s in LOOKS_AFTER_S:
            self._loop.call_later(delay_s, self._reset_if_deadlocked, self._process)

    def _reset_if_deadlocked(self, process: subprocess.Popen[bytes] | None) -> None:
        """Resets the board if a Ctrl-C has deadlocked it, and sends that Ctrl-C again."""
        if process is None or process is not self._process or not is_deadlocked(process.pid):
            return
        unread_input = self.cable.unheard()
        self.reset("watchdog")
        self.cable.say_again(unread_input)

    def check(self) -> None:
        """Called when a child has ended. If it was this board's, the board boots again, as after a soft reset."""
        if self._process is None or self._process.poll() is None:
            return
        unread_input = self._unread_input_after_crash()
        self._reap_process(powered=True)
        wait_s = RESTART_AFTER_S - (self._loop.time() - self._started_s)
        self._restart_timer = self._loop.call_later(max(0.0, wait_s), self._restart_process, unread_input)

    def _unread_input_after_crash(self) -> bytes:
        """If a Ctrl-C has crashed the interpreter, returns it with the input that followed, to be sent again."""
        assert self._process is not None
        if self._process.returncode == 0 or self._loop.time() - self._interrupted_s > LOOKS_AFTER_S[-1]:
            return b""
        unread_input = self.cable.unheard()
        return unread_input if len(unread_input) > 1 else b""

    def _restart_process(self, unread_input: bytes) -> None:
        self._restart_timer = None
        self._start_process("reset")
        self.cable.say_again(unread_input)

    # Flash, state, end.

    def arm_cut(self, operation: int, byte: int) -> None:
        """Arms a power cut after `byte` bytes of the `operation`-th flash operation from now; 0 disarms."""
        self._last_cut = None
        self.control.arm(operation, byte)

    def wipe_journal(self) -> None:
        if self.on:
            raise LabError(
                f"{self.name} has power: its journal can only be wiped while it is off (`power off {self.name}`)"
            )
        wipe_journal(self.image, self.model.geometry)

    def headers(self) -> list[bytes]:
        return headers(self.image, self.model.geometry)

    def flip(self, position: int, bit: int) -> tuple[int, int]:
        return flip(self.image, self.model.geometry, position, bit)

    def state(self) -> dict[str, Any]:
        """Returns the state of the power switch, the process and the flash."""
        return {
            "on": self.on,
            "pid": self.pid,
            "process": process_state(self.pid),
            "starts": self.starts,
            "exit": self._last_exit,
            "reset_cause": self._reset_cause,
            "flash": self.control.counters(),
            "held": self.control.held(),
            "armed": self.control.armed(),
            "cut": self._last_cut,
            "fault": self._fault,
            "overrun_bytes": self.cable.overrun_bytes,
        }

    def close(self) -> None:
        self.power_off()
        self.cable.close()
        self.control.close()
