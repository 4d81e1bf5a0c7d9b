"""Keeps on_gateway/path_probe.py running on a gateway, and collects what it measures.

All times here are those of the host's monotonic clock. Must not judge.
"""

from __future__ import annotations

import json
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from ...config.rig.boards import GatewaySpec
from ...errors import RigError
from ...hardware.gateway.connection import CommandStream, LocalGateway, SshGateway
from ...hardware.gateway.serial_tunnel import with_dead_peer_timeout
from ...history.path_delays import PathDelay
from ...history.types import InfrastructureFailure
from ...on_gateway import path_probe
from ...on_gateway.path_probe import PROXY_AND_BROKER, SERIAL_AGENT
from .delay_log import DelayLog, Probe
from .outages import PROXY_LABEL

# The program and its settings come as input, which keeps the password from other users of the gateway.
COMMAND = ["python3", "-IS", "-c", "import json; exec(json.loads(input()))"]
RETRY_S = 2.0
FLUSH_TIMEOUT_S = 10.0
CAPACITY_S = 8.0  # long enough for a power cut with its commands
CLOCK_REPORTS = 60  # the two clocks drift apart, so only the latest reports relate them
BROKER_BACKLOG_NS = 1_000_000_000  # after a planned stall, the broker first has to deliver what has piled up
# A broker that stands still is noticed by the host, which has to do that on rigs without gateways too.
STANDSTILL_LABELS = {PROXY_AND_BROKER: PROXY_LABEL, SERIAL_AGENT: SERIAL_AGENT}
NEVER_NS = 2**63

StateListener = Callable[[Mapping[str, Any], int], None]  # the proxy's answer to `link state`, and its time


class ProbeReports:
    """Turns the reports of one gateway's probe into periods and standstills. Thread-safe."""

    def __init__(self, gateway: str, slow_from_ms: float, on_proxy_state: StateListener) -> None:
        self._gateway, self._slow_from_ms, self._on_proxy_state = gateway, slow_from_ms, on_proxy_state
        self._lock = threading.Lock()
        self._logs: dict[str, DelayLog] = {}  # by part
        self._waiting: dict[str, Probe] = {}
        self._clock_offsets_ns: deque[int] = deque(maxlen=CLOCK_REPORTS)
        self._message_count: tuple[int, float] | None = None  # the proxy's last, and when it was taken
        self._messages_per_s: float | None = None
        self._planned_stalls: deque[list[int]] = deque(maxlen=8)

    def note_planned_stall(self, is_stalled: bool, at_ns: int) -> None:
        """A fault suspends the broker, or lets it go on. The probes that wait for it say nothing about the gateway."""
        with self._lock:
            if is_stalled:
                self._planned_stalls.append([at_ns, NEVER_NS])
                return
            for stall in self._planned_stalls:
                stall[1] = min(stall[1], at_ns + BROKER_BACKLOG_NS)

    def forget_session(self) -> None:
        """The gateway may have rebooted, and then has another clock."""
        with self._lock:
            self._clock_offsets_ns.clear()
            self._waiting, self._message_count, self._messages_per_s = {}, None, None

    def add(self, report: Mapping[str, Any], received_ns: int) -> None:
        with self._lock:
            # The report that was quickest on its way tells best how the gateway's clock relates to the host's.
            self._clock_offsets_ns.append(received_ns - round(report["now_s"] * 1e9))
            offset_ns = min(self._clock_offsets_ns)
            if "proxy" in report:
                self._count_messages(report["proxy"]["state"]["messages"], report["proxy"]["at_s"])

            def make_probe(due_s: float, delay_s: float) -> Probe:
                return Probe(round(due_s * 1e9) + offset_ns, round(delay_s * 1e9), report["load"], self._messages_per_s)

            self._waiting = {}
            for part, answered in report["answered"].items():
                log = self._logs.setdefault(part, DelayLog(self._gateway, part, self._slow_from_ms))
                for due_s, delay_s in answered:
                    if not self._is_touched_by_fault(part, probe := make_probe(due_s, delay_s)):
                        log.add(probe)
            for part, due_s in report["waiting"].items():
                if not self._is_touched_by_fault(part, probe := make_probe(due_s, report["now_s"] - due_s)):
                    self._waiting[part] = probe
        if "proxy" in report:
            self._on_proxy_state(report["proxy"]["state"], round(report["proxy"]["at_s"] * 1e9) + offset_ns)

    def _count_messages(self, count: int, at_s: float) -> None:
        if self._message_count is not None and count >= self._message_count[0]:
            self._messages_per_s = (count - self._message_count[0]) / (at_s - self._message_count[1])
        self._message_count = count, at_s

    def _is_touched_by_fault(self, part: str, probe: Probe) -> bool:
        if part != PROXY_AND_BROKER:
            return False
        answered_ns = probe.due_ns + probe.delay_ns
        return any(from_ns <= answered_ns and probe.due_ns <= until_ns for from_ns, until_ns in self._planned_stalls)

    def list_periods(self) -> list[PathDelay]:
        with self._lock:
            return [period for part, log in self._logs.items() for period in log.list_periods(self._waiting.get(part))]

    def list_standstills(self) -> list[InfrastructureFailure]:
        with self._lock:
            return [
                InfrastructureFailure(STANDSTILL_LABELS[part], "at a standstill", *span)
                for part, log in self._logs.items()
                if part in STANDSTILL_LABELS
                for span in log.list_standstills(self._waiting.get(part))
            ]


