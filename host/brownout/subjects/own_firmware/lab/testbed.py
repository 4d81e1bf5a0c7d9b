"""The testbed for users' own firmware: virtual boards that are given a program, or real boards that have theirs.

Real boards are first compared with the campaign's `program`, if it has one (installing.py). Otherwise they are sent
only what the campaign asks for. Every change that faults make to power and network passes through here, so that it is
recorded alongside the boards' output. Must not judge.
"""

from __future__ import annotations

import os
import socket
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext, suppress
from dataclasses import replace
from functools import cache, partial
from http.client import HTTPException
from pathlib import Path
from typing import Any, Self

from ....config.campaign.planner import Plan
from ....config.campaign.under_test import HTTP, PORT, TOPIC, UnderTest, is_project
from ....config.rig.file import Rig
from ....contracts import Progress
from ....errors import RigError
from ....execution.faults.lifecycle import PROOF_TIMEOUT_S
from ....execution.faults.testbed import FaultGroups
from ....execution.resumption import Resumption
from ....hardware.transport.cables import SerialHub
from ....hardware.transport.host_lag import HostLagMonitor
from ....hardware.transport.mqtt import MqttConnection
from ....hardware.transport.telemetry import Telemetry
from ....history.program_files import FOUND_ON_BOARDS_KEY
from ....history.types import BoardEvent
from ....labs.bench.lab import BenchLab
from ....labs.bench.power import BenchPower
from ....labs.lab import Lab
from ....labs.virtual.switches import ask_local_lab, drive_pin, fetch_link_events
from ....labs.watched_rig import WatchedRig
from .health import HealthCheckMixin, describe_project_boards
from .installing import CampaignProjects, RunStart
from .lab_needs import PARTITION_KINDS, build_lab_setup, runs_projects
from .observer import BoardObserver
from .page_visits import VISIT_COMMAND_TIMEOUT_S, start_visits
from .requests import Publish, fill_placeholders
from .switches import OUTPUT_DRAIN_NS, observe_switches
from .world import ProjectWorld

POLL_INTERVAL_S = 0.25  # the polling interval for boards' ports and URLs
PROBE_TIMEOUT_S = 1.0
BROKER_RETRY_S = 0.04  # after a restart of its broker, a lab lets the boards wait longer than this


