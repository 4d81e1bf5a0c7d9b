"""Listens to unmodified boards: to their consoles, and to any client that connects to this machine's MQTT port.

Must not send a single byte to a console.
"""

from __future__ import annotations

import re
import socket
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ....config.campaign.under_test import PeriodicRequest
from ....config.rig.file import Rig
from ....config.rig.health_checks import HealthCheckSpec
from ....errors import RigError
from ....hardware.transport.telemetry import Telemetry
from ....history.consoles import notices
from ....history.types import MqttEventKind
from ....labs.bench.lab import BenchLab
from ....labs.desk import DeskSpec
from ....labs.desk.lab import broker_host
from ....labs.kinds import lab_kind_for
from ....labs.virtual.lab import LabOptions, VirtualLab
from ....labs.virtual.switches import fetch_link_events
from ..lab.health import require_capable_broker
from ..lab.testbed import create_console_hub, require_users_firmware, without_unique_ids
from ..projects.activity import READ_FROM_BROKER
from .survey import Survey

LOOPBACK = "127.0.0.1"
LINK_POLL_INTERVAL_S = 1.0
POWER_OFF_S = 1.0  # how long boards with a switch are kept off
MAX_ENTRIES = 20_000  # the limit on lines per board, and on messages per client
MAX_SIMILAR_ENTRIES = 2000  # up to twice that limit, a line is still kept unless this many like it were, as in a flood
MAX_SUBSCRIPTIONS = 30  # per client
REPL_BANNER = re.compile(r"MicroPython \S+ on \S+(?: linux |$)")  # of a virtual board, or a simulated one
DIGITS = re.compile(r"\d+")
UNDECODABLE_BYTE = re.compile(r"\\x[89a-f][\da-f]")  # as a console line shows it

TimedTexts = list[tuple[float, str]]  # seconds since the listening began, and a line or a topic


@dataclass
class ObservedMqttClient:
    """One device that connected to the broker. address: empty for a program on this machine."""

    address: str
    client_ids: list[str] = field(default_factory=list)  # the client identifier of each of its connections
    topics: TimedTexts = field(default_factory=list)
    subscriptions: list[str] = field(default_factory=list)
    keep_alive_s: int = 0
    close_count: int = 0  # of connections that ended while it had power

    @property
    def holds_connection(self) -> bool:
        """Otherwise it connects for each report."""
        return self.close_count < max(2, 2 * len(self.client_ids) / 3)


