"""An MQTT loop for umqtt.simple 1.8 that survives outages.

It gives each call a timeout, pings the broker, and starts over after any error.
"""

import random
import select
import time

import network
from umqtt.simple import MQTTClient

wlan = network.WLAN(network.STA_IF)
wlan.active(True)


def join_wifi():
    wlan.disconnect()
    wlan.connect("home", "example")
    for _ in range(10):
        time.sleep(1)
        if wlan.isconnected():
            return
    raise OSError("no Wi-Fi")


def serve(client):
    client.set_callback(lambda topic, text: print("received", text))
    client.connect(timeout=5)
    client.subscribe("shed/set")  # after every connect
    incoming = select.poll()
    incoming.register(client.sock, select.POLLIN)
    last_packet_ms = last_ping_ms = time.ticks_ms()
    while time.ticks_diff(time.ticks_ms(), last_packet_ms) < 15_000:
        client.publish("shed/degrees", "21")
        if time.ticks_diff(time.ticks_ms(), last_ping_ms) > 5_000:
            client.ping()
            last_ping_ms = time.ticks_ms()
        while incoming.poll(0):  # umqtt hides the answer to a ping, so watch the socket
            client.check_msg()
            last_packet_ms = time.ticks_ms()
        client.sock.settimeout(5)  # check_msg() removes it
        time.sleep(1)


while True:
    client = MQTTClient("shed", "broker.example", keepalive=15)
    try:
        if not wlan.isconnected():
            join_wifi()
        serve(client)
    except Exception as error:  # a refused login is no OSError
        print("connection failed:", repr(error))
    if client.sock:
        client.sock.close()
    time.sleep(1 + 2 * random.random())
