"""A program that writes one image to one ESP32 with esptool's library, in a single visit to the chip's boot loader.

    python -m brownout.hardware.flashing.esptool_session REQUEST     (a WriteRequest as JSON)

esptool's own commands would each reset the chip, and on many boards that needs a finger on BOOT each time. It is a
process of its own so that a hung port can be given up. Between esptool's output, it prints lines that begin with
REPORT_PREFIX: the chip's MAC address, each step as it begins, and what became of the board. The port stays open from
the last reset on, so that the first words of the new firmware are heard.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from ..transport.cable import PORT_ERRORS
from .board_image import BLOCK_BYTES
from .board_port import PortTracker
from .first_start import CONSOLE_BAUD_RATE, BoardConsole, watch_start
from .partitions import (
    ESP32_IMAGE_OFFSETS,
    FILE_SYSTEM_HEAD_BYTES,
    can_micropython_start,
    find_file_system_offset,
    is_micropython_image,
    required_flash_bytes,
)

REPORT_PREFIX = "brownout-report "
FAST_BAUD_RATE = 460_800  # as in MicroPython's instructions for esptool; some adapters and cables cannot carry it
SLOW_BAUD_RATE = CONSOLE_BAUD_RATE


@dataclass(frozen=True)
class WriteRequest:
    """reset: enter the boot loader, and start the board afterwards. skip_mac: the chip that has the image."""

    port: str
    chip: str
    image: str
    offset: int
    reset: bool
    skip_mac: str = ""
    baud_rate: int = FAST_BAUD_RATE


def _report(**facts: object) -> None:
    print(f"\n{REPORT_PREFIX}{json.dumps(facts)}", flush=True)


def write_image(request: WriteRequest) -> None:
    from esptool import CHIP_DEFS, cmds

    _report(step="connect")
    tracker = PortTracker(request.port)
    loader = CHIP_DEFS[request.chip](request.port)
    loader.connect("default-reset" if request.reset else "no-reset")
    mac = ":".join(f"{byte:02x}" for byte in loader.read_mac())
    _report(mac=mac)
    if mac == request.skip_mac:
        _report(skipped=True)
    else:
        loader = _write_and_verify(loader, request)
    _report(step="restart")
    is_watched = request.reset and mac != request.skip_mac and request.offset == ESP32_IMAGE_OFFSETS[request.chip]
    # A chip's own USB port may be gone before the reset is acknowledged. The watch shows whether it has started.
    with suppress(*(PORT_ERRORS if is_watched else ())):
        cmds.reset_chip(loader, _choose_reset(loader) if request.reset else "no-reset")
    if is_watched:
        _report(step="start")
        start = watch_start(
            BoardConsole(tracker.find_port, loader._port),  # esptool has no public name for its port
            request.chip,
            request.port,
            is_micropython=is_micropython_image(Path(request.image).read_bytes()),
            tell_user=lambda request_text: _report(request=request_text),
        )
        _report(start=asdict(start))


def _choose_reset(loader: Any) -> str:
    """At a USB Serial/JTAG port, a boot loader that was entered with BOOT held is left only through the watchdog."""
    is_serial_jtag = hasattr(loader, "uses_usb_jtag_serial") and loader.uses_usb_jtag_serial()
    return "watchdog-reset" if is_serial_jtag else "hard-reset"


def _write_and_verify(loader: Any, request: WriteRequest) -> Any:
    """Returns the loader that is running afterwards: esptool replaces the chip's own with a faster one, its stub."""
    from esptool import cmds

    # The original ESP32's ROM can read flash by itself. Later chips need the stub for that.
    if request.chip != "esp32" or loader.sync_stub_detected:
        loader = cmds.run_stub(loader)
    cmds.attach_flash(loader)
    _require_enough_flash(loader, request)
    foreign_offset = _find_foreign_data(loader, request)
    _report(step="write-flash")
    if not loader.IS_STUB:
        loader = cmds.run_stub(loader)
        cmds.attach_flash(loader)
    with _switch_baud_rate(loader, request.baud_rate):
        cmds.write_flash(loader, [(request.offset, request.image)])
        if foreign_offset is not None:
            _report(step="erase-region")
            cmds.erase_region(loader, foreign_offset, FILE_SYSTEM_HEAD_BYTES)
            _report(cleared=True)
        # MicroPython makes its file system at the first start, which may be inside the image. So this comes first.
        _report(step="verify-flash")
        cmds.verify_flash(loader, [(request.offset, request.image)])
    return loader


@contextmanager
def _switch_baud_rate(loader: Any, baud_rate: int) -> Iterator[None]:
    """Switches back afterwards: a chip that is not reset keeps its speed, and the next program expects the slow one."""
    from esptool import FatalError

    if baud_rate == SLOW_BAUD_RATE:
        yield
        return
    _report(is_fast=True)
    try:
        loader.change_baud(baud_rate)
        yield
    except (FatalError, OSError, StopIteration):
        with suppress(FatalError, OSError, StopIteration):
            loader.change_baud(SLOW_BAUD_RATE)
        raise
    loader.change_baud(SLOW_BAUD_RATE)
    _report(is_fast=False)


def _require_enough_flash(loader: Any, request: WriteRequest) -> None:
    from esptool import FatalError, cmds
    from esptool.util import flash_size_bytes

    _report(step="check-size")
    chip_size = None if loader.secure_download_mode else cmds.detect_flash_size(loader)  # such as "4MB"
    needed_bytes = required_flash_bytes(Path(request.image).read_bytes(), request.chip, request.offset)
    if chip_size is None or needed_bytes <= flash_size_bytes(chip_size):
        return
    if request.reset:
        cmds.reset_chip(loader, _choose_reset(loader))  # the board goes on with the firmware that it has
    chip_mb = flash_size_bytes(chip_size) / (1 << 20)
    raise FatalError(
        f"the image needs {needed_bytes / (1 << 20):.4g} MB of flash, and the chip has {chip_mb:g} MB. Nothing was"
        f" written; use an image for {chip_mb:g} MB"
    )


def _find_foreign_data(loader: Any, request: WriteRequest) -> int | None:
    """The offset of data that would keep MicroPython from making a file system, if there is any. Its own files stay."""
    from esptool import cmds

    image = Path(request.image).read_bytes()
    offset = find_file_system_offset(image, request.chip)
    if request.offset != ESP32_IMAGE_OFFSETS[request.chip] or offset is None:
        return None
    _report(step="read-flash")
    can_start = can_micropython_start(lambda block: cmds.read_flash(loader, offset + block * BLOCK_BYTES, BLOCK_BYTES))
    return None if can_start else offset


def main() -> int:
    from esptool import FatalError

    try:
        write_image(WriteRequest(**json.loads(sys.argv[1])))
    except (FatalError, *PORT_ERRORS, StopIteration) as error:  # the last is how esptool says that nothing more comes
        print(f"\nA fatal error occurred: {str(error) or 'The chip stopped responding.'}", flush=True)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
