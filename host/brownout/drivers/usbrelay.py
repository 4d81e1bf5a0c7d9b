"""USB relay boards (HID), through the program usbrelay: https://github.com/darrylb123/usbrelay

    [power.relay]
    driver = "usbrelay"
    gateway = "east"
    device = "BRLY1"          # the module's serial number; `usbrelay` lists it
    inverted = false          # true if the board is powered through the normally closed contact

Proves: the state that the relay reports. `brownout rig qualify` checks that the contact really carries the board's
supply. Modules that cannot report their state (`HIDRelay`, for which usbrelay prints -1) prove nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ..errors import RigError

OPTIONS = ("inverted",)
PROVES = "the state that the relay reports, if the module can report it"
OUTLETS = range(1, 9)
NUMBERING = "1 to 8; 0 would rename the module, and 9 switch all relays (usbrelay's README)"
UDEV = tuple(
    f'SUBSYSTEM=="hidraw", ATTRS{{idVendor}}=="{vendor}", ATTRS{{idProduct}}=="{product}", MODE="0660", GROUP="dialout"'
    for vendor, product in (("16c0", "05df"), ("0519", "2018"))
)


class Usbrelay:
    """Satisfies contracts.Outlets."""

    def __init__(self, device: str, options: Mapping[str, object]) -> None:
        self.device = device
        self.inverted = bool(options.get("inverted", False))

    def switch(self, numbers: Sequence[int], on: bool) -> list[list[str]]:
        value = int(on != self.inverted)
        return [["usbrelay", "-q", *(f"{self.device}_{number}={value}" for number in numbers)]]

    def query(self, numbers: Sequence[int]) -> list[list[str]]:
        """Runs usbrelay without -q, which would suppress the states."""
        return [["usbrelay"]]

    def read(self, texts: Sequence[str], numbers: Sequence[int]) -> dict[int, bool | None]:
        states = dict(line.partition("=")[::2] for text in texts for line in text.split())
        state_by_relay = {number: states.get(f"{self.device}_{number}") for number in numbers}
        missing = [str(number) for number, value in state_by_relay.items() if value not in ("0", "1", "-1")]
        if missing:
            # usbrelay silently skips modules that it has no permission to open, and exits with 0.
            raise RigError(
                f"usbrelay: no relay {', '.join(missing)} on {self.device} that its user may open; "
                "see the udev rules in docs/reference/power-drivers.md",
                definite=False,
            )
        return {
            number: None if value == "-1" else (value == "1") != self.inverted
            for number, value in state_by_relay.items()
        }


DRIVER = Usbrelay
