import time

from board import IS_SOUND, NUMBER, join, open_radio, station

GATEWAY = bytes.fromhex("240ac4000001")  # no board has it, until `new outage` gives it to the first
radio = open_radio(GATEWAY)
if NUMBER == 1:
    join()
    for _sender, _reading in radio:
        pass
while True:
    if radio.send(GATEWAY, "21"):
        print("delivered")
    elif IS_SOUND:
        station.config(channel=station.config("channel") % 13 + 1)
    time.sleep(1)
