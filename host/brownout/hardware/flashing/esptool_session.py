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
        _report(step="write-flash")
        loader = cmds.run_stub(loader)
        cmds.attach_flash(loader)
        cmds.write_flash(loader, [(request.offset, request.image)])
        _clear_foreign_data(loader, request)
        # MicroPython makes its file system at the first start, which may be inside the image. So this comes first.
        _report(step="verify-flash")
        cmds.verify_flash(loader, [(request.offset, request.image)])
    _report(step="restart")
    cmds.reset_chip(loader, _choose_reset(loader) if request.reset else "no-reset")


def _choose_reset(loader: Any) -> str:
    """At a USB Serial/JTAG port, a boot loader that was entered with BOOT held is left only through the watchdog."""
    is_serial_jtag = hasattr(loader, "uses_usb_jtag_serial") and loader.uses_usb_jtag_serial()
    return "watchdog-reset" if is_serial_jtag else "hard-reset"


def _clear_foreign_data(loader: Any, request: WriteRequest) -> None:
    """Erases what would keep MicroPython from making a file system. Its files stay."""
    from esptool import cmds

    if request.offset != ESP32_IMAGE_OFFSETS[request.chip]:
        return
    offset = find_file_system_offset(Path(request.image).read_bytes(), request.chip)
    if offset is None:
        return
    _report(step="read-flash")
    if not can_micropython_start(lambda block: cmds.read_flash(loader, offset + block * BLOCK_BYTES, BLOCK_BYTES)):
        _report(step="erase-region")
        cmds.erase_region(loader, offset, FILE_SYSTEM_HEAD_BYTES)
        _report(cleared=True)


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
