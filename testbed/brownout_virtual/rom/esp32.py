"""Models an ESP32's memory, in which Python's heap grows into the space that Wi-Fi, sockets and threads need.

Python starts with 56 KiB. If an allocation fails even after a collection, the heap grows by its own size or by the
system's largest free block, whichever is smaller, and empty areas are returned (MicroPython's py/gc.c). The third
growth takes all that is left: from then on sockets get no memory, although `gc.mem_free()` counts the system's memory
as free. Here both lie in the interpreter's heap, in a row; `grow_heap_if_full` moves the boundary. Sizes are those of
a chip with its radio on, scaled for 64-bit words. Firmware sees this module as `esp32`; it also provides `network`, and
replaces `gc`, `socket` and `_thread`. One region stands for all of the chip's regions and its PSRAM. With the memory of
MicroPython 1.30, the tables are larger, and Bluetooth can give up three more regions. Each written TCP segment holds
memory until it is acknowledged, and each received packet until it is read; `silence` stops both from arriving. Must not
fail where a real chip would not.
"""

import gc
import io
import socket
import sys
import time

from uctypes import addressof

HEAP_DATA = 4
_KIB = 1024 * 10 // 7  # 1 KiB on 32 bits takes this much here
_INITIAL_HEAP_BYTES = 56 * _KIB
_SYSTEM_BYTES = 96 * _KIB  # left to ESP-IDF once the radio is on
_SOCKET_BYTES = 5 * _KIB  # per TCP socket; it leaves an idle board the 33 KB that were measured
_DATAGRAM_BYTES = _KIB // 2  # per connectionless socket
_SEGMENT_BYTES = 1536 * _KIB // 1024  # per written segment, however few bytes it carries
_SEGMENT_PAYLOAD_BYTES = 1440  # the most bytes that it carries
_MAX_SEGMENTS = 16  # per socket
_ACK_MS = 40  # the peer's delayed acknowledgement, unless its data brings one earlier
_PACKET_BYTES = 1728 * _KIB // 1024  # per received packet, even a bare acknowledgement
_POLL_BYTES = _KIB // 2  # needed to poll a socket
_MESSAGE_BYTES = 200  # bytes per message; each arrives in its own packet
_MESSAGE_MS = 4  # time that a chip takes per message
_MAX_SOCKETS = 10  # lwIP's limit
_BLUETOOTH_SIZES = (25088, 6304, 5808)  # on the chip, as in the flasher's board_heap.py
_REQUEST_BYTES = 2 * _KIB  # a block that firmware allocates repeatedly, such as received data or a list of events
_SPARE_BYTES = 2 * _KIB  # an area must be this much larger than the request
_PROBE_INTERVAL = 8  # a _REQUEST_BYTES allocation is tried only once in this many calls, since it creates garbage

_system_bytes = _SYSTEM_BYTES  # with the PSRAM, if the board has any
_free_blocks = [(0, _SYSTEM_BYTES)]  # (start, size) of the system's free blocks, in order
_min_free_bytes = _SYSTEM_BYTES
# (block, its start in the interpreter's heap) for each area that Python's heap has taken, oldest first
_heap_areas = []
_heap_bytes = _INITIAL_HEAP_BYTES  # of Python's heap
_heap_end = _interpreter_end = 0  # end addresses of Python's heap and of the interpreter's heap
_rom_bytes = 0  # bytes of the interpreter's heap that the boot ROM uses
_gc_threshold_bytes = _SYSTEM_BYTES  # the firmware's gc.threshold: bytes allocated between two collections
_table_ratio = 43  # Python uses one in this many bytes of an area for its tables
_released_regions = []  # (start, size) of those that Bluetooth has given up
_call_count = 0
_open_socket_count = 0
_silence_interval = (0, 0)  # ticks_ms at which the link goes silent, and for how long


def _system_free_bytes():
    return sum([size for _start, size in _free_blocks])


