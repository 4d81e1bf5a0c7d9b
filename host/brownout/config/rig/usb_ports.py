"""The kinds of USB port through which boards are plugged in, how each is recognised, and whether it can reset a board.

A port is recognised by its name in /dev/serial/by-id, which is all that a rig file has of it. Must not open a port.
"""

from __future__ import annotations

from dataclasses import dataclass

from .boards import BoardSpec, load_board_model


@dataclass(frozen=True)
class UsbPortKind:
    """name_parts: one of them is in the port's name. likely_model: the best guess before the board has been asked."""

    description: str
    name_parts: tuple[str, ...]
    likely_model: str
    is_bridge: bool  # a separate chip, which leads to a UART without flow control
    resets_by_rts: bool


# The keys are what a model lists in `usb`. The first kind that matches a name counts.
USB_PORT_KINDS = {
    "serial-jtag": UsbPortKind("own USB Serial/JTAG (303a:1001)", ("Espressif_USB_JTAG",), "esp32-c3", False, True),
    "otg": UsbPortKind("own USB OTG (303a:4001)", ("Espressif",), "esp32-s3", False, False),
    "rp2": UsbPortKind(
        "own USB (2e8a:0005)", ("Raspberry_Pi_Pico", "MicroPython_Board_in_FS_mode"), "pico-w", False, False
    ),
    "bridge": UsbPortKind("bridge chip (CP210x, CH34x, FTDI)", ("CP210", "1a86", "FTDI"), "esp32", True, True),
}


def find_usb_port_kind(port: str) -> UsbPortKind | None:
    """The kind of port with this name; None if the name does not tell, like those in /dev/serial/by-path."""
    kinds = USB_PORT_KINDS.values()
    return next((kind for kind in kinds if any(part.lower() in port.lower() for part in kind.name_parts)), None)


def can_reset_by_rts(board: BoardSpec) -> bool | None:
    """Whether RTS resets this board. None if that depends on the port in use, and its name does not tell."""
    possibilities = {USB_PORT_KINDS[name].resets_by_rts for name in load_board_model(board.model).usb}
    if len(possibilities) == 1:
        return possibilities.pop()
    if kind := find_usb_port_kind(board.port):
        return kind.resets_by_rts
    # A maker's own name, such as usb-Unexpected_Maker_FeatherS3, comes from MicroPython at the chip's OTG port.
    return False if possibilities and "/by-id/" in board.port else None
