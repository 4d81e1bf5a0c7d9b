"""`esp` of an ESP32."""

from machine import dht_readinto  # noqa: F401

LOG_NONE, LOG_ERROR, LOG_WARNING, LOG_INFO, LOG_DEBUG, LOG_VERBOSE = range(6)


def osdebug(*arguments):
    """Does nothing: there is no ESP-IDF to log."""


def flash_size():
    return 4 * 1024 * 1024


def flash_user_start():
    return 2 * 1024 * 1024