def _largest_free_block():
    return max([size for _start, size in _free_blocks] or (0,))


def system_allocate(size):
    # Allocates from the smallest free block that is large enough; returns None if there is none.
    global _min_free_bytes
    fitting = [(block_size, start) for start, block_size in _free_blocks if block_size >= size]
    if not fitting:
        return None
    block_size, start = min(fitting)
    index = _free_blocks.index((start, block_size))
    _free_blocks[index : index + 1] = [(start + size, block_size - size)] if block_size > size else []
    _min_free_bytes = min(_min_free_bytes, _system_free_bytes())
    return start, size


def system_release(block):
    if block is None:
        return
    blocks = sorted(_free_blocks + [block])
    _free_blocks[:] = blocks[:1]
    for start, size in blocks[1:]:
        previous_start, previous_size = _free_blocks[-1]
        if previous_start + previous_size == start:
            _free_blocks[-1] = (previous_start, previous_size + size)
        else:
            _free_blocks.append((start, size))


def _can_allocate(size):
    try:
        return addressof(bytearray(size)) + size <= _heap_end
    except MemoryError:
        return False


def _heap_free_bytes():
    return _heap_bytes - _heap_bytes // _table_ratio - GcModule.mem_alloc()


def _is_heap_full():
    return _heap_free_bytes() < 0 or not _can_allocate(_REQUEST_BYTES)


def collect():
    """Like `gc.collect`; also returns empty areas to the system."""
    gc.collect()
    _shrink_heap()
    _update_gc_threshold()


def _update_gc_threshold():
    # Collect a full heap before it grows.
    gc.threshold(min(_gc_threshold_bytes, max(_heap_free_bytes(), _REQUEST_BYTES)))


def _shrink_heap():
    global _heap_bytes, _heap_end
    while _heap_areas:
        block, area_start = _heap_areas[-1]
        try:
            bytearray(_interpreter_end - area_start - 256)  # succeeds only if nothing is allocated from `area_start` on
        except MemoryError:
            return
        gc.collect()  # frees that test block
        _heap_areas.pop()
        system_release(block)
        _heap_bytes -= block[1]
        _heap_end = area_start


def grow_heap_if_full(force_collect=False):
    """Grows Python's heap if it is full. Called whenever the firmware reads the clock or uses a socket."""
    global _call_count, _heap_bytes, _heap_end
    _call_count += 1
    if not force_collect and _can_allocate(1 if _call_count % _PROBE_INTERVAL else _REQUEST_BYTES):
        return
    collect()
    while _is_heap_full():
        size = min(_largest_free_block(), _heap_bytes)
        if size < _REQUEST_BYTES + _SPARE_BYTES:
            return
        _heap_areas.append((system_allocate(size), _heap_end))
        _heap_bytes += size
        _heap_end += size - size // _table_ratio
    _update_gc_threshold()


def idf_heap_info(_capabilities):
    """(size, free, largest free block, minimum ever free) of each region."""
    grow_heap_if_full(_system_bytes == _SYSTEM_BYTES)  # with PSRAM, a collection at each call would take too long
    regions = []
    for region_start, region_bytes in [(0, _system_bytes)] + _released_regions:
        sizes = [size for start, size in _free_blocks if 0 <= start - region_start < region_bytes]
        # Only the sum of the minimums is known, so the first region has it all.
        regions.append((region_bytes, sum(sizes), max(sizes or (0,)), 0 if regions else _min_free_bytes))
    return regions


