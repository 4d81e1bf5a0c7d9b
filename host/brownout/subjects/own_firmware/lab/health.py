"""Shared code of the testbeds that run users' own firmware: waiting for the boards to show signs of work."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from ....config.campaign.under_test import UnderTest
from ....contracts import Progress
from ....errors import CannotStartError, RigError
from ....history.consoles import notices
from ....history.stand_ins import PASSWORDS_KEY
from ....history.stored_program import OPENED_FILES_KEY
from ....history.types import Crash
from ....util.clock import Clock
from ..projects import chip_facts
from ..projects.activity import (
    ASSUMED_KIND_KEY,
    CONTROLS_KEY,
    LARGER_HEAP_KEY,
    MQTT_ONLY_KEY,
    NETWORK_USERS_KEY,
    PEERS_KEY,
    SPARED_SERVERS_KEY,
    WITNESSED_KEY,
    Activity,
)
from ..projects.chip_releases import DROPPED_USES_KEY, RELEASE_KEY
from ..projects.imitated_links import BUS_USERS_KEY, describe_unknown_peers, list_radio_buses
from ..projects.missing import explain_missing_part
from .observer import BoardObserver
from .requests import PeriodicRequester, fill_placeholders
from .simulated_rules import ApplicationJudge

USAGE_EXIT_WINDOW_NS = 5_000_000_000  # a command that exits this soon, and never works, was given a wrong command line


def describe_unsupported_protocol(protocol: str) -> str:
    advice = (
        "set `certificate` and `key` in [under_test], or give `new outage` --certificate and --key"
        if protocol == "TLS"
        else "it takes MQTT 3.1, 3.1.1 and 5, also over WebSocket"
    )
    return f"a client spoke {protocol} to the broker: {advice}"


def require_capable_broker(lacking_features: Collection[str]) -> None:
    """Raises RigError if boards use parts of MQTT that the lab's broker gets wrong, since they would be blamed."""
    if lacking_features:
        raise RigError(
            f"the firmware uses {' and '.join(lacking_features)} of MQTT 5, which the broker iotcore gets wrong;"
            " install mosquitto (apt install mosquitto), and it is used instead if `brownout rig doctor` can start it"
        )


