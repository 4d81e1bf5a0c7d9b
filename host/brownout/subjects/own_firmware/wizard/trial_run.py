"""Tries out boards that the lab creates, for `new outage`: a command, or a MicroPython project.

They boot twice, which shows what they load. No real device is at stake, so test messages may be sent, and listening may
go on until a board that reports rarely has shown its rhythm. Must not ask questions.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product
from pathlib import Path

from ....config.campaign.under_test import TOPIC, PeriodicRequest, UnderTest
from ....config.rig.file import Rig
from ....errors import CannotStartError, RigError, UsageError
from ....history.consoles import notices
from ....history.consoles.tracebacks import TRACEBACK_HEADER, without_lab_frames
from ....labs.virtual.kind import VirtualKind
from ..checks.code_places import describe_first_death
from ..lab.health import describe_unsupported_protocol, require_capable_broker
from ..lab.requests import request_lateness
from ..projects.activity import Activity
from ..projects.missing import explain_missing_part
from ..projects.project import Project, load_project
from ..projects.start_failures import (
    EARLY_CALL_ADVICE,
    advise_on_devices,
    advise_on_ending,
    advise_on_settings,
    advise_on_web_server,
    find_start_failure,
)
from . import command_topics
from .control_watch import MAX_WATCH_S, StoppedWorkingError, find_flood, find_repeated_error, watch_without_faults
from .listening import OutputCapture
from .processor_budget import BudgetSpentError
from .request_effects import find_first_request_s, has_effect, is_answered, list_output_since_request
from .suggestions import Suggestion, add_period_margin_s, build_suggestions
from .survey import Survey
from .trial_faults import TrialFaults, create_capture
from .trial_labs import TrialLab, use_trial_lab
from .unasked_watch import watch_unasked

POLL_INTERVAL_S = 0.1
POLLS_PER_LOOK = 5  # looking for repetitions takes longer than a poll
LAB_START_PROCESSOR_S = 3.0
MIN_BUDGET_S = 4.0  # of processor time, for what follows the listening
MAX_TRIED_TOPICS = 3
MIN_TAKEN_REQUESTS = 3
MAX_UNANSWERED_REQUESTS = 7  # an answer is recognised by then, if there is one
STARTUP_S = 2.5  # a write in this time, such as a boot counter's, is none that a cut could wait for
SILENCED_S = 30.0  # a topic that recurred in the survey comes more often than this
QUOTED_LINE_COUNT = 5  # of a program that has ended; a traceback is quoted whole
# Without --listen: how long a boot may take to show each of these.
LOGIN_TIMEOUT_S = 45.0
ANSWER_TIMEOUT_S = 7.0  # from the first test message
REPORT_TIMEOUT_S = 20.0  # a report of its own, from a board that answers
SUBSCRIBER_TIMEOUT_S = 130.0  # from one that subscribes, or repeats a line
TAKING_TIMEOUT_S = 130.0  # that it keeps taking test messages
SILENT_TIMEOUT_S = 660.0  # from any other


@dataclass(frozen=True)
class TrialOptions:
    """is_patient: listen beyond `listen_s` if necessary."""

    listen_s: float
    is_patient: bool
    under_test: UnderTest  # for its `program` and its `certificate`
    survey: Survey = field(default_factory=Survey)  # of a MicroPython project
    other_board: str = ""  # the kind to try next, if the code has signs of two
    watch_s: float = MAX_WATCH_S  # the longest watch without faults; only in the simulator, if it is patient


class ProgramEndedError(CannotStartError):
    """The message quotes its last lines."""


class OutOfMemoryError(ProgramEndedError):
    """after_s: from when the board got power."""

    def __init__(self, message: str, board: str, after_s: float) -> None:
        super().__init__(message)
        self.board, self.after_s = board, after_s


def try_virtual_boards(
    rig: Rig, board_count: int, options: TrialOptions, notify: Callable[[str], None]
) -> OutputCapture:
    """Raises RigError if the boards' program ends, or cannot use the lab's broker."""
    name = Path(options.under_test.program).name or VirtualKind(rig).check_board_command()
    notify(f"Running {name} for {options.listen_s:g} s{' or more' * options.is_patient}, with one power cut ...")

    def try_boards(chosen: TrialOptions) -> OutputCapture:
        return use_trial_lab(rig, board_count, chosen.under_test, lambda lab: TrialRun(lab, chosen, notify).run())

    before = os.times()
    try:
        capture = try_boards(options)
    except StoppedWorkingError as error:
        notify(f"warning: even without any outage, {error}")
        # The campaign then goes by the time in which the boards did work.
        try:
            capture = try_boards(replace(options, watch_s=error.worked_s))
        except StoppedWorkingError:  # another board has stopped sooner
            capture = try_boards(replace(options, watch_s=0.0))
    if capture.request is not None:
        capture.unasked = _try_unasked(rig, board_count, options, capture)
    if rig.place.imports_firmware:
        capture.processor_share = sum(activity.spins for activity in options.survey.activities.values())
        return capture
    after = os.times()
    used_s = after.children_user + after.children_system - before.children_user - before.children_system
    capture.processor_share = max(0.0, used_s - LAB_START_PROCESSOR_S) / (after.elapsed - before.elapsed)
    return capture


def _try_unasked(rig: Rig, board_count: int, options: TrialOptions, asked: OutputCapture) -> OutputCapture | None:
    """In a new lab, since boards may have stored a test message. None if there is no processor time left for it."""
    try:
        return use_trial_lab(
            rig, board_count, options.under_test, lambda lab: watch_unasked(lab, asked, is_patient=options.is_patient)
        )
    except BudgetSpentError:
        return None


class TrialRun:
    def __init__(self, lab: TrialLab, options: TrialOptions, notify: Callable[[str], None]) -> None:
        self._lab, self._names, self._options, self._notify = lab, lab.names, options, notify
        self._is_command = not options.under_test.program
        self._capture = create_capture(lab)
        self._power, self._sleep = lab.switches.power, lab.clock.sleep
        self._has_announced_wait = lab.is_simulated
        self._first_boot_end_s = 0.0
        self._reserve_s = 0.0  # the processor time that the search for a test message leaves for the last boots

    def run(self) -> OutputCapture:
        self._boot(self._has_started)
        survey = self._options.survey
        topics = command_topics.suggest_request_topics(self._capture.clients)[:MAX_TRIED_TOPICS]
        # Test messages that keep setting the boards' state would hide a missed update.
        would_set_state = any(entry and entry.topic for entry in survey.presses)
        if topics and not would_set_state and not self._is_command:
            self._boot_with_requests(topics)
        else:
            self._boot(self._has_shown_rhythm)
        if not (self._capture.clients or survey.is_cluster or survey.pages or self._find_signs(self._capture.ended_s)):
            self._require_complete_project(self._names[0])
        self._require_logins()
        self._name_errors_and_floods()
        states = self._power.state(self._names).values()
        self._capture.stand_ins = sorted({name for state in states for name in state.evidence.get("stand_ins", ())})
        self._capture.survey = survey
        self._capture.is_imitated = not self._is_command
        self._advise_on_idle_boards()
        TrialFaults(self._lab, survey, self._capture, self._find_signs(self._capture.ended_s)).start_apart()
        return self._capture

    def _name_errors_and_floods(self) -> None:
        capture, survey = self._capture, self._options.survey
        working_boards = {
            *survey.pages,
            *(board for sign in self._find_signs(capture.ended_s) for board in sign.periods_s),
        }
        for board, lines in capture.lines.items():
            if line := find_flood(lines):
                self._notify(f"warning: {board} prints without a pause, mostly {line!r}, which makes each run slow")
            death = describe_first_death(text for _, text in lines)
            if death and board in survey.activities:
                survey.activities[board].has_lost_task = True
            if not (error := find_repeated_error(lines)):
                if death:
                    self._notify(f"warning: on {board}, {death}")
                continue
            problem = f"{board} keeps raising {error}, even without any outage"
            if board not in working_boards and not survey.list_peers(board) and self._options.is_patient:
                stand_ins = self._power.state([board])[board].evidence.get("stand_ins", ())
                advice = self._advise_on_idleness(board) + advise_on_web_server(stand_ins)
                raise CannotStartError("\n".join([f"{problem}, and shows no work", *advice]))
            self._notify(f"warning: {problem}")

    def _advise_on_idleness(self, board: str) -> list[str]:
        if self._is_command:
            return []
        stand_ins = self._power.state([board])[board].evidence["stand_ins"]
        return advise_on_devices(stand_ins) + advise_on_settings(self._load_project(board))

    def _note_rare_habits(self) -> None:
        """A board may call the internet, or create a file, too rarely for the survey to have seen it."""
        states = self._power.state(self._names)
        for board, activity in self._options.survey.activities.items():
            activity.add_habits(Activity.from_json(states[board].evidence["activity"]))

    def _advise_on_idle_boards(self) -> None:
        """A program may catch the error that keeps it from working, and then wait, retry or restart."""
        survey = self._options.survey
        working_boards = {board for sign in self._find_signs(self._capture.ended_s) for board in sign.periods_s}
        working_boards |= {*survey.pages, *self._capture.clients}
        for board in self._names:
            if (
                board not in working_boards
                and not survey.list_peers(board)
                and (advice := self._advise_on_idleness(board))
            ):
                self._notify(f"note      {board} shows no work. {'. '.join(advice)}")

    def _boot_with_requests(self, topics: list[str]) -> None:
        """Looks for a message that the boards answer. A crash on nonsense is no fault of theirs."""
        first_boot, self._first_boot_end_s = self._capture, self._capture.elapsed_s
        self._reserve_s = self._lab.read_budget_s() / 2
        unanswered: dict[PeriodicRequest, OutputCapture] = {}
        period_s = command_topics.REQUEST_PERIOD_S
        for topic, text in product(topics, command_topics.TRIAL_TEXTS):
            if unanswered and (topic != next(iter(unanswered)).topic or not self._can_try_more()):
                break
            request = PeriodicRequest(period_s, text, topic)
            is_taken = self._try_request(first_boot, request)
            if is_taken and (slower_s := self._find_slower_period_s()):
                request, period_s = replace(request, every_s=slower_s), slower_s
                is_taken = self._try_request(first_boot, request)
            if is_taken and is_answered(self._capture):
                return
            if is_taken:
                unanswered[request] = self._capture
        self._boot_without_answers(first_boot, unanswered)

    def _boot_without_answers(
        self, first_boot: OutputCapture, unanswered: Mapping[PeriodicRequest, OutputCapture]
    ) -> None:
        """Goes on without test messages, unless one has an effect, or the boards show nothing else."""
        unasked = self._go_on_from(first_boot)
        asked_s = max((asked.heard_until_s - (asked.powered_s or 0.0) for asked in unanswered.values()), default=0.0)

        def list_needed_requests() -> list[PeriodicRequest]:
            effective = [request for request, asked in unanswered.items() if has_effect(asked, unasked)]
            shows_work = self._options.survey.pages or self._find_signs(unasked.heard_until_s)
            return effective or ([] if shows_work else [*unanswered])

        # What the boards do by themselves, they have to show in as much time as they had with the messages.
        self._boot(
            lambda elapsed_s: elapsed_s >= asked_s and self._has_shown_rhythm(elapsed_s),
            is_last=lambda: not list_needed_requests(),
        )
        if needed := list_needed_requests():
            if self._try_request(first_boot, replace(needed[0], unanswered=True)):
                return
            self._capture = unasked
        else:
            unasked.ignored_request = next(iter(unanswered), None)
        unasked.is_harmed_by_requests = unasked.ignored_request is None

    def _go_on_from(self, first_boot: OutputCapture) -> OutputCapture:
        """Forgets the boots since the first. Their time is left out too, or it would look like a silence."""
        self._capture = deepcopy(first_boot)
        self._capture.started_s += first_boot.elapsed_s - self._first_boot_end_s
        return self._capture

    def _can_try_more(self) -> bool:
        return self._options.is_patient and self._lab.read_budget_s() >= self._reserve_s

    def _find_slower_period_s(self) -> float:
        """The interval of the campaign's test messages, if it is yet to be tried; otherwise 0.

        A board that takes one message each time round its loop falls behind a shorter one, and seems not to answer.
        """
        request = self._capture.request
        is_untried = request is not None and request.every_s == command_topics.REQUEST_PERIOD_S
        if not (is_untried and self._lab.is_simulated and self._can_try_more()):
            return 0.0
        signs = self._find_signs(self._capture.heard_until_s)
        if not signs or signs[0].is_answer:
            return 0.0
        period_s = command_topics.choose_request_period_s(add_period_margin_s(max(signs[0].periods_s.values())))
        return period_s if period_s > command_topics.REQUEST_PERIOD_S else 0.0

    def _try_request(self, first_boot: OutputCapture, request: PeriodicRequest) -> bool:
        """Returns whether the boards took it again and again, without an exception, and went on reporting."""
        capture = self._go_on_from(first_boot)
        capture.request = request
        capture.last_reads_s.clear()
        topics = self._list_due_topics()
        taking_timeout_s = max(TAKING_TIMEOUT_S, MAX_UNANSWERED_REQUESTS * request.every_s)
        is_enough = self._has_shown_rhythm if request.unanswered else self._has_shown_reaction

        def has_shown_all(elapsed_s: float) -> bool:
            is_settled = self._keeps_taking_requests() or self._has_raised() or elapsed_s > taking_timeout_s
            return is_settled and (not topics or elapsed_s > 2 * SILENCED_S) and is_enough(elapsed_s)

        def is_chosen() -> bool:
            return request.unanswered or (is_answered(capture) and not self._find_slower_period_s())

        with suppress(ProgramEndedError):
            self._boot(has_shown_all, is_last=is_chosen)
            return self._keeps_taking_requests() and not (self._has_raised() or self._is_silenced())
        return False

    def _keeps_taking_requests(self) -> bool:
        """Whether the boards that have taken a test message have also taken one after several had come.

        A board need not show an answer, as a lamp does not. But one whose listener has stopped reads no more. Only a
        project's reads can be seen.
        """
        capture, times_s = self._capture, self._capture.request_times_s
        if self._is_command:
            return True
        # A short --listen sends only a few, and the last of those may still be on its way.
        needed_count = MIN_TAKEN_REQUESTS if self._options.is_patient else min(MIN_TAKEN_REQUESTS, len(times_s) - 1)
        if not (capture.last_reads_s and times_s) or len(times_s) < needed_count:
            return False
        return min(capture.last_reads_s.values()) >= times_s[max(1, needed_count) - 1]

    def _list_due_topics(self) -> set[str]:
        """A program may catch its error and stop working. Only simulated time is cheap enough to wait for that."""
        can_wait = self._lab.is_simulated and self._options.is_patient
        return self._options.survey.list_recurring_topics() if can_wait else set()

    def _is_silenced(self) -> bool:
        """Whether a topic that recurred without test messages has stopped soon after they began."""
        capture = self._capture
        since_s = (capture.powered_s or 0.0) + SILENCED_S
        topics = {name for client in capture.clients.values() for at_s, name in client.topics if at_s > since_s}
        return bool(capture.request and self._list_due_topics() - topics)

    # When to stop listening. Each takes the seconds since the power came.

    def _has_started(self, elapsed_s: float) -> bool:
        capture = self._capture
        if capture.clients:  # its subscriptions follow at once
            return elapsed_s > max(capture.connect_times_s.values()) + 1
        if self._is_command:
            return elapsed_s > LOGIN_TIMEOUT_S or bool(self._find_signs())
        survey = self._options.survey
        return elapsed_s > (LOGIN_TIMEOUT_S if survey.client_ids else SUBSCRIBER_TIMEOUT_S) or not survey.mqtt_boards

    def _has_shown_rhythm(self, elapsed_s: float) -> bool:
        signs, clients = self._find_signs(), self._capture.clients.values()
        survey = self._options.survey
        working_boards = {*survey.pages, *(board for sign in signs for board in sign.periods_s)}
        may_differ = survey.is_cluster or self._options.under_test.programs
        if may_differ and len(working_boards) < len(self._names) and elapsed_s < LOGIN_TIMEOUT_S:
            return False
        if self._find_reports() or (working_boards and not clients):
            return True
        if any(sign.is_answer for sign in signs):
            return elapsed_s > REPORT_TIMEOUT_S or not any(client.topics for client in clients)
        if signs or any(client.subscriptions for client in clients):
            return elapsed_s > SUBSCRIBER_TIMEOUT_S
        return elapsed_s > (SILENT_TIMEOUT_S if clients else LOGIN_TIMEOUT_S)

    def _has_shown_reaction(self, elapsed_s: float) -> bool:
        """Whether it is clear by now if the boards answer the test message."""
        capture = self._capture
        asked_s = capture.elapsed_s - min(capture.request_times_s, default=capture.elapsed_s)
        if self._has_raised() or (asked_s > ANSWER_TIMEOUT_S and not list_output_since_request(capture)):
            return True
        if is_answered(capture):
            return self._has_shown_rhythm(elapsed_s)
        has_had_chance = len(capture.request_times_s) > MAX_UNANSWERED_REQUESTS
        # In the simulator, the rhythm decides whether the message is tried again at a longer interval.
        is_over = has_had_chance and (not self._lab.is_simulated or self._has_shown_rhythm(elapsed_s))
        return is_over or not self._can_try_more()

    def _has_raised(self) -> bool:
        return any(TRACEBACK_HEADER in text for text in list_output_since_request(self._capture))

    def _find_signs(self, until_s: float | None = None) -> list[Suggestion]:
        capture = self._capture
        lines = {board: [*entries] for board, entries in capture.lines.items()}  # another thread adds to them
        suggestions = build_suggestions(
            lines, capture.clients, capture.start_times_s, until_s or capture.elapsed_s, capture.request_times_s
        )
        return [suggestion for suggestion in suggestions if suggestion.periods_s and not suggestion.mentions_failure]

    def _find_reports(self) -> list[Suggestion]:
        return [sign for sign in self._find_signs() if sign.health_check[0] == TOPIC and not sign.is_answer]

    # One boot.

    def _boot(self, is_enough: Callable[[float], bool], is_last: Callable[[], bool] = lambda: True) -> None:
        """is_last: whether, by what the boards have shown, the campaign will go by this boot."""
        capture, options = self._capture, self._options
        previous_exits = {name: state.evidence["exit"] for name, state in self._power.state(self._names).items()}
        self._lab.request("link", "events")  # those of the last boot's end
        powered_s = capture.powered_s = capture.elapsed_s
        capture.start_times_s.append(powered_s)
        self._lab.on_line, self._lab.on_message = capture.on_console_line, capture.on_message
        self._power.on(self._names)
        started_digest = self._digest_flash()
        try:
            while True:
                self._listen(previous_exits)
                elapsed_s = capture.uptime_s
                if elapsed_s < min(STARTUP_S, options.listen_s / 4):
                    started_digest = self._digest_flash()
                if elapsed_s >= options.listen_s / 2 and (not options.is_patient or self._should_stop(is_enough)):
                    break
            capture.has_written_flash = self._digest_flash() != started_digest
            if self._should_watch() and is_last():
                self._watch(previous_exits)
                if not capture.has_written_flash:  # no cut could wait for a write that comes so rarely
                    started_digest = self._digest_flash()
            capture.record_end_time()
            self._note_rare_habits()
            if len(capture.start_times_s) > 1:
                faults = TrialFaults(self._lab, options.survey, capture, self._find_signs())
                faults.listen_apart()
                faults.listen_without_network()
        finally:
            self._power.off(self._names)
            for name in self._names:
                self._lab.finish_output(name)
        capture.has_written_flash = self._digest_flash() != started_digest

    def _listen(self, previous_exits: dict[str, str]) -> None:
        poll_count = POLLS_PER_LOOK if self._capture.request else 1
        for _ in range(poll_count):
            self._sleep(POLL_INTERVAL_S * POLLS_PER_LOOK / poll_count)
            self._send_due_request()
        self._capture.on_link_events(self._lab.request("link", "events"))
        self._require_running_program(previous_exits)

    def _should_watch(self) -> bool:
        """Not in the first boot, nor in one in which a test message has harmed the boards."""
        capture, options = self._capture, self._options
        if not (self._lab.is_simulated and options.is_patient and options.watch_s and capture.start_times_s[1:]):
            return False
        return not (self._has_raised() or self._is_silenced()) and self._has_shown_rhythm(capture.uptime_s)

    def _watch(self, previous_exits: dict[str, str]) -> None:
        listen, until_s = partial(self._listen, previous_exits), self._options.watch_s
        if warning := watch_without_faults(self._lab, self._capture, self._find_signs, listen, until_s):
            self._notify(f"warning: even without any outage, {warning}")

    def _should_stop(self, is_enough: Callable[[float], bool]) -> bool:
        elapsed_s = self._capture.uptime_s
        if self._lab.read_budget_s() < MIN_BUDGET_S:
            return True
        if elapsed_s > REPORT_TIMEOUT_S and not self._has_announced_wait:
            self._has_announced_wait = True
            self._notify(
                "Nothing has repeated yet; listening for up to a few more minutes (--listen sets the time) ..."
            )
        return is_enough(elapsed_s)

    def _send_due_request(self) -> None:
        capture, request = self._capture, self._capture.request
        powered_s = capture.powered_s or 0.0
        if request is None or capture.ready_s is None or capture.ready_s < powered_s:
            return
        times_s = capture.request_times_s
        number = len(times_s) + 1
        if times_s:
            due_s = times_s[0] + request.every_s * (number - 1 + request_lateness(number))
        elif self._options.is_patient:  # a report that comes too often before the first message counts as no answer
            due_s = powered_s + find_first_request_s(request, capture.ready_s - powered_s)
        else:
            due_s = capture.ready_s + 1
        if capture.elapsed_s >= due_s:
            times_s.append(capture.elapsed_s)
            for topic in command_topics.fill_in_names(request.topic, capture.clients):
                self._lab.publish(topic, request.text.replace("{count}", str(number)))

    def _require_running_program(self, previous_exits: dict[str, str]) -> None:
        capture = self._capture
        require_capable_broker(capture.lacking_features)
        if capture.unsupported_protocols and not capture.clients:
            raise (UsageError if "TLS" in capture.unsupported_protocols else RigError)(
                describe_unsupported_protocol(min(capture.unsupported_protocols))
            )
        for name, state in self._power.state(self._names).items():
            if self._is_command and state.evidence["exit"] not in (previous_exits[name], "exit 0"):
                self._sleep(POLL_INTERVAL_S)  # let its last output arrive
                raise ProgramEndedError(f"the command ended with {state.evidence['exit']}{self._quote(name)}")
            if not self._is_command and name in capture.prompt_line_counts:
                if not capture.request_times_s:
                    self._require_complete_project(name)
                raise self._explain_ending(name, state.evidence.get("stand_ins", ()))

    def _explain_ending(self, board: str, stand_ins: Collection[str]) -> ProgramEndedError:
        failure = find_start_failure(self._list_program_lines(board))
        owner = f"{board}'s" if len(self._names) > 1 else "the"
        problem = f"{owner} program ended, and left the board at its prompt{self._quote(board)}"
        message = "\n".join([problem, *advise_on_ending(self._load_project(board), failure, stand_ins)])
        if failure and failure.exception == "OSError" and (servers := self._options.survey.list_servers_of(board)):
            message += f"\n{EARLY_CALL_ADVICE.format(server=servers[0])}"
        if failure and failure.exception == "MemoryError":
            return OutOfMemoryError(message, board, failure.at_s - (self._capture.powered_s or 0.0))
        return ProgramEndedError(message)

    def _require_logins(self) -> None:
        """A campaign without the broker's outages would pass a program whose only link was never tried."""
        survey = self._options.survey
        for board in sorted(survey.mqtt_boards - {*self._capture.clients, *survey.client_ids}):
            problem = f"{board} has an MQTT client or called the broker, but never logged in"
            if survey.list_peers(board) or board in survey.pages:
                self._notify(f"note      {problem}, so that link is not tested")
                continue
            self._require_complete_project(board)
            advice = advise_on_settings(self._load_project(board))
            advice = advice or ["Check its settings; if it is slow, give a longer --listen"]
            raise CannotStartError("\n".join([problem + self._quote(board), *advice]))

    def _load_project(self, board: str) -> Project:
        under_test = self._options.under_test
        return load_project(Path(under_test.program_for_board(board)), under_test.library)

    def _require_complete_project(self, board: str) -> None:
        under_test, lines = self._options.under_test, [text for _, text in self._capture.lines[board]]
        program = under_test.program_for_board(board)
        if program and (advice := explain_missing_part(Path(program), under_test.library, lines)):
            raise CannotStartError(advice + self._quote(board))

    def _list_program_lines(self, board: str) -> list[tuple[float, str]]:
        """Those up to the end of its program, each with its time."""
        capture = self._capture
        end = capture.line_count_at_exit if self._is_command else capture.prompt_line_counts.get(board)
        return [(at_s, text) for at_s, text in capture.lines[board][:end] if not notices.is_end_of_program(text)]

    def _quote(self, board: str) -> str:
        lines = without_lab_frames([text for _, text in self._list_program_lines(board)])
        start = max(0, len(lines) - QUOTED_LINE_COUNT)
        while start and lines[start].startswith(" "):  # the frames of a traceback
            start -= 1
        return "".join(f"\n  {text}" for text in lines[start:]) or " and printed nothing"

    def _digest_flash(self) -> bytes:
        with suppress(FileNotFoundError), self._lab.flash_path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").digest()
        return b""
