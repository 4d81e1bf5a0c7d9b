"""Emulated chips that run the same image as real boards. The network and everything else is simulated."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

from ...config.rig.boards import CLOCK_RANGE_MHZ, read_clock_mhz
from ...config.rig.file import Rig
from ...util.toml_keys import PATH, RIG_FILE, Key, TableKeys, integer_in
from ...util.toml_reader import TomlTable
from ..simulated import SimSpec

PICO_MHZ = 125


@dataclass(frozen=True)
class ChipSpec(SimSpec):
    """The chips' timing comes from running the image. Their cable is modelled as one that the host reads at once.

    image: a MicroPython UF2 for the Raspberry Pi Pico; if None, --image must name one.
    """

    table_header = "[chip]"
    rung = "chip"
    is_serial_only = True  # a Pico has no network of its own
    imports_firmware = False
    stretches_campaigns = True

    most_boards: int = 30
    serial_ms: float = 0.1
    model: str = "pico"
    image: Path | None = None
    clock_mhz: int = 0  # the processor clock; 0 keeps MicroPython's default

    @classmethod
    def read(cls, document: TomlTable, rig: Rig) -> Rig:
        table = document.get_table("chip")
        image = CHIP_KEYS.read(table).get("image")
        return replace(rig, place=cls(image=Path(image) if image else None, clock_mhz=read_clock_mhz(table, cls.model)))

    @property
    def pace(self) -> tuple[str, float] | None:
        if 0 < self.clock_mhz < PICO_MHZ:
            return f"the boards run at {self.clock_mhz} MHz", PICO_MHZ / self.clock_mhz
        return None

    @property
    def cli_args(self) -> tuple[str, ...]:
        return () if self.image is None else ("--image", str(self.image.absolute()))


CHIP_KEYS = TableKeys(RIG_FILE, "[chip]", "Emulated Raspberry Pi Picos.", {
    "image": Key(PATH, "the UF2 file that the Picos run, unless `--image` or the campaign's `program` names one", None),
    "clock_mhz": Key(integer_in(*CLOCK_RANGE_MHZ),
        "the [processor clock](../guides/boards.md#overclocking-a-pico) that Brownout's firmware sets", None),
})  # fmt: skip
PLACE = ChipSpec