@dataclass
class OutputCapture:
    lines: dict[str, TimedTexts]  # by board
    # by address; those on this machine by client identifier
    clients: dict[str, ObservedMqttClient] = field(default_factory=dict)
    has_written_flash: bool = False  # for a virtual board: whether its flash file changed after it had started
    started_s: float = field(default_factory=time.monotonic)
    start_times_s: list[float] = field(default_factory=list)  # when a board that is a command was started
    ended_s: float = 0.0  # when the listening ended, unless lines were no longer kept by then
    line_count_at_exit: int | None = None  # for a board that is a command: when it first failed
    powered_s: float | None = None  # when the boards were last switched on; None if they have no switch
    connect_times_s: dict[str, float] = field(default_factory=dict)  # client -> from then until its first login
    unsupported_protocols: set[str] = field(default_factory=set)  # what clients spoke instead of MQTT
    lacking_features: set[str] = field(default_factory=set)  # parts of MQTT that they use, and the broker gets wrong
    prompt_line_counts: dict[str, int] = field(default_factory=dict)  # board -> its lines before its REPL's banner
    ready_s: float | None = None  # when a client last logged in or subscribed
    request: PeriodicRequest | None = None  # the test messages that were sent meanwhile
    request_times_s: list[float] = field(default_factory=list)
    unasked: OutputCapture | None = None  # if there were test messages: what fresh boards did without any
    is_harmed_by_requests: bool = False  # each text that was tried made the program raise, or stop taking messages
    ignored_request: PeriodicRequest | None = None  # one that the boards took in another boot, with no effect to see
    messages: list[tuple[float, str, str]] = field(default_factory=list)  # while test messages are sent: topic and text
    is_imitated: bool = False  # a project on virtual boards, which can work no real device
    last_reads_s: dict[str, float] = field(default_factory=dict)  # by a project's board: when it took a message
    stand_ins: list[str] = field(default_factory=list)  # those that a MicroPython program used
    offline_lines: dict[str, list[str]] = field(default_factory=dict)  # by board: those printed without a network
    processor_share: float = 0.0  # what a lab with these boards uses, once it has started
    survey: Survey = field(default_factory=Survey)  # of a MicroPython project
    # by board: the signs that stopped while it was parted from the others
    dependent_signs: dict[str, set[HealthCheckSpec]] = field(default_factory=dict)
    parted_lines: list[dict[str, TimedTexts]] = field(default_factory=list)  # by board, for each time they were parted
    lone_lines: dict[str, TimedTexts] = field(default_factory=dict)  # by board: all since it was started apart
    read_clock_s: Callable[[], float] = time.monotonic
    _shape_counts: Counter[str] = field(default_factory=Counter)

    @property
    def elapsed_s(self) -> float:
        return self.read_clock_s() - self.started_s

    @property
    def uptime_s(self) -> float:
        """Since the boards last got power."""
        return self.elapsed_s - (self.powered_s or 0.0)

    @property
    def heard_until_s(self) -> float:
        """The end of the listening in the last boot, or the present time while that goes on."""
        return self.ended_s if self.ended_s > (self.powered_s or 0.0) else self.elapsed_s

    @property
    def distinct_lines(self) -> list[str]:
        return list(dict.fromkeys(text for lines in self.lines.values() for _, text in lines))

    def describe_unreadable_consoles(self) -> dict[str, str]:
        """Maps each board whose console may have another baud rate to what it has printed."""
        symptoms = {}
        for board, lines in self.lines.items():
            garbled_count = sum(bool(UNDECODABLE_BYTE.search(text)) for _, text in lines)
            if 2 * garbled_count >= len(lines):
                symptoms[board] = "garbage" if lines else "nothing"
        return symptoms

    def append_timed_text(self, entries: TimedTexts, text: str, at_s: float | None = None) -> None:
        if not text.strip() or len(entries) >= 2 * MAX_ENTRIES:
            return
        shape = DIGITS.sub("0", text)
        if len(entries) < MAX_ENTRIES or self._shape_counts[shape] < MAX_SIMILAR_ENTRIES:
            self._shape_counts[shape] += 1
            entries.append((self.elapsed_s if at_s is None else at_s, str(text)))

    def on_console_line(self, board: str, text: str) -> None:
        if REPL_BANNER.match(text):
            self.prompt_line_counts.setdefault(board, len(self.lines[board]))
        if not notices.is_lab_notice(text):
            self.append_timed_text(self.lines[board], text)
        elif text == notices.COMMAND_RESTARTS:
            self.start_times_s.append(self.elapsed_s)
        elif text.startswith(notices.COMMAND_ENDED) and not text.endswith("exit 0") and self.line_count_at_exit is None:
            self.line_count_at_exit = len(self.lines[board])

    def on_message(self, topic: str, payload: bytes) -> None:
        if self.request and len(self.messages) < 2 * MAX_ENTRIES:
            self.messages.append((self.elapsed_s, topic, payload.decode(errors="backslashreplace")))

    def on_link_events(self, events: Iterable[Mapping[str, Any]], own_address: str = "") -> None:
        """own_address: of this machine, if real boards share a port there. Otherwise each board has its own port."""
        for event in events:
            kind, fields = event["kind"], event["fields"]
            if kind == MqttEventKind.UNSUPPORTED:
                self.unsupported_protocols.add(fields["protocol"])
            elif kind == MqttEventKind.BROKER_LACKS:
                self.lacking_features.add(fields["feature"])
            elif kind == READ_FROM_BROKER:
                self.last_reads_s[event["board"]] = self.elapsed_s - event["ago_ms"] / 1000
            if kind not in (MqttEventKind.LOGIN, MqttEventKind.SUBSCRIBE, MqttEventKind.PUBLISH, MqttEventKind.CLOSED):
                continue
            address, client_id = (
                (event["client"]["address"], event["client"]["id"]) if own_address else ("", event["board"])
            )
            address = "" if address in (LOOPBACK, own_address) else address
            client = self.clients.setdefault(address or client_id, ObservedMqttClient(address))
            at_s = self.elapsed_s - event["ago_ms"] / 1000
            if kind == MqttEventKind.LOGIN:
                client.client_ids.append(client_id)
                self.ready_s = at_s  # its session may have kept its subscriptions
                client.keep_alive_s = fields["keep_alive_s"]
                if self.powered_s is not None and at_s > self.powered_s:
                    self.connect_times_s.setdefault(address or client_id, at_s - self.powered_s)
            elif kind == MqttEventKind.PUBLISH:
                self.append_timed_text(client.topics, fields["topic"], at_s)
            elif kind == MqttEventKind.CLOSED:
                client.close_count += self.powered_s is None or at_s - fields["age_s"] > self.powered_s
            else:
                self.ready_s = at_s
                if fields["topic"] not in client.subscriptions and len(client.subscriptions) < MAX_SUBSCRIPTIONS:
                    client.subscriptions.append(fields["topic"])

    def record_end_time(self) -> None:
        self.clients = {key: client for key, client in self.clients.items() if client.client_ids}
        if all(len(lines) < MAX_ENTRIES for lines in self.lines.values()):
            self.ended_s = self.elapsed_s


