"""`esp` of an ESP32, with an ESP8266's ways to sleep."""

import machine
from machine import dht_readinto  # noqa: F401
from stock import use

LOG_NONE, LOG_ERROR, LOG_WARNING, LOG_INFO, LOG_DEBUG, LOG_VERBOSE = range(6)
SLEEP_NONE, SLEEP_LIGHT, SLEEP_MODEM = range(3)
_RESET_PIN = 16  # an ESP8266 that sleeps has this pin wired to its reset button


def deepsleep(time_us=0, option=0):
    use("an ESP32 for an ESP8266")
    if not time_us:
        machine.wake_on_pins([_RESET_PIN], 0, machine.PIN_WAKE)
    machine.deepsleep((time_us + 999) // 1000)


def sleep_type(kind=None):
    use("an ESP32 for an ESP8266")
    return SLEEP_NONE


def osdebug(*arguments):
    """Does nothing: there is no ESP-IDF to log."""


def flash_size():
    return 4 * 1024 * 1024


def flash_user_start():
    return 2 * 1024 * 1024
