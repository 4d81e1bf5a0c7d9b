"""What the programs in this folder share. Each overlooks one fact about real chips, unless a file `sound` exists."""

import os
import time

import machine
import network

IS_SOUND, NUMBER = "sound" in os.listdir(), machine.unique_id()[-1]
station = network.WLAN(network.STA_IF)
station.active(True)


def join():
    station.connect("home", "example")
    while not station.isconnected():
        time.sleep_ms(200)


def open_radio(peer):
    import espnow

    radio = espnow.ESPNow()
    radio.active(True)
    radio.add_peer(peer)
    return radio
