"""The part of `new outage`'s questions for boards that talk to each other."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import StateSign
from ....config.campaign.under_test import UnderTest
from ....config.rig.health_checks import LINE, RUNNING_SIGN, HealthCheckSpec
from ....errors import RigError
from ....util.patterns import TimeLimitedPattern
from ..projects.imitated_links import list_radio_buses
from . import cluster_suggestions, suggestions
from .cluster_suggestions import StateChoice
from .command_topics import NO_ANSWER, PromptFunction
from .listening import ObservedMqttClient, OutputCapture
from .mirrors import Mirror, find_mirror
from .suggestions import MAX_CHOICES, Suggestion
from .survey import OUTPUT


def is_cluster(capture: OutputCapture, clients: Sequence[ObservedMqttClient]) -> bool:
    """clients: those of the capture that are boards."""
    return capture.survey.is_cluster or cluster_suggestions.do_clients_talk(clients)


def drop_answers(capture: OutputCapture, all_suggestions: list[Suggestion]) -> list[Suggestion]:
    """Boards that share a state are also tried without test messages, so their sign of work must need none."""
    shares_state = capture.request and capture.survey.is_cluster and find_mirror(capture.survey)
    return [suggestion for suggestion in all_suggestions if not (shares_state and suggestion.is_answer)]


def suggest_running(capture: OutputCapture, others: Sequence[Suggestion]) -> list[Suggestion]:
    """The last resort for boards that print only when something happens. Their state or a peer shows their work."""
    working_boards = {board for other in others if not other.mentions_failure for board in other.periods_s}
    quiet_boards = [board for board in capture.lines if board not in working_boards]
    survey = capture.survey
    # Where a radio is the only link and carried nothing, the run says so. A board that waits for it is not to blame.
    radios = {board for board, activity in survey.activities.items() if activity.uses_espnow}
    have_radios = radios >= {*quiet_boards} or list_radio_buses(capture.stand_ins)
    are_waiting = working_boards and have_radios and not (capture.clients or survey.pages)
    # Beside other boards, a project's quiet MQTT client is judged by its logins. If all are quiet, none can pass.
    are_clients = len(capture.lines) > 1 and survey.client_ids.keys() >= {*quiet_boards}
    # A role without any network, such as a display, can only be asked to keep running. So can an access point.
    # A single board must at least have been seen to do something.
    offline_boards = {board for board, one in survey.activities.items() if not (one.uses_network or one.joins_router)}
    outputs = [(one.source, one.name) for one in survey.sightings if one.kind == OUTPUT]
    is_active = len(capture.lines) == 1 and (capture.has_written_flash or len(outputs) > len({*outputs}) + 1)
    are_passive = (working_boards or is_active) and offline_boards.union(survey.list_access_points()) >= {*quiet_boards}
    # A device that reports only changes has reached its broker or web server, and repeats nothing, not even an error.
    has_reported = bool(capture.clients) or any(activity.uses_web for activity in survey.activities.values())
    reports_changes = bool(survey.activities) and has_reported and not any(other.periods_s for other in others)
    if not (quiet_boards and (survey.is_cluster or are_waiting or are_clients or are_passive or reports_changes)):
        return []
    return [Suggestion(RUNNING_SIGN, "its program runs", dict.fromkeys(quiet_boards, 0.5))]


def _is_printed_apart(sign: HealthCheckSpec, board: str, capture: OutputCapture) -> bool:
    if sign[0] != LINE or not capture.parted_lines:
        return False
    pattern = TimeLimitedPattern(sign[1])
    return all(any(pattern.search(text) for _, text in lines[board]) for lines in capture.parted_lines)


def add_needs(under_test: UnderTest, capture: OutputCapture, chosen_signs: Mapping[str, Suggestion]) -> UnderTest:
    """A board whose sign of work stopped when it was parted from its peers is excused while one of them is away."""
    needs = {}
    for board, chosen in chosen_signs.items():
        has_stopped = chosen.health_check in capture.dependent_signs.get(board, ())
        # Its sign may since have been widened to other states and roles, of which it still showed one.
        if has_stopped and not _is_printed_apart(under_test.health_checks(board)["works"], board, capture):
            needs[board] = capture.survey.list_peers(board)
    # A station's page cannot be reached without its access point. Its other signs were tried apart only in a cluster.
    for board, activity in capture.survey.activities.items():
        if activity.access_points and (board in capture.survey.pages or not capture.survey.is_cluster):
            needs[board] = sorted(activity.access_points.union(needs.get(board, ())))
    return replace(under_test, needs={board: peers for board, peers in needs.items() if peers})


def _list_state_choices(
    under_test: UnderTest, capture: OutputCapture, all_suggestions: Sequence[Suggestion], mirror: Mirror | None
) -> list[StateChoice]:
    """For a project, what a press was seen to change on several boards comes first, whatever its words."""
    survey = capture.survey
    choices = cluster_suggestions.suggest_states(capture, all_suggestions, under_test)
    if not survey.presses:
        return choices
    known_signs = {choice.sign for choice in choices}
    choices += [choice for choice in _suggest_pressed_states(under_test, capture) if choice.sign not in known_signs]
    shared = [choice for choice in choices if not choice.sign.expression and survey.is_shared_by_presses(choice.sign)]
    if mirror is not None and all(choice.sign != mirror.sign for choice in shared):
        # A line that only a press brings is missing after a restart, while an output can always be read.
        is_line_steady = capture.request is None and any(choice.sign in known_signs for choice in shared[:1])
        shared.insert(len(shared) if is_line_steady else 0, StateChoice(mirror.sign, mirror.description, True))
        choices = [choice for choice in choices if choice.sign != mirror.sign]
    likely = [choice._replace(is_likely=True) for choice in shared]
    return likely + [choice for choice in choices if choice not in shared]


def _suggest_pressed_states(under_test: UnderTest, capture: OutputCapture) -> list[StateChoice]:
    """The lines and the outputs that the boards showed while their buttons were tried."""
    survey = capture.survey
    lines = {board: [(0.0, text) for text in survey.list_lines(board)] for board in capture.lines}
    choices = cluster_suggestions.suggest_states(OutputCapture(lines), [], under_test)
    for text in survey.list_common_outputs():
        choices.append(StateChoice(StateSign(expression=text), f"the output {text}", False))
    return choices


def add_shared_state(
    under_test: UnderTest, capture: OutputCapture, all_suggestions: Sequence[Suggestion], prompt: PromptFunction
) -> UnderTest:
    """Adds how the boards of a cluster show their state and their leader, and an input that changes the state."""
    leads, follows = cluster_suggestions.suggest_roles(capture.lines)
    under_test = replace(under_test, leads=leads, follows=follows)
    survey, mirror = capture.survey, find_mirror(capture.survey)
    choices = _list_state_choices(under_test, capture, all_suggestions, mirror)[:MAX_CHOICES]
    presses = () if leads else survey.choose_endless_presses()
    needs_state = under_test.works == RUNNING_SIGN and not (leads or presses or survey.contact_period_s)
    default = "1" if choices and choices[0].is_likely else NO_ANSWER
    texts = {str(number): choice.example for number, choice in enumerate(choices, 1)}
    question = "The boards talk to each other. Which line or topic shows the state on which they must agree?"
    while (answer := prompt(question, texts, default)).isdigit():
        if answer in texts:
            break
        question = f"{answer} is not one of the choices."
    if answer == NO_ANSWER and needs_state:
        raise RigError(
            "the boards repeat no line, and no button changed a line or an output on all of them. Have them print their"
            " state, or write a campaign with `works = { running = true }` and `state = { expression = ... }`, as"
            " docs/guides/own-firmware.md shows"
        )
    if answer == NO_ANSWER:
        return cluster_suggestions.widen_signs_of_work(replace(under_test, inputs=presses), all_suggestions)
    state = (
        choices[int(answer) - 1].sign if answer in texts else StateSign(suggestions.validate_pattern(answer, "value"))
    )
    inputs = mirror.inputs if mirror and state == mirror.sign else survey.choose_inputs_for(survey.find_changes(state))
    return cluster_suggestions.widen_signs_of_work(replace(under_test, state=state, inputs=inputs), all_suggestions)


def limit_election(under_test: UnderTest, capture: OutputCapture) -> UnderTest:
    """Leaves out the boards whose program was never seen to lead or to follow, not even while they were parted."""
    leads = under_test.leads
    if leads is None or not capture.parted_lines:
        return under_test
    patterns = [TimeLimitedPattern(sign.line) for sign in (leads, under_test.follows) if sign]
    programs = {
        under_test.program_for_board(board)
        for lines_by_board in (capture.lines, *capture.parted_lines)
        for board, lines in lines_by_board.items()
        if any(pattern.search(text) for _, text in lines for pattern in patterns)
    }
    boards = tuple(board for board in capture.lines if under_test.program_for_board(board) in programs)
    return under_test if len(boards) == len(capture.lines) else replace(under_test, leads=replace(leads, boards=boards))


def limit_requests(under_test: UnderTest, capture: OutputCapture) -> UnderTest:
    """Test messages may set or spread the boards' state again and again, and so hide a missed update."""
    if under_test.state is None or (request := under_test.ask) is None:
        return under_test
    common_topics = cluster_suggestions.list_common_subscriptions([*capture.clients.values()])
    is_shared = any(topic_matches_sub(topic, request.topic) for topic in common_topics)
    return replace(
        under_test,
        ask=None if is_shared else replace(request, also_without=request.also_without or bool(under_test.inputs)),
    )
