"""Starts a MicroPython project once, presses its buttons, and visits its pages. Must not draw conclusions."""

from __future__ import annotations

from dataclasses import replace

from ....config.campaign.shared_state import MAX_PIN, BoardInput, StateSign
from ....config.campaign.under_test import LINE, TOPIC, UnderTest
from ....config.rig.file import Rig
from ....history.consoles import notices
from ....history.types import MqttEventKind
from ..projects.activity import Activity
from .survey import OUTPUT, Page, Sighting, Survey
from .trial_labs import TrialLab, use_trial_lab

PINS_SIGN = StateSign(expression="__import__('machine').describe_pins()")
MIN_START_S, MAX_START_S = 10, 45
REACTION_S = 4.1  # no round number, so that presses come at different points of a program's loop
PRESSES_S = (BoardInput.for_s, 1.2, BoardInput.for_s)  # a program that looks rarely misses a short one
MAX_PINS, MAX_PORTS, MAX_SIGHTINGS = 4, 3, 50_000
VISIT_TIMEOUT_MS = 10_000


def survey_project(rig: Rig, board_count: int, under_test: UnderTest) -> Survey:
    return use_trial_lab(rig, board_count, replace(under_test, state=PINS_SIGN), lambda lab: Surveyor(lab).run())


class Surveyor:
    def __init__(self, lab: TrialLab) -> None:
        self._lab, self._survey = lab, Survey()
        self._idle_levels: dict[str, dict[int, int]] = {name: {} for name in lab.names}  # by board, and by input pin
        lab.on_line = self._on_line
        lab.on_message = lambda topic, payload: self._note(topic, TOPIC, topic, payload.decode(errors="replace"))

    def run(self) -> Survey:
        lab, survey = self._lab, self._survey
        lab.switches.power.on(lab.names)
        for second in range(1, MAX_START_S):
            self._wait(1)
            if second >= MIN_START_S and all(map(self._has_link, lab.names)):
                break
        self._press(None)
        # A partition parts the first board from the last.
        for board in filter(self._has_link, dict.fromkeys((lab.names[0], lab.names[-1]))):
            for pin, idle_level in sorted(self._idle_levels[board].items())[:MAX_PINS]:
                for for_s in PRESSES_S if len(lab.names) > 1 else PRESSES_S[1:2]:
                    self._press(
                        BoardInput(each_fault=True, boards=(board,), pin=pin, level=1.0 - idle_level, for_s=for_s)
                    )
        # Last, since a server for another protocol may not survive it. What it causes belongs to no press.
        lab.on_line, lab.on_message = lambda _board, _text: None, lambda _topic, _payload: None
        for board, activity in survey.activities.items():
            for port in sorted(activity.tcp_ports)[:MAX_PORTS]:
                self._visit(board, port)
        return survey

    def _has_link(self, board: str) -> bool:
        activity = self._survey.activities[board]
        return board in self._survey.client_ids or activity.uses_espnow or activity.uses_sockets

    def _wait(self, seconds: float) -> None:
        lab, survey = self._lab, self._survey
        lab.clock.sleep(seconds)
        for board, state in lab.switches.power.state(lab.names).items():
            survey.activities[board] = Activity.from_json(state.evidence["activity"])
        for event in lab.request("link", "events"):
            if event["kind"] == MqttEventKind.LOGIN:
                survey.client_ids.setdefault(event["board"], set()).add(event["client"]["id"])
            elif event["kind"] in (MqttEventKind.SUBSCRIBE, MqttEventKind.PUBLISH):
                topics = survey.topics if event["kind"] == MqttEventKind.PUBLISH else survey.subscriptions
                topics.setdefault(event["board"], set()).add(event["fields"]["topic"])

    def _press(self, press: BoardInput | None) -> None:
        self._survey.presses.append(press)
        if press is not None:
            self._lab.request("pin", str(press.pin), str(round(100 * press.level)), *press.boards)
            self._lab.clock.sleep(press.for_s)
            self._lab.request("pin", str(press.pin), "free", *press.boards)
        self._wait(REACTION_S if press else 2 * REACTION_S)

    def _visit(self, board: str, port: int) -> None:
        started_ns = self._lab.clock.now_ns()
        answer = self._lab.request("visit", board, str(port), str(VISIT_TIMEOUT_MS), "/")
        if not answer["error"] and answer["page"].lstrip().startswith(("HTTP/", "<")):
            seconds = (self._lab.clock.now_ns() - started_ns) / 1e9
            self._survey.pages.setdefault(board, Page(port, answer["page"], seconds))

    def _on_line(self, board: str, text: str) -> None:
        if report := notices.parse_expression_notice(text):
            for name, value in report[1].get("values", {}).items():
                if not name.isdigit():
                    self._note(board, OUTPUT, name, value)
                elif int(name) <= MAX_PIN:
                    self._idle_levels[board][int(name)] = int(value)
        elif not notices.is_lab_notice(text):
            self._note(board, LINE, "", str(text))

    def _note(self, source: str, kind: str, name: str, text: str) -> None:
        if len(self._survey.sightings) < MAX_SIGHTINGS:
            self._survey.sightings.append(Sighting(source, kind, name, text, len(self._survey.presses) - 1))
