"""A program for the Pico: its initial flash, and what its starts without a cut reveal."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ...errors import UsageError
from ...hardware.flashing.board_image import BLOCK_BYTES, build_littlefs_image
from ...labs.emulated.image import FILE_SYSTEM_BYTES, FLASH_BYTES, ChipImage, load_program_flash
from ..dialogue import Dialogue

APP_FILE = "app.py"
START_MARKER = "power is back"
# The host needs a moment to open the port; what is printed before is lost.
# The program runs as main.py would, so that its `__name__` is "__main__".
MAIN_SCRIPT = f"import time\ntime.sleep_ms(250)\nprint({START_MARKER!r})\nexecfile({APP_FILE!r})\n".encode()


@dataclass(frozen=True)
class ProgramUnderTest(Dialogue):
    """flash: the whole flash before the first start.

    is_silent: it prints nothing even without a cut.
    lasts_ns: how long it may take to recover. works_without_pio: it uses PIO, which the chip lacks, and goes on.
    listens_ns, input_port: from when, and on which port, it takes input; see user_input.py.
    greeting: the last text that each start prints before it takes input. image_path: for call stacks.
    """

    flash: bytes
    is_micropython: bool = False
    button_gpios: tuple[int, ...] = ()
    is_silent: bool = False
    lasts_ns: int = 0
    works_without_pio: bool = False
    listens_ns: int = 0
    input_port: int | None = None
    greeting: str = ""
    image_path: str = ""

    @property
    def takes_input(self) -> bool:
        return bool(self.typed_lines or self.setup_lines or self.button_gpios)


def build_micropython_program(image: ChipImage, files: Mapping[str, bytes]) -> ProgramUnderTest:
    """Returns a program that runs app.py, one of these files, on this MicroPython image."""
    if APP_FILE not in files:
        raise UsageError(f"power cuts need a program, as {APP_FILE}")
    volume = build_littlefs_image({**files, "main.py": MAIN_SCRIPT}, FILE_SYSTEM_BYTES // BLOCK_BYTES)
    return ProgramUnderTest(image.data.ljust(FLASH_BYTES - FILE_SYSTEM_BYTES, b"\xff") + volume, is_micropython=True)


def program_from_image(path: Path) -> ProgramUnderTest:
    """Loads any RP2040 program: a UF2 file, an ELF file, or a raw flash image."""
    return ProgramUnderTest(load_program_flash(path), image_path=str(path.absolute()))
