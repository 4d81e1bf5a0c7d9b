import time

from board import IS_SOUND, join, station

join()
while True:
    try:
        print("signal", station.status("rssi"))
    except OSError:
        if not IS_SOUND:
            raise
    time.sleep(1)