def describe_project_boards(states: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Entries for the manifest, from the states that a lab reports for its boards."""
    activities = {
        board: Activity.from_json(state["activity"]) for board, state in states.items() if "activity" in state
    }
    bus_users: dict[str, dict[str, bool]] = {}
    for board, activity in activities.items():
        for bus in list_radio_buses(states[board]["stand_ins"]):
            bus_users.setdefault(bus, {})[board] = bus in activity.read_buses
    return {
        BUS_USERS_KEY: bus_users,
        NETWORK_USERS_KEY: [board for board, activity in activities.items() if activity.uses_network],
        SPARED_SERVERS_KEY: [board for board, activity in activities.items() if activity.was_spared],
        CONTROLS_KEY: [board for board, activity in activities.items() if activity.offers_controls],
        OPENED_FILES_KEY: {board: sorted(activity.opened_files) for board, activity in activities.items()},
        PASSWORDS_KEY: sorted({password for state in states.values() for password in state.get(PASSWORDS_KEY, ())}),
        PEERS_KEY: {board: sorted(activity.peers) for board, activity in activities.items()},
        LARGER_HEAP_KEY: any(state.get(LARGER_HEAP_KEY) for state in states.values()),
        WITNESSED_KEY: bool(activities),
        RELEASE_KEY: next((state[RELEASE_KEY] for state in states.values() if RELEASE_KEY in state), ""),
        DROPPED_USES_KEY: sorted({text for state in states.values() for text in state.get(DROPPED_USES_KEY, ())}),
        ASSUMED_KIND_KEY: any(state.get("is_kind_assumed") for state in states.values()),
        MQTT_ONLY_KEY: [
            board
            for board, activity in activities.items()
            if activity.has_mqtt_client and not (activity.peers or activity.was_visited)
        ],
        "joined_boards": [board for board, activity in activities.items() if activity.joins_router],
        chip_facts.MANIFEST_KEY: {board: sorted(activity.facts) for board, activity in activities.items()},
        "stand_ins": sorted({name for state in states.values() for name in state.get("stand_ins", ())}),
        "memory": {board: state["memory"] for board, state in states.items() if "memory" in state},
    }


class HealthCheckMixin:
    """A mixin for testbeds."""

    may_store_nothing = True
    may_send_nothing = False
    has_missed_too_often = False  # see `stop_after_misses`
    crashes_are_usage_errors = False  # the command never worked and exited at once, which is no crash of the firmware
    state_observer: ApplicationJudge | None = None  # only the simulator applies the user's rules while it runs
    clock: Clock
    names: tuple[str, ...]
    progress: Progress
    observer: BoardObserver
    under_test: UnderTest
    requester: PeriodicRequester

    @property
    def back_within_s(self) -> float:
        return self.under_test.back_within_s

    @contextmanager
    def _board_event_condition(self) -> Iterator[Any]:
        """Yields a condition that is notified by every board event."""
        changed = self.clock.condition()

        def on_events(_events: object) -> None:
            with changed:
                changed.notify_all()

        unsubscribe = self.observer.subscribe(on_events)
        try:
            with changed:
                yield changed
        finally:
            unsubscribe()

    def wait_for_working_boards(self, since_ns: int, timeout_s: float) -> set[str]:
        """Waits until all boards have worked since `since_ns`, or time runs out. Returns those that have."""
        get_working_boards = self.observer.make_working_boards_query(since_ns)
        with self._board_event_condition() as changed:
            changed.wait_for(
                lambda: self.observer.slow_pattern_errors or len(get_working_boards()) == len(self.names), timeout_s
            )
        if self.observer.slow_pattern_errors:
            raise self.observer.slow_pattern_errors[0]
        return get_working_boards()

    def require_working_board(self, since_ns: int = 0) -> None:
        """Raises RigError if no board works at all, which means that the sign is wrong or the boards lack something."""
        self.progress("waiting until the boards work", 0, 1)
        timeout_s = self.under_test.back_within_s + self.under_test.every_s
        started_ns = self.observer.now_ns()
        self.requester = PeriodicRequester(self, self.under_test.ask)
        self.requester.start()
        working_boards: set[str] = set()
        try:
            working_boards = self.wait_for_working_boards(since_ns, timeout_s)
        finally:
            if not working_boards:
                self.requester.stop()
        self.progress("waiting until the boards work", 1, 1)
        require_capable_broker(self.observer.sessions.lacking_features)
        if len(working_boards) < len(self.names):
            self.require_users_firmware()
        if not working_boards:
            self._require_complete_project()
            health_checks = [
                self.under_test.board_overrides(board).works or self.under_test.works for board in self.names
            ]
            checks_text = ", ".join(dict.fromkeys(f"{kind} {text!r}" for kind, text in health_checks))
            last_output = "; ".join(
                f"{board} last printed {line!r}" for board, line in self._last_firmware_lines().items()
            )
            errors_text = "".join(f"{board}: {error}; " for board, error in self.observer.probe_errors.items())
            for protocol in self.observer.sessions.unsupported_protocols:
                errors_text += f"{describe_unsupported_protocol(protocol)}; "
            errors_text += "".join(f"{note}; " for note in [describe_unknown_peers(self.list_unknown_peers())] if note)
            errors_text += self._dismiss_usage_error_exits(started_ns)
            raise RigError(
                f"no board showed a health signal within {timeout_s:g} s ({checks_text}); {errors_text}"
                + (last_output or "their consoles are silent")
            )

    def list_unknown_peers(self) -> list[str]:
        """The MACs and addresses to which boards have sent, and which no board has. Only a virtual lab knows them."""
        return []

    def _require_complete_project(self) -> None:
        events = [event for event in self.observer.events() if event.kind == "line"]
        for board in self.names:
            program, library = Path(self.under_test.program_for_board(board)), self.under_test.library
            lines = [event.fields["text"] for event in events if event.board == board]
            if notices.BOARD_STARTS in lines and (advice := explain_missing_part(program, library, lines)):
                raise CannotStartError(advice)

    def require_users_firmware(self) -> None:
        """Raises RigError if this testbed can see that a board runs Brownout's firmware."""

    def _last_firmware_lines(self) -> dict[str, str]:
        lines = ((event.board, event.fields["text"]) for event in self.observer.events() if event.kind == "line")
        return {board: text for board, text in lines if not notices.is_lab_notice(text)}

    def _dismiss_usage_error_exits(self, started_ns: int) -> str:
        """If the boards' command has done nothing but exit at once, forgets those crashes and describes the first."""
        crashes = self.observer.crashes
        are_exits = all(crash.error.startswith(f"{notices.COMMAND_ENDED}exit") for crash in crashes)
        if not (crashes and are_exits and crashes[0].at_ns - started_ns < USAGE_EXIT_WINDOW_NS):
            return ""
        description = f"{crashes[0].error.removeprefix('brownout: ')}; "
        self.crashes_are_usage_errors = True
        return description

    @contextmanager
    def monitor_traffic(self, boards: Sequence[str], on_message: Callable[[str], None]) -> Iterator[Callable[[], bool]]:
        """Boards whose topics do not identify them are never heard, so the link's own report is the only proof."""

        def forward_if_selected(board: str) -> None:
            if board in boards:
                on_message(board)

        self.observer.message_listeners.append(forward_if_selected)
        try:
            yield lambda: True
        finally:
            self.observer.message_listeners.remove(forward_if_selected)

    def record_retained_command(self, board: str, topic: str, text: str) -> tuple[str, str]:
        """Records a command that is about to be published. Returns its topic and its text for this board."""
        topic, text = self.under_test.topic_for_board(board, topic), fill_placeholders(text, {"board": board})
        self.observer.sessions.add_command_topic(board, topic)
        self.observer.record_sent_request(board, text)
        return topic, text

    def collect_link_events(self) -> None:
        """Records what the boards have done at the broker since the last call, if this testbed can see that."""

    @property
    def crashes(self) -> list[Crash]:
        return [] if self.crashes_are_usage_errors else self.observer.crashes

    @crashes.setter
    def crashes(self, _none: list[Crash]) -> None:
        """Ignores the assignment: the crashes always come from `observer`."""
