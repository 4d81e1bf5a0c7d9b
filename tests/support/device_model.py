"""A device with somebody's firmware, in simulated time, that knows the truth about itself.

It may be given one bug. `has_misbehaved` says whether that ever made it act unlike sound firmware, and `has_shown_bug`
whether a careful observer could have noticed. Nothing here imports the checks or the observer, and the limits are
those that docs/reference/outage-tests.md states.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise

from brownout.history.consoles.lines import PartialLine
from device_session import SESSION_BUGS, SessionModel

SILENCE_BUGS = ("hangs", "hangs in one life", "pauses", "works once", "recovers late", "never reconnects", "exits")
STORAGE_BUGS = ("forgets one key", "returns to defaults", "loses the last write", "resets on flicker")
OTHER_BUGS = ("crashes", "reboots", "floods the broker", "stops without a network")
BUGS = (*SILENCE_BUGS, *STORAGE_BUGS, *SESSION_BUGS, *OTHER_BUGS)
TIMED_BUGS = ("hangs in one life", "pauses", "exits", "crashes", "reboots")  # they strike in one life
DEFAULT_VALUES = {"count": "0", "relay": "off", "site": "factory", "level": "50", "target": "none"}
ANNOUNCED_KEYS = ("relay", "level")  # their values repeat or wander, so the manual asks for `saving` lines
WRITE_DURATION_S = 0.03
MARGIN_S = 1.2  # a bug that exceeds a limit by less than the console's delay need not be noticed


@dataclass(frozen=True)
class FirmwareModel:
    """health_check: "line" (needs no network), "sent line" (does), "topic" or "http". bug_at_s: from a boot.

    notice_s: how long it takes to notice a dead connection. answer: how it answers a request by MQTT, if it does.
    session: it has "two" connections, "configures" by a retained message, or "renews" its connection all the time.
    habit: how it subscribes to further topics, if it does; see device_subscriptions.py.
    """

    health_check: str
    every_s: float
    back_within_s: float
    period_s: float
    boot_s: float
    startup_pause_s: float
    retry_s: float
    has_banner: bool
    has_local_work: bool
    restarts_to_reconnect: bool
    writes_defaults: bool
    keys: tuple[str, ...]
    write_probability: float
    keep_alive_s: int
    notice_s: float
    has_will: bool
    answer: str
    session: str = ""
    logs_tracebacks: bool = False
    backs_off: bool = False
    habit: str = ""
    subscription_delay_s: float = 0.0
    keeps_session: bool = False
    changes_client_id: bool = False
    speaks_mqtt_3_1: bool = False
    bug: str = ""
    bug_at_s: float = 0.0
    bug_boot: int = 0


class ConsoleModel:
    """A cable that delivers lines late but in order, tears the last one in a power cut, and may drop some."""

    def __init__(self, rig, board, random, delay_s, truncates_lines, loses_at_s):
        self.rig, self.board, self.random = rig, board, random
        self.delay_s, self.truncates_lines, self.loses_at_s = delay_s, truncates_lines, loses_at_s
        self.is_plugged, self.has_lost_lines, self._has_unreported_loss = True, False, False
        self._last_line = None  # [text] of the last line, while it is in the board's own buffer
        self._arrival_s = 0.0

    def print(self, text, *, flush=False):
        """Returns when the line arrives, or None if it never does."""
        now_s = self.rig.now_s
        if not self.is_plugged:
            return None
        if self.loses_at_s is not None and 0 <= now_s - self.loses_at_s < 4:
            if not self.has_lost_lines:
                self.rig.call_at(max(self._arrival_s, self.loses_at_s + 4), self.report_loss)
            self.has_lost_lines = self._has_unreported_loss = True
            return None
        self._arrival_s = max(self._arrival_s, now_s + self.delay_s * self.random.uniform(0.5, 1))
        line = [text]
        self._last_line = None if flush else line
        self.rig.call_at(self._arrival_s, self._deliver_line, line)
        return self._arrival_s

    @property
    def is_delivering(self):
        """Whether a line was under way when the host gave the command that a slow switch carries out now."""
        return self._arrival_s > self.rig.now_s - self.rig.switch_delay_s

    def report_loss(self):
        """As the lab does when the cable has room again, or the run ends."""
        if self._has_unreported_loss:
            self._has_unreported_loss = False
            self.rig.observer.record_console_gap(self.board, 100)

    def truncate_last_line(self):
        """Returns whether a line was damaged."""
        line, self._last_line = self._last_line, None
        if not self.truncates_lines or line is None or self._arrival_s <= self.rig.now_s:
            return False
        line[0] = PartialLine(line[0][: self.random.randrange(len(line[0]))].rstrip())
        return True

    def _deliver_line(self, line):
        self.rig.last_output_ns[self.board] = self.rig.now_ns()
        self.rig.observer.on_console_line(self.board, line[0])


class DeviceModel:
    def __init__(self, rig, name, firmware, random, console):
        self.rig, self.name, self.firmware, self.random, self.console = rig, name, firmware, random, console
        self.session = SessionModel(self)
        self.has_power = self.is_running = self.cuts_at_write = False
        self.boot_number = -1
        self.flash, self.values = {}, {}
        self._epoch = 0  # calls that were scheduled in an earlier epoch are void
        self._booted_s = self._resume_at_s = self.powered_s = 0.0
        self._quick_cycle_count = 0
        self._is_writing = self._is_reloading = False
        self._previous_values = {}
        # The truth.
        self.misbehaved_s = None  # when it first did
        self._was_failing_before_fault = False
        self.heartbeats_s, self.local_heartbeats_s = [], []
        self.disruptions = []  # [from_s, until_s, kind]: "power", "network", "bad network", "cable", "dead", "command"
        self.reboots_s = []
        self.crashes_s = []  # when the host could know
        self.has_unobserved_write = False
        self.has_reloaded = False  # it was heard to load a value after a restart, and to promise it before
        self.dead_since_s = None
        self._promises = {}  # key -> (value, when the line arrived)
        self._value_lost_at_s = None  # when this life began without a value that had been promised
        self._has_shown_loss = False

    # What the rig does to it.

    def start_disruption(self, kind):
        self.disruptions.append([self.rig.now_s, float("inf"), kind])

    def end_disruption(self, kind):
        next(disruption for disruption in self.disruptions if disruption[1:] == [float("inf"), kind])[1] = (
            self.rig.now_s
        )

    def has_disruption(self, kind):
        return any(other == kind and until_s > self.rig.now_s for _, until_s, other in self.disruptions)

    def power_off(self):
        if self.has_power:
            if self.console.truncate_last_line():
                self._promises, self._value_lost_at_s = {}, None
            self.has_power = False
            self._stop_firmware()
            self.start_disruption("power")

    def power_on(self):
        if not self.has_power:
            self.has_power = True
            self._quick_cycle_count = self._quick_cycle_count + 1 if self.rig.now_s - self.powered_s < 5 else 0
            self.powered_s = self.rig.now_s
            # Without a startup line, a write that arrives after this looks like a default that the new boot has stored.
            is_ambiguous = self.firmware.writes_defaults and not self.firmware.has_banner
            self.has_unobserved_write |= is_ambiguous and self.boot_number >= 0 and self.console.is_delivering
            if self.boot_number >= 0:
                self.end_disruption("power")
            self.boot_number += 1
            self._boot("POWERON_RESET")

    def receive(self, text):
        if self.is_running and self.console.is_plugged and "target" in self.values and not self._is_writing:
            self._start_write("target", text.split()[-1])

    # The firmware.

    def strikes(self, *bugs):
        """Whether it has one of these bugs. Ask only where sound firmware would act otherwise."""
        self.has_misbehaved |= self.firmware.bug in bugs
        return self.firmware.bug in bugs

    def restart(self):
        """Restarts, unless a write is under way. Returns whether it did."""
        can_restart = not self._is_writing
        if can_restart:
            self._boot("SW_CPU_RESET")
        return can_restart

    def call_later(self, delay_s, function, *arguments):
        self.rig.call_at(self.rig.now_s + delay_s, self._call_if_current, self._epoch, function, arguments)

    def _call_if_current(self, epoch, function, arguments):
        if epoch == self._epoch:
            function(*arguments)

    def _stop_firmware(self):
        self._epoch += 1
        self.is_running = self._is_writing = self._is_reloading = False
        self.session.stop()
        self._value_lost_at_s = None

    def _boot(self, reason):
        self._stop_firmware()
        self.dead_since_s = None
        if self.firmware.has_banner:
            code = {"POWERON_RESET": "0x1", "SW_CPU_RESET": "0xc"}[reason]
            self.call_later(0.05, self.console.print, f"rst:{code} ({reason}),boot:0x13 (SPI_FAST_FLASH_BOOT)")
        is_late = self.boot_number >= max(1, self.firmware.bug_boot) and self.strikes("recovers late")
        self.call_later(
            self.firmware.back_within_s + 7 if is_late else self.firmware.boot_s, self._start_firmware, self.rig.now_s
        )

    def _start_firmware(self, powered_s):
        self.is_running, self._booted_s = True, self.rig.now_s
        self._damage_flash()
        for key in self.firmware.keys:
            self._load_value(key, powered_s)
        self._resume_at_s = 0.0
        self._tick()
        self._resume_at_s = self.rig.now_s + self.firmware.startup_pause_s
        if self.firmware.bug == "hangs" or (
            self.firmware.bug in TIMED_BUGS and self.boot_number == self.firmware.bug_boot
        ):
            self.call_later(self.firmware.bug_at_s, self._trigger_bug)

    def _damage_flash(self):
        bug, keys = self.firmware.bug, self.firmware.keys
        if bug not in STORAGE_BUGS or self.boot_number < max(1, self.firmware.bug_boot):
            return
        intact = dict(self.flash)
        if bug == "resets on flicker" and self._quick_cycle_count >= 3:
            self.flash = {}
        if bug == "loses the last write":
            self.flash |= self._previous_values
        for key in {"forgets one key": keys[-1:], "returns to defaults": keys}.get(bug, ()):
            self.flash.pop(key, None)
        self._previous_values = {}
        self.has_misbehaved |= self.flash != intact

    def _load_value(self, key, powered_s):
        value = self.values[key] = self.flash.get(key, DEFAULT_VALUES[key])
        promise, arrival_s = self._promises.pop(key, (value, 0.0))
        if key not in self.flash and self.firmware.writes_defaults:
            self.flash[key] = value
            self.console.print(f"promised {key} {value}")
        is_silent = key not in self.flash and self.boot_number > 0 and self.strikes("forgets one key")
        if not is_silent:
            self.console.print(f"found {key} {value}")
        if 0 < arrival_s < powered_s and not any(
            until_s > arrival_s and kind == "cable" for _, until_s, kind in self.disruptions
        ):
            self._is_reloading = True
        # Without a startup line, a promise that arrives while a slow switch closes may be the new boot's.
        is_earlier = arrival_s < powered_s - (0 if self.firmware.has_banner else self.rig.switch_delay_s)
        if self.firmware.bug in STORAGE_BUGS and promise != value and is_earlier and self.console.is_plugged:
            self._value_lost_at_s = self._value_lost_at_s or self.rig.now_s

    def _trigger_bug(self):
        bug, self.has_misbehaved = self.firmware.bug, True
        if bug == "pauses":
            self._resume_at_s = self.rig.now_s + 2 * self.firmware.every_s + 1 + 3 * MARGIN_S
        elif bug == "reboots":
            if self.console.is_plugged and not self.reboots_s:
                self.reboots_s.append(self.rig.now_s)
                self._boot("SW_CPU_RESET")
        elif bug == "crashes":
            panic = "Guru Meditation Error: Core  0 panic'ed (LoadProhibited). Exception was unhandled."
            self.crashes_s.append(self.console.print(panic, flush=True) or float("inf"))
            self._stop_firmware()
            self.call_later(0.1, self._boot, "SW_CPU_RESET")
        else:
            if bug == "exits" and self.firmware.has_banner:  # with an error code, which the lab reports
                self.rig.report_exit(self.name)
                self.crashes_s.append(self.rig.now_s)
            self._halt()

    def _halt(self):
        self._stop_firmware()
        self.dead_since_s = self.rig.now_s

    def _tick(self):
        firmware, now_s = self.firmware, self.rig.now_s
        self.call_later(firmware.period_s, self._tick)
        if now_s < self._resume_at_s:
            return
        self.session.tick()
        if not self.is_running or (self.has_disruption("network") and self.strikes("stops without a network")):
            return
        if firmware.has_local_work:
            self.console.print("measured 21 degrees")
            self.local_heartbeats_s.append(now_s)
        is_sent = self.session.is_connected and not (self.has_disruption("bad network") and self.random.random() < 0.8)
        if is_sent and firmware.health_check == "sent line":  # it says so even if its connection is dead
            self.console.print("sent 21")
        if is_sent and self.session.attempts_s[-1] == now_s:  # no message arrives in the instant of its connection
            self.rig.call_at(now_s + 1e-6, self.rig.transmit, self)  # even if the firmware stops meanwhile
        elif is_sent and not self.session.is_dead:
            self.rig.transmit(self)
        if firmware.health_check == "line" or (
            is_sent and (firmware.health_check == "sent line" or not self.session.is_dead)
        ):
            self._record_heartbeat()
        if (
            self.is_running
            and firmware.keys
            and not self._is_writing
            and self.random.random() < firmware.write_probability
        ):
            self._change_random_value()

    def _record_heartbeat(self):
        now_s = self.rig.now_s
        self.heartbeats_s.append(now_s)
        self.has_reloaded |= self._is_reloading and now_s > self._booted_s + 1
        if self._value_lost_at_s is not None:
            since_first_heartbeat_s = now_s - next(
                heartbeat_s for heartbeat_s in self.heartbeats_s if heartbeat_s >= self._value_lost_at_s
            )
            self._has_shown_loss |= since_first_heartbeat_s > 2 + MARGIN_S
        if self.boot_number >= self.firmware.bug_boot and self.strikes("works once"):
            self._halt()

    def _change_random_value(self):
        key = self.random.choice(self.firmware.keys)
        old_value = self.values[key]
        if key == "count":
            self._start_write(key, str(int(old_value) + 1))
        elif key == "relay":
            self._start_write(key, "on" if old_value == "off" else "off")
        elif key == "level":
            self._start_write(key, str(self.random.randrange(100, 999)))
        elif key == "site" and self.boot_number == 0 and old_value == DEFAULT_VALUES[key]:
            self._start_write(key, "attic", duration_s=0.0)

    def _start_write(self, key, value, duration_s=WRITE_DURATION_S):
        self._is_writing = True
        self.has_unobserved_write |= not self.console.is_plugged
        if key in ANNOUNCED_KEYS:
            self.console.print(f"saving {key} {value}", flush=True)
            self._promises.pop(key, None)  # an unfinished write leaves either value
        if duration_s:
            self.call_later(duration_s / 2, self._store_value, key, value, duration_s / 2)
        else:  # a setting that is made once, and that nothing announces
            self._store_value(key, value, 0.0)

    def _store_value(self, key, value, remaining_s):
        is_cut = self.cuts_at_write and remaining_s > 0
        if not is_cut or self.random.random() < 0.5:
            self._previous_values = {key: self.values[key]}
            self.flash[key] = self.values[key] = value
        self._promises.pop(key, None)
        if is_cut:
            self.cuts_at_write = False
            self.power_off()
        elif remaining_s:
            self.call_later(remaining_s, self._print_promise, key, value)
        else:
            self._print_promise(key, value, flush=True)

    def _print_promise(self, key, value, *, flush=False):
        self._is_writing = False
        if (arrival_s := self.console.print(f"promised {key} {value}", flush=flush)) is not None:
            self._promises[key] = (value, arrival_s)
        else:
            self.has_unobserved_write = True

    # The truth.

    def note_fault_after_calm(self):
        """A fault waits for a board that is still recovering, so it must not be what cures one."""
        is_dead = (
            self.dead_since_s is not None and self.rig.now_s - self.dead_since_s > self.firmware.every_s + MARGIN_S
        )
        self._was_failing_before_fault |= is_dead or self.session.has_shown_bug()

    @property
    def has_misbehaved(self):
        return self.misbehaved_s is not None

    @has_misbehaved.setter
    def has_misbehaved(self, is_true):
        if is_true and self.misbehaved_s is None:
            self.misbehaved_s = self.rig.now_s

    def has_shown_bug(self, start_s, healed_s, ended_s):
        firmware = self.firmware
        if not self.has_misbehaved:
            return False
        if firmware.bug == "hangs" and firmware.bug_at_s <= 1:
            return True  # however close together the faults are
        if self.dead_since_s is not None and (self.dead_since_s < healed_s or firmware.bug == "works once"):
            return True  # the run must not end without a look at it
        return (
            any(at_s < ended_s for at_s in self.crashes_s)
            or self._has_shown_loss
            or self._was_failing_before_fault
            or self.session.has_shown_bug()
            or any(start_s < at_s < ended_s - MARGIN_S and self._is_undisturbed(at_s) for at_s in self.reboots_s)
            or self._was_silent_too_long(start_s, ended_s)
            or self._has_stopped_local_work()
        )

    def _is_undisturbed(self, at_s):
        grace_s = self.firmware.back_within_s + 2 * MARGIN_S + self.firmware.every_s
        return not any(from_s - 2 * MARGIN_S <= at_s <= until_s + grace_s for from_s, until_s, _ in self.disruptions)

    def _was_silent_too_long(self, start_s, ended_s):
        """Counts, in steps of 0.1 s, how long the device had been silent and how long it had been left in peace."""
        max_pause_s, max_recovery_s = 2 * self.firmware.every_s + 1 + MARGIN_S, self.firmware.back_within_s + MARGIN_S
        for heartbeat_s, next_s in pairwise(
            [start_s, *(at_s for at_s in self.heartbeats_s if at_s > start_s), ended_s]
        ):
            for step in range(
                int((next_s - heartbeat_s) * 10) if next_s - heartbeat_s > min(max_pause_s, max_recovery_s) else 0
            ):
                at_s = heartbeat_s + step / 10
                disruption_ends = [
                    (until_s, kind) for from_s, until_s, kind in self.disruptions if from_s <= at_s + self.rig.lag_s
                ]
                undisturbed_since_s, kind = max([(start_s, ""), *disruption_ends])
                is_overdue = at_s - heartbeat_s > max_pause_s or (kind == "power" and heartbeat_s < undisturbed_since_s)
                backoff_s = self.rig.under_test.backoff_s * any(kind == "network" for *_, kind in self.disruptions)
                if is_overdue and at_s - undisturbed_since_s > max_recovery_s + backoff_s + self.rig.lag_s:
                    return True
                if at_s - heartbeat_s > max_pause_s and self._had_worked_steadily(
                    undisturbed_since_s + self.rig.lag_s, heartbeat_s, max_pause_s
                ):
                    return True
        return False

    def _had_worked_steadily(self, since_s, until_s, for_s):
        heartbeat_count = int(for_s / self.firmware.period_s) + 2
        heartbeats_s = [at_s for at_s in self.heartbeats_s if since_s < at_s <= until_s][-heartbeat_count:]
        return (
            len(heartbeats_s) == heartbeat_count
            and until_s - heartbeats_s[0] < heartbeat_count * self.firmware.period_s
        )

    def _has_stopped_local_work(self):
        if self.firmware.bug != "stops without a network" or not self.firmware.has_local_work:
            return False
        other_disruptions = [other for other in self.disruptions if other[2] in ("power", "cable", "command")]
        return any(
            until_s - from_s > 2 * self.firmware.every_s + 1 + MARGIN_S
            and not any(
                other[0] < until_s + self.rig.lag_s and other[1] + self.firmware.back_within_s + MARGIN_S > from_s
                for other in other_disruptions
            )
            for from_s, until_s, kind in self.disruptions
            if kind == "network"
        )
