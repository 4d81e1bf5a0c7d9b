"""ESP-NOW of an ESP32, between the boards of the lab. tests/system/test_espnow_facts.py has the source of each fact.

The lab decides who hears a frame and whether it is acknowledged. Peers, keys and the receive buffer are kept here.
"""

import binascii
import io
import select

import brownout_rom
from stock import (
    clock,
    host_time,
    meet,
    radio,
    report_long_wait,
    rest,
    schedule,
    sockets,
    stepped,
    surroundings,
    timers,
    use,
    wifi,
)

MAX_DATA_LEN, ADDR_LEN, KEY_LEN, MAX_TOTAL_PEER_NUM, MAX_ENCRYPT_PEER_NUM = 250, 6, 16, 20, 6
RATE_1M, RATE_2M, RATE_5M, RATE_11M, RATE_24M, RATE_12M, RATE_6M, RATE_54M = 0, 1, 2, 3, 9, 10, 11, 12
RATE_LORA_250K, RATE_LORA_500K = 41, 42
_ERRORS = ("NOT_INIT", "ARG", "NO_MEM", "FULL", "NOT_FOUND", "INTERNAL", "EXIST", "IF", "CHAN")  # from 0x3065 on
_HEADER_BYTES = 13  # what a message takes in the receive buffer besides its data
_MAX_UNANSWERED = 16  # frames; with more, `send` waits
_EMPTY_LOOK_US = 470  # as long as the full look takes in simulated time
_turns = stepped and stepped.turns
_DEFAULT_TIMEOUT_MS = 300000
_POLL, _EINVAL, _MAX_CHANNEL = 3, 22, 14


def _error(name):
    return OSError(-0x3065 - _ERRORS.index(name), "ESP_ERR_ESPNOW_" + name)


def _to_bytes(value, length=None):
    data = value.encode() if isinstance(value, str) else bytes(memoryview(value))
    if length not in (None, len(data)):
        raise ValueError("invalid buffer length")
    return data


def _is_group(mac):
    return mac[0] & 1


class _Line:
    """A connection to the lab."""

    def __init__(self, kind):
        self.raw = radio.open_socket()
        sockets.exempt_socket()
        radio.connect(self.raw)
        radio.introduce(self.raw, kind)
        self.raw.setblocking(False)
        self._poller = select.poll()
        self._poller.register(self.raw, select.POLLIN)

    def wait(self, timeout_ms):
        return bool(self._poller.poll(timeout_ms))

    def take(self):
        """Returns the words and the data of the next message; None if there is none."""
        try:
            return radio.receive(self.raw, MAX_DATA_LEN) if self.wait(0) else None
        except OSError:  # a callback was quicker
            return None