def _release_bluetooth():
    global _min_free_bytes
    if _released_regions:
        raise OSError(-259, "ESP_ERR_INVALID_STATE")
    start = _system_bytes
    for chip_bytes in _BLUETOOTH_SIZES:
        region = (start + 1, chip_bytes * _KIB // 1024)  # it does not touch the one before
        start = sum(region)
        _released_regions.append(region)
        system_release(region)
        _min_free_bytes += region[1]


def soft_reset():
    """Gives the system back all that Python took, as a chip does then. The interpreter itself would exit instead."""
    global _heap_bytes, _heap_end, _open_socket_count
    if _heap_areas:
        _heap_end = _heap_areas[0][1]
    _heap_areas.clear()
    _free_blocks[:] = [(0, _system_bytes)] + _released_regions
    _heap_bytes, _open_socket_count = _INITIAL_HEAP_BYTES, 0


def silence(for_ms, after_ms=0):
    """Makes the link silent: the radio stays associated, but no data and no acknowledgement arrives."""
    global _silence_interval
    _silence_interval = (time.ticks_add(time.ticks_ms(), after_ms), for_ms)


def _can_receive():
    return (
        _largest_free_block() >= _PACKET_BYTES
        and not 0 <= time.ticks_diff(time.ticks_ms(), _silence_interval[0]) < _silence_interval[1]
    )


class Esp32Socket(io.IOBase):
    """A socket that fails like ESP-IDF's when memory runs out."""

    def __init__(self, family=socket.AF_INET, kind=socket.SOCK_STREAM, *protocol):
        global _open_socket_count
        grow_heap_if_full()
        if _open_socket_count == _MAX_SOCKETS:
            raise OSError(23)  # ENFILE
        self._memory = system_allocate(_SOCKET_BYTES if kind == socket.SOCK_STREAM else _DATAGRAM_BYTES)
        if self._memory is None:
            raise OSError(105)  # ENOBUFS
        _open_socket_count += 1
        self._segments = []  # (block, ticks_ms when it was written), until they are acknowledged
        self._host_socket = socket.socket(family, kind, *protocol)
        for name in ("setblocking", "setsockopt", "connect"):
            setattr(self, name, getattr(self._host_socket, name))

    def settimeout(self, timeout_s):
        self._host_socket.settimeout(timeout_s)

    def readinto(self, buffer):
        """Received data waits in packets. Packets for which there is no memory are dropped and resent later."""
        global _min_free_bytes
        grow_heap_if_full()
        if not _can_receive():
            time.sleep_ms(1)  # the real socket stays readable, so the caller does not wait
            return None
        self._release_segments(_ACK_MS)
        capacity_bytes = sum([size // _PACKET_BYTES for _start, size in _free_blocks]) * _MESSAGE_BYTES
        byte_count = self._host_socket.readinto(memoryview(buffer)[:capacity_bytes])
        if byte_count:
            packet_count = (byte_count + _MESSAGE_BYTES - 1) // _MESSAGE_BYTES
            _min_free_bytes = min(_min_free_bytes, _system_free_bytes() - packet_count * _PACKET_BYTES)
            self._release_segments(0)
            time.sleep_ms(packet_count * _MESSAGE_MS)  # meanwhile more packets arrive and queue up
        return byte_count

    def _release_segments(self, age_ms):
        while self._segments and time.ticks_diff(time.ticks_ms(), self._segments[0][1]) >= age_ms:
            system_release(self._segments.pop(0)[0])

    def write(self, data):
        """Takes a segment for each _SEGMENT_PAYLOAD_BYTES bytes, as far as lwIP's queue has room."""
        grow_heap_if_full()
        if _can_receive():
            self._release_segments(_ACK_MS)
        size = 0
        while size < len(data) and len(self._segments) < _MAX_SEGMENTS:
            block = system_allocate(_SEGMENT_BYTES)
            if block is None:
                raise OSError(12)  # ENOMEM
            self._segments.append((block, time.ticks_ms()))
            size += _SEGMENT_PAYLOAD_BYTES
        return self._host_socket.write(memoryview(data)[:size]) if size else None

    def ioctl(self, request, argument):
        if request == 4:
            self.close()
        elif _largest_free_block() < _POLL_BYTES:
            return -5  # EIO, for the caller that polls it
        elif request == 10:  # poll asks for the file descriptor
            return self._host_socket.fileno()
        return argument if request == 3 else 0

    def close(self):
        global _open_socket_count
        if self._host_socket is not None:
            _open_socket_count -= 1
            system_release(self._memory)
            self._release_segments(0)
            self._host_socket.close()
            self._host_socket = None


class SocketModule:
    """The module `socket`."""

    getaddrinfo = socket.getaddrinfo
    AF_INET = socket.AF_INET
    SOCK_STREAM = socket.SOCK_STREAM
    SOCK_DGRAM = socket.SOCK_DGRAM
    socket = Esp32Socket


class ThreadGateLock:
    """A lock that all threads wait for: they run only when it is released, and each ends at once."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        while ThreadModule.waiting:
            function, arguments, stack = ThreadModule.waiting.pop()
            function(*arguments)
            system_release(stack)


class ThreadModule:
    """The module `_thread`."""

    waiting = []
    stack_bytes = 5 * 1024

    allocate_lock = ThreadGateLock

    def stack_size(size=0):
        previous, ThreadModule.stack_bytes = ThreadModule.stack_bytes, size or 5 * 1024
        return previous

    def start_new_thread(function, arguments):
        stack = system_allocate(ThreadModule.stack_bytes * _KIB // 1024)
        if stack is None:
            raise OSError("can't create thread")
        ThreadModule.waiting.append((function, arguments, stack))


class ConnectedWlan:
    """The radio of the module `network`: always on, and connected."""

    IF_STA = 0

    def __init__(self, _interface=0):
        pass

    def active(self, _on=True):
        return True

    isconnected = active


class NetworkModule:
    """The module `network`."""

    WLAN = ConnectedWlan


class GcModule:
    """The module `gc`, excluding the boot ROM's own memory."""

    collect = collect
    disable = gc.disable
    enable = gc.enable

    def mem_alloc():
        return gc.mem_alloc() - _rom_bytes

    def mem_free():
        return max(0, _heap_free_bytes()) + _largest_free_block()

    def threshold(size):
        global _gc_threshold_bytes
        _gc_threshold_bytes = size
        collect()


def start(psram_bytes, minor_release):
    """Fills the interpreter's heap, except for the amount that Python and the system have on a real chip."""
    global _rom_bytes, _filler, _heap_end, _interpreter_end, _system_bytes, _min_free_bytes, _table_ratio
    _system_bytes = _min_free_bytes = _SYSTEM_BYTES + psram_bytes
    _free_blocks[:] = [(0, _system_bytes)]
    growth_bytes = _system_bytes
    globals()["imitated_release"] = (1, minor_release)
    if minor_release >= 30:
        globals()["bt_controller_mem_release"] = _release_bluetooth
        growth_bytes += sum(_BLUETOOTH_SIZES) * _KIB // 1024
        _table_ratio = 33
    sys.modules["socket"] = SocketModule
    sys.modules["gc"] = GcModule
    sys.modules["network"] = NetworkModule
    sys.modules["_thread"] = ThreadModule
    gc.collect()
    initial_bytes = _INITIAL_HEAP_BYTES - _INITIAL_HEAP_BYTES // _table_ratio
    size = gc.mem_free()
    while not _heap_end:  # find the last free block, after the ROM's objects
        try:
            heap_start = addressof(bytearray(size)) + size - initial_bytes - growth_bytes
            _heap_end, _interpreter_end = heap_start + initial_bytes, heap_start + initial_bytes + growth_bytes
        except MemoryError:
            size -= _KIB
    gc.collect()
    _filler = bytearray(size - initial_bytes - growth_bytes)
    for size in (1024, 128, 1):  # fill the gaps between the ROM's objects
        while True:
            block = bytearray(size)
            if addressof(block) >= heap_start:
                break
            _filler = block, _filler
    block = None
    gc.collect()
    _rom_bytes = gc.mem_alloc()
