"""A scripted night of power cuts on two boards, with three hangs, a panic and a lost setting."""

from __future__ import annotations

from shown import Shown

BACKTRACE = "Backtrace: " + " ".join(f"0x400d2a{place:02x}:0x3ffb2110" for place in range(12))
PANIC = (
    "reading the sensor",
    "Guru Meditation Error: Core  0 panic'ed (LoadProhibited). Exception was unhandled.",
    *(f"A{place}      : 0x3ffb2110  A{place + 1}      : 0x00000000" for place in range(14)),
    BACKTRACE,
)
HANGS = {2: "i2c: waiting for SDA", 5: "i2c: waiting for SDA", 7: "modem: no answer"}  # by the number of the cut
PANICS, FORGETS = 10, 9


def night(cuts: int) -> Shown:
    """A cut every 20 s, of each board in turn."""
    shown = Shown(2)
    for cut in range(-1, cuts):
        began_s, board = 20 * cut + 20, f"b{cut % 2 + 1}"
        if cut >= 0:
            shown.at(began_s - 0.2).line(board, f"promised site {cut}")
            shown.at(began_s).power_off(board).at(began_s + 1).power_on(board)
            shown.at(began_s + 1.1).line(board, f"found site {1 if cut == FORGETS else cut}")
        if cut in HANGS:
            for place, text in enumerate([*(f"init {part}" for part in range(40)), HANGS[cut]]):
                shown.at(began_s + 1.2 + place / 1000).line(board, text)
        if cut == PANICS:
            for place, text in enumerate(PANIC):
                shown.at(began_s + 1.2 + place / 1000).line(board, text)
        for second in range(20):
            for name in shown.names:
                if cut < 0 or name != board or second >= (16 if cut in HANGS else 2):
                    shown.at(began_s + second).line(name, "sent 20")
    return shown
