"""Counts the bytes that each real or virtual board sends, from the messages that the host taps.

A board's own report has only the number of its messages. The meter counts in short windows, which lie further and
further apart, so that a long run has few of them. Must not interpret messages.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from ..execution.recording.tap_header import RECORD_HEADER
from ..history.cost_readings import TRAFFIC_WINDOW_NS, TrafficReading, format_traffic_reading

DENSE_READINGS = 2000  # of all boards together; then every second window is left out, then two of three, and so on


class TrafficMeter:
    """Adds up each board's bytes, and keeps a line for the manifest at the end of each window.

    board_numbers: by name. from_ns: when the tap begins.
    """

    def __init__(self, board_numbers: Mapping[str, int], from_ns: int) -> None:
        self._board_numbers = board_numbers
        self._until_ns = from_ns + TRAFFIC_WINDOW_NS
        self._bytes_by_number: Counter[int] = Counter()
        self.lines: list[str] = []

    def count_records(self, records: bytes) -> None:
        """records: whole packed records of the tap, in order of time."""
        offset = 0
        while offset < len(records):
            _kind, at_ns, board_number, size = RECORD_HEADER.unpack_from(records, offset)
            offset += RECORD_HEADER.size + size
            while at_ns >= self._until_ns:
                self._close_window()
            if at_ns >= self._until_ns - TRAFFIC_WINDOW_NS:
                self._bytes_by_number[board_number] += size

    def _close_window(self) -> None:
        for board, number in self._board_numbers.items():
            reading = TrafficReading(self._until_ns, self._bytes_by_number[number], board)
            self.lines.append(format_traffic_reading(reading))
        self._bytes_by_number.clear()
        self._until_ns += TRAFFIC_WINDOW_NS * (1 + len(self.lines) // DENSE_READINGS)
