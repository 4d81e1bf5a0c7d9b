"""The Wi-Fi station and the board's own access point. Any password is right; radio/air.py says what a name leads to.

A station joins only after `connect`. An ESP32 then tries until `config(reconnects=N)` further tries have failed, by
default for ever (ports/esp32/network_wlan.c). A Pico W gives up if `connect` finds no access point (cyw43_ctrl.c), and
joins again by itself after losing one. The state is worked out when the program or a timer asks, from the times at
which the access point last went and came.
An ESP32 notices the loss only when beacons have been missing for a while.
"""

import struct

import brownout_rom

from . import chip, host_files, host_time, keep, read_lab_file, rest, settings, stepped, surroundings, timers, world

IDLE, JOINING, JOINED, GAVE_UP = range(4)
JOIN_MS = 800  # with DHCP
SEARCH_MS = 2500  # for a try that finds no access point
RSSI = -50
_NOTICE_MS = int(1000 * chip["notice_s"])
_FOLLOW_MS = 200
_LOOKUP_US = 700  # of simulated time, for the two updates of `current_link`
_MAC = bytes.fromhex(settings["unique_id"])[-6:]
common = {"channel": 1, "hostname": chip["hostname"], "country": "XX"}  # of both interfaces
chosen_channel = 0  # the last that the program has named
_access_point = host_files.open(settings["wifi_file"], "rb")


def read_last_outage():
    """When the access point last went, and when it came back (0: it has not), in the interpreter's ticks."""
    return struct.unpack_from("<QQ", read_lab_file(_access_point))


def has_uplink():
    """Whether the router is there, and reaches the internet. Only for a call that needs it, since the lab is told."""
    is_offline = read_lab_file(_access_point)[16] == 1
    if is_offline:
        brownout_rom.power.write("misses uplink\n")
    return not (is_offline or is_access_point_gone())


def is_access_point_gone():
    gone_ms, back_ms = read_last_outage()
    return gone_ms > back_ms


def report_password(password):
    """Tells the lab, so that the run can keep it out of its folder."""
    if password and isinstance(password, (str, bytes)):
        brownout_rom.power.write("password %s\n" % (password.encode() if isinstance(password, str) else password).hex())


def report():
    """Called after each change that other boards could notice."""
    is_wanted = station.state in (JOINING, JOINED)
    radio = {"channel": common["channel"], "hostname": common["hostname"], "chosen_channel": chosen_channel}
    # The lab has to know how long the station will search, since the program may never ask for its state.
    radio["search_ms"], radio["is_joined"] = station.count_tries_left() * SEARCH_MS, station.state == JOINED
    for key, interface, is_named in (("station", station, is_wanted), ("access_point", access_point, True)):
        address = interface.addresses[0] if interface.addresses else ""
        radio[key] = interface.is_active, interface.mac.hex(), interface.name if is_named else None, address
    station.follow_by_timer(is_wanted)
    surroundings.report(radio)


class Interface:
    """name: of its network. addresses: as `ifconfig` has them; None for DHCP."""

    def __init__(self, mac, addresses=None):
        self.is_active, self.mac, self.name, self.addresses, self.options = False, mac, "", addresses, {}