class _Driver:
    """The state that all ESPNow objects share. messages: the receive buffer; None while ESP-NOW is not active."""

    def __init__(self):
        self.options = {"rxbuf": 2 * (_HEADER_BYTES + MAX_DATA_LEN), "timeout_ms": _DEFAULT_TIMEOUT_MS}
        self.messages = self.callback = self.callback_argument = self.inbound = self.outbound = None
        self.peers, self.peers_table, self.primary_key = [], {}, bytes(KEY_LEN)
        self.sent = self.answered = self.failed = self.received = self.dropped = 0
        self._capacity, self._is_receiving = 0, False

    def start(self):
        if self.inbound is None:
            use("ESPNow")
            self.inbound, self.outbound = _Line("espnow-in"), _Line("espnow-out")
        if self.messages is None:
            self.receive()  # what came before is lost
            self.messages, self._capacity = [], self.options["rxbuf"]
            self.watch()

    def watch(self):
        if self.inbound is not None:
            timers.watch(self.inbound.raw, self.callback and self.receive)

    def require_active(self):
        if self.messages is None:
            raise _error("NOT_INIT")

    def find_peer(self, mac, must_exist=True):
        self.require_active()
        for peer in self.peers:
            if peer[0] == mac:
                return peer
        if must_exist:
            raise _error("NOT_FOUND")
        return None

    def key_for(self, peer):
        return binascii.hexlify(self.primary_key + peer[1]).decode() if peer and peer[4] else "-"

    def receive(self):
        """Moves what has arrived into the buffer. Only reading makes room there, so it is enough to do this first."""
        if self._is_receiving:  # a callback has interrupted it
            return
        self._is_receiving, count = True, self.received
        try:
            while frame := self.inbound.take():
                if self.messages is not None:
                    self._store(*frame)
        finally:
            self._is_receiving = False
        try:
            for _ in range(self.received - count if self.callback else 0):
                schedule(self.callback, self.callback_argument)
        except RuntimeError:  # the queue is full, and the callback is missed, as on a board
            return

    def _store(self, words, data):
        mac, key = binascii.unhexlify(words[0]), words[1]
        if key != "-" and key != self.key_for(self.find_peer(mac, False)):
            return
        used_bytes = sum(_HEADER_BYTES + len(message[1]) for message in self.messages)
        if _HEADER_BYTES + len(data) >= self._capacity - 1 - used_bytes:
            self.dropped += 1
            return
        age_ms = host_time.ticks_ms() - int(words[2])
        self.messages.append((mac, data, clock.ticks_add(clock.ticks_ms(), -min(age_ms, 1 << 28))))
        self.received += 1

    def transmit(self, peer, data):
        interface = wifi.interfaces[peer[3]]
        if not interface.is_active:
            raise _error("IF")
        if peer[2] and peer[2] != surroundings.read()["channel"]:
            raise _error("CHAN")
        self.collect_answers(_MAX_UNANSWERED)
        line = "frame %s %s %s" % (peer[0].hex(), interface.mac.hex(), self.key_for(peer))
        self.sent += 1
        radio.send(self.outbound.raw, line, data)

    def collect_answers(self, most_unanswered):
        while True:
            if answer := self.outbound.take():
                self.failed, self.answered = self.failed + (answer[0] == ["0"]), self.answered + 1
            elif self.sent - self.answered <= most_unanswered:
                return
            else:
                self.outbound.wait(20)


_driver = _Driver()


def _updated_peer(peer, lmk=None, channel=None, ifidx=None, encrypt=None):
    """A peer is [mac, lmk, channel, ifidx, encrypt]. Returns a copy with these changes."""
    peer = list(peer)
    if lmk is not None:
        peer[1], peer[4] = _to_bytes(lmk, KEY_LEN) if lmk else peer[1], bool(lmk)
    for index, value in ((2, channel), (3, ifidx), (4, encrypt if encrypt is None else bool(encrypt))):
        peer[index] = peer[index] if value is None else value
    _driver.require_active()
    if not 0 <= peer[2] <= _MAX_CHANNEL or peer[3] not in (0, 1) or (peer[4] and _is_group(peer[0])):
        raise _error("ARG")
    if peer[4] and sum(other[4] for other in _driver.peers if other[0] != peer[0]) >= MAX_ENCRYPT_PEER_NUM:
        raise _error("FULL")
    if channel:
        wifi.chosen_channel = channel
        wifi.report()
    return peer


