"""Stores a date in milliseconds, which needs more than 32 bits."""

import os
import struct
import time

from board import IS_SOUND

LAYOUT, stamp_ms = "Q" if IS_SOUND else "L", 1_700_000_000_000
if "stamp" in os.listdir():
    with open("stamp", "rb") as file:
        stamp_ms = struct.unpack(LAYOUT, file.read())[0]
    print("found stamp", stamp_ms)
while True:
    stamp_ms += 1
    with open("draft", "wb") as file:
        file.write(struct.pack(LAYOUT, stamp_ms))
    os.rename("draft", "stamp")
    print("promised stamp", stamp_ms)
    time.sleep(1)
