"""Measures the memory that an ESP32's system has for Wi-Fi, sockets and threads, and protects it from Python's heap.

When the heap is full it doubles, or takes the system's largest free block if that is smaller, and it returns areas that
become empty (MicroPython's py/gc.c). Its second area would leave Wi-Fi too little, and its third would take everything.
So before the heap grows, the system's share is split off in small pieces. The second area is what remains beside them,
and after that the heap can take only one piece at a time. The flasher's board_heap.py predicts all this.

The heap must never give a piece back. MicroPython mistakes an area for empty if its only live object fills just its
first block, and returns it with the object in it (`last_used_block == 0` in py/gc.c). So each piece holds a "pin":
two blocks or more that are never freed. The pieces that the worst case needs are taken and pinned during the boot. The
heap cannot be kept from taking another, so each tick looks for one, and tries to pin it until that has succeeded.

From MicroPython 1.30 on, the original ESP32 can add Bluetooth's memory to the system's: one region of 25 KB and two of
6. That comes after the division, since the sockets that should lie between the pieces would land in the small regions.
The heap may take the large one as its third area. TLS needs that one itself, so it is then freed after the boot.

A board with PSRAM needs none of this, except for one pin in each area. The event loop uses start(), after_tick(),
GC_THRESHOLD, MemoryGuard and the measurements.
"""

import _thread
import gc
import socket
import sys
import time

import esp32

from ..core import const, schema
from ..core.boot_code import boot_only

# Each written TCP segment holds 1,536 bytes until it is acknowledged. After a lost packet, lwIP also keeps four later
# ones, of 1,728 bytes each. Unless there is still room to receive one packet and to send one, neither is ever freed.
# With Wi-Fi CSI a packet takes 2,496 bytes, and a board that has the heap for the worst case may lack that room.
_USUAL_SEGMENTS = const(4)
_CSI_PACKET_BYTES = const(2560)  # the smallest free block into which such a packet is sure to fit
_SHORT_TICKS = const(6)  # after so many without room for a packet, the separators are given up
_DEAF_TICKS = const(32)  # and after so many, the connection
_FEWER_SEGMENTS = const(2)  # if the system has less than a piece beyond _MIN_SYSTEM_BYTES
_MAX_PACKET_BYTES = const(2048)  # size of the largest packet; with less free memory, packets are dropped silently
_PIECE_BYTES = const(6912)  # holds four packets, and exceeds the minimum stack size of a thread
_MAX_PIECES = const(6)
# What the system needs from the end of the boot on: 6 KB to join and connect, 13.5 for the above, and 3 for gaps.
_MIN_SYSTEM_BYTES = 22 * 1024 * (10 if sys.maxsize >> 31 else 7) // 7  # a virtual board has more of everything
_BESIDE_TLS_BYTES = 10 * 1024 * (10 if sys.maxsize >> 31 else 7) // 7  # what TLS leaves of Bluetooth's memory
_BLOCK_BYTES = 32 if sys.maxsize >> 31 else 16  # the heap's unit of allocation
_PIN_INTERVAL_BLOCKS = const(256)  # a piece has more blocks than this
_PIECE_SPAN_BYTES = 7680 * (10 if sys.maxsize >> 31 else 7) // 7  # no piece is larger
_RESERVED_SOCKETS = const(2)  # left available for the broker connection and for probing another broker
_MIN_PSRAM_BYTES = const(1 << 20)  # no chip has a free block of this size without PSRAM
_MIN_AREA_BYTES = const(32768)  # with PSRAM, the heap grows by more than this at a time
# With less system memory than this, a lost connection still holds its packets. Only the radio's restart frees them, and
# without them there may be no room for a new connection.
_CONGESTED_SYSTEM_BYTES = const(8192)
_DRAIN_INTERVAL_MS = const(10)  # a busy board empties its socket this often
# Once the messages that it has not finished fill config.queue_bytes, it drops those from other boards. After this many
# bytes more it stops reading, since the host's messages must not be dropped.
_HOST_INBOX_BYTES = const(256)
_MESSAGE_OVERHEAD_BYTES = const(48)  # the heap that a waiting message takes beyond its own bytes
_MAX_BACKLOG_MS = const(100)  # how long it may send a backlog of events before it takes the next step

