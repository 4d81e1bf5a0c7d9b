import time

from board import IS_SOUND, open_radio, station

EVERYBODY = b"\xff" * 6
station.config(reconnects=0 if IS_SOUND else -1)
station.connect("home", "example")
radio = open_radio(EVERYBODY)
while True:
    radio.send(EVERYBODY, "here")
    while radio.any():
        print("peer says", radio.recv()[1].decode())
    time.sleep(1)
