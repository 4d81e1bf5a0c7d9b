"""Tells the host when the processes of a mock bench lacked processor time, so that a run does not blame their firmware.

A real bench has no such problem, and so no tool that could be asked. The host reads a file on this machine instead.
"""

from __future__ import annotations

import asyncio
import json
import os
import time
from pathlib import Path

from brownout.labs.processor_time import POLL_INTERVAL_S, StarvationMonitor, mock_bench_starvation_file

from .parts import BenchComponents


class StarvationReport:
    """All methods run in the event loop thread of the bench's daemon."""

    def __init__(self, bench: BenchComponents) -> None:
        self._bench = bench
        self._monitor = StarvationMonitor()
        self._timer: asyncio.TimerHandle | None = None
        self._written_text = ""

    @property
    def _file(self) -> Path:
        return mock_bench_starvation_file(self._bench.broker_gateway.address)

    def start(self) -> None:
        self._poll()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._file.unlink(missing_ok=True)

    def _poll(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(POLL_INTERVAL_S, self._poll)
        self._monitor.poll(time.monotonic_ns(), self._list_pids())
        if (starvation := self._monitor.to_json()) is None:
            return
        # The host notices a standstill of a bench by itself. Here it counts only as a time of starvation.
        del starvation["standstills"]
        text = json.dumps(starvation)
        if text != self._written_text:
            new_file = self._file.with_suffix(".new")
            new_file.write_text(text, encoding="utf-8")
            new_file.chmod(0o644)  # a run needs no root
            new_file.replace(self._file)
            self._written_text = text

    def _list_pids(self) -> list[int]:
        """The boards, and what carries their messages: the broker, the link proxy, and this process with its cables."""
        bench = self._bench
        pids = [os.getpid(), *(chip.pid for chip in bench.chips.values())]
        if bench.broker is not None:
            pids.append(bench.broker.pid)
        for units in (*bench.units.values(), *(computer.units for computer in bench.computers.values())):
            pids += units.pids
        return [pid for pid in pids if pid is not None]