class Station(Interface):
    """link: a number for each time that it has joined. has_failed: the last try found no access point."""

    def __init__(self):
        super().__init__(_MAC)
        self.has_failed = self._is_rejoining = self._was_switched_off = False
        self.state, self.link, self.reconnects = IDLE, 0, -1
        self._since_ms = self._failure_count = 0  # when it joined, or began its try
        self.options["reconnects"] = -1
        self._timer, self._updated_ms = None, 0

    def follow_by_timer(self, is_wanted):
        """A station that can give up has to count each failure, even if the program never asks for its state."""
        can_give_up = is_wanted and self.count_tries_left() >= 0 and (self.reconnects >= 0 or is_access_point_gone())
        if can_give_up and not self._timer:
            self._timer = timers.Timer(is_hidden=True, period=_FOLLOW_MS, callback=self._update_unless_asked)
        elif self._timer and not can_give_up:
            self._timer.deinit()
            self._timer = None

    def _update_unless_asked(self, _timer):
        # This also keeps the timer from interrupting an update that is under way.
        if host_time.ticks_ms() - self._updated_ms >= _FOLLOW_MS:
            self.update()

    def connect(self):
        if not settings.get("calls_connect"):
            keep("calls_connect", True)
        self.state, self._since_ms, self._failure_count, self._is_rejoining = JOINING, host_time.ticks_ms(), 0, False
        report()

    def disconnect(self):
        self._was_switched_off |= self.state != IDLE
        self.state, self.has_failed = IDLE, False
        report()

    def update(self):
        rest()
        gone_ms, back_ms = read_last_outage()
        now_ms = self._updated_ms = host_time.ticks_ms()
        if self.state == JOINED and gone_ms > self._since_ms:
            # An access point that returns before that has forgotten its stations, and tells them so.
            noticed_ms = min(gone_ms + _NOTICE_MS, back_ms or now_ms + 1)
            if noticed_ms <= now_ms:
                self._is_rejoining = True
                self._fail(noticed_ms)
        while self.state == JOINING and self._since_ms + JOIN_MS <= now_ms:
            at_ms = self._since_ms + JOIN_MS
            if not gone_ms or at_ms < gone_ms or 0 < back_ms <= at_ms:
                # The access point is there. Under the fault `slow_join`, it takes its time.
                at_ms = max(at_ms, self._since_ms + world.read(world.JOIN_MS))
                if at_ms > now_ms:
                    break
                self.state, self._since_ms, self.has_failed, self.link = JOINED, at_ms, False, self.link + 1
                report()
                return self.update()
            if self._since_ms + SEARCH_MS > now_ms:
                break
            self._fail(self._since_ms + SEARCH_MS)
        return self.state

    def count_tries_left(self):
        """How often it will look for an access point that is gone; negative if there is no limit."""
        if not chip["retries_first_join"]:
            return 1 if self.state == JOINING and not self._is_rejoining else -1
        return -1 if self.reconnects < 0 else max(0, self.reconnects - self._failure_count + (self.state == JOINING))

    def _fail(self, at_ms):
        self._failure_count += 1  # as in the driver, only `connect` resets it
        tries_again = (
            not 0 <= self.reconnects < self._failure_count if chip["retries_first_join"] else self._is_rejoining
        )
        self.state, self._since_ms, self.has_failed = JOINING if tries_again else GAVE_UP, at_ms, True
        if not tries_again:  # the radio stays where it is
            common["channel"] = surroundings.read()["channel"]
        report()

    def is_steady(self):
        """Whether it is joined, and an update would change nothing. Only the simulator tells that without a file."""
        return (self.state == JOINED) & (stepped.turns.wifi_gone_ms <= self._since_ms) & (self._timer is None)

    def current_link(self):
        """For sockets; 0 if there is none. A program that never calls `connect` is taken to be joined at its boot."""
        if stepped and self.is_steady():  # Each call of a socket asks, so this spares the simulator much time.
            rest(_LOOKUP_US)
            return self.link
        if self.state == IDLE and not (settings.get("calls_connect") or self._was_switched_off):
            join_ms = max(JOIN_MS, world.read(world.JOIN_MS))
            self.is_active, self.state, self._since_ms = True, JOINING, host_time.ticks_ms() - join_ms
            self._is_rejoining = True
            report()
        if self.update() == JOINING and not self.has_failed:  # a program that does not wait still gets started
            host_time.sleep_ms(max(0, self._since_ms + JOIN_MS - host_time.ticks_ms()))
        return self.link if self.update() == JOINED else 0


station = Station()
access_point = Interface(
    bytes.fromhex(settings["access_point_mac"]), ("192.168.4.1", "255.255.255.0", "192.168.4.1", "0.0.0.0")
)
interfaces = station, access_point
