"""`esp32`, for users' programs. (../esp32.py models that chip's memory for our own firmware.)"""

import binascii

import machine
from stock import Inert, chip, keep, settings, use

HEAP_DATA, HEAP_EXEC = 4, 1
WAKEUP_ALL_LOW, WAKEUP_ANY_HIGH = False, True
_NOT_FOUND = (-4354, "ESP_ERR_NVS_NOT_FOUND")
RMT, ULP, PCNT = (type(name, (Inert,), {}) for name in ("RMT", "ULP", "PCNT"))


def raw_temperature():
    use("chip temperature")
    return 122  # Fahrenheit


def mcu_temperature():
    return (raw_temperature() - 32) * 5 // 9


def hall_sensor():
    return 0


def idf_heap_info(capabilities):
    return [(200000, 100000, 80000, 90000)]


if chip["can_free_bluetooth"]:

    def bt_controller_mem_release():
        """Does nothing: a program that needs the memory sets `heap_kib`."""


def wake_on_ext0(pin=None, level=False):
    machine.wake_on_pins([pin], level, machine.EXT0_WAKE)


def wake_on_ext1(pins=None, level=False):
    machine.wake_on_pins(pins or (), level, machine.EXT1_WAKE)


def wake_on_touch(*arguments, **options):
    """Does nothing: only pins and the timer end a deep sleep."""


wake_on_gpio = wake_on_ext1
wake_on_ulp = gpio_deep_sleep_hold = wake_on_touch


class Partition(Inert):
    BOOT, RUNNING, TYPE_APP, TYPE_DATA = 0, 1, 0, 1

    def info(self):
        return (0, 0, 0x10000, 0x1F0000, "factory", False)

    @staticmethod
    def find(*arguments, **options):
        return []

    @staticmethod
    def mark_app_valid_cancel_rollback():
        """Does nothing: there is no other image."""


class NVS:
    """Kept by the lab, not on the emulated flash: each value is stored whole, at once."""

    def __init__(self, namespace):
        use("NVS")
        self._prefix = "nvs %s " % namespace

    def _get(self, key):
        value = settings.get(self._prefix + key)
        if value is None:
            raise OSError(*_NOT_FOUND)
        return value

    get_i32 = _get

    def set_i32(self, key, value):
        keep(self._prefix + key, value)

    def set_blob(self, key, value):
        keep(self._prefix + key, binascii.hexlify(value).decode())

    def get_blob(self, key, buffer):
        data = binascii.unhexlify(self._get(key))
        if len(data) > len(buffer):
            raise OSError(-4364, "ESP_ERR_NVS_INVALID_LENGTH")
        buffer[: len(data)] = data
        return len(data)

    def erase_key(self, key):
        self._get(key)
        keep(self._prefix + key, None)

    def commit(self):
        """Does nothing: the values are stored already."""
