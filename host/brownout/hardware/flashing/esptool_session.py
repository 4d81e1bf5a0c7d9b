"""A program that writes one image to one ESP32 with esptool's library, in a single visit to the chip's boot loader.

    python -m brownout.hardware.flashing.esptool_session REQUEST     (a WriteRequest as JSON)

esptool's own commands would each reset the chip, and on many boards that needs a finger on BOOT each time. It is a
process of its own so that a hung port can be given up. Between esptool's output, it prints lines that begin with
REPORT_PREFIX: the chip's MAC address, each step as it begins, and what became of the board.
"""

from __future__ import annotations

import json
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .board_image import BLOCK_BYTES
from .partitions import ESP32_IMAGE_OFFSETS, FILE_SYSTEM_HEAD_BYTES, can_micropython_start, find_file_system_offset

REPORT_PREFIX = "brownout-report "


@dataclass(frozen=True)
class WriteRequest:
    """reset: enter the boot loader, and start the board afterwards. skip_mac: the chip that has the image."""

    port: str
    chip: str
    image: str
    offset: int
    reset: bool
    skip_mac: str = ""


def _report(**facts: object) -> None:
    print(f"\n{REPORT_PREFIX}{json.dumps(facts)}", flush=True)


def write_image(request: WriteRequest) -> None:
    from esptool import CHIP_DEFS, cmds

    _report(step="connect")
    loader = CHIP_DEFS[request.chip](request.port)
    loader.connect("default-reset" if request.reset else "no-reset")
    mac = ":".join(f"{byte:02x}" for byte in loader.read_mac())
    _report(mac=mac)
    if mac == request.skip_mac:
        _report(skipped=True)
    else:
        loader = _write_and_verify(loader, request)
    _report(step="restart")
    cmds.reset_chip(loader, _choose_reset(loader) if request.reset else "no-reset")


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
    foreign_offset = _find_foreign_data(loader, request)
    _report(step="write-flash")
    if not loader.IS_STUB:
        loader = cmds.run_stub(loader)
        cmds.attach_flash(loader)
    cmds.write_flash(loader, [(request.offset, request.image)])
    if foreign_offset is not None:
        _report(step="erase-region")
        cmds.erase_region(loader, foreign_offset, FILE_SYSTEM_HEAD_BYTES)
        _report(cleared=True)
    # MicroPython makes its file system at the first start, which may be inside the image. So this comes before that.
    _report(step="verify-flash")
    cmds.verify_flash(loader, [(request.offset, request.image)])
    return loader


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
    except (FatalError, OSError, StopIteration) as error:  # the last is how esptool says that nothing more comes
        print(f"\nA fatal error occurred: {str(error) or 'The chip stopped responding.'}", flush=True)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