separators = None  # what divide() returned
_is_release_pending = False  # Bluetooth's memory is kept for TLS
_pins = []
_pinned_heap_bytes = 0  # the size of the heap when all of it was last pinned
_bookmark = None  # the block that was then the heap's last free one; what follows it is new
_early_pins = None  # those of an attempt that may have missed a piece
_system_bytes = 0  # with PSRAM: the free system memory when the heap was last measured


def free():
    """The number of free bytes now."""
    return sum([region[1] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def least():
    """The lowest number of free bytes since boot."""
    return sum([region[3] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


def _largest_free_block():
    return max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])


HAS_PSRAM = _largest_free_block() > _MIN_PSRAM_BYTES
MAX_SEGMENTS = 8 if HAS_PSRAM else _USUAL_SEGMENTS
# The bytes allocated between two collections, if that is more than the shell's minimum. In PSRAM, one takes tens of
# milliseconds. Still rarer ones would scatter lasting objects over the newest area, and large ones would not fit.
GC_THRESHOLD = 6144 * _BLOCK_BYTES if HAS_PSRAM else 0


def is_short():
    """Whether no free block is large enough for a packet."""
    return _largest_free_block() < _MAX_PACKET_BYTES


def was_short():
    """Whether memory is short now or has been since boot. A collection can free a heap area just after a failure."""
    return is_short() or least() < _MAX_PACKET_BYTES


def _measure_heap():
    # Returns the heap's size and its free bytes. MicroPython counts the system's largest block as free heap. Wi-Fi may
    # change that block between the two calls, and then both numbers are wrong by the same amount.
    largest_bytes = _largest_free_block()
    free_bytes = gc.mem_free() - largest_bytes
    return gc.mem_alloc() + free_bytes, free_bytes


def _true_heap_bytes():
    return sorted([_measure_heap()[0] for _ in range(5)])[2]  # the median is a true one


def _walk_free_blocks(heap_bytes, bookmark_id=0):
    # Allocates each free block, which MicroPython does in the order of its areas, and then frees those not returned.
    # Returns the last block, the bookmark's block if that was free, a chain of pins after it, and how far they reach.
    block = bookmark = pins = None
    position = first_id = 0  # of the blocks after the bookmark
    if bookmark_id:
        gc.collect()  # frees the bookmark, and nothing else is allocated before the walk
    gc.disable()  # otherwise blocks that have been passed would become free again
    try:
        for blocks_left in range((heap_bytes - gc.mem_alloc()) // _BLOCK_BYTES, 0, -1):
            block = (pins,)  # one block
            if bookmark:
                first_id = first_id or id(block)
                if position % _PIN_INTERVAL_BLOCKS < 2 or 1 < blocks_left < 4:
                    pins = block
                position += 1
            elif id(block) == bookmark_id:
                bookmark = block
    finally:
        gc.enable()
    gc.collect()
    return block, bookmark, pins, abs(id(block) - first_id) if position > 2 else 0


def _pin_new_area():
    # With PSRAM the heap doubles. Measuring it takes long, so that waits until the system has lost enough for an area.
    global _pinned_heap_bytes, _system_bytes
    _system_bytes = max(_system_bytes, free())
    if _system_bytes - free() < _MIN_AREA_BYTES:
        return
    _system_bytes = free()
    guard = _allocate_in_new_area()  # it keeps the area while the garbage in it is collected
    gc.collect()
    pin = _allocate_in_new_area() or guard
    if pin:
        _pins.append(pin)
        _pinned_heap_bytes = _true_heap_bytes()


def _allocate_in_new_area():
    # Gaps are handed out in the order of the areas, and the older areas were too full for a request. So once half of
    # what is free has been taken, the last chunk lies in the newest. Returns that chunk, or None without a new area.
    heap_bytes, free_bytes = _measure_heap()
    area_bytes = min(heap_bytes - _pinned_heap_bytes, heap_bytes // 2)
    if area_bytes < _MIN_AREA_BYTES:
        return None
    chunk_blocks = area_bytes // _BLOCK_BYTES // 32
    chunk = None
    gc.disable()  # otherwise the chunks that have been passed would become free again
    try:
        for _ in range(min(free_bytes, area_bytes) // 2 // _BLOCK_BYTES // chunk_blocks):
            chunk = (None,) * (4 * chunk_blocks - 2)  # a block has four words, and the tuple's header two
    finally:
        gc.enable()
    return chunk


def pin_new_pieces():
    """Pins what the heap has taken since the boot. A piece that has no room for a pin is tried again at each call."""
    global _pinned_heap_bytes, _bookmark, _early_pins
    if HAS_PSRAM:
        _pin_new_area()
        return
    if _measure_heap()[0] < _pinned_heap_bytes + _MAX_PACKET_BYTES:
        return
    heap_bytes = _true_heap_bytes()
    new_bytes = heap_bytes - _pinned_heap_bytes
    if new_bytes < _MAX_PACKET_BYTES:
        return

    # The next collection must not be the one that gives the new piece back, so its last free block is held meanwhile.
    guard = _walk_free_blocks(heap_bytes)[0]
    bookmark_id = id(_bookmark)
    _bookmark = None
    last_block, _bookmark, _early_pins, reach_bytes = _walk_free_blocks(heap_bytes, bookmark_id)

    # If there are several new pieces, then pins that are close together may all be in the same one.
    if _bookmark is None or reach_bytes > (_PIECE_SPAN_BYTES if new_bytes > _PIECE_SPAN_BYTES else 0):
        _pins.append((_early_pins, guard))
        _bookmark = last_block
        _pinned_heap_bytes = heap_bytes


def take_pieces(needed_bytes):
    """Gives the heap pieces until it has this many free bytes, as far as Wi-Fi can spare them. Called once.

    Returns how many written segments the system then has room for.
    """
    global _pinned_heap_bytes, _bookmark, _system_bytes
    gc.collect()
    _pinned_heap_bytes, free_bytes = _measure_heap()  # what it has taken so far holds code, and so needs no pin
    if HAS_PSRAM:
        _system_bytes = free()
        return MAX_SEGMENTS
    fillers = []
    kept_bytes = _MIN_SYSTEM_BYTES - (_BESIDE_TLS_BYTES if _is_release_pending else 0)
    while separators and free_bytes < needed_bytes and free() - _largest_free_block() >= kept_bytes:
        heap_bytes = _pinned_heap_bytes
        while heap_bytes < _pinned_heap_bytes + _MAX_PACKET_BYTES:
            fillers.append([None] * 900)
            heap_bytes = _measure_heap()[0]
        # The last filler has made the heap grow, so it begins the new piece. It shrinks in place.
        pin = fillers[-1]
        while len(pin) > 16:
            pin.pop()
        _pins.append(pin)
        free_bytes += heap_bytes - _pinned_heap_bytes
        _pinned_heap_bytes = heap_bytes
    _bookmark = _walk_free_blocks(_true_heap_bytes())[0]
    return MAX_SEGMENTS if free() >= kept_bytes + _PIECE_BYTES else _FEWER_SEGMENTS


@boot_only
def prepare(document):
    """Divides the memory of a board with MQTT, once, and frees Bluetooth's.

    If TLS cannot have Bluetooth's memory, the guard divides later, when it has connected.
    """
    global separators, _is_release_pending
    mqtt = document.get("mqtt")
    can_release = hasattr(esp32, "bt_controller_mem_release") and not document.get("keeps_ble")
    if mqtt and not HAS_PSRAM:
        has_tls = mqtt.get("tls") is not None
        _is_release_pending = can_release and has_tls
        if separators is None and (can_release or not has_tls):
            separators = divide()
    if can_release and not _is_release_pending:
        _release_ble_memory()


def _release_ble_memory():
    try:  # noqa: SIM105 - MicroPython has no contextlib
        esp32.bt_controller_mem_release()  # type: ignore[attr-defined,unused-ignore]  # from MicroPython 1.30 on
    except OSError:  # it has been free since before a soft reset
        pass


def divide():
    """Splits 7 KB pieces off the free memory. Returns the sockets that separate them, which must not be used.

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


if not HAS_PSRAM:
    boot_only(_pin_new_area)
    boot_only(_allocate_in_new_area)


def start(shell):
    """Called once, at the end of the boot."""
    if shell.guard is not None or HAS_PSRAM:
        max_segments = take_pieces(shell.config.working_bytes)
    if shell.guard is not None:
        shell.journal.before_get = shell.between_messages
        shell.mqtt.max_segments = max_segments
    if _is_release_pending:
        _release_ble_memory()
    boot_only(_release_ble_memory)
    boot_only(start)
    boot_only(take_pieces)
    if shell.guard is None or separators is not None:  # TLS divides the memory later
        boot_only(divide)


def after_tick(guard):
    """guard: the board's MemoryGuard, if it has one."""
    if guard is not None or HAS_PSRAM:
        pin_new_pieces()
    if guard is not None:
        guard.check_connection()
        guard.drain_socket()


class MemoryGuard:
    """Keeps packets and events from piling up on a board whose heap and Wi-Fi compete for too little memory."""

    @boot_only
    def __init__(self, shell):
        self._shell = shell
        self._inbox_bytes = 0  # the heap of the broker's messages that wait for a step, or are in the current one
        self._drained_ms = self._received_count = self._deaf_ticks = 0
        shell.between_messages = self.drain_socket
        # The copies of a full batch would make the heap take another piece.
        shell.telemetry.batch_bytes = min(shell.telemetry.batch_bytes // 2, shell.config.queue_bytes // 4)

    def admit(self, source, message):
        """Whether the inbox has room for this message. It always has for the host's."""
        if source != schema.HOST and self._inbox_bytes >= self._shell.config.queue_bytes:
            self._shell.mqtt.dropped += 1
            return False
        self._inbox_bytes += len(message) + _MESSAGE_OVERHEAD_BYTES
        return True

    def drain_socket(self):
        # Until it is read, each packet takes 1.7 KB of system memory, and a long step lets 11 pile up. In the inbox,
        # its message takes about 100 bytes.
        shell = self._shell
        if self._inbox_bytes >= shell.config.queue_bytes + _HOST_INBOX_BYTES:
            return
        now_ms = shell.now()
        if now_ms - self._drained_ms >= _DRAIN_INTERVAL_MS:
            self._drained_ms = now_ms
            shell.mqtt.receive()
            if shell.link is not None:  # one push for each turn of a busy loop would let events pile up in the heap
                shell.link.push()

    def after_step(self):
        self._inbox_bytes = 0
        for _source, message in self._shell.inbox:  # they arrived during the step
            self._inbox_bytes += len(message) + _MESSAGE_OVERHEAD_BYTES
        self.drain_socket()

    def send_backlog(self):
        # The console takes 64 bytes at a time. If long steps came first, their events would fill the ring, and the
        # heap would grow into the system's memory.
        shell = self._shell
        end_ms = shell.now() + _MAX_BACKLOG_MS
        while shell.telemetry.has_unsent and shell.now() < end_ms and shell.link.push():
            self.drain_socket()
            shell.telemetry.flush(shell.now())

    def is_congested(self):
        """Whether a connection that is lost still holds the memory that a new one needs."""
        return free() < _CONGESTED_SYSTEM_BYTES

    def check_connection(self):
        """Called at each tick. Makes room if no message comes and no packet fits."""
        global separators
        shell = self._shell
        if not shell.mqtt.connected:
            return
        if separators is None:  # TLS needs 16 KB in one piece, so it has connected before the memory is divided
            separators = divide()
        is_deaf = shell.config.wifi and shell.received == self._received_count
        self._received_count = shell.received
        self._deaf_ticks = self._deaf_ticks + 1 if is_deaf and _largest_free_block() < _CSI_PACKET_BYTES else 0

        # The separators' memory, joined to what is left of each piece, has room for the lost packet when it is sent
        # again. They are kept until now, because a growing heap takes two free pieces at once if nothing is between.
        while separators and self._deaf_ticks == _SHORT_TICKS:
            separators.pop().close()

        # The packets that wait for a lost one leave no room for it. The keep-alive would notice that only after 15 s.
        if self._deaf_ticks == _DEAF_TICKS:
            shell.print_to_console("no room for a packet: restarting the radio")
            shell.mqtt.close()
            shell.port.stop_radio()
            shell.wake_network()
