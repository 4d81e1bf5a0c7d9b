import socket
import time

from board import IS_SOUND, join, station

join()
while True:
    if station.isconnected():
        try:
            print("server at", socket.getaddrinfo("example.org", 80)[0][-1][0])
        except OSError:
            if not IS_SOUND:
                raise
    time.sleep(1)
