"""Starts a MicroPython project once, presses its buttons, and visits its pages. Must not draw conclusions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import MAX_PIN, BoardInput, StateSign
from ....config.campaign.under_test import LINE, TOPIC, UnderTest
from ....config.rig.file import Rig
from ....history.consoles import notices
from ....history.types import MqttEventKind
from ..projects.activity import HEARD, Activity
from ..projects.chip_facts import LONG_SILENCE_S
from ..projects.hints import list_page_paths
from ..projects.project import load_project
from .command_topics import rank_harmless_topics
from .listening import REPL_BANNER
from .processor_budget import BudgetSpentError
from .setup_portal import browse_to_wifi_form
from .suggestions import FAILURE_WORDS, REFUSAL_WORDS
from .survey import FLAG, OUTPUT, VARIABLE, Page, Sighting, Survey
from .trial_labs import TrialLab, use_trial_lab

PINS_SIGN = StateSign(expression="__import__('stock.inspection').inspection.describe()")
MIN_START_S, MAX_START_S = 10, 45
REACTION_S = 4.1  # no round number, so that presses come at different points of a program's loop
IDLE_S = 2 * REACTION_S
REPORT_S = 0.5  # by then, a board has reported a file that it did not find
BURST_S = 0.5  # messages that are closer together count as one
SAVING_S = 15  # a setup portal may try the network before it saves it
PRESSES_S = (BoardInput.for_s, 1.2, BoardInput.for_s)  # a program that looks rarely misses a short one
MAX_PINS, MAX_PORTS, MAX_PATHS, MAX_SIGHTINGS = 4, 3, 8, 50_000
HTTP_PORT = 80
VISIT_TIMEOUT_MS, SIMULATED_VISIT_TIMEOUT_MS = 10_000, 45_000


def survey_project(rig: Rig, board_count: int, under_test: UnderTest, *, may_be_partial: bool = False) -> Survey:
    """Raises BudgetSpentError, unless it may return what it has seen by then."""

    def survey(lab: TrialLab) -> Survey:
        surveyor = Surveyor(lab)
        return surveyor.run_within_budget(under_test) if may_be_partial else surveyor.run(under_test)

    return use_trial_lab(rig, board_count, replace(under_test, state=PINS_SIGN), survey)


def survey_inputs(
    rig: Rig, board_count: int, under_test: UnderTest, inputs: Sequence[BoardInput], idle_s: float = IDLE_S
) -> Survey:
    """Gives these inputs in place of the presses. Needs the simulator. idle_s: the longest wait for a message."""
    watched = replace(under_test, state=PINS_SIGN)
    return use_trial_lab(rig, board_count, watched, lambda lab: Surveyor(lab).try_inputs(inputs, idle_s))


def ends_alone(rig: Rig, board_count: int, under_test: UnderTest, board: str) -> bool:
    """Whether this board's program ends while the others are off for minutes. Needs the simulator."""
    return use_trial_lab(rig, board_count, under_test, lambda lab: Surveyor(lab).leave_alone(board)).has_ended


