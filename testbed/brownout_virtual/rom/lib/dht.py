"""DHT11 and DHT22 sensors in a room at 21 degrees."""

from stock import Inert


class DHT11(Inert):
    def temperature(self):
        return 21

    def humidity(self):
        return 45


class DHT22(Inert):
    def temperature(self):
        return 21.5

    def humidity(self):
        return 45.5
