"""A typical hobbyist's application: it takes measurements, publishes them over MQTT, and keeps a count of them.

It knows nothing about Brownout. `settings.json` holds the address of its broker.
"""

import json
import random
import time

import network
from mqtt import Publisher
from store import Store

with open("settings.json") as file:
    settings = json.load(file)

wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("greenhouse", "secret")
store = Store("count")
count = store.value
print("found count %d" % count)
broker = Publisher(settings["host"], settings["port"], settings["name"])
wait_ms = 1000
try_at_ms = time.ticks_ms()

while True:
    count += 1
    if count % 5 == 0:
        store.save(count)
        print("promised count %d" % count)
    degrees = 20 + count % 7
    print("measured %d degrees" % degrees)
    if broker.connected or time.ticks_diff(time.ticks_ms(), try_at_ms) >= 0:
        try:
            if not broker.connected:
                broker.connect()
            broker.publish("plant/%s/degrees" % settings["name"], str(degrees))
            wait_ms = 1000
        except OSError as error:
            print("no broker: %r" % error)
            broker.close()
            try_at_ms = time.ticks_add(
                time.ticks_ms(), random.randint(wait_ms // 2, wait_ms)
            )  # out of step with others
            wait_ms = min(4000, 2 * wait_ms)  # back off, so that a returning broker is not flooded
    time.sleep_ms(500)
