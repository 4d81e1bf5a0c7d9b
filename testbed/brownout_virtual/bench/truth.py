"""The mock's own log of what really had power and links: `log/truth.jsonl`, for tests to hold a run's record to.

    {"board": "b1", "has_power": false, "at_ns": ...}
    {"board": "b1", "loaded_ns": ..., "joined_ns": ...}    its firmware had loaded, and its Wi-Fi let it in
    {"board": "b1", "silent_source": "b2", "from_ns": ..., "until_ns": ...}    no packet of b2 reached b1 in between

Times are those of the machine's monotonic clock. Links are read off the board's network interface, so it makes no
difference what cut them. With TLS a packet's source is unreadable, and counts as `broker`. The host must never read it.
"""

from __future__ import annotations

import asyncio
import ctypes
import json
import os
import re
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

TRUTH_LOG = "truth.jsonl"
MIN_SILENCE_NS = 300_000_000  # shorter pauses are ordinary
READ_INTERVAL_S = 0.1  # the kernel dates each packet, so they can be read in batches
SOURCE_PATTERN = re.compile(rb"/g/([\w-]+)/")
CLONE_NEWNET, ETH_P_IP, SO_TIMESTAMPNS = 0x40000000, 0x0800, 35
TIMESPEC = struct.Struct("ll")
MAX_HEADER_BYTES = 60  # of a packet without payload: IP, and TCP with its options


class TruthLog:
    """All methods run in the event loop thread of the bench's daemon."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / TRUTH_LOG
        self._path.unlink(missing_ok=True)
        self._last_heard_ns: dict[tuple[str, str], int] = {}  # by (source, board)

    def record_power(self, board: str, has_power: bool) -> None:
        self._append(board=board, has_power=has_power, at_ns=time.monotonic_ns())

    def record_start(self, board: str, join_s: float) -> None:
        now_ns = time.monotonic_ns()
        self._append(board=board, loaded_ns=now_ns, joined_ns=now_ns + int(join_s * 1e9))

    def watch_link(self, board: str, namespace: str) -> None:
        """Logs the silences at this board's interface, from now on."""
        with ThreadPoolExecutor(1) as thread:  # which ends, and so leaves the namespace
            self._read_packets(board, thread.submit(_open_packet_socket, namespace).result())

    def _read_packets(self, board: str, packets: socket.socket) -> None:
        wall_clock_offset_ns = time.time_ns() - time.monotonic_ns()
        while True:
            try:
                packet, ((_, _, timestamp),), _, _ = packets.recvmsg(65536, socket.CMSG_SPACE(TIMESPEC.size))
            except OSError:  # none is waiting, or the interface is down
                break
            if len(packet) > MAX_HEADER_BYTES:
                seconds, nanoseconds = TIMESPEC.unpack(timestamp)
                for source in {*SOURCE_PATTERN.findall(packet), b"broker"}:
                    self._record_packet(source.decode(), board, seconds * 10**9 + nanoseconds - wall_clock_offset_ns)
        asyncio.get_running_loop().call_later(READ_INTERVAL_S, self._read_packets, board, packets)

    def _record_packet(self, source: str, board: str, at_ns: int) -> None:
        previous_ns = self._last_heard_ns.get((source, board), 0)
        if at_ns - previous_ns >= MIN_SILENCE_NS:
            self._append(board=board, silent_source=source, from_ns=previous_ns, until_ns=at_ns)
        self._last_heard_ns[source, board] = at_ns

    def _append(self, **entry: object) -> None:
        with self._path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(entry) + "\n")


def _open_packet_socket(namespace: str) -> socket.socket:
    """Returns a socket for the IP packets that arrive in a namespace. Moves the calling thread there."""
    with Path("/run/netns", namespace).open("rb") as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    packets = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, socket.htons(ETH_P_IP))
    packets.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
    packets.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
    return packets
