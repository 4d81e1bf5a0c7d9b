"""`rp2` of a Pico W. PIO programs are accepted, and never run."""

from network import country  # noqa: F401
from stock import Inert

DMA, Flash = (type(name, (Inert,), {}) for name in ("DMA", "Flash"))


class StateMachine(Inert):
    pass


class PIO(Inert):
    IN_LOW, IN_HIGH, OUT_LOW, OUT_HIGH = range(4)
    SHIFT_LEFT, SHIFT_RIGHT, JOIN_NONE, JOIN_TX, JOIN_RX = 0, 1, 0, 1, 2
    IRQ_SM0, IRQ_SM1, IRQ_SM2, IRQ_SM3 = 0x100, 0x200, 0x400, 0x800
    state_machine = StateMachine


def asm_pio(**options):
    return lambda program: program


def asm_pio_encode(*arguments):
    return 0


def bootsel_button():
    return 0