class Surveyor:
    def __init__(self, lab: TrialLab) -> None:
        self._lab, self._survey = lab, Survey()
        self._idle_levels: dict[str, dict[int, int]] = {name: {} for name in lab.names}  # by board, and by input pin
        self._last_findings: dict[tuple[str, str, str], str] = {}
        self._last_troubles: dict[str, str] = {}  # by board, while it is visited
        lab.on_line = self._on_line
        lab.on_message = self._on_message

    def run(self, under_test: UnderTest) -> Survey:
        lab, survey = self._lab, self._survey
        self._start(IDLE_S)
        for press in self._iter_presses(under_test):
            self._give(press)
        # Last, since a server for another protocol may not survive it. What it causes belongs to no press.
        lab.on_line, lab.on_message = self._on_line_during_visits, lambda _topic, _payload: None
        for board, activity in survey.activities.items():
            for port in sorted(activity.tcp_ports)[:MAX_PORTS]:
                self._find_page(board, port, under_test)
        for board, page in survey.pages.items():
            # A server may be busy for a while after each answer, which only a second visitor notices.
            self._visit(board, page.port, page.path)
            self._fill_in_portal(board, page)
        return survey

    def run_within_budget(self, under_test: UnderTest) -> Survey:
        try:
            return self.run(under_test)
        except BudgetSpentError:
            if not self._survey.presses:  # the boards had not even started
                raise
            return replace(self._survey, is_partial=True)

    def try_inputs(self, inputs: Sequence[BoardInput], idle_s: float) -> Survey:
        self._start(idle_s)
        for entry in inputs:
            self._give(entry)
        return self._survey

    def leave_alone(self, board: str) -> Survey:
        self._start(IDLE_S)
        self._lab.switches.power.off([name for name in self._lab.names if name != board])
        self._wait(LONG_SILENCE_S)
        return self._survey

    def _start(self, idle_s: float) -> None:
        self._lab.switches.power.on(self._lab.names)
        for second in range(1, MAX_START_S):
            self._wait(1)
            if second >= MIN_START_S and (self._survey.has_ended or all(map(self._survey.has_link, self._lab.names))):
                break
        self._survey.presses.append(None)
        self._idle(idle_s)
        if idle_s > IDLE_S and self._survey.idle_contacts_s:  # it takes a second message to know the rhythm
            self._idle(idle_s + MAX_START_S)

    def _idle(self, idle_s: float) -> None:
        for _ in range(round(idle_s / IDLE_S)):
            if self._survey.contact_period_s:
                break
            self._wait(IDLE_S)

    def _iter_presses(self, under_test: UnderTest) -> Iterator[BoardInput]:
        survey = self._survey
        for board in survey.list_touched_boards(under_test):
            # A remote may open its link only when it is pressed.
            lengths_s = PRESSES_S if len(survey.activities) > 1 else PRESSES_S[1:2] if survey.has_link(board) else ()
            for pin, idle_level in sorted(self._idle_levels[board].items())[:MAX_PINS]:
                for for_s in lengths_s:
                    yield BoardInput(each_fault=True, boards=(board,), pin=pin, level=1.0 - idle_level, for_s=for_s)
        for entry in under_test.inputs:
            yield from [entry] * len(PRESSES_S)

    def _note_sending(self, board: str) -> None:
        if presses := self._survey.presses:
            self._survey.sending_presses.setdefault(board, set()).add(len(presses) - 1)

    def _wait(self, seconds: float) -> None:
        lab, survey = self._lab, self._survey
        lab.clock.sleep(seconds)
        for board, state in lab.switches.power.state(lab.names).items():
            sent_count = survey.activities.get(board, Activity()).sent_count
            survey.activities[board] = Activity.from_json(state.evidence["activity"])
            if survey.activities[board].sent_count > sent_count:
                self._note_sending(board)
            for pin, level in survey.activities[board].wake_levels.items():
                self._idle_levels[board][int(pin)] = 1 - level
            if survey.activities[board].has_mqtt_client:
                survey.mqtt_boards.add(board)
        for event in lab.request("link", "events"):
            self._on_link_event(event)

    def _on_link_event(self, event: Mapping[str, Any]) -> None:
        survey, board, kind, fields = self._survey, event["board"], event["kind"], event["fields"]
        if kind == MqttEventKind.ATTEMPT:
            survey.mqtt_boards.add(board)
        elif kind == MqttEventKind.LOGIN:
            survey.client_ids.setdefault(board, set()).add(event["client"]["id"])
        elif kind == MqttEventKind.SUBSCRIBE:
            survey.subscriptions.setdefault(board, set()).add(fields["topic"])
        elif kind == MqttEventKind.PUBLISH:
            self._note_sending(board)
            survey.topics.setdefault(board, set()).add(fields["topic"])
            filters = (one for other, own in survey.subscriptions.items() if other != board for one in own)
            if any(topic_matches_sub(topic_filter, fields["topic"]) for topic_filter in filters):
                self._note_contact(board, event["ago_ms"])
        elif kind == HEARD:
            survey.first_reads.setdefault(board, len(survey.presses) - 1)
            self._note_contact(fields["sender"], event["ago_ms"])

    def _note_contact(self, sender: str, ago_ms: int) -> None:
        survey = self._survey
        if not survey.presses:  # a greeting at the start is no rhythm
            return
        if (press := survey.presses[-1]) is None:
            times_s, at_s = survey.idle_contacts_s.setdefault(sender, []), self._lab.clock.now_ns() / 1e9 - ago_ms / 1e3
            if not times_s or at_s - times_s[-1] > BURST_S:
                times_s.append(at_s)
        elif sender in press.boards:
            survey.heard_presses.add(len(survey.presses) - 1)

    def _give(self, entry: BoardInput) -> None:
        lab, count = self._lab, len(self._survey.presses)
        self._survey.presses.append(entry)
        if entry.pin is None:
            # The numbers go 2, 1, 4, 3, so that a variable that only counts the inputs does not look like their value.
            number = count + 1 if count % 2 else count - 1
            text = entry.text[(count - 1) % len(entry.text)].replace("{count}", str(number))
            send = lab.publish if entry.topic else lab.type_line
            send(entry.topic or entry.boards[0], text)
        else:
            lab.request("pin", str(entry.pin), str(round(100 * entry.level)), *entry.boards)
            if entry.for_s:
                lab.clock.sleep(entry.for_s)
                lab.request("pin", str(entry.pin), "free", *entry.boards)
        self._wait(REACTION_S)

    def _fill_in_portal(self, board: str, page: Page) -> None:
        """For a board that has no network, and whose page asks for one."""
        lab, activity = self._lab, self._survey.activities[board]
        if not activity.offers_network or activity.joins_router or activity.peers:
            return
        visit = partial(lab.request, "visit", board, str(page.port), str(VISIT_TIMEOUT_MS))
        if (form := browse_to_wifi_form(page.path, page.text, lambda url: visit(url)["page"])) is None:
            return
        before = lab.read_files(board)
        visit(*form.format_request())
        lab.clock.sleep(SAVING_S)
        files = lab.read_files(board).items()
        self._survey.portal_files[board] = {name.lstrip("/"): data for name, data in files if before.get(name) != data}

    def _find_page(self, board: str, port: int, under_test: UnderTest) -> None:
        """A server may have no front page. If it speaks HTTP at all, the paths in its code are tried."""
        answer = self._visit(board, port, "/")
        if not answer["error"] or not (answer["page"] or port == HTTP_PORT):
            return
        self._lab.clock.sleep(REPORT_S)
        self._survey.page_errors[board] = f"port {port}: {answer['error']}{self._last_troubles.get(board, '')}"
        paths = list_page_paths(load_project(Path(under_test.program_for_board(board)), under_test.library))
        for path in [path for path in paths if rank_harmless_topics([path])][:MAX_PATHS]:
            if board not in self._survey.pages:
                self._visit(board, port, path)

    def _visit(self, board: str, port: int, path: str) -> Mapping[str, str]:
        started_ns = self._lab.clock.now_ns()
        is_patient = self._lab.is_simulated and board in self._survey.pages
        timeout_ms = SIMULATED_VISIT_TIMEOUT_MS if is_patient else VISIT_TIMEOUT_MS
        answer: Mapping[str, str] = self._lab.request("visit", board, str(port), str(timeout_ms), path)
        # Some servers send no status line.
        if not answer["error"] and (port == HTTP_PORT or answer["page"].lstrip().startswith(("HTTP/", "<"))):
            seconds = (self._lab.clock.now_ns() - started_ns) / 1e9
            page = self._survey.pages.setdefault(board, Page(port, answer["page"], seconds, path))
            if (page.port, page.path) == (port, path):
                self._survey.pages[board] = page._replace(seconds=max(page.seconds, seconds))
        return answer

    def _on_message(self, topic: str, payload: bytes) -> None:
        self._note(topic, TOPIC, topic, payload.decode(errors="replace"))

    def _on_line(self, board: str, text: str) -> None:
        if report := notices.parse_expression_notice(text):
            for key, value in report[1].get("values", {}).items():
                kind, _, name = key.partition(" ")
                self._on_finding(board, kind, name, value)
            return
        # A main.py may return at once, and leave the work to timers, threads or interrupts.
        if REPL_BANNER.match(text) or (self._survey.presses[1:] and notices.is_end_of_program(text)):
            last_line = "".join(self._survey.list_lines(board)[-1:])
            sighting = Sighting(board, LINE, "", last_line, len(self._survey.presses) - 1)
            self._survey.last_sightings.setdefault(board, sighting)
        if not (notices.is_lab_notice(text) or self._is_complaint(text)):
            self._note(board, LINE, "", str(text))

    def _is_complaint(self, text: str) -> bool:
        """An error that our own text has caused shows no state, even if every board prints it."""
        press = self._survey.presses[-1] if self._survey.presses else None
        return bool(press and press.topic and REFUSAL_WORDS.search(text))

    def _on_line_during_visits(self, board: str, text: str) -> None:
        if report := notices.parse_expression_notice(text):
            file = report[1].get("values", {}).get("missing file")
            if file != self._last_findings.get((board, "missing", "file")):
                self._last_troubles[board] = f"; it looked for the file {file}, which the project lacks"
        elif FAILURE_WORDS.search(text):
            self._last_troubles[board] = f"; it printed {text.strip()!r}"

    def _on_finding(self, board: str, kind: str, name: str, value: str) -> None:
        """Takes an entry of the boards' rom/lib/stock/inspection.py."""
        if self._last_findings.get((board, kind, name)) == value:
            return
        self._last_findings[board, kind, name] = value
        if kind in (OUTPUT, FLAG, VARIABLE):
            self._note(board, kind, name, value)
        elif kind == "input" and int(name) <= MAX_PIN:
            self._idle_levels[board][int(name)] = int(value)
        elif kind == "macs":
            self._survey.known_macs[board] = value.split()

    def _note(self, source: str, kind: str, name: str, text: str) -> None:
        if len(self._survey.sightings) < MAX_SIGHTINGS:
            self._survey.sightings.append(Sighting(source, kind, name, text, len(self._survey.presses) - 1))
