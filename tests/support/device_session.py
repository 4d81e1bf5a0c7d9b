"""The MQTT session of a modelled device (device_model.py), and the truth about it.

The limits are those that docs/own-firmware.md states. Nothing here imports the checks.
"""

from __future__ import annotations

SESSION_BUGS = (
    *("never pings", "connects only at boot", "takes a refusal as final", "subscribes once", "stops answering"),
    *("says online once", "obeys retained commands", "retries in lockstep"),
)
LISTENING_BUGS = ("subscribes once", "stops answering", "obeys retained commands")
ANSWERS = ("echo", "pong", "line")
STEADY_ANSWER_COUNT = 6
MIN_RETRY_S = 0.25


class SessionModel:
    def __init__(self, device):
        self.device, self.rig, self.firmware = device, device.rig, device.firmware
        self.is_connected = False  # as far as the firmware knows
        self.is_dead = False
        self._dead_period = None  # its entry in the device's disruptions
        self._is_subscribed = self._is_known_to_broker = self._has_lost_network = self._has_given_up = False
        self._login_count = 0  # in this boot
        self._retry_at_s = self._notice_at_s = 0.0
        # The truth.
        self.attempts_s = []
        self._has_logged_in = self._is_offline = self._was_listening = self._is_deaf = False
        self._answers_in_a_row = self._retained_restart_count = 0
        self._last_answer_s = 0.0
        self._has_looped = False

    # What the rig does to it.

    def cut(self, *, is_silent=False, fires_will=True):
        """The network fails. A silent failure leaves the connection dead."""
        if not self.is_connected or (self.is_dead and is_silent) or (self.is_dead and not fires_will):
            self._is_known_to_broker &= fires_will
            return
        keep_alive_s, now_s = self.firmware.keep_alive_s, self.rig.now_s
        if not self.is_dead:
            self._report("mqtt_cut", for_good=is_silent, keep_alive_s=keep_alive_s)
            self._was_listening = self._answers_in_a_row >= STEADY_ANSWER_COUNT and now_s - self._last_answer_s < 2
            self._answers_in_a_row = 0
        if is_silent:
            self.is_dead, self._notice_at_s = True, now_s + self.firmware.notice_s
            self._dead_period = [now_s, now_s + (2 * keep_alive_s + 1 if keep_alive_s else 60), "dead"]
            self.device.disruptions.append(self._dead_period)
            self.rig.call_at(self._dead_period[1] + 0.1, self.rig.observer.on_link_events, [])
            return
        self._is_known_to_broker &= fires_will
        self._fire_will()
        self.is_connected, self.is_dead, self._has_lost_network = False, False, True
        if self.firmware.bug == "retries in lockstep":
            self.device.call_later(1.0, self._retry_each_second)
        self._stagger_retry()

    def stop(self):
        """The firmware stops, with or without its power."""
        if not self.is_dead:
            self._fire_will()
        if not self.device.has_power:
            self._end_dead_period()
            self._retained_restart_count = 0
        self.is_connected = self.is_dead = self._has_lost_network = self._has_given_up = False
        self._was_listening = self._is_deaf = False
        self._login_count = self._answers_in_a_row = 0
        self._retry_at_s = 0.0

    def receive_request(self, topic, text):
        if not self._can_receive():
            return
        self._report("mqtt_delivery", topic=topic, retained=False)
        if not (self.firmware.bug == "stops answering" and self._login_count > 1):
            self.device.call_later(self.device.random.uniform(0.01, 0.1), self._answer, text)

    def receive_command(self, topic, *, is_retained):
        """A command to restart. Only firmware whose restarts can be seen obeys it."""
        if not self._can_receive():
            return
        self._report("mqtt_delivery", topic=topic, retained=is_retained)
        if self.firmware.has_banner and (not is_retained or self.firmware.bug == "obeys retained commands"):
            self.device.call_later(0.2, self._obey_command, is_retained)

    # The firmware.

    def _can_receive(self):
        return (
            self.is_connected
            and self._is_subscribed
            and not self.is_dead
            and not self.device.has_disruption("bad network")
        )

    def _answer(self, text):
        if not self.is_connected or self.is_dead:
            return
        if self.firmware.answer == "line":
            self.device.console.print(f"target is {text}")
        else:
            self._publish("state", text if self.firmware.answer == "echo" else "pong")
        is_seen = self.firmware.answer != "line" or self.device.console.is_plugged
        self._answers_in_a_row, self._last_answer_s = (self._answers_in_a_row + 1) * is_seen, self.rig.now_s

    def _obey_command(self, is_retained):
        count = self._retained_restart_count
        is_seen = is_retained and self.device.console.is_plugged and self.device.restart()
        if not is_retained:
            self.device.restart()
        self._retained_restart_count = count + 1 if is_seen else 0
        self._has_looped |= self._retained_restart_count > 3

    def tick(self):
        firmware, now_s = self.firmware, self.rig.now_s
        if self.is_dead and now_s >= self._notice_at_s and firmware.bug != "never pings":
            self.is_connected, self.is_dead, self._has_lost_network = False, False, True
        if self.is_connected or now_s < self._retry_at_s or self._has_given_up:
            return
        if self._has_lost_network and firmware.bug == "never reconnects":
            return
        if self._has_lost_network and firmware.restarts_to_reconnect and self.device.restart():
            return
        self._connect()

    def _stagger_retry(self):
        """The ticks of a fleet coincide, so a sound one retries by a timer with a random delay."""
        if len(self.rig.devices) > 2 and not self.firmware.bug:
            delay_s = MIN_RETRY_S + self.firmware.retry_s * self.device.random.random()
            self._retry_at_s = self.rig.now_s + delay_s
            self.device.call_later(delay_s + 1e-6, self.tick)

    def _retry_each_second(self):
        if not self.is_connected:
            self._connect()
            self._retry_at_s = self.rig.now_s + 1.5
            self.device.call_later(1.0, self._retry_each_second)

    def _connect(self):
        firmware, is_network_up = self.firmware, not self.device.has_disruption("network")
        self._record_attempt()
        for attempt_index in range(1, 12 if firmware.bug == "floods the broker" and not is_network_up else 1):
            self.device.call_later(attempt_index / 20, self._record_attempt)
        self._retry_at_s = self.rig.now_s + firmware.retry_s * self.device.random.uniform(0.5, 1)
        if is_network_up:
            self._log_in()
            return
        self._stagger_retry()
        is_refused = self.rig.broker_model.refuse_login(self.device.name)
        self._has_given_up = (is_refused and firmware.bug == "takes a refusal as final") or (
            firmware.bug == "connects only at boot" and not self._login_count
        )

    def _record_attempt(self):
        self.attempts_s.append(self.rig.now_s)
        self._end_dead_period()
        self._report("attempt")

    def _log_in(self):
        firmware = self.firmware
        self._fire_will()  # of a dead connection, which this one takes over
        self.is_connected = self._is_known_to_broker = self._has_logged_in = True
        self._login_count += 1
        will_topic = f"plant/{self.device.name}/status" if firmware.has_will else ""
        self._report(
            "mqtt_login", accepted=True, keep_alive_s=firmware.keep_alive_s, will_topic=will_topic, will_text="offline"
        )
        if firmware.has_will and (firmware.bug != "says online once" or self._login_count == 1):
            self._is_offline = False
            self._publish("status", "online")
        self._is_subscribed = bool(firmware.answer) and (firmware.bug != "subscribes once" or self._login_count == 1)
        self._is_deaf |= self._was_listening and firmware.bug in ("subscribes once", "stops answering")
        if topic := self.rig.broker_model.retained_commands.get(self.device.name):
            self.receive_command(topic, is_retained=True)

    def _fire_will(self):
        if self._is_known_to_broker and self.firmware.has_will:
            self._is_offline = True
            self._publish("status", "offline")
        self._is_known_to_broker = False

    def _end_dead_period(self):
        if self._dead_period is not None:
            self._dead_period[1], self._dead_period = min(self._dead_period[1], self.rig.now_s), None

    def _publish(self, level, text):
        self.rig.observer.on_mqtt_message(f"plant/{self.device.name}/{level}", text.encode())

    def _report(self, kind, **fields):
        self.rig.observer.on_link_events([{"board": self.device.name, "kind": kind, "fields": fields, "ago_ms": 0}])

    # The truth.

    def has_shown_bug(self):
        """A run must not end without a look at a board that stays dead, deaf or offline."""
        is_flooding = any(
            later - earlier < 1 for earlier, later in zip(self.attempts_s, self.attempts_s[6:], strict=False)
        )
        is_cut_off = (self.is_dead and self.firmware.bug == "never pings") or (
            self._has_given_up and self._has_logged_in
        )
        stays_offline = self._is_offline and self.firmware.bug == "says online once" and self._login_count > 1
        return is_flooding or is_cut_off or stays_offline or self._is_deaf or self._has_looped
