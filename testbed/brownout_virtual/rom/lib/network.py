"""A radio that is always connected, for programs written for boards with Wi-Fi."""

STA_IF, AP_IF = 0, 1
STAT_IDLE, STAT_CONNECTING, STAT_GOT_IP = 0, 1, 3
_ADDRESSES = ("127.0.0.1", "255.0.0.0", "127.0.0.1", "127.0.0.1")
_names = {"hostname": "board", "country": "XX"}


class WLAN:
    IF_STA, IF_AP = STA_IF, AP_IF
    PM_NONE, PM_PERFORMANCE, PM_POWERSAVE = 0, 1, 2

    def __init__(self, interface=STA_IF):
        self._active = False

    def active(self, on=None):
        if on is not None:
            self._active = bool(on)
        return self._active

    def connect(self, *network, **options):
        self._active = True

    def disconnect(self):
        """Does nothing: the radio stays connected."""

    def isconnected(self):
        return self._active

    def status(self, what=None):
        return -50 if what == "rssi" else STAT_GOT_IP

    def ifconfig(self, addresses=None):
        return _ADDRESSES

    def ipconfig(self, *names, **options):
        return (_ADDRESSES[0], _ADDRESSES[1])

    def config(self, *names, **options):
        return b"\x02\x00\x00\x00\x00\x01" if names == ("mac",) else ""

    def scan(self):
        return []


def hostname(name=None):
    if name is not None:
        _names["hostname"] = name
    return _names["hostname"]


def country(name=None):
    if name is not None:
        _names["country"] = name
    return _names["country"]
