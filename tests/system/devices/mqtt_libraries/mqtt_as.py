"""A stub of mqtt_as, which the tests cannot download.

Like the library, it reconnects only once its first connection has succeeded, and does not subscribe again. Unlike the
library, it notices only connections that end with an error.
"""

import asyncio

import network
from umqtt import simple

config = {}


class MessageQueue:
    def __init__(self):
        self.messages = []

    def add(self, topic, text):
        self.messages.append((topic, text, False))

    def __aiter__(self):
        return self

    async def __anext__(self):
        while not self.messages:
            await asyncio.sleep(0.2)
        return self.messages.pop(0)


class MQTTClient:
    def __init__(self, settings):
        self.settings = settings
        self.up = asyncio.Event()
        self.queue = MessageQueue()
        self._is_connected = False
        self._client = simple.MQTTClient("shed", settings["server"], settings["keepalive"])
        self._client.set_callback(self.queue.add)

    async def connect(self):
        wlan = network.WLAN(network.STA_IF)
        wlan.active(True)
        wlan.connect(self.settings["ssid"], self.settings["wifi_pw"])
        await asyncio.sleep(1)
        self._log_in()
        asyncio.create_task(self._stay_connected())

    async def subscribe(self, topic):
        self._call(self._client.subscribe, topic)

    async def publish(self, topic, text):
        self._call(self._client.publish, topic, text)

    def _log_in(self):
        if self._client.sock:
            self._client.sock.close()
        try:
            self._client.connect(timeout=5)
        except simple.MQTTException:
            raise OSError(-1) from None
        self._is_connected = True
        self.up.set()

    def _call(self, function, *arguments):
        try:
            function(*arguments)
        except OSError:
            self._is_connected = False

    async def _stay_connected(self):
        while True:
            self._call(self._client.check_msg if self._is_connected else self._log_in)
            await asyncio.sleep(0.2 if self._is_connected else 1)
