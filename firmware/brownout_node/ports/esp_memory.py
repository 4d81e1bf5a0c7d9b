"""Measures the memory that an ESP32's system has for Wi-Fi, sockets and threads, and protects it from Python's heap.

When the heap is full it doubles, or takes the system's largest free block if that is smaller, and it returns areas that
become empty (MicroPython's py/gc.c). Its second area would leave Wi-Fi too little, and its third would take everything.
So before the heap grows, the system's share is split off in small pieces. The second area is what remains beside them,
and after that the heap can take only one piece at a time. Must not keep more than one. The flasher's board_heap.py
predicts all this.
"""

import _thread
import gc
import socket
import time

import esp32

from ..core import const

# Of the 35 KB that an idle board leaves the system, 7 received packets take 12 and the heap may take a piece. This many
# written segments, of 1,536 bytes each, still leave 10 KB.
MAX_SEGMENTS = 4
_MAX_PACKET_BYTES = const(2048)  # size of the largest packet; with less free memory, packets are dropped silently
_PIECE_BYTES = const(6912)  # holds four packets, and exceeds the minimum stack size of a thread
_MAX_PIECES = const(6)
# About this much garbage arises between two collections. A heap with less room keeps taking and returning pieces.
_MIN_FREE_HEAP_BYTES = const(6 * 1024)
_RESERVED_SOCKETS = const(2)  # left available for the broker connection and for probing another broker

separators = None  # what divide() returned


def free():
    """The number of free bytes now."""
    return sum([region[1] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def least():
    """The lowest number of free bytes since boot."""
    return sum([region[3] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def _largest_free_block():
    return max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def is_short():
    """Whether no free block is large enough for a packet."""
    return _largest_free_block() < _MAX_PACKET_BYTES


def was_short():
    """Whether memory is short now or has been since boot. A collection can free a heap area just after a failure."""
    return is_short() or least() < _MAX_PACKET_BYTES


def pin_piece():
    """Adds a piece to a crowded heap. Returns a small object that keeps it there, or None if it is not needed yet.

    MicroPython mistakes an area for empty if its only live object fills just its first block, and returns it to the
    system with the object in it (`last_used_block == 0` in py/gc.c). So a heap must not keep taking and returning one.
    """
    if gc.mem_free() - _largest_free_block() >= _MIN_FREE_HEAP_BYTES:
        return None
    heap_bytes = gc.mem_alloc() + gc.mem_free() - _largest_free_block()
    fillers = []
    try:
        while len(fillers) < 8:
            fillers.append([None] * 900)
            if gc.mem_alloc() + gc.mem_free() - _largest_free_block() > heap_bytes + _MAX_PACKET_BYTES:  # the heap grew
                pin = fillers[-1]
                while len(pin) > 16:
                    pin.pop()  # shrinks it in place
                return pin
    except MemoryError:
        pass
    return None


def prepare(document):
    """Divides the memory of a board with MQTT, once. With TLS the shell does that later, when it has connected."""
    global separators
    mqtt = document.get("mqtt")
    if mqtt and mqtt.get("tls") is None and separators is None:
        separators = divide()


def divide():
    """Splits 7 KB pieces off the free memory. Returns the sockets that separate them: keep these, but never use them.

    Each piece is the stack of a thread, with a socket allocated after it. All threads run until the last socket exists.
    Otherwise the allocator would put a socket into a piece that is already free, where it would separate nothing.
    """
    sockets = []
    lock = _thread.allocate_lock()

    def wait_for_lock():
        with lock:
            pass

    old_stack_size = _thread.stack_size(_PIECE_BYTES)
    try:
        with lock:
            while len(sockets) < _MAX_PIECES and _largest_free_block() > 2 * _PIECE_BYTES:
                _thread.start_new_thread(wait_for_lock, ())
                sockets.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    except OSError:  # some images have few sockets
        for separator in sockets[-_RESERVED_SOCKETS:]:
            separator.close()
        del sockets[-_RESERVED_SOCKETS:]
    _thread.stack_size(old_stack_size)
    time.sleep_ms(20)  # the threads end, and the system frees their stacks
    return sockets
