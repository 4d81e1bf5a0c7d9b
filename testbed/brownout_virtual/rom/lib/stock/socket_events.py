"""The socket option that has a function called whenever the socket can be read (ports/esp32/modsocket.c)."""

import select

from .timers import PortTimer

_PERIOD_MS = 20
_POLL = 3
_timers = {}  # by socket


def set_callback(socket, callback):
    """A callback of None removes the last one. Like a timer's, it is also called after main.py has ended."""

    def call_if_readable(_timer):
        if socket.fileno() < 0:
            set_callback(socket, None)
        elif socket.ioctl(_POLL, select.POLLIN):
            callback(socket)

    if socket in _timers:
        _timers.pop(socket).deinit()
    if callback is not None:
        _timers[socket] = PortTimer(_PERIOD_MS, call_if_readable)
