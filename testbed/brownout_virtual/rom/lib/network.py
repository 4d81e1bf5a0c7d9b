"""`network` of an ESP32 or a Pico W, with that board's status codes. stock/wifi.py has the station's behaviour."""

from stock import chip, host_time, meet, rest, settings, surroundings, wifi
from stock.stack import check_stack
from stock.wifi import station

STA_IF, AP_IF = 0, 1
STAT_IDLE, STAT_CONNECTING, STAT_GOT_IP = chip["statuses"][:3]
STAT_CONNECT_FAIL, STAT_NO_AP_FOUND, STAT_WRONG_PASSWORD = chip["statuses"][3:]
STAT_BEACON_TIMEOUT, STAT_ASSOC_FAIL, STAT_HANDSHAKE_TIMEOUT = 200, 203, 204
STAT_NO_AP_FOUND_W_COMPATIBLE_SECURITY, STAT_NO_AP_FOUND_IN_AUTHMODE_THRESHOLD = 210, 211
STAT_NO_AP_FOUND_IN_RSSI_THRESHOLD = 212
AUTH_OPEN, AUTH_WEP, AUTH_WPA_PSK, AUTH_WPA2_PSK, AUTH_WPA_WPA2_PSK = range(5)
AUTH_WPA2_ENTERPRISE, AUTH_WPA3_PSK, AUTH_WPA2_WPA3_PSK, AUTH_WAPI_PSK, AUTH_OWE = range(5, 10)
MODE_11B, MODE_11G, MODE_11N, MODE_LR = 1, 2, 4, 8
_MAX_HOSTNAME_LENGTH = 32
_ALIASES = {"essid": "ssid", "dhcp_hostname": "hostname"}


def _to_text(value):
    return value if isinstance(value, str) else bytes(value).decode()


def _refuse(call):
    """Raises the chip's error for a call at the wrong time, if it has one."""
    if call in chip["wifi_errors"]:
        raise OSError(chip["wifi_errors"][call])


class WLAN:
    IF_STA, IF_AP = STA_IF, AP_IF
    PM_NONE, PM_PERFORMANCE, PM_POWERSAVE = 0, 1, 2
    SEC_OPEN, SEC_WEP, SEC_WPA, SEC_WPA2, SEC_WPA_WPA2, SEC_WPA2_ENT, SEC_WPA3, SEC_WPA2_WPA3 = range(8)
    PROTOCOL_DEFAULT, PROTOCOL_LR = 7, 8

    def __init__(self, interface=STA_IF):
        self._is_station = interface == STA_IF
        self._interface = station if self._is_station else wifi.access_point

    def active(self, on=None):
        if on is not None:
            self._interface.is_active = bool(on)
            if self._is_station and not on:
                station.disconnect()
            wifi.report()
        return self._interface.is_active

    def deinit(self):
        self.active(False)

    def connect(self, ssid=None, key=None, **options):
        check_stack()
        wifi.report_password(key)
        if not station.is_active:
            _refuse("connect while off")
        if station.update() == wifi.JOINING:
            _refuse("connect while joining")
        old_name, station.name = station.name, _to_text(ssid) if ssid else station.name
        if not chip["retries_first_join"]:
            station.has_failed = False
        is_moving = station.name != old_name and {station.name, old_name} & set(surroundings.read()["own_names"])
        if station.update() != wifi.JOINED or is_moving:
            station.connect()
        wifi.report()

    def disconnect(self):
        if not (station.is_active or wifi.access_point.is_active):
            _refuse("disconnect while off")
        if self._is_station:
            station.disconnect()

    def isconnected(self):
        if not self._is_station:
            return bool(self.status("stations"))
        is_joined = station.update() == wifi.JOINED
        if is_joined and chip["notice_s"] and wifi.is_access_point_gone():
            meet("late notice")
        return is_joined

    def status(self, what=None):
        if what == "stations":
            rest()
            return [(bytes.fromhex(mac),) for mac in surroundings.read()["stations"]]
        if what is not None:
            if what != "rssi":
                raise ValueError("unknown status param")
            if "rssi while not joined" in chip["wifi_errors"] and station.update() != wifi.JOINED:
                meet("no rssi")
                _refuse("rssi while not joined")
            return wifi.RSSI
        if not self._is_station:
            return STAT_GOT_IP if self.active() else STAT_IDLE
        state = station.update()
        if state == wifi.JOINED:
            return STAT_GOT_IP
        if state == wifi.GAVE_UP or (station.has_failed and chip["retries_first_join"]):
            return STAT_NO_AP_FOUND
        return STAT_CONNECTING if state == wifi.JOINING else STAT_IDLE

    def ifconfig(self, addresses=None):
        if isinstance(addresses, (tuple, list)) or (addresses == "dhcp" and self._is_station):
            self._interface.addresses = None if addresses == "dhcp" else tuple(addresses)
            wifi.report()
        if self._is_station and not self.isconnected():
            return ("0.0.0.0",) * 4
        return self._interface.addresses or tuple(surroundings.read()["lease"])

    def ipconfig(self, name=None, *, addr4=None, dhcp4=False, **options):
        if addr4 or dhcp4:
            address = addr4.split("/")[0] if isinstance(addr4, str) else addr4 and addr4[0]
            usual = self._interface.addresses or tuple(surroundings.read()["lease"])
            self.ifconfig((address,) + usual[1:] if address else "dhcp")
        addresses = self.ifconfig()
        return {"addr4": addresses[:2], "gw4": addresses[2], "has_dhcp4": self.isconnected()}.get(name)

    def config(self, name=None, **options):
        interface = self._interface
        for key, value in options.items():
            key = _ALIASES.get(key, key)
            if key in ("key", "password"):
                wifi.report_password(value)
            if key == "mac":
                interface.mac = bytes(value)
            elif key == "ssid":
                interface.name = _to_text(value)
            else:
                (wifi.common if key in wifi.common else interface.options)[key] = value
        wifi.chosen_channel = options.get("channel", wifi.chosen_channel)
        station.reconnects = station.options["reconnects"]
        if options:
            wifi.report()
        name = _ALIASES.get(name, name)
        if name == "channel":
            return surroundings.read()["channel"]
        return name and dict(wifi.common, mac=interface.mac, ssid=interface.name, **interface.options).get(name, 0)

    def scan(self):
        """Finds the access points of other boards, and the router under each name that the project has for it."""
        if not (station.is_active or self._interface.is_active):
            _refuse("scan while off")
        host_time.sleep_ms(wifi.JOIN_MS)
        around = surroundings.read()
        names = [name for name in settings["wifi_names"] if around["has_router"] and name not in around["own_names"]]
        networks = [(name, "020000000000", around["router_channel"]) for name in names] + around["access_points"]
        return [
            (name.encode(), bytes.fromhex(mac), channel, wifi.RSSI, AUTH_WPA2_PSK, False)
            for name, mac, channel in networks
        ]


def hostname(name=None):
    if name is not None:
        if len(name) > _MAX_HOSTNAME_LENGTH:
            raise ValueError
        wifi.common["hostname"] = _to_text(name)
        wifi.report()
    return wifi.common["hostname"]


def country(name=None):
    if name is not None:
        wifi.common["country"] = name
    return wifi.common["country"]


def ipconfig(*names, **options):
    """Does nothing: no name is looked up."""


def phy_mode(mode=None):
    return MODE_11N
