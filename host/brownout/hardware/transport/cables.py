"""Reads all serial cables of a testbed in one thread: console text to logs, events to telemetry, messages to bridges.

A port that vanishes (power cut, pulled cable) is reopened when its path reappears. At the start, a port that is missing
or in use is an error; later, it is only noted in the log. Must not interpret events.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from concurrent.futures import TimeoutError as FutureTimeoutError
from pathlib import Path
from typing import TypeVar

from ...errors import RigError
from .bridge import BoardBridge
from .cable import Cable
from .telemetry import Telemetry

POLL_INTERVAL_S = 0.05  # how often to check for ports that have appeared or gone
CALL_TIMEOUT_S = 10.0
OPEN_TIMEOUT_S = 2.0  # extra time per port, since ports behind a gateway are opened through its tunnel

CallResult = TypeVar("CallResult")
LineCallback = Callable[[str, str], None]


class SerialHub:
    """Owns the cables and bridges of all boards, and the thread in which they run.

    ports: board -> the path of its serial port.
    bridged: board -> (host, port) of each broker, as reached through the board's link.
    standing_in: the bridged boards that use their cable only as a last resort.
    directory: where to write `<board>.log` files.
    on_line(board, text): called with each line of console text.
    on_sent(message): called with each message that the host sends to a board by cable.
    call_within_s: the time limit for calls into the thread. A late call raises RigError, and is not run afterwards.
    starting: boards that have power but no port yet.
    clock, framed: as in Telemetry and Cable.
    """

    def __init__(
        self,
        bed: str,
        cluster: int,
        ports: Mapping[str, str],
        telemetry: Telemetry,
        *,
        bridged: Mapping[str, Sequence[tuple[str, int]]] | None = None,
        standing_in: Collection[str] = (),
        voters: Collection[str] = (),
        directory: Path | None = None,
        on_line: LineCallback | None = None,
        clock: Callable[[], int] = time.monotonic_ns,
        baud_rate: int = 115200,
        on_sent: Callable[[bytes], None] | None = None,
        call_within_s: float = CALL_TIMEOUT_S,
        starting: Collection[str] = (),
        framed: bool = True,
    ) -> None:
        self.on_late: Callable[[int, int], None] = lambda _from_ns, _until_ns: None  # reports delays in reading cables
        self._clock = clock
        self._starting_boards = starting
        self._port_changed = threading.Condition()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="serial hub", daemon=True)
        self._poll_timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._call_timeout_s = call_within_s
        self.cables: dict[str, Cable] = {}
        self.bridges: dict[str, BoardBridge] = {}
        for board, path in ports.items():
            log_path = directory / f"{board}.log" if directory is not None else None
            cable_settings = (on_line, clock, baud_rate, self._notify_port_change, framed)
            self.cables[board] = Cable(board, path, cluster, telemetry, log_path, *cable_settings)
            self.cables[board].on_sent = on_sent
        for board, addresses in (bridged or {}).items():
            cable = self.cables[board]
            cable.bridge = BoardBridge(bed, board, board in voters, addresses, cable.send_frame, board in standing_in)
            self.bridges[board] = cable.bridge

    def start(self) -> None:
        """Opens every port. If one is missing or in use, closes them all and raises RigError.

        The ports of boards in `starting` are opened when they appear.
        """
        self._thread.start()
        try:
            self._call_in_thread(self._open_all_ports, self._call_timeout_s + OPEN_TIMEOUT_S * len(self.cables))
        except RigError:
            self.close()
            raise

    def close(self) -> None:
        if self._closed:
            return
        self._closed = True
        if self._thread.is_alive():
            try:
                self._call_in_thread(self._close_all_ports)
            finally:
                self._loop.call_soon_threadsafe(self._loop.stop)
                self._thread.join(self._call_timeout_s)
            if self._thread.is_alive():
                raise self._timeout_error("end")
            self._loop.run_until_complete(self._drain_cancelled_tasks())
        self._loop.close()

    @staticmethod
    async def _drain_cancelled_tasks() -> None:
        """Lets cancelled tasks finish."""
        other_tasks = asyncio.all_tasks() - {asyncio.current_task()}
        await asyncio.gather(*other_tasks, return_exceptions=True)

    # The interface for campaigns.

    def is_open(self, board: str) -> bool:
        return self.cables[board].is_open

    def opened_ns(self, board: str) -> int:
        """Returns when the board's port was last opened."""
        return self.cables[board].opened_ns

    def last_byte_ns(self, board: str) -> int | None:
        """Returns when the last byte arrived from the board, or None if none has."""
        return self.cables[board].last_byte_ns

    def wait_for_port_state(self, board: str, opened: bool, timeout_s: float) -> bool:
        """Waits until the board's port is open (or closed, if `opened` is False). Returns False on timeout."""
        with self._port_changed:
            return self._port_changed.wait_for(lambda: self.cables[board].is_open is opened, timeout_s)

    def wait_for_silence(self, board: str, silence_s: float, timeout_s: float) -> bool:
        """Waits until the board has sent nothing for `silence_s`, counting from now. Returns False on timeout."""
        cable = self.cables[board]
        start_s = time.monotonic()
        while True:
            last_byte_s = max(start_s, cable.last_byte_s)
            remaining_s = last_byte_s + silence_s - time.monotonic()
            if remaining_s <= 0:
                return True
            if last_byte_s + silence_s > start_s + timeout_s:
                return False
            time.sleep(remaining_s)

    def wait_for_bridges(self, timeout_s: float) -> dict[str, str]:
        """Waits until all serial-only boards are connected to the broker. Returns board -> reason for any that fail."""
        bridges = {board: bridge for board, bridge in self.bridges.items() if not bridge.is_fallback}

        async def collect_failures() -> dict[str, str]:
            tasks = [asyncio.ensure_future(bridge.established.wait()) for bridge in bridges.values()]
            await asyncio.wait(tasks, timeout=timeout_s)
            for task in tasks:
                task.cancel()
            return {
                board: bridge.failure_reason for board, bridge in bridges.items() if not bridge.established.is_set()
            }

        if not bridges:
            return {}
        return asyncio.run_coroutine_threadsafe(collect_failures(), self._loop).result(timeout_s + self._call_timeout_s)

    def send(self, board: str, message: bytes) -> bool:
        """Sends a message from a client or the controller by cable. Returns False if it was dropped."""
        return self._call_in_thread(lambda: self.cables[board].send_message(message))

    def write(self, board: str, data: bytes) -> bool:
        """Sends raw bytes, for third-party firmware. Returns False if they were dropped, as when the port is closed."""
        return self._call_in_thread(lambda: self.cables[board].write(data))

    def end_line(self, board: str) -> None:
        """Ends the board's current console line, because it has lost power. Does not wait."""
        if not self._closed:
            self._loop.call_soon_threadsafe(self.cables[board].end_line)

    def finish_output(self, board: str) -> None:
        """Delivers what a board without power has left in its port, and ends its last line. Waits for that."""
        if self._thread.is_alive() and not self._closed:
            self._call_in_thread(self.cables[board].finish_output)

    def release_port(self, board: str) -> None:
        """Releases a board's port for another program to use, until `reclaim_port`."""
        self._call_in_thread(lambda: self.cables[board].release())

    def reclaim_port(self, board: str) -> None:
        """Reopens the port. Raises RigError if it is missing or still in use."""
        self._call_in_thread(lambda: self.cables[board].open())

    def open_when_present(self, board: str) -> None:
        """Reopens the port as soon as it appears."""
        self._call_in_thread(lambda: self.cables[board].open_when_present())

    def traffic_counts(self) -> dict[str, dict[str, int]]:
        """board -> bytes, frames, damaged and dropped frames, losses of the port; relayed messages if bridged."""
        return self._call_in_thread(lambda: {board: cable.traffic_counts() for board, cable in self.cables.items()})

    def lost_frame_counts(self) -> dict[str, dict[str, int]]:
        """board -> where -> how many frames were lost, for the boards that lost any. Works after `close`, too."""
        return {board: counts for board, cable in self.cables.items() if (counts := cable.lost_frame_counts())}

    # In the thread.

    def _notify_port_change(self) -> None:
        with self._port_changed:
            self._port_changed.notify_all()

    def _open_all_ports(self) -> None:
        for board, cable in self.cables.items():
            if board in self._starting_boards:
                cable.open_when_present()
            else:
                cable.open()
        self._poll_cables()

    def _close_all_ports(self) -> None:
        if self._poll_timer is not None:
            self._poll_timer.cancel()
        for cable in self.cables.values():
            cable.release()

    def _poll_cables(self, due_ns: int | None = None) -> None:
        """Polls all cables. due_ns: when this poll was due; input from boards has been delayed just as long."""
        now_ns = self._clock()
        if due_ns is not None:
            self.on_late(due_ns, now_ns)
        for cable in self.cables.values():
            cable.poll_port()
        next_ns = self._clock() + int(POLL_INTERVAL_S * 1e9)
        self._poll_timer = self._loop.call_later(POLL_INTERVAL_S, self._poll_cables, next_ns)

    def _call_in_thread(self, function: Callable[[], CallResult], timeout_s: float | None = None) -> CallResult:
        """Runs a function in the hub's thread and returns its result. Must not be called from that thread.

        Raises RigError if the thread does not get to it in time, in which case the function is never run.
        """
        future: Future[CallResult] = Future()

        def run_and_set_result() -> None:
            if not future.set_running_or_notify_cancel():
                return
            try:
                future.set_result(function())
            except BaseException as error:
                future.set_exception(error)

        self._loop.call_soon_threadsafe(run_and_set_result)
        try:
            return future.result(self._call_timeout_s if timeout_s is None else timeout_s)
        except FutureTimeoutError:
            if future.done():
                raise  # the function itself raised the timeout
            future.cancel()
            raise self._timeout_error("answer") from None

    def _timeout_error(self, action: str) -> RigError:
        return RigError(
            f"serial cables: the thread of {len(self.cables)} ports did not {action} within {self._call_timeout_s:g} s;"
            " this host or a gateway is too slow for this many boards: try fewer, or check what else is running there"
        )
