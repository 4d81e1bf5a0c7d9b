"""Turns boards' observable behaviour into events: console lines, messages and signs of work, each assigned to a boot.

The host adds its own changes to power and network to the same record. A boot begins with a board's first output after
its power returns, or with a line that is only printed at startup. Must not judge.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from brownout_node.core import schema
from paho.mqtt.client import topic_matches_sub

from ....checkers.analysis.timeline.excuses import RETURNING
from ....config.campaign.under_test import LINE, TOPIC, UnderTest
from ....execution.resumption import Resumption
from ....hardware.transport.telemetry import Telemetry
from ....history.absences import HOST_AWAY
from ....history.consoles import notices
from ....history.consoles.lines import PartialLine
from ....history.consoles.parser import BootStart, ConsoleFinding, ConsoleParser, ResetReason, is_start_line
from ....history.consoles.parser import ConsoleCrash as Panic
from ....history.consoles.tracebacks import without_lab_frames
from ....history.folder import read_events, sort_events
from ....history.types import ANNOUNCED_RESTART, SILENT_BOOT, BoardEvent, Crash
from ....on_gateway.devices.events import MAX_TEXT_BYTES
from ....util.patterns import SlowPatternError, TimeLimitedPattern, captured_key_values
from ..checks.shown_states import INPUT
from .broker_sessions import BrokerSessions
from .observations import ObservationKeeper
from .state_signs import StateSignReader

SERIAL_CHANNEL, MQTT_CHANNEL, HOST_CHANNEL = "serial", "mqtt", "host"
STARTUP_WINDOW_NS = 1_000_000_000  # a board prints its startup lines within this time
STALE_OUTPUT_NS = 20_000_000  # for this long after a reset, output of the previous boot may still arrive
SILENT_BOOT_NS = 5_000_000_000
CRASH_CONTEXT_LINES = 12  # how many console lines are kept before and after a crash
UNCLAIMED_NS = 5_000_000_000  # how long a message waits for the link proxy to tell that a board has sent it
MAX_EARLY_EVENTS = 100  # MQTT events that are kept until a board's first output
FLOOD_S = 3  # a board that prints too much in this many seconds is named
FLOOD_SIGN_GAP_NS = 10_000_000
MAX_LINES_PER_S = 400  # how many lines are kept per board and second


@dataclass
class BootState:
    """The state of one board since its last start."""

    boot: int = 0
    sequence: int = 0
    started_ns: int = 0
    has_power: bool = True
    has_startup_line: bool = False  # it has printed a startup line
    marks_power_on: bool = False  # it printed one when its power last came
    is_starting: bool = False  # the host began this boot, and the board has not worked in it yet
    last_line_ns: int = 0  # when its last console line arrived
    next_boot_cause: str = ""  # the cause of the next boot, which begins with the board's next output
    next_boot_from_ns: int = 0  # output from this time on belongs to the next boot
    start_line_due_ns: int = 0  # until this time, only a startup line begins the next boot
    restart_due_ns: int = 0  # it has announced a restart, which is expected until this time
    recent_lines: deque[str] = field(default_factory=lambda: deque(maxlen=CRASH_CONTEXT_LINES))
    rate_limit_second: int = 0
    lines_this_second: int = 0
    crash_index: int | None = None  # the index of its last crash in `crashes`
    trace_lines_remaining: int = 0  # how many more lines to add to that crash's trace
    dropped_line_count: int = 0
    last_signs_ns: dict[str, int] = field(default_factory=dict)  # by the name of the sign
    network_failures: set[str] = field(default_factory=set)  # the reasons why the board has no network
    interrupted_line: str = ""  # the start of a line into which a report of observations has come
    early_events: list[tuple[int, str, Mapping[str, Any]]] = field(default_factory=list)  # time, kind, fields


class BoardObserver(Telemetry):
    """Sends its observations to subscribers, in place of boards' own telemetry. now_ns: reads the run's clock."""

    def __init__(self, boards: Collection[str], under_test: UnderTest, now_ns: Callable[[], int]) -> None:
        super().__init__("", now_ns, boards=boards)
        self.power_cut_count = 0
        self.earlier_request_count = self.earlier_input_count = 0  # before a break; their numbers are not used again
        self.stale_output_ns = STALE_OUTPUT_NS
        # When a board's port was opened, for ports that vanish while the board is off. Earlier output is lost.
        self.opened_ns: Callable[[str], int] = lambda _board: 0
        self.on_flood: Callable[[str, str], None] = lambda _board, _line: None  # in each second with too many lines
        self.crashes: list[Crash] = []
        self.probe_errors: dict[str, str] = {}  # board -> why its last probe failed
        self.line_listeners: list[Callable[[str, int, str], None]] = []  # called with board, boot and console line
        self.topic_listeners: list[Callable[[str, str], None]] = []  # called with the topic and text of each message
        self.message_listeners: list[Callable[[str], None]] = []  # called with each board that is heard at the broker
        self.now_ns = self._now_ns = now_ns
        self._boot_states = {board: BootState() for board in boards}
        self._last_healthy_ns: dict[str, int] = {}
        self._reset_buffers: dict[str, list[str]] = {}  # board that is being reset -> its lines meanwhile
        self._state_lock = threading.RLock()
        self.slow_pattern_errors: list[SlowPatternError] = []  # the run must end with the first
        compile_pattern = partial(TimeLimitedPattern, on_timeout=self.slow_pattern_errors.append)
        pattern_texts = {kind: getattr(under_test, kind) for kind in ("saving", "promised", "found")}
        self._storage_patterns = {kind: compile_pattern(text) for kind, text in pattern_texts.items() if text}
        self._forgot_pattern = compile_pattern(under_test.forgot) if under_test.forgot else None
        self._start_pattern = compile_pattern(under_test.starts) if under_test.starts else None
        self._restart_pattern = compile_pattern(under_test.restarts) if under_test.restarts else None
        self._reason_pattern = compile_pattern(under_test.reason) if under_test.reason else None
        self._state_signs = StateSignReader(under_test, compile_pattern)
        self.observations: ObservationKeeper | None = None
        if under_test.is_observed:
            emit = partial(self._emit_event, channel=HOST_CHANNEL)
            self.observations = ObservationKeeper(under_test, boards, compile_pattern, emit)
        self._console_parsers = {board: ConsoleParser(self._is_custom_start_line) for board in boards}
        self._under_test = under_test
        health_checks = {board: under_test.health_checks(board).items() for board in boards}
        self._line_checks = {
            board: {name: compile_pattern(text) for name, (kind, text) in health_checks[board] if kind == LINE}
            for board in boards
        }
        self._topic_checks = {
            board: {name: text for name, (kind, text) in health_checks[board] if kind == TOPIC} for board in boards
        }
        self._unclaimed_messages: deque[tuple[int, str, str]] = deque(maxlen=MAX_LINES_PER_S)  # time, topic, text
        self.sessions = BrokerSessions(self, boards, under_test)
        # board -> when it last gave a sign of life that no other device can give
        self.last_alive_ns: dict[str, int] = {}

    def continue_after(self, resumption: Resumption) -> None:
        """Goes on with each board's last boot. The break ends that like a power cut, and also ends all outages."""
        for board, so_far in resumption.boards.items():
            self._boot_states[board] = BootState(so_far.boot, so_far.sequence, so_far.booted_ns, has_power=False)
        last_network_events = {}
        for event in sort_events(read_events(resumption.folder, [], ("network", "asked", INPUT))):
            self.earlier_input_count += event.kind == INPUT
            if event.kind == "asked":
                self.earlier_request_count = max(self.earlier_request_count, event.fields.get("count", 0))
            elif event.kind == "network":
                last_network_events[event.board, event.fields["why"]] = event
        for board in resumption.boards:
            self._emit_event(board, "power", {"there": False, "why": HOST_AWAY}, HOST_CHANNEL, resumption.last_ns)
        for (board, reason), event in last_network_events.items():
            if not event.fields["there"]:
                self._emit_event(board, "network", {"there": True, "why": reason}, HOST_CHANNEL)

    # What the host does.

    def record_power_change(self, boards: Iterable[str], *, available: bool, reason: str = "power") -> None:
        """Records a power change. Call it before switching on, and after switching off."""
        with self._state_lock:
            if available:
                self.expect_boots(boards, reason)
            self.record_detected_power(boards, available=available, reason=reason)

    def expect_boots(self, boards: Iterable[str], reason: str = "power") -> None:
        """Assigns these boards' next output to a new boot, because they may get power at any moment."""
        with self._state_lock:
            for board in boards:
                self._expect_next_boot(board, reason, 0)

    def begin_silent_boots(self) -> None:
        """For boards that the lab itself starts: one that has power has booted, however long it stays silent."""
        with self._state_lock:
            for board, state in self._boot_states.items():
                is_silent = state.next_boot_cause and self._now_ns() > state.next_boot_from_ns + SILENT_BOOT_NS
                if is_silent and state.has_power:
                    self._start_expected_boot(board, state, is_silent=True)

    def _start_expected_boot(self, board: str, state: BootState, *, is_silent: bool = False) -> None:
        self._console_parsers[board].expect_restart()
        self._start_boot(board, state, state.next_boot_cause, self._now_ns(), is_silent=is_silent)
        state.is_starting, state.marks_power_on = True, False

    def _expect_next_boot(self, board: str, cause: str, stale_output_ns: int) -> None:
        """A board that prints a startup line marks the end of its previous boot itself, however late its console is."""
        state = self._boot_states[board]
        state.next_boot_cause, state.next_boot_from_ns = cause, self._now_ns() + stale_output_ns
        state.start_line_due_ns = (
            self._now_ns() + STARTUP_WINDOW_NS if state.marks_power_on and self.stale_output_ns else 0
        )

    def record_detected_power(self, boards: Iterable[str], *, available: bool, reason: str = "power") -> None:
        """Records a power change that has been detected, and may have happened a while ago."""
        with self._state_lock:
            for board in boards:
                self.power_cut_count += not available
                self._boot_states[board].has_power = available
                if self.observations is not None and not available:
                    self._boot_states[board].interrupted_line = ""
                    self.observations.end_boot(board)
                self._emit_event(board, "power", {"there": available, "why": reason}, HOST_CHANNEL)
                self.sessions.end_dead_connection(board)

    @contextmanager
    def buffer_output_during_reset(self, boards: Collection[str]) -> Iterator[None]:
        """Wraps a reset of these boards, which restarts them without cutting their power.

        A fast board boots and prints what it found before its switch replies. So lines are buffered until the block
        ends; the first startup line and all after it belong to the new boot.
        """
        with self._state_lock:
            self._reset_buffers |= {board: [] for board in boards}
        try:
            yield
        finally:
            with self._state_lock:
                for board in boards:
                    buffered_lines = self._reset_buffers.pop(board)
                    start_index = next(
                        (index for index, text in enumerate(buffered_lines) if self._is_startup_output(text)),
                        len(buffered_lines),
                    )
                    for text in buffered_lines[:start_index]:
                        self.on_console_line(board, text)
                    self._expect_next_boot(board, "reset", self.stale_output_ns)
                    self._emit_event(board, "power", {"there": True, "why": "reset"}, HOST_CHANNEL)
                    self.sessions.end_dead_connection(board)
                    for text in buffered_lines[start_index:]:
                        self.on_console_line(board, text)

    def _is_custom_start_line(self, text: str) -> bool:
        return self._start_pattern is not None and self._start_pattern.search(text) is not None

    def _is_startup_output(self, text: str) -> bool:
        return is_start_line(text) or self._is_custom_start_line(text) or self._is_load_report(text)

    def _is_load_report(self, text: str) -> bool:
        patterns = (self._storage_patterns.get("found"), self._forgot_pattern)
        return bool(text) and any(pattern is not None and pattern.search(text) for pattern in patterns)

    def record_network_change(self, boards: Iterable[str], *, available: bool, reason: str) -> None:
        """Records that these boards lost or regained their network or broker. Repeats from other rules are ignored."""
        with self._state_lock:
            for board in boards:
                failures = self._boot_states[board].network_failures
                if available == (reason in failures):
                    (failures.discard if available else failures.add)(reason)
                    self._emit_event(board, "network", {"there": available, "why": reason}, HOST_CHANNEL)

    def record_sent_request(self, board: str, text: str, count: int | None = None) -> None:
        """Records that the host sent this text to a board. count: its number, if it is one of `ask`."""
        with self._state_lock:
            fields = {"text": str(text)} | ({} if count is None else {"count": count})
            self._emit_event(board, "asked", fields, HOST_CHANNEL)

    def record_input(self, board: str, what: str, entry_index: int) -> None:
        """Records that the host gave a board one of the campaign's `inputs`. entry_index: which of them."""
        with self._state_lock:
            self._emit_event(board, INPUT, {"what": what, "entry": entry_index}, HOST_CHANNEL)

    def record_return(self, board: str, *, is_back: bool, at_ns: int) -> None:
        """Records from when on a board owes clients no answer, or owes them again; see serving/returns.py."""
        with self._state_lock:
            self._emit_event(board, RETURNING, {"is_back": is_back, "at_ns": at_ns}, HOST_CHANNEL)

    # What the boards do.

    def on_console_line(self, board: str, text: str) -> None:
        if not (text or self._boot_states[board].interrupted_line):
            return
        with self._state_lock:
            if board in self._reset_buffers:
                self._reset_buffers[board].append(text)
                return
            if self.observations is not None and not (text := self._take_observation_notice(board, text)):
                return
            if loss := notices.parse_loss_notice(text):
                self.record_console_gap(board, *loss)
                return
            if expression := notices.parse_expression_notice(text):
                self._emit_events(board, self._state_signs.read_expression(*expression), SERIAL_CHANNEL)
                return
            state = self._assign_output_to_boot(board, text)
            state.last_line_ns = self._now_ns()
            for listener in self.line_listeners:
                listener(board, state.boot, text)
            if notices.is_lab_notice(text):  # the lab's words are no sign of work
                self._emit_event(board, "line", {"text": str(text)}, SERIAL_CHANNEL)
                return
            if not isinstance(text, PartialLine):  # a partial line may be noise from a floating wire
                self.last_alive_ns[board] = self._now_ns()
                self._emit_events(board, self._state_signs.read_line(text), SERIAL_CHANNEL)
                if self.observations is not None:
                    self.observations.read_line(board, text)
            self._match_reports(board, state, text)
            self._record_line_and_signs(board, state, text)

    def _take_observation_notice(self, board: str, text: str) -> str:
        """Returns the line as the program has printed it, or an empty text if that is not complete yet."""
        assert self.observations is not None
        state = self._boot_states[board]
        if notice := notices.split_observation_notice(text):
            own_text, piece, is_last = notice
            if not isinstance(text, PartialLine):
                state.interrupted_line += own_text
                self.observations.read_report_piece(board, piece, is_last=is_last)
            return ""
        if not state.interrupted_line or notices.is_lab_notice(text):
            return text
        if isinstance(text, PartialLine):  # it comes again once it is whole
            return PartialLine(state.interrupted_line + text)
        whole_line, state.interrupted_line = state.interrupted_line + text, ""
        return whole_line

    def _match_reports(self, board: str, state: BootState, text: str) -> None:
        """Emits what the line says about stored values and restarts."""
        if self._forgot_pattern is not None and self._forgot_pattern.search(text):
            self._emit_event(board, "forgot", {"text": str(text)}, SERIAL_CHANNEL)
        if self._restart_pattern is not None and self._restart_pattern.search(text):
            self._emit_event(board, "restarting", {"text": str(text)}, SERIAL_CHANNEL)
            state.restart_due_ns = self._now_ns() + int(self._under_test.back_within_s * 1e9)
        for kind, pattern in self._storage_patterns.items():
            if match := pattern.search(text):
                if isinstance(text, PartialLine):
                    kind = f"half {kind}"
                for key, value in captured_key_values(match):
                    self._emit_event(board, kind, {"key": key, "value": value}, SERIAL_CHANNEL)
        if self._reason_pattern is not None and (reason_match := self._reason_pattern.search(text)):
            power_fits = self._console_parsers[board].is_consistent_with_power_loss(reason_match["reason"])
            self._emit_event(
                board, "reason", {"reason": reason_match["reason"], "power_fits": power_fits}, SERIAL_CHANNEL
            )

    def _record_line_and_signs(self, board: str, state: BootState, text: str) -> None:
        is_admitted = self._admit_within_rate_limit(board, state)
        if state.dropped_line_count == 1:
            self.on_flood(board, text)
        for name, check_pattern in self._line_checks[board].items():
            # In a flood, a sign says nothing new so soon after the last.
            is_due = is_admitted or self._now_ns() - state.last_signs_ns.get(name, 0) >= FLOOD_SIGN_GAP_NS
            if is_due and check_pattern.search(text):
                state.last_signs_ns[name] = self._now_ns()
                self._emit_event(board, name, {}, SERIAL_CHANNEL)
        if is_admitted:
            self._emit_event(board, "line", {"text": str(text)}, SERIAL_CHANNEL)

    def record_console_gap(self, board: str, byte_count: int, reason: str = notices.OVERFLOW) -> None:
        """Records that console output of this board has been lost since its last line."""
        with self._state_lock:
            state = self._boot_states[board]
            state.is_starting = False  # its startup line may be among the lost ones
            self._emit_event(
                board, "console_gap", {"from_ns": state.last_line_ns, "bytes": byte_count, "why": reason}, HOST_CHANNEL
            )

    def on_link_events(self, events: Iterable[Mapping[str, Any]]) -> None:
        """Records what the link proxy saw; see BrokerSessions.on_link_events."""
        with self._state_lock:
            self.sessions.on_link_events(events, self._now_ns())
            for _ in range(len(self._unclaimed_messages)):
                at_ns, topic, text = message = self._unclaimed_messages.popleft()
                if board := self.sessions.last_publishers.get(topic):
                    ago_ms = (self._now_ns() - at_ns) // 1_000_000
                    self.record_mqtt_event(board, "message", {"topic": topic, "payload": text, "ago_ms": ago_ms})
                elif self._now_ns() < at_ns + UNCLAIMED_NS:
                    self._unclaimed_messages.append(message)

    def record_mqtt_event(self, board: str, kind: str, fields: Mapping[str, Any]) -> None:
        with self._state_lock:
            state = self._boot_states[board]
            if state.boot:
                self._emit_event(board, str(kind), dict(fields), MQTT_CHANNEL)
            else:
                state.early_events = [*state.early_events, (self._now_ns(), str(kind), fields)][-MAX_EARLY_EVENTS:]

    def on_mqtt_message(self, topic: str, payload: bytes) -> None:
        """Records an MQTT message for the board that its topic names. The host's own messages are ignored."""
        text = payload.decode(errors="backslashreplace")
        for topic_listener in self.topic_listeners:
            topic_listener(topic, text)
        with self._state_lock:
            if self.sessions.is_client_message(topic, text):
                return
            is_will = self.sessions.record_status_message(
                topic, payload[:MAX_TEXT_BYTES].decode(errors="backslashreplace")
            )
            if not (board := self._board_for_topic(topic)):
                self._unclaimed_messages.append((self._now_ns(), topic, text))
                return
            checks = {} if is_will else self._topic_checks[board]
            passed_checks = [name for name, topic_filter in checks.items() if topic_matches_sub(topic_filter, topic)]
            state = self._boot_states[board] if is_will else self._assign_output_to_boot(board)
            for name in passed_checks:
                self._emit_event(board, name, {}, MQTT_CHANNEL)
            if not is_will:
                self._emit_events(board, self._state_signs.read_message(board, topic, text), MQTT_CHANNEL)
                if self.observations is not None:
                    self.observations.read_message(board, topic, text)
            if self._admit_within_rate_limit(board, state):
                self._emit_event(board, "message", {"topic": topic, "payload": text}, MQTT_CHANNEL)
        if passed_checks or not (is_will or self._topic_checks[board]):  # other topics may come from other clients
            for listener in tuple(self.message_listeners):
                listener(board)

    def _board_for_topic(self, topic: str) -> str:
        """Returns the board that has this topic as a sign, or else one that publishes there or is named in it."""
        boards = [board for board in self._boot_states if not self.sessions.is_host_topic(board, topic)]
        by_health_check = (
            board
            for board in boards
            if any(topic_matches_sub(topic_filter, topic) for topic_filter in self._topic_checks[board].values())
            or self._state_signs.has_topic(board, topic)
            or (self.observations is not None and self.observations.has_topic(board, topic))
        )
        by_name = (board for board in boards if self._under_test.topic_for_board(board, "{board}") in topic.split("/"))
        return next(by_health_check, "") or self.sessions.find_publisher(topic) or next(by_name, "")

    def record_delivered_request(self, board: str) -> None:
        """For a board that shows nothing of its own, `works` may name the topic of `ask`."""
        with self._state_lock:
            if self._under_test.works_by_delivery(board):
                self._assign_output_to_boot(board)
                self._emit_event(board, "works", {}, MQTT_CHANNEL)

    def record_probe_answer(self, board: str, check_name: str) -> None:
        """Records that a board answered at its port or URL, which passes that health check."""
        with self._state_lock:
            self._assign_output_to_boot(board)
            self._emit_event(board, check_name, {}, HOST_CHANNEL)

    def _assign_output_to_boot(self, board: str, text: str = "") -> BootState:
        """Returns the boot that this output belongs to, and begins a new one if necessary."""
        state, now_ns = self._boot_states[board], self._now_ns()
        if state.next_boot_cause and self._is_new_boot_output(board, text):
            self._start_expected_boot(board, state)
        elif not state.boot:
            self._start_boot(board, state, "before the run", now_ns)
        elif (
            now_ns < state.restart_due_ns
            and not state.has_startup_line
            and self._is_load_report(text)
            and not self._is_custom_start_line(text)
        ):
            self._start_boot(board, state, ANNOUNCED_RESTART, now_ns)  # it has no other line to show a start
        if text:
            self._record_console_findings(board, state, text, self._console_parsers[board].feed(text))
        return state

    def _is_new_boot_output(self, board: str, text: str) -> bool:
        state, now_ns = self._boot_states[board], self._now_ns()
        if now_ns < state.start_line_due_ns and self.opened_ns(board) <= state.started_ns:
            return bool(text) and (is_start_line(text) or self._is_custom_start_line(text))
        return now_ns >= state.next_boot_from_ns or (bool(text) and self._is_startup_output(text))

    def _record_console_findings(self, board: str, state: BootState, text: str, findings: list[ConsoleFinding]) -> None:
        """Records what a line reveals: an unplanned restart, a reset reason, or a crash."""
        now_ns = self._now_ns()
        reasons = [finding for finding in findings if isinstance(finding, ResetReason)]
        for panic in findings:
            if isinstance(panic, Panic):
                # A traceback is complete, while the details of any other crash are in the lines around it.
                trace_lines = without_lab_frames(panic.traceback.splitlines()) or state.recent_lines
                state.trace_lines_remaining = 0 if panic.traceback else CRASH_CONTEXT_LINES
                state.crash_index = len(self.crashes)
                self.crashes.append(Crash(board, now_ns, panic.message, "\n".join(trace_lines)))
                # the manifest only gets it at the end
                self._emit_event(board, "crash", {"error": panic.message}, SERIAL_CHANNEL)
        if any(isinstance(finding, BootStart) for finding in findings):
            kinds = {reason.kind for reason in reasons}
            is_late = now_ns - state.started_ns > STARTUP_WINDOW_NS and not state.is_starting
            is_restart = state.has_startup_line or is_late or text == notices.COMMAND_RESTARTS
            if now_ns < state.restart_due_ns and not kinds & {"power", "brown-out"}:
                self._start_boot(board, state, ANNOUNCED_RESTART, now_ns)
            elif is_restart and "usb" not in kinds:  # usb: a host's reset
                self._start_boot(board, state, "power" if kinds & {"power", "brown-out"} else "reset", now_ns)
            elif text != notices.COMMAND_RESTARTS and all(reason.text != "soft reboot" for reason in reasons):
                state.marks_power_on = True  # those two lines never follow a power cut
            state.has_startup_line = text != notices.COMMAND_RESTARTS
        for reason in reasons:
            self._emit_event(board, "reason", {"reason": reason.text, "power_fits": reason.power_fits}, SERIAL_CHANNEL)
        state.recent_lines.append(text)
        if state.crash_index is not None and state.trace_lines_remaining:
            state.trace_lines_remaining -= 1
            crash = self.crashes[state.crash_index]
            self.crashes[state.crash_index] = replace(crash, trace=f"{crash.trace}\n{text}".strip())

    def _start_boot(self, board: str, state: BootState, cause: str, now_ns: int, *, is_silent: bool = False) -> None:
        missed_early_output = state.boot > 0 and self.opened_ns(board) > state.started_ns
        state.boot, state.sequence, state.started_ns = state.boot + 1, 0, now_ns
        state.next_boot_cause, state.restart_due_ns = "", 0
        state.has_startup_line = state.is_starting = False
        fields = {"reset_cause": cause, "journal": schema.JOURNAL_VALID, "next_height": 0}
        fields |= {"unheard": True} if missed_early_output else {}
        fields |= {SILENT_BOOT: True} if is_silent else {}
        self._emit_event(board, "boot", {**fields, "implementation": "", "version": "", "firmware": ""}, SERIAL_CHANNEL)
        if self.observations is not None:
            self.observations.begin_boot(board)
        early_events, state.early_events = state.early_events, []
        for at_ns, kind, early_fields in early_events:
            ago_ms = early_fields.get("ago_ms", 0) + (now_ns - at_ns) // 1_000_000
            self._emit_event(board, kind, {**early_fields, "ago_ms": ago_ms}, MQTT_CHANNEL)

    def _admit_within_rate_limit(self, board: str, state: BootState) -> bool:
        """Whether this line is within the limit for the current second. Lines beyond the limit are only counted."""
        second = self._now_ns() // 1_000_000_000
        if second != state.rate_limit_second:
            if state.dropped_line_count:
                self._emit_event(board, "unkept", {"lines": state.dropped_line_count}, HOST_CHANNEL)
            state.rate_limit_second, state.lines_this_second, state.dropped_line_count = second, 0, 0
        state.lines_this_second += 1
        state.dropped_line_count += state.lines_this_second > MAX_LINES_PER_S
        return state.lines_this_second <= MAX_LINES_PER_S

    def _emit_events(self, board: str, observations: Iterable[tuple[str, dict[str, Any]]], channel: str) -> None:
        for kind, fields in observations:
            self._emit_event(board, kind, fields, channel)

    def _emit_event(self, board: str, kind: str, fields: dict[str, Any], channel: str, at_ns: int = 0) -> None:
        state = self._boot_states[board]
        if not state.boot:
            return  # the board has shown no output yet, so there is no boot to record this in
        now_ns = at_ns or self._now_ns()
        if kind == "works":
            self._last_healthy_ns[board] = self.last_alive_ns[board] = now_ns
            state.is_starting = False
        state.sequence += 1
        now_ms = max(0, (now_ns - state.started_ns) // 1_000_000)
        self.deliver_event(BoardEvent(board, state.boot, state.sequence, now_ms, 0, kind, fields, now_ns, channel))

    def deliver_event(self, event: BoardEvent) -> None:
        """Passes one event to the subscribers."""
        with self._delivery_lock:
            with self._lock:
                self._recent_events.append(event)
                self._event_count += 1
                self._changed.notify_all()
                subscribers = tuple(self._subscribers)
            for callback in subscribers:
                callback([event])

    def events(self) -> list[BoardEvent]:
        with self._lock:
            return list(self._recent_events)

    def find_boot(self, board: str) -> int:
        """The number of its latest boot."""
        return self._boot_states[board].boot

    def follow(self, on_events: Callable[[list[BoardEvent]], None]) -> None:
        """Passes on the events so far and all later ones, without a gap."""
        with self._state_lock:
            on_events(self.events())
            self.subscribe(on_events)

    def make_working_boards_query(self, since_ns: int) -> Callable[[], set[str]]:
        """Returns a function that lists the boards that have shown a sign of work since `since_ns`."""
        return lambda: {board for board, at_ns in self._last_healthy_ns.items() if at_ns >= since_ns}
