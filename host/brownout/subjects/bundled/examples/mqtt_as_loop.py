"""An MQTT loop for mqtt_as that survives outages.

The library pings and reconnects by itself. Only the first connection and the subscription are left to the program.
"""

import asyncio
import random

import network
from mqtt_as import MQTTClient, config

config.update(ssid="home", wifi_pw="example", server="broker.example", keepalive=15, queue_len=4)
client = MQTTClient(config)


async def subscribe():
    while True:
        await client.up.wait()  # after every connect
        client.up.clear()
        await client.subscribe("shed/set")


async def receive():
    async for _topic, text, _is_retained in client.queue:
        print("received", text)


async def main():
    while True:  # the library reconnects only once its first connection has succeeded
        try:
            await client.connect()
            break
        except OSError as error:
            print("connection failed:", repr(error))
            network.WLAN(network.STA_IF).disconnect()
            await asyncio.sleep(1 + 2 * random.random())
    asyncio.create_task(subscribe())
    asyncio.create_task(receive())
    while True:
        await client.publish("shed/degrees", "21")
        await asyncio.sleep(1)


asyncio.run(main())
