"""Wi-Fi for programs written for boards that have it. The fault `roaming` takes the access point away.

As on an ESP32, the station keeps trying to join, unless `config(reconnects=0)` forbids that. The status codes are
those of a Pico W. A station that is active counts as joining until `disconnect`, and joining takes no time.
"""

import brownout_rom

STA_IF, AP_IF = 0, 1
STAT_IDLE, STAT_CONNECTING, STAT_GOT_IP = 0, 1, 3
STAT_CONNECT_FAIL, STAT_NO_AP_FOUND, STAT_WRONG_PASSWORD = -1, -2, -3
_WIFI_OFFSET = 348  # in the control page
_ADDRESSES = ("127.0.0.1", "255.0.0.0", "127.0.0.1", "127.0.0.1")
_NO_ADDRESSES = ("0.0.0.0",) * 4
_MAC = b"\x02\x00\x00\x00\x00\x01"
_RSSI = -50
_names = {"hostname": "board", "country": "XX"}
_states = {}  # interface -> what all its WLAN objects share


def _has_access_point():
    control = brownout_rom.flash.control
    control.seek(_WIFI_OFFSET)
    return control.read(1) != b"\x01"


class WLAN:
    IF_STA, IF_AP = STA_IF, AP_IF
    PM_NONE, PM_PERFORMANCE, PM_POWERSAVE = 0, 1, 2

    def __init__(self, interface=STA_IF):
        self._is_station = interface == STA_IF
        defaults = {"active": False, "status": STAT_IDLE, "ssid": "", "mac": _MAC, "reconnects": -1}
        self._state = _states.setdefault(interface, defaults)

    def active(self, on=None):
        if on is not None and bool(on) != self._state["active"]:
            self._state.update(active=bool(on), status=STAT_CONNECTING if on else STAT_IDLE)
        return self._state["active"]

    def connect(self, ssid="", *key, **options):
        self._state.update(active=True, status=STAT_CONNECTING, ssid=ssid)
        self.status()

    def disconnect(self):
        self._state["status"] = STAT_IDLE

    def isconnected(self):
        return self.status() == STAT_GOT_IP

    def status(self, what=None):
        if what == "rssi":
            return _RSSI
        state = self._state
        has_given_up = state["status"] == STAT_NO_AP_FOUND and state["reconnects"] == 0
        if state["status"] != STAT_IDLE and not has_given_up:
            state["status"] = STAT_NO_AP_FOUND if self._is_station and not _has_access_point() else STAT_GOT_IP
        return state["status"]

    def ifconfig(self, addresses=None):
        return _ADDRESSES if self.isconnected() else _NO_ADDRESSES

    def ipconfig(self, *names, **options):
        return self.ifconfig()[:2]

    def config(self, *names, **options):
        self._state.update({name: options[name] for name in ("ssid", "reconnects") if name in options})
        return self._state.get(names[0], "") if names else None

    def scan(self):
        ssid = self._state["ssid"] or "brownout"
        return [(ssid.encode() if isinstance(ssid, str) else ssid, _MAC, 1, _RSSI, 3, False)] * _has_access_point()


def hostname(name=None):
    if name is not None:
        _names["hostname"] = name
    return _names["hostname"]


def country(name=None):
    if name is not None:
        _names["country"] = name
    return _names["country"]
