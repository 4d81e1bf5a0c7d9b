"""What an ESP32's system has left for Wi-Fi, sockets and threads, and Python's heap does not take from it.

Where that heap is full it grows by its own size, or by the system's largest free piece if that is smaller, and gives
back what becomes empty (MicroPython's py/gc.c). The third time that would be all there is, and no packet would come or
go any more. So what is left is cut into pieces, of which the heap then takes one at a time. Must not keep any itself.
"""

import _thread
import socket
import time

import esp32

from ..core import const

_PACKET = const(2048)  # what the largest takes; with less than that, packets are lost without a word
_PIECE = const(6144)  # holds three packets, and is more than the smallest stack that a thread can have
_MOST = const(5)
_KEPT_SOCKETS = const(2)  # for the broker, and for a look at another one


def _sum(column):
    return sum([region[column] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def left():
    """Bytes that are free."""
    return _sum(1)


def least():
    """Bytes that were free when fewest were."""
    return _sum(3)


def _largest():
    return max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def is_short():
    """Whether a packet would find no place."""
    return _largest() < _PACKET


def divide():
    """Cuts the free memory into pieces of 6 KB. Returns the sockets that separate them, to be kept and never used.

    Each piece is the stack of a thread, with a socket allocated behind it. All threads live until the last socket is
    there: the allocator would put a socket into a piece that is already free, and it would then separate nothing.
    """
    sockets = []
    lock = _thread.allocate_lock()

    def wait():
        with lock:
            pass

    usual = _thread.stack_size(_PIECE)
    try:
        with lock:
            while len(sockets) < _MOST and _largest() > 2 * _PIECE:
                _thread.start_new_thread(wait, ())
                sockets.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    except OSError:  # some images have few sockets
        for one in sockets[-_KEPT_SOCKETS:]:
            one.close()
        del sockets[-_KEPT_SOCKETS:]
    _thread.stack_size(usual)
    time.sleep_ms(20)  # the threads end, and the system frees their stacks
    return sockets