class BlackBoxTestbed(HealthCheckMixin, WatchedRig):
    """The testbed for a plan with [under_test]."""

    def __init__(self, rig: Rig, plan: Plan, directory: Path, progress: Progress, source: str = "") -> None:
        """source: the campaign's file, for the advice of an error."""
        rig = without_unique_ids(rig)
        super().__init__(rig, plan.boards, directory=directory, cluster=1, seed=plan.seed, progress=progress)
        assert plan.under_test is not None
        self._plan, self._source = plan, source or plan.campaign
        self._start = RunStart()
        self.under_test: UnderTest = plan.under_test
        self.observer = BoardObserver([board.name for board in plan.boards], plan.under_test, self.now_ns)
        self.observer.subscribe(self.cluster_state.on_events)
        self.telemetry = self.observer
        self._stop_signal = self.clock.signal()
        self._link_events_lock = threading.Lock()  # keeps the events in order
        self._must_restore_power = False  # whether the run may have switched off boards that outlive it

    def __enter__(self) -> Self:
        try:
            self._bring_up_boards()
        except BaseException:
            with self._stack, suppress(RigError):  # the first error is the one to report
                if self._must_restore_power:
                    self.ensure_powered(self.names)
            raise
        return self

    def continue_after(self, resumption: Resumption) -> None:
        super().continue_after(resumption)
        self.observer.continue_after(resumption)

    def _bring_up_boards(self) -> None:
        setup = build_lab_setup(
            self.under_test,
            self.directory / "lab",
            self.boards,
            self.seed,
            self.progress,
            drives_pins=self._plan.is_driven,
        )
        lab = self.acquire_lab(setup)
        self.names = tuple(board.name for board in self.boards)
        power = self.power
        self._wrap_switches_with_observer()
        self._must_restore_power = lab.restores_power_on_failure
        if lab.was_already_running:
            self.heal()
        if is_project(self.under_test.program) and not self.rig.place.creates_boards:
            projects = CampaignProjects(self, self._plan, self.progress)
            is_resumed = self.resumption is not None
            self._start = projects.prepare_run(self._source, lambda name: power.reset([name]), is_resumed=is_resumed)
        self.power.off(self.names)
        states = self.power.state(self.names)
        lab.discard_console_output()
        self.start_telemetry()
        self.open_serial_ports()
        maybe_powered = [name for name, state in states.items() if state.on and state.evidence.get("switch") == "off"]
        if maybe_powered and isinstance(power, BenchPower):
            power.self_powered_ports |= self._find_silent_boards(maybe_powered)
        since_ns = self.now_ns() if maybe_powered else 0
        self.power.on([name for name, state in states.items() if not state.on or name in maybe_powered])
        lab.set_serial_hub(self.hub)
        # The last trial may have left a board hanging, and a resumed run needs a boot that it hears from the start.
        needs_boot = self.under_test.is_trial or self.resumption
        for name in self.names:
            if states[name].on and (name in self._start.at_prompt or (needs_boot and name not in maybe_powered)):
                with suppress(RigError):  # nothing can reset it, but it may work anyway
                    self.power.reset([name])
        self._stack.callback(self._stop_signal.set)
        signs = [sign for name in self.names for sign in self.under_test.health_checks(name).values()]
        if runs_projects(self.rig):
            start_visits(self, self._ask_lab, self._stop_signal)
        elif any(kind in (PORT, HTTP) for kind, _text in signs):
            self.clock.start(partial(self._poll, self._probe_endpoints), "polls ports and URLs")
        self.clock.start(partial(self._poll, self.collect_link_events), "polls the links")
        if self.rig.place.creates_boards:
            self.clock.start(partial(self._poll, self.observer.begin_silent_boots), "notices silent boots")
        self.require_working_board(since_ns)
        self._require_link_to_cut()

    def _require_link_to_cut(self) -> None:
        """Raises RigError if the plan parts boards that do not use the broker, and the rig has no other link."""
        kinds = [fault.kind for fault in self._plan.faults if fault.kind in PARTITION_KINDS]
        deadline_ns = self.now_ns() + self.under_test.back_within_s * 1e9
        while kinds and not runs_projects(self.rig) and not self.observer.sessions.broker_users:
            if self.now_ns() > deadline_ns:
                raise RigError(
                    f"{self.rig.name} can carry out `{kinds[0]}` only at its MQTT broker, to which no board has"
                    " connected: a radio such as ESP-NOW, or UDP, can be cut only with --rig virtual"
                )
            time.sleep(POLL_INTERVAL_S)

    def _find_silent_boards(self, boards: Sequence[str]) -> set[str]:
        """Returns those of these boards that stay silent for longer than a working board may.

        Each still has its port with its switch off. If it is silent, its adapter has its own power; if not, the switch
        does not work.
        """
        self.progress("checking that the boards are off", 0, 1)
        time.sleep(OUTPUT_DRAIN_NS / 1e9)
        since_ns = self.now_ns()
        while self.now_ns() < since_ns + self.under_test.every_s * 1e9:
            self._probe_endpoints()
            time.sleep(POLL_INTERVAL_S)
        self.progress("checking that the boards are off", 1, 1)
        return {board for board in boards if self.observer.last_alive_ns.get(board, 0) < since_ns}

    def _wrap_switches_with_observer(self) -> None:
        switches = self.switches = observe_switches(
            self.switches,
            self.observer,
            self.names,
            self.collect_link_events,
            finish_output=self._finish_console_output,
            by_address=self.lab.applies_by_address if isinstance(self.lab, BenchLab) else False,
            has_direct_links=runs_projects(self.rig),
        )
        self.power, self.link, self.broker, self.supply = (
            switches.power,
            switches.link,
            switches.broker,
            switches.supply,
        )

    def _finish_console_output(self, board: str) -> None:
        if hasattr(self, "hub"):  # a rig may be healed before its ports are opened
            self.hub.finish_output(board)

    @property
    def groups(self) -> FaultGroups:
        world = ProjectWorld(self._ask_lab, self.observer, self.under_test) if runs_projects(self.rig) else None
        return replace(super().groups, devices=self, world=world)

    def _ask_lab(self, *words: str) -> Any:
        return ask_local_lab(self.lab.description, *words, timeout_s=VISIT_COMMAND_TIMEOUT_S)

    def start_telemetry(self) -> None:
        log_options = {
            "directory": self.directory / "serial",
            "on_line": self.observer.on_console_line,
            "clock": self.now_ns,
        }
        self.hub = create_console_hub(self.rig, self.lab, self.names, self.observer, starting=self.names, **log_options)
        # a virtual console keeps its output until it is opened; a USB port does not
        if not self.rig.place.creates_boards:
            self.observer.opened_ns = self.hub.opened_ns
        self.observer.subscribe(self._end_console_lines_on_power_loss)
        check_kinds = [kind for board in self.names for kind, _text in self.under_test.health_checks(board).values()]
        needs_messages = TOPIC in check_kinds or any(value.topic for value in self.under_test.observe.values())
        needs_messages |= any(form.uses_broker for form in self.under_test.requests.values())
        with nullcontext() if needs_messages else suppress(RigError):  # a bench's broker may deny the subscription
            self._listen_to_broker()
        # measure lag even without a broker
        lag = self.observer.lag = self.observer.lag or HostLagMonitor(None, self.now_ns)
        self.hub.on_late = lag.record_delay
        lag.start()
        self._stack.callback(lag.close)

    def _listen_to_broker(self) -> None:
        """Subscribes to all topics, and sends probe messages to check that the broker and the host keep up."""
        # Subscribers of # do not get topics that begin with $, so boards are spared the probes. rumqttd lacks these.
        probe_topic = f"{'$' if self.lab.description['mqtt']['broker'] == 'mosquitto' else ''}brownout/{os.getpid()}"
        # a bench's access list allows only topics under the rig's name; no board may read this one
        if self.lab.is_remote:
            probe_topic = f"{self.rig.bed}/host/ears-{os.getpid()}"

        def on_message(topic: str, payload: bytes) -> None:
            if topic == probe_topic:
                lag.on_probe_returned(payload)
            else:
                self.observer.on_mqtt_message(topic, payload)

        # iotcore cannot pass a message with MQTT 5 properties to an older client.
        host, port = self.broker_addresses[0]
        mqtt5_port = self.lab.description["mqtt"].get("mqtt5_port")
        subscriptions = [("#", 0), (probe_topic, 1)]
        subscriber = MqttConnection(
            "ears",
            host,
            mqtt5_port or port,
            subscriptions,
            on_message,
            speaks_mqtt5=bool(mqtt5_port),
            retry_s=BROKER_RETRY_S,
        )
        subscriber.start()
        self._stack.callback(subscriber.close)
        lag = self.observer.lag = HostLagMonitor(lambda data: subscriber.publish(probe_topic, data), self.now_ns)
        lag.is_broker_responsive = partial(self._is_broker_answering, self.broker_addresses[0])

    def _end_console_lines_on_power_loss(self, events: list[BoardEvent]) -> None:
        for event in events:
            if event.kind != "power":
                continue
            # virtual boards end their own line
            is_reset = event.fields["why"] == "reset" and not self.rig.place.creates_boards
            if is_reset or not event.fields["there"]:
                self.hub.end_line(event.board)

    def _poll(self, poll_once: Callable[[], None]) -> None:
        while not self._stop_signal.wait(POLL_INTERVAL_S):
            poll_once()

    def _probe_endpoints(self) -> None:
        for board in self.boards:
            address = self.under_test.board_overrides(board.name).address or ("" if self.rig.boards else "127.0.0.1")
            values = {"board": board.name, "name": board.name, "number": board.board, "address": address}
            if self.rig.place.creates_boards and (free_port := self.lab.description["boards"][board.name].get("free")):
                values["free"] = free_port
            for name, (kind, text) in self.under_test.health_checks(board.name).items():
                if kind not in (PORT, HTTP):
                    continue
                endpoint = fill_placeholders(text, values)
                if error := probe_endpoint_error(endpoint, by_http=kind == HTTP):
                    self.observer.probe_errors[board.name] = f"{endpoint}: {error}"
                else:
                    self.observer.probe_errors.pop(board.name, None)
                    self.observer.record_probe_answer(board.name, name)

    def list_unknown_peers(self) -> list[str]:
        return list(self._query_lab_state().get("radio", {}).get("unknown_peers", ()))

    def last_facts(self) -> dict[str, Any]:
        state = self._query_lab_state()
        return super().last_facts() | {
            **state.get("radio", {}),
            "sign_errors": dict(self.observer.probe_errors),
            **describe_project_boards(state.get("boards", {})),
        }

    def facts(self) -> dict[str, Any]:
        """Adds `counts_connections`. If it is true, network faults never reached a board that has no connections."""
        return {
            **super().facts(),
            **({FOUND_ON_BOARDS_KEY: self._start.found} if self._start.found else {}),
            "counts_connections": not isinstance(self.lab, BenchLab) or self.lab.sees_devices,
            "counts_syns": self.lab.description["mqtt"].get("counts_syns", False),  # attempts at a closed port
        }

    def require_users_firmware(self) -> None:
        require_users_firmware(self.hub)

    def collect_link_events(self) -> None:
        with self._link_events_lock, suppress(RigError):  # the next poll will get them
            lab = self.lab
            events = lab.fetch_device_events() if isinstance(lab, BenchLab) else fetch_link_events(lab.description)
            self.observer.on_link_events(events)

    def open_publisher(self) -> Publish:
        """Connects to the broker until the run ends. What is retained by then is removed, as the broker may live on."""
        connection = MqttConnection(
            "requests", *self.broker_addresses[0], [], lambda _topic, _payload: None, retry_s=BROKER_RETRY_S
        )
        connection.start()
        self._stack.callback(connection.close)
        retained_topics: set[str] = set()
        self._stack.callback(lambda: [connection.publish(topic, b"", 0, retain=True) for topic in [*retained_topics]])

        def publish(topic: str, text: str, retain: bool) -> None:
            retained_topics.update([topic] if retain else [])
            connection.publish(topic, text.encode(), 0, retain=retain)

        return publish

    def publish_retained_command(self, board: str, topic: str, text: str) -> bool:
        """See execution/faults/devices.py."""
        topic, text = self.record_retained_command(board, topic, text)
        payload = text.encode()
        returned = self.clock.signal()
        connection = MqttConnection(
            "command",
            *self.broker_addresses[0],
            [(topic, 1)],
            lambda _topic, echo: returned.set() if echo == payload else None,
        )
        with suppress(RigError), closing(connection):  # another fault has taken the broker away
            connection.start()
            return connection.publish(topic, payload, retain=True) and returned.wait(PROOF_TIMEOUT_S)
        return False

    def drive_pin(self, board: str, pin: int, level: float | None) -> None:
        drive_pin(self.lab.description, board, pin, level)

    def send_console_line(self, board: str, text: str) -> None:
        """Sends a line to a board over its cable."""
        self.hub.write(board, text.encode() + b"\n")