class PathWatch:
    """The session with one gateway's probe, which is opened again whenever it breaks.

    It has a connection of its own, so that it takes none of the sessions that sshd allows the run's commands.
    settings: as PathProbe takes them.
    """

    def __init__(self, spec: GatewaySpec, settings: Mapping[str, str], reports: ProbeReports) -> None:
        self.reports = reports
        self._gateway = _open_own_connection(spec)
        self._settings = settings
        self._stream: CommandStream | None = None
        self._stop = threading.Event()
        self._changed = threading.Condition()
        self._call_count = 0
        self._served_count: int | None = None  # None while the probe does not run
        threading.Thread(target=self._keep_probing, name=f"probe {spec.name}", daemon=True).start()

    def _keep_probing(self) -> None:
        while not self._stop.is_set():
            with suppress(RigError, OSError):  # a gateway that is away is a mishap of its own
                self._follow_session()
            self.reports.forget_session()
            self._note_served_calls(None)
            self._stop.wait(RETRY_S)
        self._gateway.close()

    def _follow_session(self) -> None:
        with closing(self._gateway.open_stream(COMMAND)) as self._stream:
            for report in _iter_reports(self._stream, self._settings):
                if self._stop.is_set():
                    return
                self.reports.add(report, time.monotonic_ns())
                self._note_served_calls(report["flushed"])

    def _note_served_calls(self, count: int | None) -> None:
        with self._changed:
            self._served_count = count
            if count is None:
                self._call_count = 0
            self._changed.notify_all()

    def flush(self) -> None:
        """Waits until the gateway has passed on all that it holds now, and the reports cover the time until now."""
        with self._changed, suppress(OSError):
            if self._stream is None or self._served_count is None:
                return
            self._stream.send(b"\n")
            count = self._call_count = self._call_count + 1
            self._changed.wait_for(lambda: self._served_count is None or self._served_count >= count, FLUSH_TIMEOUT_S)

    def close(self) -> None:
        self._stop.set()
        if self._stream is not None:
            self._stream.close()


def measure_capacity(spec: GatewaySpec, settings: Mapping[str, str], meanwhile: Callable[[float], None]) -> float:
    """How many messages a second the gateway's proxy and broker can carry. Raises RigError.

    meanwhile: gives the gateway other work until the time that it gets, by the monotonic clock.
    """
    report: dict[str, Any] = {"error": "python3 does not run there"}
    with closing(_open_own_connection(spec)) as gateway, closing(gateway.open_stream(COMMAND)) as stream:
        try:
            reports = _iter_reports(stream, {**settings, "capacity_s": str(CAPACITY_S)})
            if "error" not in (report := next(reports, report)):
                meanwhile(time.monotonic() + CAPACITY_S)
                report = next(reports, {"error": "the session ended"})
        except OSError as error:
            report = {"error": str(error)}
    if "error" in report:
        raise RigError(f"gateway {spec.name}: {report['error']}")
    return float(report["messages_per_s"])


def _open_own_connection(spec: GatewaySpec) -> LocalGateway | SshGateway:
    return LocalGateway(spec.name) if spec.transport == "local" else SshGateway(with_dead_peer_timeout(spec))


def _iter_reports(stream: CommandStream, settings: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Starts the probe in a session that runs COMMAND, and yields what it prints. Raises OSError."""
    program = Path(path_probe.__file__).read_text(encoding="utf-8")
    stream.send(f"{json.dumps(program)}\n{json.dumps(settings)}\n".encode())
    rest = b""
    while data := stream.receive():
        *lines, rest = (rest + data).split(b"\n")
        # A login script of the gateway's user may print something too.
        yield from (json.loads(line) for line in lines if line.startswith(b'{"now_s"'))
