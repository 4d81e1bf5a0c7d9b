"""A display for a sensor's readings. The sound one expects that a wait may end without a message."""

import time

from board import IS_SOUND, NUMBER, open_radio

ALL = b"\xff" * 6
radio = open_radio(ALL)
while NUMBER == 1:
    radio.send(ALL, "21")
    time.sleep(1)
for _sender, text in radio:
    if text or not IS_SOUND:
        print("degrees", text.decode())
