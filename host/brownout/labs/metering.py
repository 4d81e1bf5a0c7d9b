"""Records the current that boards draw during a run, if their supplies measure it, in the run's `power.csv`.

    at_ms,board,millivolts,microamperes         at_ms: since the recording began

Must not set or switch anything. A supply that does not answer is named once, and only leaves a gap.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from ..contracts import Meter, Progress
from ..execution.equipment_log import describe_error

POLL_INTERVAL_S = 10.0  # some supplies buffer their readings; faster polling would keep the others too busy
CSV_HEADER = "at_ms,board,millivolts,microamperes\n"


class CurrentRecorder:
    """Polls the meter in its own thread, from construction until `close`."""

    def __init__(
        self, meter: Meter, boards: Sequence[str], path: Path, now_ns: Callable[[], int], progress: Progress
    ) -> None:
        self._progress = progress
        self._unread_boards: set[str] = set()
        self._meter = meter
        self._boards = boards
        self._now_ns = now_ns
        self._file = path.open("ab", buffering=0)  # a resumed run has begun it
        if not self._file.tell():
            self._file.write(CSV_HEADER.encode())
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._poll_until_stopped, name="metering", daemon=True)
        self._thread.start()

    def _poll_until_stopped(self) -> None:
        with suppress(OSError):  # the disk is full, which the writers of the run's other files report
            while not self._stopped.wait(POLL_INTERVAL_S):
                self._record_readings()
            self._record_readings()

    def _record_readings(self) -> None:
        for board in self._boards:
            try:
                readings = self._meter.drawn([board]).get(board, ())
            except Exception as error:  # a user's driver may raise anything
                if board not in self._unread_boards:
                    self._unread_boards.add(board)
                    self._progress(f"the current of {board} cannot be read: {describe_error(error)}", 1, 1)
                continue
            now_s = self._now_ns() / 1e9
            rows = [
                f"{(now_s - ago_s) * 1e3:.0f},{board},{reading.volts * 1e3:.0f},{reading.amperes * 1e6:.0f}\n"
                for ago_s, reading in readings
                if reading.amperes is not None and ago_s <= now_s
            ]
            self._file.write("".join(rows).encode())

    def close(self) -> None:
        self._stopped.set()
        self._thread.join()
        self._file.close()