def listen_to_boards(rig: Rig, for_s: float, notify: Callable[[str], None]) -> OutputCapture:
    """Listens for `for_s`. Boards with a power switch are restarted first; the user is asked to restart others."""
    rig = without_unique_ids(rig)
    names = [board.name for board in rig.for_campaigns]
    capture = OutputCapture({name: [] for name in names})
    has_power_switch = rig.can_switch_all_chips
    with ExitStack() as stack:
        lab = stack.enter_context(lab_kind_for(rig).open_lab("brownout new outage", read_only=True))
        collect_events = _start_broker(rig, capture, notify, stack) if isinstance(rig.place, DeskSpec) else None
        if isinstance(lab, BenchLab):
            collect_events = _listen_at_bench(lab, capture)
        hub = create_console_hub(
            rig, lab, names, Telemetry(""), on_line=capture.on_console_line, starting=names if has_power_switch else ()
        )
        stack.enter_context(closing(hub)).start()
        if has_power_switch:
            notify(f"Switching the boards off and on to capture their startup output; listening for {for_s:g} s ...")
            power = stack.enter_context(closing(lab.open_switches())).power
            try:
                power.off(names)
                time.sleep(POWER_OFF_S)
            finally:
                capture.powered_s = capture.elapsed_s
                power.on(names)
        else:
            notify(f"Restart the boards once to capture their startup output; listening for {for_s:g} s ...")
        _poll_for(for_s, collect_events or (lambda: None))
        capture.record_end_time()
        require_users_firmware(hub)
    require_capable_broker(capture.lacking_features)
    return capture


def _poll_for(for_s: float, poll: Callable[[], None]) -> None:
    deadline_s = time.monotonic() + for_s
    while (remaining_s := deadline_s - time.monotonic()) > 0:
        time.sleep(min(remaining_s, LINK_POLL_INTERVAL_S))
        poll()


def _listen_at_bench(lab: BenchLab, capture: OutputCapture) -> Callable[[], None]:
    """Returns a function that collects what the boards have done at the bench's broker."""
    lab.prepare_for_devices()
    return lambda: capture.on_link_events(lab.fetch_device_events())


def _start_broker(
    rig: Rig, capture: OutputCapture, notify: Callable[[str], None], stack: ExitStack
) -> Callable[[], None] | None:
    """Starts a broker where a run would have it. Returns a function that collects what its clients have done."""
    host = broker_host(rig, allow_loopback=True)
    ports = {}
    for port in sorted({board.mqtt_port for board in rig.for_campaigns}):
        try:
            for address in {host, LOOPBACK}:
                socket.create_server((address, port)).close()
            ports[f"port-{port}"] = port
        except OSError as error:
            notify(f"Cannot run a broker at {host}:{port} ({error.strerror}), so no topics are captured there.")
    if not ports:
        return None
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="brownout-")))
    options = LabOptions(tuple(ports), local_gateway=True, real=True, foreign=True, listen=host, ports=ports)
    try:
        lab = stack.enter_context(closing(VirtualLab.start(folder, options)))
    except RigError as error:
        raise RigError(f"no broker could be started, and a run needs one too: {error}") from error
    for port in ports.values():
        notify(f"An MQTT broker is listening at {host}:{port}.")
    return lambda: capture.on_link_events(fetch_link_events(lab.description), host)
