"""The MQTT session of a modelled device (device_model.py), and the truth about it.

The limits are those that docs/reference/outage-tests.md states. Nothing here imports the checks.
"""

from __future__ import annotations

from device_subscriptions import SUBSCRIPTION_BUGS, SubscriptionModel

SESSION_BUGS = (
    *("never pings", "connects only at boot", "takes a refusal as final", "subscribes once", "stops answering"),
    *("says online once", "obeys retained commands", "retries in lockstep"),
    *("waits for CONNACK", "leaks with each reconnect", "counts its tries", "keeps reconnecting"),
    *("configures once", "opens one connection again", "asks for the time once"),
    *("dies of a closed login", "ignores the end of the stream", *SUBSCRIPTION_BUGS),
)
LISTENING_BUGS = ("subscribes once", "stops answering", "obeys retained commands")
ANSWERS = ("echo", "pong", "line")
STEADY_ANSWER_COUNT = 6
MIN_RETRY_S = 0.25
MAX_LOGINS, MAX_TRIES = 8, 6  # of firmware that leaks, or counts
RETRANSMISSIONS_S = (1.5, 4.5, 10.5, 22.5, 46.5, 94.5, 190.5, 382.5)  # of lwIP
RENEWAL_S = 2.0  # how long a connection lives that the firmware keeps giving up


