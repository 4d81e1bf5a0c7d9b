"""A strip of LEDs that remembers its colours."""

import machine
from stock import Inert

first_colour = None  # of the first LED, when a strip was last written


class NeoPixel(Inert):
    ORDER = (1, 0, 2, 3)

    def __init__(self, pin, n, bpp=3, timing=1):
        super().__init__()
        self.pin, self.n, self.bpp, self.buf = pin, n, bpp, bytearray(n * bpp)
        if first_colour is None:  # a strip is dark until it is written
            NeoPixel.write(self)

    def write(self):
        global first_colour
        first_colour = tuple(self.buf[: self.bpp])
        machine.outputs["neopixel.first_colour"] = lambda: first_colour

    def __len__(self):
        return self.n

    def __setitem__(self, index, colour):
        for part in range(self.bpp):
            self.buf[index * self.bpp + part] = colour[part]

    def __getitem__(self, index):
        return tuple(self.buf[index * self.bpp + part] for part in range(self.bpp))

    def fill(self, colour):
        for index in range(self.n):
            self[index] = colour