class ESPNow(io.IOBase):
    peers_table = _driver.peers_table
    _data = [None, bytearray(MAX_DATA_LEN)]

    def __init__(self):
        """Does nothing: there is one driver."""

    def active(self, *flag):
        if flag and flag[0]:
            _driver.start()
        elif flag:
            _driver.messages, _driver.peers = None, []
        return _driver.messages is not None

    def config(self, name=None, *, rxbuf=-1, timeout_ms=None, rate=-1):
        if rxbuf >= 0:
            _driver.options["rxbuf"] = rxbuf
        if timeout_ms is not None:
            _driver.options["timeout_ms"] = timeout_ms
        if name is not None and name not in _driver.options:
            raise ValueError("unknown config param")
        return _driver.options.get(name)

    def irq(self, callback):
        if callback is not None and not callable(callback):
            raise ValueError("invalid handler")
        if _driver.inbound is not None:
            _driver.receive()  # what has arrived by now calls the old one
        _driver.callback, _driver.callback_argument = callback, self
        _driver.watch()

    def stats(self):
        if _driver.inbound is not None:
            _driver.receive()
            _driver.collect_answers(_MAX_UNANSWERED)
        return _driver.sent, _driver.answered, _driver.failed, _driver.received, _driver.dropped

    # Sending.

    def send(self, *arguments):
        _driver.require_active()
        mac, message, is_synchronous = ((None,) * (len(arguments) == 1) + arguments + (None,))[:3]
        mac, data = mac and _to_bytes(mac, ADDR_LEN), _to_bytes(message)
        if not 0 < len(data) <= MAX_DATA_LEN:
            raise _error("ARG")
        peers = [_driver.find_peer(mac)] if mac else [peer for peer in _driver.peers if not _is_group(peer[0])]
        if not peers:
            raise _error("NOT_FOUND")
        is_synchronous = is_synchronous is None or is_synchronous
        if is_synchronous:
            _driver.collect_answers(0)
        failed = _driver.failed
        for peer in peers:
            _driver.transmit(peer, data)
        host_time.sleep_ms(1)  # about the time that a frame is on the air
        if is_synchronous:
            _driver.collect_answers(0)
        return not is_synchronous or _driver.failed == failed

    # Receiving.

    def any(self):
        _driver.require_active()
        if _turns and not _turns.readable:  # the simulator knows that nothing has arrived
            rest(_EMPTY_LOOK_US)
        else:
            rest()
            _driver.receive()
        return bool(_driver.messages)

    def recvinto(self, buffers, timeout_ms=None):
        timeout_ms = _driver.options["timeout_ms"] if timeout_ms is None else timeout_ms
        end_ms = host_time.ticks_ms() + timeout_ms
        while True:
            try:
                if self.any():
                    mac, data, at_ms = _driver.messages.pop(0)
                    break
            except IndexError:  # a callback was quicker
                continue
            remaining_ms = 100 if timeout_ms < 0 else end_ms - host_time.ticks_ms()
            if timeout_ms == _DEFAULT_TIMEOUT_MS:
                report_long_wait()
                if remaining_ms <= 0:
                    meet("empty receive")
            if remaining_ms <= 0:
                return 0
            _driver.inbound.wait(min(remaining_ms, 100))
        buffers[0] = mac
        buffers[1][: None if isinstance(buffers[1], bytearray) else len(data)] = data
        if len(buffers) >= 4:
            buffers[2], buffers[3] = wifi.RSSI, at_ms
        if _driver.peers_table.get(mac, (0, -1))[1] // 1000 != at_ms // 1000:  # once a second is enough for the lab
            brownout_rom.power.write("reads %s\n" % mac.hex())
        _driver.peers_table[mac] = [wifi.RSSI, at_ms]
        return len(data)

    def irecv(self, timeout_ms=None):
        return self._data if self.recvinto(self._data, timeout_ms) else (None, None)

    def recv(self, timeout_ms=None):
        buffers = [None, bytearray()]
        return [buffers[0], bytes(buffers[1])] if self.recvinto(buffers, timeout_ms) else (None, None)

    def __iter__(self):
        return self

    def __next__(self):
        return self.irecv()

    def ioctl(self, request, argument):
        if request != _POLL:
            return -_EINVAL
        if _driver.messages is None:
            return 0
        _driver.receive()
        if argument & select.POLLOUT:
            _driver.collect_answers(_MAX_UNANSWERED)
        is_idle = _driver.sent == _driver.answered
        return argument & ((select.POLLIN if _driver.messages else 0) | (select.POLLOUT if is_idle else 0))

    # Peers.

    def set_pmk(self, key):
        key = _to_bytes(key, KEY_LEN)
        _driver.require_active()
        _driver.primary_key = key

    def add_peer(self, mac, *arguments, **options):
        peer = _updated_peer([_to_bytes(mac, ADDR_LEN), bytes(KEY_LEN), 0, 0, False], *arguments, **options)
        if _driver.find_peer(peer[0], False):
            raise _error("EXIST")
        if len(_driver.peers) >= MAX_TOTAL_PEER_NUM:
            raise _error("FULL")
        _driver.receive()  # what has arrived by now was not decrypted with its key
        _driver.peers.append(peer)

    def mod_peer(self, mac, *arguments, **options):
        peer = _driver.find_peer(_to_bytes(mac, ADDR_LEN))
        _driver.receive()
        peer[:] = _updated_peer(peer, *arguments, **options)

    def del_peer(self, mac):
        peer = _driver.find_peer(_to_bytes(mac, ADDR_LEN))
        _driver.receive()
        _driver.peers.remove(peer)

    def get_peer(self, mac):
        return tuple(_driver.find_peer(_to_bytes(mac, ADDR_LEN)))

    def get_peers(self):
        _driver.require_active()
        return tuple(tuple(peer) for peer in _driver.peers if not _is_group(peer[0]))

    def peer_count(self):
        _driver.require_active()
        return len(_driver.peers), sum(peer[4] for peer in _driver.peers)