class SessionModel:
    def __init__(self, device):
        self.device, self.rig, self.firmware = device, device.rig, device.firmware
        self.is_connected = False  # as far as the firmware knows
        self.is_dead = False
        self.subscriptions = SubscriptionModel(device, self._report)
        self.link_actions = {}  # of the rules that cut it off, by their ids
        self._silenced_by = ""  # the action that left its connection dead
        self._unanswered_s = None  # when it first sent on that connection
        self._dead_period = None  # its entry in the device's disruptions
        self._is_subscribed = self._is_known_to_broker = self._has_lost_network = self._has_given_up = False
        self._login_count = 0  # in this boot
        self._retry_at_s = self._notice_at_s = 0.0
        self._failure_count = self._connection_count = 0
        self._renewed_s = 0.0
        self._is_restless = False
        # The truth.
        self._has_configured = self._lacks_configuration = self._lacks_connection = self._has_held_connection = False
        self._renewal_count = 0  # since the last disruption
        self.attempts_s = []
        self._has_logged_in = self._is_offline = self._was_listening = self._is_deaf = False
        self._answers_in_a_row = self._retained_restart_count = 0
        self._last_answer_s = 0.0
        self._has_looped = self._was_rescued_by_tcp = False

    # What the rig does to it.

    def cut(self, *, is_silent=False, fires_will=True, action=""):
        """The network fails. A silent failure leaves the connection dead."""
        if self._silenced_by == "suspend" and action != "suspend":
            self._silenced_by = "forget"
        if not self.is_connected or (self.is_dead and is_silent) or (self.is_dead and not fires_will):
            self._is_known_to_broker &= fires_will
            return
        keep_alive_s, now_s = self.firmware.keep_alive_s, self.rig.now_s
        if not self.is_dead:
            held_count = self._connection_count * (now_s - self._renewed_s >= 2)
            fields = {"connections": held_count, "connection": self.subscriptions.connection}
            self._report(
                "mqtt_cut", for_good=is_silent, keep_alive_s=keep_alive_s, is_closed=action == "close", **fields
            )
            self._lacks_connection |= held_count > 1
            self._note_held_connection()
            self._renewal_count = 0
            self._was_listening = self._answers_in_a_row >= STEADY_ANSWER_COUNT and now_s - self._last_answer_s < 2
            self._answers_in_a_row = 0
        if is_silent:
            self.is_dead, self._notice_at_s = True, now_s + self.firmware.notice_s
            self._silenced_by, self._unanswered_s = action, None
            self._begin_dead_period(2 * keep_alive_s + 1 if keep_alive_s else 60)
            return
        self._is_known_to_broker &= fires_will
        self._fire_will()
        self.is_connected, self.is_dead, self._has_lost_network = False, False, True
        if self.device.strikes("retries in lockstep"):
            self.device.call_later(1.0, self._retry_each_second)
        self._stagger_retry()

    def close_in_order(self):
        """The firmware finds the end of the stream at its next read."""
        if self.is_connected and not self.is_dead:
            self.cut(is_silent=True, action="close")
            self._fire_will()
            self._notice_at_s = self.rig.now_s

    def _retransmit(self, first_sent_s):
        if not self.is_dead or first_sent_s != self._unanswered_s or self.device.has_disruption("network"):
            return
        if self._silenced_by == "suspend":
            self.is_dead = self._lacks_connection = False
            self._end_dead_period()
            self._report("mqtt_resumed", connections=self._connection_count, connection=self.subscriptions.connection)
        elif self._silenced_by not in ("mute", "close"):
            self._report("mqtt_reset")
            self.cut()

    def expire(self):
        if self.is_dead and self._silenced_by == "mute" and self._unanswered_s is not None:
            self._was_rescued_by_tcp = self.firmware.bug == "never pings"
            self._report("mqtt_expired", early_s=1150.5 + self._unanswered_s - self.rig.now_s)
            self.cut()

    def _note_held_connection(self):
        now_s = self.rig.now_s
        has_had_outage = any(kind == "network" and end_s <= now_s for _, end_s, kind in self.device.disruptions)
        is_long = self.is_connected and not self.is_dead and now_s - self._renewed_s > 2 * RENEWAL_S
        self._has_held_connection |= is_long and not has_had_outage

    def lose_retained_messages(self):
        self._lacks_configuration = self._has_configured
        self.subscriptions.lose_session()

    def stop(self):
        """The firmware stops, with or without its power."""
        if not self.is_dead:
            self._fire_will()
        if self.is_connected and not self.is_dead and self.rig.closes_sockets:
            self._report_close(said_goodbye=False)
        if not self.device.has_power:
            self._note_held_connection()
            self._end_dead_period()
            self._retained_restart_count = 0
        self.is_connected = self.is_dead = self._has_lost_network = self._has_given_up = False
        self._was_listening = self._is_deaf = False
        self._login_count = self._answers_in_a_row = self._failure_count = self._renewal_count = 0
        self._is_restless = False
        self._retry_at_s = 0.0

    def receive_request(self, topic, text):
        if not self._can_receive():
            return
        self._report("mqtt_delivery", topic=topic, retained=False)
        if not (self._login_count > 1 and self.device.strikes("stops answering")):
            self.device.call_later(self.device.random.uniform(0.01, 0.1), self._answer, text)

    def receive_command(self, topic, *, is_retained):
        """A command to restart. Only firmware whose restarts can be seen obeys it."""
        if not self._can_receive():
            return
        self._report("mqtt_delivery", topic=topic, retained=is_retained)
        if self.firmware.has_banner and (not is_retained or self.device.strikes("obeys retained commands")):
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
        is_closed = self._silenced_by == "close"
        if self.is_dead and self._unanswered_s is None and not is_closed:
            self._unanswered_s = now_s
            self._report("mqtt_unanswered")
            for delay_s in (0.0, *RETRANSMISSIONS_S):
                self.device.call_later(delay_s, self._retransmit, now_s)
        blinding_bug = "ignores the end of the stream" if is_closed else "never pings"
        if self.is_dead and now_s >= self._notice_at_s and not self.device.strikes(blinding_bug):
            self.is_connected, self.is_dead, self._has_lost_network = False, False, True
            self._is_restless = not is_closed and self.device.strikes("keeps reconnecting")
        if self.is_connected or now_s < self._retry_at_s or self._has_given_up:
            return
        if self._has_lost_network and self.device.strikes("never reconnects"):
            self._has_given_up = True
            return
        if self._has_lost_network and firmware.restarts_to_reconnect and self.device.restart():
            return
        self._connect()

    def _stagger_retry(self, after_s=0.0):
        """The ticks of a fleet coincide, so a sound one retries by a timer with a random delay."""
        if len(self.rig.devices) > 2 and not self.device.strikes("retries in lockstep"):
            delay_s = after_s + MIN_RETRY_S + self.firmware.retry_s * self.device.random.random()
            self._retry_at_s = self.rig.now_s + delay_s
            self.device.call_later(delay_s + 1e-6, self.tick)

    def _retry_each_second(self):
        if not self.is_connected:
            self._connect()
            self._retry_at_s = self.rig.now_s + 1.5
            self.device.call_later(1.0, self._retry_each_second)

    def _connect(self):
        firmware, is_network_up = self.firmware, not self.device.has_disruption("network")
        if self._login_count >= MAX_LOGINS and self.device.strikes("leaks with each reconnect"):
            self._has_given_up = True
            return
        self._record_attempt()
        for attempt_index in range(1, 12 if not is_network_up and self.device.strikes("floods the broker") else 1):
            self.device.call_later(attempt_index / 20, self._record_attempt)
        self._retry_at_s = self.rig.now_s + firmware.retry_s * self.device.random.uniform(0.5, 1)
        if is_network_up:
            self._log_in()
            return
        self._stagger_retry()
        refusal = self.rig.broker_model.refuse_login(self.device.name)
        self._failure_count += 1
        self._has_given_up = {
            "takes a refusal as final": refusal == "unavailable",
            "waits for CONNACK": refusal == "no answer",
            "dies of a closed login": refusal in ("closed", "closed afterwards"),
            "connects only at boot": not self._login_count,
            "asks for the time once": not self._login_count and "offline" in self.link_actions.values(),
            "counts its tries": self._failure_count >= MAX_TRIES,
        }.get(firmware.bug, False)
        self.device.has_misbehaved |= self._has_given_up
        if refusal == "no answer":
            self._wait_for_connack()
        elif refusal == "closed afterwards" and self.rig.broker_model.refused_logins[self.device.name] == 1:
            self._report("mqtt_cut", for_good=True, is_closed=True, keep_alive_s=firmware.keep_alive_s)
            self._begin_dead_period(2 * firmware.keep_alive_s + 1 if firmware.keep_alive_s else 60)
        elif firmware.logs_tracebacks:
            for line in ("Traceback (most recent call last):", '  File "main.py", line 9, in run', "OSError: 104"):
                self.device.console.print(line)
        if firmware.backs_off:  # its delay is as long as the outage so far
            self._retry_at_s += min(self.rig.under_test.backoff_s, self.rig.now_s - self._find_outage_start_s())

    def _find_outage_start_s(self):
        starts_s = [from_s for from_s, until_s, kind in self.device.disruptions if kind == "network" and until_s > 1e9]
        return max(min(starts_s), self.device.powered_s) + self.rig.lag_s

    def _wait_for_connack(self):
        keep_alive_s, now_s = self.firmware.keep_alive_s, self.rig.now_s
        self._report("mqtt_cut", for_good=True, keep_alive_s=keep_alive_s, at_login=True)
        self._begin_dead_period(keep_alive_s + 1 if keep_alive_s else 60)
        self._retry_at_s = max(self._retry_at_s, now_s + self.firmware.notice_s / 2)
        self._stagger_retry(self.firmware.notice_s / 2)

    def _begin_dead_period(self, for_s):
        self._dead_period = [self.rig.now_s, self.rig.now_s + (self.rig.under_test.notice_within_s or for_s), "dead"]
        self.device.disruptions.append(self._dead_period)
        self.rig.call_at(self._dead_period[1] + 0.1, self.rig.observer.on_link_events, [])

    def _renew_connection(self, login_count):
        """Closes its connection and opens another at once."""
        if login_count != self._login_count or not self.is_connected or self.is_dead:
            return
        self._report_close(said_goodbye=True)
        self._record_attempt()
        self.subscriptions.log_in(login_count, self._report_login)
        is_disrupted = any(until_s + self.rig.lag_s > self.rig.now_s for _, until_s, _ in self.device.disruptions)
        self._renewal_count = 0 if is_disrupted else self._renewal_count + 1
        self.device.call_later(RENEWAL_S, self._renew_connection, login_count)

    def _report_close(self, *, said_goodbye):
        age_s, connection = self.rig.now_s - self._renewed_s, self.subscriptions.connection
        self._report("mqtt_closed", age_s=age_s, connection=connection, said_goodbye=said_goodbye)

    def _report_login(self, connection_count=1, **session_fields):
        firmware, self._connection_count, self._renewed_s = self.firmware, connection_count, self.rig.now_s
        will_topic = f"plant/{self.device.name}/status" if firmware.has_will else ""
        fields = {"keep_alive_s": firmware.keep_alive_s, "will_topic": will_topic, "will_text": "offline"}
        self._report("mqtt_login", accepted=True, connections=connection_count, **fields, **session_fields)

    def _record_attempt(self):
        self.attempts_s.append(self.rig.now_s)
        self._end_dead_period()
        self._report("attempt")

    def _log_in(self):
        firmware = self.firmware
        self._fire_will()  # of a dead connection, which this one takes over
        self.is_connected = self._is_known_to_broker = self._has_logged_in = True
        self._login_count += 1
        self._failure_count = 0
        self.subscriptions.log_in(self._login_count, self._report_login)
        if firmware.session == "two" and not self._omits("opens one connection again"):
            self._lacks_connection = False
            second = self.subscriptions.connection + 1
            self._report_login(2, connection=second, session_id=-1, keeps_session=False, has_session=False)
        if firmware.session == "configures" and not self._omits("configures once"):
            self._has_configured, self._lacks_configuration = True, False
            self._report("mqtt_publish", topic=f"home/sensor/{self.device.name}/config", retained=True)
        if firmware.session == "renews" or self._is_restless:
            self.device.call_later(RENEWAL_S, self._renew_connection, self._login_count)
        if firmware.has_will and not self._omits("says online once"):
            self._is_offline = False
            self._publish("status", "online")
        self._is_subscribed = bool(firmware.answer) and not self._omits("subscribes once")
        self._is_deaf |= self._was_listening and firmware.bug in ("subscribes once", "stops answering")
        if topic := self.rig.broker_model.retained_commands.get(self.device.name):
            self.receive_command(topic, is_retained=True)

    def _omits(self, bug):
        return self._login_count > 1 and self.device.strikes(bug)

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
        blinding_bug = "ignores the end of the stream" if self._silenced_by == "close" else "never pings"
        is_cut_off = (self.is_dead and self.firmware.bug == blinding_bug) or (
            self._has_given_up and self._has_logged_in
        )
        is_cut_off |= self._was_rescued_by_tcp
        stays_offline = self._is_offline and self.firmware.bug == "says online once" and self._login_count > 1
        is_incomplete = self._login_count > 1 and (self._lacks_configuration or self._lacks_connection)
        is_restless = self._is_restless and self._has_held_connection and self._renewal_count > 3
        is_deaf = self._is_deaf or (self.is_connected and not self.is_dead and bool(self.subscriptions.lost_topics))
        return any((is_flooding, is_cut_off, stays_offline, is_incomplete, is_restless, is_deaf, self._has_looped))
