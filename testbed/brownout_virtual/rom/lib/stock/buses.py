"""I2C, SPI and UART. The common I2C sensors answer with steady values that pass their drivers' checks."""

import io
import struct

from . import Inert, read_bus, rest, settings, use

# Bosch's BMP280 data sheet has these calibration values and readings as its example: 25.08 degrees, 1006.5 hPa.
_BOSCH_CALIBRATION = (27504, 26435, -1000, 36477, -10685, 3024, 2855, 140, -7, 15500, -14600, 6000)
_BOSCH_REGISTERS = {
    0x1D: b"\x80\x00\x65\x5a\xc0\x7e\xed\x00\x50\x00\x00\x00\x00\x80\x38",  # BME680: new data, and the readings
    0x88: struct.pack("<HhhHhhhhhhhh", *_BOSCH_CALIBRATION) + b"\x00\x4b",
    0xD0: bytes((settings["bosch_chip_id"],)),
    0xE1: b"\x6a\x01\x00\x13\x29\x03\x1e",  # for humidity
    0xF3: b"\x00\x00\x00\x00\x65\x5a\xc0\x7e\xed\x00\x6d\x60",  # not busy, and the readings
}
# address -> first register -> contents. Other registers read as 1, by which a driver can divide.
_REGISTERS = {
    0x76: _BOSCH_REGISTERS,
    0x77: _BOSCH_REGISTERS,
    0x68: {0x75: b"\x68"},  # MPU-6050
    0x69: {0x75: b"\x68"},  # the same at its other address
    0x28: {0x00: b"\xa0"},  # BNO055
    # VL53L0X: idle, and its id. At 0x92, an id that drivers for the TCS34725 accept.
    0x29: {0x00: b"\x00", 0x92: b"\x10", 0xC0: b"\xee\xaa\x10"},
    0x39: {0x92: b"\xab"},  # APDS-9960
    0x57: {0xFF: b"\x15"},  # MAX30102
    0x53: {0x00: b"\xe5"},  # ADXL345
    0x48: {0x01: b"\x85\x83"},  # ADS1115: the conversion is done
}
# Sensors that answer commands with words, each followed by a CRC: address -> the CRC's first value, and the words.
_SHT = (0xFF, (0x6666, 0x8000))
_WORDS = {0x40: (0x00, (0x6664,)), 0x44: _SHT, 0x45: _SHT, 0x70: _SHT, 0x62: (0xFF, (0x0226, 0x6666, 0x8000))}
_AHT_ADDRESS, _AHT_READING = 0x38, b"\x1c\x80\x00\x06\x00\x00"  # calibrated, 50 %, 25 degrees


def _with_crc(data, crc):
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc << 1 ^ (0x31 if crc & 0x80 else 0)) & 0xFF
    return data + bytes((crc,))


def _read_device(address, register, size):
    if address == _AHT_ADDRESS:
        return (_with_crc(_AHT_READING, 0xFF) * size)[:size]
    if address in _WORDS:
        crc, words = _WORDS[address]
        return (b"".join(_with_crc(struct.pack(">H", word), crc) for word in words) * size)[:size]
    data = bytearray(b"\x01" * size)
    for first, contents in _REGISTERS.get(address, {}).items():
        for at in range(max(first, register), min(first + len(contents), register + size)):
            data[at - register] = contents[at - first]
    return bytes(data)


class I2C(Inert):
    """Every address acknowledges. `scan` lists those that the project's source mentions."""

    _register = 0

    def scan(self):
        return list(settings["i2c_addresses"])

    def writeto(self, address, data, stop=True):
        if len(data) and not isinstance(data, str):
            self._register = data[0]
        return len(data)

    def readfrom(self, address, size, stop=True):
        return self.readfrom_mem(address, self._register, size)

    def readfrom_into(self, address, buffer, stop=True):
        self.readfrom_mem_into(address, self._register, buffer)

    def readfrom_mem(self, address, register, size, addrsize=8):
        rest()
        return _read_device(address, register, size)

    def readfrom_mem_into(self, address, register, buffer, addrsize=8):
        io.BytesIO(self.readfrom_mem(address, register, len(bytes(buffer)))).readinto(buffer)


class SPI(Inert):
    MSB, LSB = 0, 1

    def __init__(self, *arguments, **options):
        use("SPI")  # also for a driver that derives from this class

    def read(self, size, write=0):
        read_bus("SPI")
        return bytes(size)

    def readinto(self, buffer, write=0):
        io.BytesIO(SPI.read(self, len(buffer))).readinto(buffer)

    def write_readinto(self, data, buffer):
        self.readinto(buffer)


class UART(io.IOBase):
    """Nothing ever arrives."""

    INV_TX, INV_RX, RTS, CTS, IRQ_RX, IRQ_RXIDLE = 1, 2, 1, 2, 1, 0x1000

    def __init__(self, *arguments, **options):
        use("UART")

    def init(self, *arguments, **options):
        rest()

    deinit = flush = sendbreak = init

    def read(self, *arguments, **options):
        read_bus("UART")
        rest()

    readline = readinto = irq = read

    def any(self):
        read_bus("UART")
        rest()
        return 0

    def txdone(self):
        return True

    def write(self, data):
        return len(data)

    def ioctl(self, request, argument):
        if request == 3 and argument & 1:
            read_bus("UART")
        return argument & 4 if request == 3 else -22  # a poll finds it writable; anything else is invalid
