"""The sensor of onewire.py."""

from stock import Inert


class DS18X20(Inert):
    def __init__(self, bus):
        super().__init__()
        self.scan = bus.scan

    def read_temp(self, rom):
        return 21.5
