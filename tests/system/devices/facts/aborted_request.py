"""A web server that expects each request to arrive. Its sound twin goes on to the next."""

import socket

from board import IS_SOUND, join

join()
server = socket.socket()
server.bind(("", 80))
server.listen()
while True:
    link = server.accept()[0]
    link.settimeout(10)  # for a silent visitor; an ESP32 aborts the request sooner
    try:
        link.recv(500)
        link.write("HTTP/1.0 200 OK\r\n\r\n21 degrees")
    except OSError:
        if not IS_SOUND:
            raise
    link.close()
