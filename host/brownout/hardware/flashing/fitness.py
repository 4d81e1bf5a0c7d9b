"""Asks a board at its prompt which interpreter it runs, and whether it can store a file.

    read_fitness(output_of(FITNESS_CODE)).describe_problem(model, "b1", port)  ->  "it runs CircuitPython, not ..."

Must not write to the board.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ...config.rig.boards import BoardModel
from .install_advice import DOWNLOADS_URL, format_install_advice, format_reinstall_advice

# Without a mounted file system, looking for any file fails with ENODEV, which is 19.
# No ESP32 has a megabyte without PSRAM.
FITNESS_CODE = """
import sys
_files = "ok"
try:
    import os
    os.stat("main.py")
except Exception as _error:
    if _error.args[:1] == (19,):
        _files = "none"
try:
    _sizes = os.statvfs(os.getcwd())
    if _sizes[2] and not _sizes[3]:
        _files = "full"
except Exception:
    pass
_psram = ""
try:
    import esp32
    if sum(region[0] for region in esp32.idf_heap_info(esp32.HEAP_DATA)) < 1 << 20:
        _psram = "" if "SPIRAM" in sys.implementation._machine else " no-psram"
except Exception:
    pass
print("<fitness %s %s%s>" % (getattr(sys.implementation, "name", "micropython"), _files, _psram))
"""
_ANSWER_PATTERN = re.compile(r"<fitness ([\w.-]{1,40}) (ok|none|full)( no-psram)?>")
MICROPYTHON = "micropython"
INTERPRETER_NAMES = {"circuitpython": "CircuitPython"}
FULL_WARNING = "its file system is full; delete some of your files from it"


@dataclass(frozen=True)
class Fitness:
    """A board's answer to FITNESS_CODE.

    interpreter: as `sys.implementation` names it. files: "ok", "none" or "full". Both are empty if not known.
    may_miss_psram: it is an ESP32 that has found no PSRAM, and whose image is not the variant for it.
    """

    interpreter: str = ""
    files: str = ""
    may_miss_psram: bool = False

    @property
    def has_other_interpreter(self) -> bool:
        return self.interpreter not in ("", MICROPYTHON)

    @property
    def warning(self) -> str:
        """A board whose files fill its flash can still run the firmware that it has."""
        return FULL_WARNING if self.files == "full" else ""

    def describe_unused_psram(self, model: BoardModel) -> str:
        """MicroPython cannot see PSRAM for which its image was not built, so only the owner can tell."""
        if not (self.may_miss_psram and model.psram_image):
            return ""
        return f"it runs without PSRAM. It needs the image {model.psram_image}; see {DOWNLOADS_URL}/{model.image}"

    def describe_problem(self, model: BoardModel | None, board: str, port: str) -> str:
        """Why the board cannot take Brownout's firmware, with the remedy; or "". port: empty if it is not local."""
        if self.has_other_interpreter:
            name = INTERPRETER_NAMES.get(self.interpreter, self.interpreter)
            advice = format_install_advice(model, board, port) if model else ""
            return f"it runs {name}; save its files, and install MicroPython. {advice or f'See {DOWNLOADS_URL}'}"
        if self.files == "none":
            advice = format_reinstall_advice(model.chip if model else "", port)
            return f"no file system is mounted, so it cannot store a file. {advice}"
        return ""


def read_fitness(output: str) -> Fitness:
    """output: what the board has printed while it ran FITNESS_CODE, among which may be the lines of a timer."""
    answer = _ANSWER_PATTERN.search(output)
    return Fitness(answer[1], answer[2], bool(answer[3])) if answer else Fitness()
