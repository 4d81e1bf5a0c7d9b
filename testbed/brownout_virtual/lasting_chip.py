"""A virtual board that outlasts a run, and so may be flashed with a user's project, as a real one may."""

from __future__ import annotations

import json
import zlib
from functools import cache
from typing import Any

from brownout.hardware.flashing.project_record import RECORD_FILE
from brownout.labs.components.chip import Chip
from brownout.labs.components.flash_image import ROM
from brownout.subjects.own_firmware.boards.board_world import BoardWorld
from brownout.subjects.own_firmware.boards.program_board import describe_board
from brownout.subjects.own_firmware.projects.project import ESP32, Project

# These modules lie beside the boot ROM, which is out of reach once the flash is mounted.
BEFORE_MOUNT = """\
    __import__("flash_guard").install(rom)
    __import__("wrapping_ticks")
"""
WITH_STAND_INS = f"""\
if {RECORD_FILE!r} in rom.os.listdir():
    rom.vfs.mount(rom.vfs.VfsPosix(rom.os.getenv("STAND_INS")), "/rom", readonly=True)
    rom.sys.path.append("/rom")
    __import__("stock.installed").installed.run(globals())
else:
    """


@cache
def _describe_hardware(board: str) -> dict[str, Any]:
    number = zlib.crc32(board.encode()) % 65536
    return describe_board(Project({}), ESP32, number, 0, has_tls=False, is_kind_assumed=True)


class LastingChip(Chip):
    """While it holds a project, that finds stand-ins for its pins and its radio; see rom/lib/stock/installed.py."""

    _may_hold_project = False
    _cause = ""

    def _start_process(self, cause: str) -> None:
        # The name may be left over in an unused block. Other boards boot without these steps, which take memory.
        self._may_hold_project, self._cause = RECORD_FILE.encode() in self.image.read_bytes(), cause
        super()._start_process(cause)

    def _boot_code_with_clock(self) -> str:
        code = self._add_own_boot_steps(super()._boot_code_with_clock())
        if not self._may_hold_project:
            return code
        *earlier_lines, start = code.replace("    rom.start(", BEFORE_MOUNT + "    rom.start(").splitlines()
        return "\n".join([*earlier_lines, WITH_STAND_INS + start, ""])

    def _add_own_boot_steps(self, code: str) -> str:
        return code

    def _environment(self) -> dict[str, str]:
        if not self._may_hold_project:
            return super()._environment()
        clock_file = self.image.with_suffix(".clock")  # see rom/lib/stock/clock.py
        clock_file.write_bytes(bytes(8))
        hardware = _describe_hardware(self.name)
        causes = hardware["chip"]["reset_causes"]
        reset_cause = causes.get(self._cause, causes["reset"])
        world = BoardWorld(self.image.with_suffix(".world"))
        files = {"clock_file": str(clock_file), "world_file": str(world.path)}
        settings = {**hardware, **files, "watched": {}, "reset_cause": reset_cause}
        return super()._environment() | {"BOARD": json.dumps(settings), "STAND_INS": str(ROM / "lib"), "TZ": "UTC"}

    def _handle_rom_request(self, request: str, argument: str) -> None:
        if request == "sleep" and int(argument):
            self.pull()
            self.on = True
            self._reap_process(powered=True)
            self._restart_timer = self._loop.call_later(int(argument) / 1000, self._start_process, "deep sleep")
        else:
            super()._handle_rom_request(request, argument)