def create_console_hub(rig: Rig, lab: Lab, names: Sequence[str], telemetry: Telemetry, **options: Any) -> SerialHub:
    """Returns a hub that reads these boards' consoles as plain text, each at its baud rate. options: for SerialHub."""
    hub = SerialHub("", 1, {name: lab.serial_port(name) for name in names}, telemetry, framed=False, **options)
    for board in rig.boards:
        if board.name in names:
            hub.cables[board.name].baud_rate = board.console_baud_rate
    return hub


def require_users_firmware(hub: SerialHub) -> None:
    """Raises RigError if a console shows that its board runs Brownout's firmware."""
    if boards := [name for name, cable in hub.cables.items() if cable.has_unexpected_frames]:
        raise RigError(
            f"Brownout's firmware runs on {', '.join(boards)}, and outage campaigns test yours. `brownout flash"
            " --campaign` installs a campaign's `program`, and --give-back restores the files that they had before"
        )


def without_unique_ids(rig: Rig) -> Rig:
    """Returns the rig without the boards' unique ids, because finding a board by id means interrupting it to ask."""
    return replace(rig, boards=tuple(replace(board, unique_id="") for board in rig.boards))


@cache
def _proxyless_opener() -> urllib.request.OpenerDirector:
    """Boards are reached without a proxy, and their certificates are not verified: most sign their own."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))


def probe_endpoint_error(endpoint: str, *, by_http: bool) -> str:
    """Returns why an address refused a connection or an HTTP request, or an empty string if it answered."""
    try:
        if by_http:
            _proxyless_opener().open(endpoint, timeout=PROBE_TIMEOUT_S).close()
        else:
            host, _, port = endpoint.rpartition(":")
            socket.create_connection((host, int(port)), PROBE_TIMEOUT_S).close()
    except urllib.error.HTTPError as error:
        error.close()
        return str(error)
    except (OSError, ValueError, OverflowError, HTTPException) as error:
        return str(getattr(error, "reason", error)) or type(error).__name__
    return ""
