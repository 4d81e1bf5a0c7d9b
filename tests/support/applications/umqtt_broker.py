"""Takes the place of the shop's broker.py: the same by umqtt, with Wi-Fi, a login and TLS."""

import select
import ssl
import time

import machine
import network
from umqtt.simple import MQTTClient

PING_MS, SILENCE_MS = 1000, 3000


class Broker:
    def __init__(self, settings, topics):
        self.settings, self.topics, self.client, self.inbox = settings, topics, None, []
        self.lamp = machine.Pin(2, machine.Pin.OUT)
        radio = network.WLAN(network.STA_IF)
        radio.active(True)
        radio.connect(settings["wifi"], settings["wifi_password"])
        print("settings", settings)  # as many programs do

    def connect(self):
        settings, context = self.settings, None
        if settings["tls"]:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(cafile=settings["ca"])
        login = settings["port"], settings["user"], settings["password"]
        self.client = MQTTClient(settings["name"], settings["host"], *login, keepalive=5, ssl=context)
        self.client.set_callback(lambda topic, text: self.inbox.append((topic.decode(), text.decode())))
        self.client.connect(timeout=2)
        for topic in self.topics:
            self.client.subscribe(topic)
        self.poll = select.poll()
        self.poll.register(self.client.sock, select.POLLIN)
        self.heard_ms = self.pinged_ms = time.ticks_ms()
        self.lamp.on()

    def close(self):
        if self.client and self.client.sock:
            self.client.sock.close()
        self.client = None
        self.lamp.off()

    def publish(self, topic, text):
        try:
            if self.client:
                self.client.publish(topic, text)
        except OSError:
            self.close()

    def receive(self, timeout_ms):
        """A topic and a text, or None."""
        try:
            if not self.client:
                self.connect()
            if not self.inbox and self.poll.poll(timeout_ms):
                self.client.check_msg()
                self.heard_ms = time.ticks_ms()
            self.keep_alive()
        except Exception:  # a refused login is no OSError
            self.close()
            time.sleep_ms(400)
        return self.inbox.pop(0) if self.inbox else None

    def keep_alive(self):
        if time.ticks_diff(time.ticks_ms(), self.heard_ms) > SILENCE_MS:
            raise OSError("silent")
        if time.ticks_diff(time.ticks_ms(), self.pinged_ms) > PING_MS:
            self.pinged_ms = time.ticks_ms()
            self.client.ping()
