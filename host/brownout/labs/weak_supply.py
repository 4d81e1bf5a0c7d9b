"""The one model of how chips and their flash behave at low voltage, for simulated, virtual and emulated boards.

    flash_error_rates(CHIP_THRESHOLDS["esp32"], 3.3)  ->  FlashErrorRates(0, 0, 0)      all is well
    flash_error_rates(CHIP_THRESHOLDS["esp32"], 2.5)  ->  FlashErrorRates(330, 13, 77)  it runs, but its flash fails
    flash_error_rates(CHIP_THRESHOLDS["esp32"], 2.4)  ->  None                          its detector holds it in reset

A chip that was held in reset restarts only once its flash works again, since its ROM finds no program before that.
docs/guides/supply.md says which figures are measured and which are assumed. Pure; must not know any board.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class VoltageThresholds:
    """detector_v: the chip is in reset at or below this. flash_v: the lowest voltage that its flash is rated for."""

    detector_v: float
    flash_v: float


CHIP_THRESHOLDS = {"esp32": VoltageThresholds(2.43, 2.7), "rp2": VoltageThresholds(1.8, 2.7)}
NOMINAL_V = 3.3  # the normal voltage of modelled boards


@dataclass(frozen=True)
class FlashErrorRates:
    """Bit error rates: one bit in this many fails; 0 means that none does.

    reads: a bit is misread, a different one each time. programs: a bit that should become 0 stays 1.
    erases: a bit that should become 1 stays 0.
    """

    reads: int = 0
    programs: int = 0
    erases: int = 0


NO_FLASH_ERRORS = FlashErrorRates()


def flash_error_rates(thresholds: VoltageThresholds, volts: float) -> FlashErrorRates | None:
    """The flash's error rates at this voltage; None if the chip is in reset."""
    if volts <= thresholds.detector_v:
        return None
    if volts >= thresholds.flash_v:
        return NO_FLASH_ERRORS
    # 0 as the flash begins to fail, 1 at reset
    sag_fraction = (thresholds.flash_v - volts) / (thresholds.flash_v - thresholds.detector_v)
    # Writing needs a higher voltage inside the flash than reading, so it fails first.
    misread_one_in = round(10 ** (4 - 2 * sag_fraction)) if sag_fraction > 0.1 else 0
    return FlashErrorRates(misread_one_in, round(10 ** (2 - 1.2 * sag_fraction)), round(10 ** (3 - 1.5 * sag_fraction)))
