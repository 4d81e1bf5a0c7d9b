"""`network` of an ESP32 or a Pico W, with that board's status codes. stock/wifi.py has the station's behaviour."""

import binascii
import errno

from stock import IS_PICO, host_time, settings, wifi
from stock.wifi import station

STA_IF, AP_IF = 0, 1
STAT_IDLE, STAT_CONNECTING, STAT_GOT_IP = (0, 1, 3) if IS_PICO else (1000, 1001, 1010)
STAT_CONNECT_FAIL, STAT_NO_AP_FOUND, STAT_WRONG_PASSWORD = (-1, -2, -3) if IS_PICO else (203, 201, 202)
STAT_BEACON_TIMEOUT, STAT_ASSOC_FAIL, STAT_HANDSHAKE_TIMEOUT = 200, 203, 204
STAT_NO_AP_FOUND_W_COMPATIBLE_SECURITY, STAT_NO_AP_FOUND_IN_AUTHMODE_THRESHOLD = 210, 211
STAT_NO_AP_FOUND_IN_RSSI_THRESHOLD = 212
AUTH_OPEN, AUTH_WEP, AUTH_WPA_PSK, AUTH_WPA2_PSK, AUTH_WPA_WPA2_PSK = range(5)
AUTH_WPA2_ENTERPRISE, AUTH_WPA3_PSK, AUTH_WPA2_WPA3_PSK, AUTH_WAPI_PSK, AUTH_OWE = range(5, 10)
MODE_11B, MODE_11G, MODE_11N, MODE_LR = 1, 2, 4, 8
_RSSI = -50
_MAC = binascii.unhexlify(settings["unique_id"])[-6:]
_names = {"hostname": "PicoW" if IS_PICO else "mpy-esp32", "country": "XX"}
_options = [{"mac": _MAC, "channel": 1, "ssid": ""}, {"mac": b"\x06" + _MAC[1:], "channel": 1, "ssid": ""}]
_addresses = [
    ("192.0.2.%d" % (100 + _MAC[-1]), "255.255.255.0", "192.0.2.1", "192.0.2.1"),
    ("192.168.4.1", "255.255.255.0", "192.168.4.1", "0.0.0.0"),
]
_ALIASES = {"essid": "ssid", "dhcp_hostname": "hostname"}


class WLAN:
    IF_STA, IF_AP = STA_IF, AP_IF
    PM_NONE, PM_PERFORMANCE, PM_POWERSAVE = 0, 1, 2
    SEC_OPEN, SEC_WEP, SEC_WPA, SEC_WPA2, SEC_WPA_WPA2, SEC_WPA2_ENT, SEC_WPA3, SEC_WPA2_WPA3 = range(8)
    _is_access_point_active = False

    def __init__(self, interface=STA_IF):
        self._interface, self._is_station = interface, interface == STA_IF

    def active(self, on=None):
        if on is not None and self._is_station:
            station.is_active = bool(on)
            if not on:
                station.disconnect()
        elif on is not None:
            WLAN._is_access_point_active = bool(on)
        return station.is_active if self._is_station else WLAN._is_access_point_active

    def deinit(self):
        self.active(False)

    def connect(self, ssid=None, key=None, **options):
        if not station.is_active:
            raise OSError(errno.EPERM if IS_PICO else "Wifi Not Started")
        if not IS_PICO and station.update() == wifi.JOINING:
            raise OSError("Wifi Internal State Error")
        _options[STA_IF]["ssid"] = ssid or _options[STA_IF]["ssid"]
        if IS_PICO:
            station.has_failed = False
        if station.update() != wifi.JOINED:
            station.connect()

    def disconnect(self):
        if self._is_station:
            station.disconnect()

    def isconnected(self):
        return self._is_station and station.update() == wifi.JOINED

    def status(self, what=None):
        if what is not None:
            return [] if what == "stations" else _RSSI
        if not self._is_station:
            return STAT_GOT_IP if self.active() else STAT_IDLE
        state = station.update()
        if state == wifi.JOINED:
            return STAT_GOT_IP
        if state == wifi.GAVE_UP or (station.has_failed and not IS_PICO):
            return STAT_NO_AP_FOUND
        return STAT_CONNECTING if state == wifi.JOINING else STAT_IDLE

    def ifconfig(self, addresses=None):
        if isinstance(addresses, (tuple, list)):
            _addresses[self._interface] = tuple(addresses)
        return _addresses[self._interface] if self.isconnected() or not self._is_station else ("0.0.0.0",) * 4

    def ipconfig(self, name=None, **options):
        addresses = self.ifconfig()
        return {"addr4": addresses[:2], "gw4": addresses[2], "has_dhcp4": self.isconnected()}.get(name)

    def config(self, name=None, **options):
        for key, value in options.items():
            _options[self._interface][_ALIASES.get(key, key)] = value
        station.reconnects = _options[STA_IF].get("reconnects", -1)
        name = _ALIASES.get(name, name)
        return name and _options[self._interface].get(name, _names.get(name, 0))

    def scan(self):
        """Finds each name that the project's files have for a network."""
        host_time.sleep_ms(wifi.JOIN_MS)
        names = settings["wifi_names"] if wifi.has_access_point() else ()
        return [(name.encode(), b"\x02\0\0\0\0\0", 1, _RSSI, AUTH_WPA2_PSK, False) for name in names]


def hostname(name=None):
    if name is not None:
        _names["hostname"] = name
    return _names["hostname"]


def country(name=None):
    if name is not None:
        _names["country"] = name
    return _names["country"]


def ipconfig(*names, **options):
    """Does nothing: no name is looked up."""


def phy_mode(mode=None):
    return MODE_11N
