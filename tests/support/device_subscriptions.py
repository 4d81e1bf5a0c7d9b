"""The subscriptions of a modelled device (device_session.py), with the broker's side of its MQTT session.

Nothing here imports the checks.
"""

from __future__ import annotations

# Sound ways to subscribe. With each but the first, the device does not simply repeat its earlier subscriptions.
HABITS = ("repeats", "widens", "unsubscribes", "renames", "is late", "sets up once")
SUBSCRIPTION_BUGS = ("forgets one topic", "trusts its session")
SETUP_FILTER = "setup/{board}/#"  # the campaign exempts it
MAX_DELAY_S = 12.0


class SubscriptionModel:
    def __init__(self, device, report):
        self.device, self.firmware, self._report = device, device.firmware, report
        self.connection = 0  # the number of its newest
        self._held = None  # the filters of its session at the broker; None if there is no session
        self._session_id = 0
        self._made = set()  # the topics to which it has ever subscribed
        self.lost_topics = set()  # the truth: those of them that its bug leaves out of this connection

    def lose_session(self):
        self._held = None

    def log_in(self, login_count, report_login):
        """login_count: in this boot, with this one. report_login: takes the fields of the event."""
        firmware = self.firmware
        self.connection += 2  # the odd numbers are those of a second client
        self._session_id += firmware.changes_client_id and not firmware.keeps_session
        has_session = firmware.keeps_session and self._held is not None
        self._held = self._held if has_session else set()
        report_login(
            connection=self.connection,
            session_id=self._session_id,
            keeps_session=firmware.keeps_session,
            has_session=None if firmware.speaks_mqtt_3_1 else has_session,
        )
        self.lost_topics = set()
        if firmware.habit == "is late":
            self.device.call_later(firmware.subscription_delay_s, self._subscribe_to_all, self.connection, login_count)
        elif firmware.habit:
            self._subscribe_to_all(self.connection, login_count)

    def _subscribe_to_all(self, connection, login_count):
        device, habit, session = self.device, self.firmware.habit, self.device.session
        if connection != self.connection or not session.is_connected or self._held is None:
            return
        if session.is_dead:  # TCP repeats it, in case the connection resumes
            device.call_later(0.5, self._subscribe_to_all, connection, login_count)
            return
        name = f"{device.name}-{'xyz'[device.boot_number % 3]}" if habit == "renames" else device.name
        topics = [f"plant/{name}/valve", "plant/all/valve", f"plant/{name}/valve/limit"]
        if habit == "sets up once" and self.connection == 2:
            topics.append(f"setup/{device.name}/key")
        if habit == "widens" and login_count > 1:
            topics = [f"plant/{name}/#", "plant/+/valve"]
        topics = [topic for topic in topics if topic not in self._held]

        forgotten = {"forgets one topic": ["plant/all/valve"], "trusts its session": topics}.get(self.firmware.bug, ())
        forgotten = {*forgotten} & {*topics} if login_count > 1 else set()
        device.has_misbehaved |= bool(forgotten)
        self.lost_topics = forgotten & self._made
        for topic in device.random.sample(topics, len(topics)):
            if topic not in forgotten:
                self._change("mqtt_subscribe", topic)
        if habit == "unsubscribes" and self.connection == 2:
            self._change("mqtt_subscribe", "plant/firmware")
            self._change("mqtt_unsubscribe", "plant/firmware")

    def _change(self, kind, topic):
        (self._held.add if kind == "mqtt_subscribe" else self._held.discard)(topic)
        self._made.add(topic)
        self._report(kind, topic=topic, connection=self.connection)
