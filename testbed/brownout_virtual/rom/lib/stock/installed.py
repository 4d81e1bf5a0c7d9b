"""Runs a project that `brownout flash` has put on a board of a mock bench, or of a lab that keeps running.

Its pins and sensors are the usual stand-ins, and its radio is always connected. Its sockets and its TLS are the
interpreter's own, so that it has to be given the right broker and login, as on a real bench.
"""

import sys

import brownout_rom

from . import Inert, host_time, settings


class WLAN(Inert):
    IF_STA, IF_AP = 0, 1

    def active(self, on=None):
        return True

    isconnected = active

    def status(self, what=None):
        return Network.STAT_GOT_IP if what is None else -50

    def ifconfig(self, addresses=None):
        return ("192.0.2.2", "255.255.255.0", "192.0.2.1", "192.0.2.1")

    def config(self, name=None, **options):
        return bytes.fromhex(settings["unique_id"][-12:]) if name == "mac" else 0

    def scan(self):
        return []


class Network:
    """The module `network`."""

    STA_IF, AP_IF = 0, 1
    STAT_IDLE, STAT_CONNECTING, STAT_GOT_IP = 0, 1, 3
    STAT_CONNECT_FAIL, STAT_NO_AP_FOUND, STAT_WRONG_PASSWORD = -1, -2, -3
    WLAN = WLAN

    def hostname(name=None):
        return "mpy"

    def country(name=None):
        return "XX"


def run(names):
    """When the program has ended, or is interrupted, the board is again as the flasher expects it."""
    earlier_modules = {name: module for name, module in sys.modules.items() if not name.startswith("stock")}
    # The model of an ESP32's memory has only as much of these as Brownout's firmware uses.
    for name in ("socket", "tls", "_thread", "esp32"):
        sys.modules.pop(name, None)
    sys.modules["network"] = Network
    from . import polling, timers

    sys.modules["select"] = sys.modules["uselect"] = polling

    def has_work():
        return timers._watchdog[0] or timers.are_running()

    try:
        try:
            brownout_rom.run(names)
        except Exception as error:
            if not has_work():
                raise
            sys.print_exception(error)
        while has_work():
            host_time.sleep_ms(20)
    finally:
        timers._timers, timers._watchdog[0] = (), 0
        sys.modules.clear()
        sys.modules.update(earlier_modules)
        sys.path.remove("/rom")
        brownout_rom.vfs.umount("/rom")
