"""The one model of how chips and their flash behave at low voltage, for simulated, virtual and emulated boards.

    weakness(CHIPS["esp32"], 3.3)  ->  Weakness(0, 0, 0)          all is well
    weakness(CHIPS["esp32"], 2.5)  ->  Weakness(330, 13, 77)      the chip runs, but its flash fails
    weakness(CHIPS["esp32"], 2.4)  ->  None                       the brownout detector holds the chip in reset

A chip that was held in reset restarts only once its flash works again, since its ROM finds no program before that.
docs/supply.md says which figures are measured and which are assumed. Pure; must not know any board.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Chip:
    """detector_v: the chip is in reset at or below this. flash_v: the lowest voltage that its flash is rated for."""

    detector_v: float
    flash_v: float


CHIPS = {"esp32": Chip(2.43, 2.7), "rp2": Chip(1.8, 2.7)}
OWN_V = 3.3  # the normal voltage of modelled boards


@dataclass(frozen=True)
class Weakness:
    """Bit error rates: one bit in this many fails; 0 means that none does.

    reads: a bit is misread, a different one each time. programs: a bit that should become 0 stays 1.
    erases: a bit that should become 1 stays 0.
    """

    reads: int = 0
    programs: int = 0
    erases: int = 0


STRONG = Weakness()


def weakness(chip: Chip, volts: float) -> Weakness | None:
    """The flash's error rates at this voltage; None if the chip is in reset."""
    if volts <= chip.detector_v:
        return None
    if volts >= chip.flash_v:
        return STRONG
    depth = (chip.flash_v - volts) / (chip.flash_v - chip.detector_v)  # 0 as the flash begins to fail, 1 at reset
    # Writing needs a higher voltage inside the flash than reading, so it fails first.
    reads = round(10 ** (4 - 2 * depth)) if depth > 0.1 else 0
    return Weakness(reads, round(10 ** (2 - 1.2 * depth)), round(10 ** (3 - 1.5 * depth)))
