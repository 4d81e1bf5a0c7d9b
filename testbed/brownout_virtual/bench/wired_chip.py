"""A virtual board as a bench has it: it takes time to boot, and its USB connection can go while it has power."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from brownout.labs.components.chip import ChipModel

from ..lasting_chip import LastingChip


class WiredChip(LastingChip):
    """A board of the mock bench.

    boot_s: from power until its program starts. load_s: what Brownout's firmware then takes to load.

    on_power(has_power): called at each change, whatever its cause. on_loaded: called when `load_s` has passed.
    """

    def __init__(
        self,
        name: str,
        model: ChipModel,
        image: Path,
        port: Path,
        prefix: tuple[str, ...],
        on_power: Callable[[bool], None],
        on_loaded: Callable[[], None],
    ) -> None:
        super().__init__(name, model, image, port, prefix)
        self.boot_s = self.load_s = 0.0
        self._on_loaded = on_loaded
        self._on_power = on_power
        self._was_plugged = True  # before it left the bus

    def power_on(self, cause: str = "power on") -> None:
        if self.on:
            return
        self._on_power(True)
        if self.boot_s:
            self.on = True
            self._restart_timer = self._loop.call_later(self.boot_s, self._start_process, cause)
        else:
            super().power_on(cause)

    def power_off(self) -> None:
        if self.on:
            self.pull()
            self._on_power(False)
        super().power_off()

    def _add_own_boot_steps(self, code: str) -> str:
        if not self.load_s:
            return code
        slow_run = f"slow_loading.run(rom, globals(), {round(self.load_s * 1000)})"
        return "import slow_loading\n" + code.replace("rom.run(globals())", slow_run)

    def _handle_rom_request(self, request: str, argument: str) -> None:
        if request == "loaded":
            self._on_loaded()
        super()._handle_rom_request(request, argument)

    def set_on_usb_bus(self, is_on_bus: bool) -> None:
        """Follows the USB 2 half of its port. A cable that was unplugged stays so."""
        if not is_on_bus:
            self._was_plugged = self.cable.plugged
            self.cable.unplug()
        elif self._was_plugged:
            self.cable.plug()
