"""Builds a campaign for the firmware on a user's boards, from the boards' output and the user's answers.

Must not depend on how questions are asked; the command handles that.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ....config.campaign.file import Campaign, load_campaign
from ....config.campaign.toml_format import format_campaign
from ....config.campaign.under_test import UnderTest
from ....config.faults.kinds import BROKER, KINDS, LINKS, ROAMING
from ....config.rig.health_checks import HTTP, LINE, RUNNING_SIGN, TOPIC, BoardOverrides, HealthCheckSpec
from ....contracts import Support
from ....errors import RigError, UsageError
from ....history.stand_ins import StandIns
from ....util.patterns import TimeLimitedPattern
from ..checks.lockstep import MIN_BOARDS
from ..lab.page_visits import VISIT_PAUSE_S
from ..projects.activity import Activity
from ..projects.start_failures import advise_on_web_server
from ..projects.stored import ProjectCopy
from . import cluster_interview, field_outages, storage_patterns, suggestions
from .command_topics import NO_ANSWER, PromptFunction, add_requests, fill_in_names
from .field_outages import FaultTargets
from .listening import ObservedMqttClient, OutputCapture, TimedTexts
from .suggestions import MAX_CHOICES, PERIOD_MARGIN_FACTOR, STEADY_PERIOD_S, Suggestion
from .unasked import rank_unasked_first

STARTUP_MARGIN_FACTOR = 1.5  # the time from a start to the first sign may be this many times the one seen
NOTICE_S = 120.0  # enough for a ping each minute, and a minute for its answer
BACKOFF_S = 120.0
MAX_MISSES = 2  # each takes its `back_within_s` and more, so slow boards get only one
MAX_TIME_S = 3600.0  # the limit of the times in [under_test]
SEARCH_S = 600.0
# These stand in place of the keys that only the program's author can know.
STATE_EXAMPLE = """\
# If the boards must agree on something, name the line that shows it:
# state = { line = '^colour (?P<value>.+)' }
"""
INPUTS_EXAMPLE = """\
# Unless their state changes by itself, name what changes it, such as a button:
# inputs = [{ each_fault = true, pin = 0 }]
"""
CALLS_EXAMPLE = """\
# The longest usual time between two calls of a board to its web server, or 0 if it need not call again:
# calls_every_s = { b1 = 60 }
"""
FILE_HEADER = """\
Power and network fail and return, while the boards run their firmware unchanged.
docs/guides/own-firmware.md explains the keys. Run it with: brownout run {file} --rig {rig}
"""


@dataclass(frozen=True)
class PatternOptions:
    """Regular expressions from the command line. If `works` is given, no questions are asked about lines."""

    works: str | None = None
    promised: str | None = None
    found: str | None = None
    alone: str | None = None

    def __post_init__(self) -> None:
        suggestions.validate_pattern(self.alone or "")
        suggestions.validate_pattern(self.works or "")
        for expression in filter(None, (self.promised, self.found)):
            suggestions.validate_pattern(expression, "key", "value")


@dataclass(frozen=True)
class Interview:
    """The outcome. idle_boards: those that showed no sign of work. retained_command: its topic and text."""

    under_test: UnderTest
    idle_boards: list[str]
    retained_command: tuple[str, str] | None
    period_s: float = 1.0
    possible_local_work: Suggestion | None = None  # a line that may be such, but was not seen without a network
    is_cluster: bool = False  # the boards talk to each other
    signs: Mapping[str, Suggestion] = field(default_factory=dict)  # the chosen sign of work, by board


def interview_user(
    capture: OutputCapture, options: PatternOptions, prompt: PromptFunction, failed: Collection[HealthCheckSpec] = ()
) -> Interview:
    """failed: signs of work that did not come when the campaign was tried."""
    prompt_unless_given = prompt if options.works is None else lambda _question, _choices, default: default
    clients = _match_clients_to_boards(capture, prompt_unless_given)
    all_suggestions = _list_suggestions(capture, clients, failed)

    # What shows that a board works, and how long that may take.
    suggestion_by_board = _choose_health_checks(all_suggestions, capture, options, prompt)
    local_work = _choose_local_work(suggestion_by_board, all_suggestions, capture, clients, options)
    under_test = _build_health_settings(suggestion_by_board, local_work, clients)
    period_s = _find_longest_period_s(suggestion_by_board, local_work, all_suggestions, options)
    under_test = _add_time_limits(under_test, period_s, suggestion_by_board, uses_broker=bool(clients))

    # What it stores, and what may be sent to it.
    under_test = _add_storage_patterns(under_test, all_suggestions, capture.distinct_lines, options, prompt)
    if needs_requests := any(suggestion.is_answer for suggestion in suggestion_by_board.values()):
        under_test = replace(under_test, ask=capture.request)
    working_clients = {board: client for board, client in clients.items() if board in suggestion_by_board}
    under_test, retained_command = add_requests(under_test, working_clients, prompt_unless_given, capture)

    if under_test.ask and any(suggestion.also_answers for suggestion in suggestion_by_board.values()):
        # Answers on the topic of a board's reports would hide that the reports have stopped.
        under_test = replace(under_test, ask=replace(under_test.ask, also_without=True))

    # What the boards share.
    if is_cluster := cluster_interview.is_cluster(capture, [*clients.values()]):
        under_test = cluster_interview.add_shared_state(under_test, capture, all_suggestions, prompt_unless_given)
        under_test = under_test if needs_requests else cluster_interview.limit_requests(under_test, capture)
    under_test = cluster_interview.add_needs(under_test, capture, suggestion_by_board)

    idle_boards = [board for board in capture.lines if board not in suggestion_by_board]
    unproven = None if any(local_work.values()) else _find_possible_local_work(all_suggestions)
    return Interview(under_test, idle_boards, retained_command, period_s, unproven, is_cluster, suggestion_by_board)


def _list_suggestions(
    capture: OutputCapture, clients: Mapping[str, ObservedMqttClient], failed: Collection[HealthCheckSpec]
) -> list[Suggestion]:
    """All lines, topics and pages from which the user may choose, with the best sign of work first."""
    heard = suggestions.build_suggestions(
        capture.lines, clients, capture.start_times_s, capture.ended_s, capture.request_times_s
    )
    heard = rank_unasked_first(capture, heard)

    def drop_failed(candidates: list[Suggestion]) -> list[Suggestion]:
        return [replace(one, periods_s={}) if one.health_check in failed else one for one in candidates]

    signs = drop_failed(_add_pages(capture, [one for one in heard if not one.is_echo]))
    signs += drop_failed(_suggest_delivery(capture, signs))
    signs = cluster_interview.drop_answers(capture, signs)
    signs += drop_failed(cluster_interview.suggest_running(capture, signs))
    # An echo is no sign of work, but it may report a value that was stored.
    return signs + [one for one in heard if one.is_echo]


def _build_health_settings(
    suggestion_by_board: Mapping[str, Suggestion],
    local_work: Mapping[str, HealthCheckSpec | None],
    clients: Mapping[str, ObservedMqttClient],
) -> UnderTest:
    """The first board's signs are the default. A board gets settings of its own for what differs."""
    checks_by_board = {board: (one.health_check, local_work[board]) for board, one in suggestion_by_board.items()}
    default_checks = next(iter(checks_by_board.values()))
    overrides_by_board = {}
    for board, checks in checks_by_board.items():
        topic_name = suggestion_by_board[board].topic_names.get(board, "")
        overrides = BoardOverrides() if checks == default_checks else BoardOverrides(*checks)
        overrides = replace(
            overrides, topic_name="" if topic_name == board else topic_name, **_client_identity(clients.get(board))
        )
        if overrides != BoardOverrides():
            overrides_by_board[board] = overrides
    return UnderTest(*default_checks, boards=overrides_by_board, staggered=len(clients) >= MIN_BOARDS)


def _find_longest_period_s(
    suggestion_by_board: Mapping[str, Suggestion],
    local_work: Mapping[str, HealthCheckSpec | None],
    all_suggestions: Sequence[Suggestion],
    options: PatternOptions,
) -> float:
    """Among the chosen signs of work, and of local work."""
    periods_s = [
        suggestion.periods_s.get(board, 0)
        for suggestion in all_suggestions
        if not suggestion.is_echo
        for board, chosen in suggestion_by_board.items()
        if suggestion.health_check in (chosen.health_check, local_work[board])
    ]
    # An expression that the user has typed is not among the suggestions.
    periods_s += next(iter(suggestion_by_board.values())).periods_s.values()
    if options.alone is not None:
        periods_s += _suggestion_from_pattern(options.alone, all_suggestions).periods_s.values()
    return max(periods_s, default=1.0)


def _add_time_limits(
    under_test: UnderTest, period_s: float, suggestion_by_board: Mapping[str, Suggestion], *, uses_broker: bool
) -> UnderTest:
    every_s = suggestions.add_period_margin_s(period_s)
    startup_s = round(STARTUP_MARGIN_FACTOR * max(suggestion.delay_s for suggestion in suggestion_by_board.values()))
    return replace(
        under_test,
        every_s=min(every_s, MAX_TIME_S),
        back_within_s=min(max(UnderTest.back_within_s, 2 * every_s, float(startup_s)), MAX_TIME_S),
        backoff_s=BACKOFF_S if uses_broker else 0.0,
        notice_within_s=min(max(NOTICE_S, 2 * every_s), MAX_TIME_S) if uses_broker else 0.0,
        stop_after_misses=MAX_MISSES if period_s < 2 * STEADY_PERIOD_S else 1,
    )


def _find_possible_local_work(all_suggestions: Sequence[Suggestion]) -> Suggestion | None:
    lines = (one for one in all_suggestions if one.may_show_local_work and one.health_check != RUNNING_SIGN)
    return next(lines, None)


def _add_pages(capture: OutputCapture, others: list[Suggestion]) -> list[Suggestion]:
    """A page shows more than a line, since it needs the network. Only a board's reports to its broker come before."""
    pages: dict[str, Suggestion] = {}
    for board, page in capture.survey.pages.items():
        suggestion = pages.setdefault(page.url, Suggestion((HTTP, page.url), f"its page at port {page.port}"))
        # After an outage, a visitor may have to queue behind one that has given up.
        suggestion.periods_s[board] = round(VISIT_PAUSE_S + 2 * page.seconds, 1)
    place = int(any(first.health_check[0] == TOPIC and first.periods_s and not first.is_answer for first in others[:1]))
    return [*others[:place], *pages.values(), *others[place:]]


def _suggest_delivery(capture: OutputCapture, others: Sequence[Suggestion]) -> list[Suggestion]:
    """The last resort, for a board that takes commands and says nothing: the broker can pass it the test messages."""
    request = capture.request
    if request is None or any(other.periods_s and not other.mentions_failure for other in others):
        return []
    names = {board: fill_in_names("{board}", {board: client}).pop() for board, client in capture.clients.items()}
    if len(fill_in_names(request.topic, capture.clients)) < len(names):
        return []  # the topic identifies no board
    periods_s = dict.fromkeys(names, request.every_s)
    return [Suggestion((TOPIC, request.topic), f"it gets {request.topic}", periods_s, names, is_answer=True)]


def _match_clients_to_boards(capture: OutputCapture, prompt: PromptFunction) -> dict[str, ObservedMqttClient]:
    """Maps each board to its MQTT client. Asks the user about clients that no console names."""
    clients_by_board: dict[str, ObservedMqttClient] = {}
    unnamed_clients = []
    for client in capture.clients.values():
        if board := suggestions.identify_client_board(
            client, capture.lines, [name for name in capture.lines if name not in clients_by_board]
        ):
            clients_by_board[board] = client
        elif client.address or client.client_ids[-1]:
            unnamed_clients.append(client)
    for client in sorted(
        unnamed_clients, key=lambda candidate: (len(candidate.client_ids) < 2, not candidate.topics)
    ):  # restarted ones first
        if not (unmatched_boards := [name for name in capture.lines if name not in clients_by_board]):
            break
        address_text = f" from {client.address}" if client.address else ""
        topic_text = f" and publishes {client.topics[-1][1]}" if client.topics else ""
        choices = {name: _describe_last_line(capture.lines[name]) for name in unmatched_boards} | {
            NO_ANSWER: "it is another device"
        }
        question = f"Which board connects as `{client.client_ids[-1]}`{address_text}{topic_text}?"
        board = _prompt_for_choice(
            prompt,
            question,
            choices,
            suggestions.guess_client_board(client, capture.lines, unmatched_boards) or NO_ANSWER,
        )
        if board != NO_ANSWER:
            clients_by_board[board] = client
    return clients_by_board


def _describe_last_line(lines: TimedTexts) -> str:
    return f'says "{lines[-1][1]}"' if lines else "says nothing"


def _client_identity(client: ObservedMqttClient | None) -> dict[str, Any]:
    """Returns how a run recognises this client: by its id if that survived a reconnect, otherwise also by address."""
    if client is None:
        return {}
    client_id = client.client_ids[0] if len({*client.client_ids}) == 1 else ""
    return {"client_id": client_id, "address": "" if client_id and len(client.client_ids) > 1 else client.address}


def _prompt_for_choice(prompt: PromptFunction, question: str, choices: Mapping[str, str], default: str) -> str:
    while (answer := prompt(question, choices, default)) not in choices:
        question = f"Answer with one of {', '.join(choices)}."
    return answer


def _prompt_for_suggestion(
    prompt: PromptFunction,
    question: str,
    all_suggestions: list[Suggestion],
    candidates: Sequence[Suggestion],
    default: Suggestion | None,
) -> Suggestion | str:
    """Returns the chosen suggestion, or the text typed instead. A suggestion has the same number in every question."""
    suggestions_by_number = {
        str(all_suggestions.index(suggestion) + 1): suggestion for suggestion in candidates[:MAX_CHOICES]
    }
    choices = {number: _format_suggestion(suggestion) for number, suggestion in suggestions_by_number.items()}
    while (
        answer := prompt(question, choices, NO_ANSWER if default is None else str(all_suggestions.index(default) + 1))
    ).isdigit():
        if answer in suggestions_by_number:
            return suggestions_by_number[answer]
        question = f"{answer} is not one of the choices."
    return answer


def _format_suggestion(suggestion: Suggestion) -> str:
    text = suggestion.example if suggestion.health_check[0] == TOPIC else f'"{suggestion.example}"'
    period_text = (
        f"   ({', '.join(suggestion.periods_s)}: every {max(suggestion.periods_s.values()):g} s)"
        if suggestion.periods_s
        else ""
    )
    return text + period_text


def _choose_health_checks(
    all_suggestions: list[Suggestion], capture: OutputCapture, options: PatternOptions, prompt: PromptFunction
) -> dict[str, Suggestion]:
    """Maps each board to its sign of work. Keeps asking until every board that repeats anything has a sign."""
    boards = list(capture.lines)
    if options.works is not None:
        return dict.fromkeys(boards, _suggestion_from_pattern(options.works, all_suggestions))
    suggestion_by_board: dict[str, Suggestion] = {}
    while candidates := [
        one for one in all_suggestions if {*one.periods_s} - {*suggestion_by_board} and not one.is_echo
    ]:
        remaining_boards = [
            board
            for board in boards
            if board not in suggestion_by_board and any(board in suggestion.periods_s for suggestion in candidates)
        ]
        question = (
            f"Which line or topic says that {' or '.join(remaining_boards) if suggestion_by_board else 'a board'}"
            " works?"
        )
        default = next((suggestion for suggestion in candidates if not suggestion.mentions_failure), None)
        answer = _prompt_for_suggestion(prompt, question, all_suggestions, candidates, default)
        if answer == NO_ANSWER:
            break
        selection = _suggestion_from_pattern(answer, all_suggestions) if isinstance(answer, str) else answer
        suggestion_by_board |= dict.fromkeys(
            [board for board in remaining_boards if board in selection.periods_s] or remaining_boards, selection
        )
    if not suggestion_by_board:
        raise RigError(
            "no board repeated a line or a topic to show that it works. Listen longer (--listen 120), or name a line"
            " (--works)"
            + "".join(f"\n  {board}: {text}" for board, lines in capture.lines.items() for _, text in lines[-3:])
            + "".join(f"\n{advice}" for advice in advise_on_web_server(capture.stand_ins))
        )
    return suggestion_by_board


def _suggestion_from_pattern(expression: str, all_suggestions: Sequence[Suggestion]) -> Suggestion:
    pattern = TimeLimitedPattern(suggestions.validate_pattern(expression))
    matching = [
        suggestion
        for suggestion in all_suggestions
        if suggestion.health_check[0] == LINE and pattern.search(suggestion.example)
    ]
    return Suggestion(
        (LINE, expression),
        expression,
        {board: period_s for suggestion in matching for board, period_s in suggestion.periods_s.items()},
        is_answer=any(one.is_answer for one in matching) and all(one.is_answer for one in matching if one.periods_s),
        is_typed=True,
    )


def _choose_local_work(
    suggestion_by_board: Mapping[str, Suggestion],
    all_suggestions: list[Suggestion],
    capture: OutputCapture,
    clients: Collection[str],
    options: PatternOptions,
) -> dict[str, HealthCheckSpec | None]:
    """Maps each board to its sign of local work: the user's, or a line that was seen to go on without a network."""
    if options.alone is not None:
        return dict.fromkeys(suggestion_by_board, (LINE, options.alone))
    signs: dict[str, HealthCheckSpec | None] = {}
    for board, work in suggestion_by_board.items():
        if board not in clients and not capture.survey.activities.get(board, Activity()).needs_router:
            is_line = work.health_check[0] == LINE and work.health_check != RUNNING_SIGN
            signs[board] = work.health_check if is_line and not clients else None
            continue
        max_period_s = max(STEADY_PERIOD_S / 2, 1.5 * work.periods_s.get(board, 0))  # `every_s` is for both
        candidates = [
            suggestion.health_check
            for suggestion in (work, *all_suggestions)
            if suggestion.may_show_local_work and 0 < suggestion.periods_s.get(board, 0) <= max_period_s
        ]
        offline_lines = capture.offline_lines.get(board, ())
        signs[board] = next((sign for sign in candidates if _is_repeated(sign[1], offline_lines)), None)
    return signs


def _is_repeated(expression: str, lines: Sequence[str]) -> bool:
    pattern = TimeLimitedPattern(expression)
    return sum(bool(pattern.search(line)) for line in lines) >= suggestions.MIN_OFFLINE_LINES


def _add_storage_patterns(
    under_test: UnderTest,
    all_suggestions: list[Suggestion],
    lines: Sequence[str],
    options: PatternOptions,
    prompt: PromptFunction,
) -> UnderTest:
    """Adds the lines in which the firmware reports what it has stored, and what it found at startup."""
    initial_patterns = {"promised": options.promised or under_test.promised, "found": options.found or under_test.found}
    value_suggestions = [
        suggestion for suggestion in all_suggestions if suggestion.key_value_pairs and not suggestion.mentions_failure
    ]
    if options != PatternOptions() or not value_suggestions:
        return replace(under_test, promised=initial_patterns["promised"], found=initial_patterns["found"])
    promised_keys, found_keys = (storage_patterns.captured_keys(text, lines) for text in initial_patterns.values())
    if {*promised_keys} & {*found_keys}:  # the default lines, whose patterns cover every key
        promises = [suggestion for suggestion in all_suggestions if re.search(under_test.promised, suggestion.example)]
        return replace(under_test, writes_within_s=_write_timeout_s(under_test, promises))
    loaded_keys = {
        pair["key"]
        for suggestion in value_suggestions
        if suggestions.LOADED_WORDS.search(suggestion.example)
        for pair in suggestion.key_value_pairs
    }
    value_suggestions.sort(
        key=lambda suggestion: (
            not suggestions.SAVED_WORDS.search(suggestion.example),
            loaded_keys.isdisjoint(pair["key"] for pair in suggestion.key_value_pairs),
        )
    )
    default = value_suggestions[0] if suggestions.SAVED_WORDS.search(value_suggestions[0].example) else None
    saved_line = _prompt_for_suggestion(
        prompt, "Which line says that a value is stored?", all_suggestions, value_suggestions, default
    )
    if saved_line == NO_ANSWER:
        return under_test
    promised_pair = _choose_value_pair(saved_line, prompt, "")
    key = "" if isinstance(promised_pair, str) else promised_pair["key"]

    def rank(suggestion: Suggestion) -> tuple[bool, bool]:
        return all(pair["key"] != key for pair in suggestion.key_value_pairs), suggestions.LOADED_WORDS.search(
            suggestion.example
        ) is None

    saved_words = set() if isinstance(saved_line, str) else {*storage_patterns.WORD.findall(saved_line.example)}
    startup_lines = [suggestion for suggestion in value_suggestions if suggestion is not saved_line]
    startup_lines.sort(
        key=lambda suggestion: -len(saved_words.intersection(storage_patterns.WORD.findall(suggestion.example)))
    )
    startup_lines.sort(
        key=lambda suggestion: (suggestion.is_about_writing, *rank(suggestion), bool(suggestion.periods_s))
    )
    default = next(
        (
            suggestion
            for suggestion in startup_lines[:1]
            if not (suggestion.periods_s or suggestion.is_about_writing or all(rank(suggestion)))
        ),
        None,
    )
    loaded_line = _prompt_for_suggestion(
        prompt, "Which line says what was loaded after a restart?", all_suggestions, startup_lines, default
    )
    if loaded_line == NO_ANSWER:  # then nothing could be compared
        return under_test
    found_pair = _choose_value_pair(loaded_line, prompt, key)
    if isinstance(promised_pair, str) or isinstance(found_pair, str):
        patterns = [
            pair if isinstance(pair, str) else storage_patterns.pattern_for_key_value_pair(pair)
            for pair in (promised_pair, found_pair)
        ]
    else:
        patterns = [*storage_patterns.build_storage_patterns(promised_pair, found_pair, lines, value_suggestions)]
    write_timeout_s = _write_timeout_s(under_test, [] if isinstance(saved_line, str) else [saved_line])
    return replace(under_test, promised=patterns[0], found=patterns[1], writes_within_s=write_timeout_s)


def _write_timeout_s(under_test: UnderTest, promises: Sequence[Suggestion]) -> float:
    """How long to wait for a write, going by the most frequent of these lines."""
    period_s = min((max(suggestion.periods_s.values()) for suggestion in promises if suggestion.periods_s), default=0.0)
    return min(max(under_test.writes_within_s, round(PERIOD_MARGIN_FACTOR * period_s)), MAX_TIME_S)


def _choose_value_pair(line: Suggestion | str, prompt: PromptFunction, key: str) -> re.Match[str] | str:
    """Returns the line's pair that holds the stored value, or a typed expression. key: the value's name, if known."""
    if isinstance(line, str):
        return suggestions.validate_pattern(line, "key", "value")
    if same_key_pairs := [pair for pair in line.key_value_pairs if pair["key"] == key]:
        return same_key_pairs[0]
    pairs = {pair["value"]: pair for pair in line.key_value_pairs}
    if len(pairs) < len(line.key_value_pairs):
        pairs = {pair[0]: pair for pair in line.key_value_pairs}
    verb = suggestions.SAVED_WORDS.search(line.example) or suggestions.LOADED_WORDS.search(line.example)
    after_verb = [text for text, pair in pairs.items() if verb and pair.end() > verb.end()] or list(pairs)
    default = next((text for text in after_verb if storage_patterns.may_hold_stored_value(pairs[text])), after_verb[0])
    choices = {text: pair["key"] for text, pair in pairs.items()}
    return pairs[_prompt_for_choice(prompt, f"Which part of `{line.example}` is the value?", choices, default)]


def build_campaign(under_test: UnderTest, targets: FaultTargets, *, night: bool = False) -> Campaign:
    """Returns every kind of outage, or `endurance` for a night, limited to the faults that these boards support."""
    under_test = replace(under_test, calls_every_s=field_outages.find_call_intervals_s(targets))
    bundled = load_campaign("endurance" if night else "outage")
    campaign = replace(bundled, voters=len(targets.boards), under_test=under_test)
    if campaign.nemesis is not None:
        kinds = [kind for kind in campaign.nemesis.kinds if _can_nemesis_use(kind, targets)]
        if "cut" not in kinds and {*targets.resettable} >= {*targets.boards}:
            kinds.insert(0, "reset")
        if targets.is_cluster and targets.supports("split"):
            kinds.append("split")
        if targets.joined and ROAMING not in kinds:
            kinds.append(ROAMING)
        if not kinds:
            raise UsageError("--night: nothing can cut these boards' power, reset all of them, or cut their network")
        long_s = targets.long_outage_s or field_outages.NIGHT_OUTAGE_S
        long_outage = field_outages.plan_long_outage(targets, long_s) if targets.connected else []
        return replace(
            campaign,
            name="night",
            under_test=replace(under_test, stop_after_misses=0),
            faults=tuple(replace(fault, at_s=20.0) for fault in long_outage),
            nemesis=replace(campaign.nemesis, kinds=tuple(kinds)),
        )
    return field_outages.schedule_outages(replace(campaign, description="each kind of outage, by itself"), targets)


def add_power_cut_search(campaign: Campaign) -> Campaign:
    """Adds the check that tries every state of the flash, of which cuts in real time reach only a few."""
    assert campaign.under_test is not None
    return replace(campaign, under_test=replace(campaign.under_test, search_s=SEARCH_S))


def _is_network_fault(kind: str) -> bool:
    return KINDS[kind].handler in (LINKS, BROKER)


def _can_nemesis_use(kind: str, targets: FaultTargets) -> bool:
    if targets.support[kind] is Support.ABSENT:
        return False
    if KINDS[kind].handler == LINKS:  # the fault may hit any board
        return {*targets.connected} >= {*targets.boards}
    return bool(targets.connected) or not _is_network_fault(kind)


def format_without_secrets(campaign: Campaign, file: str, rig: str, stand_ins: StandIns) -> str:
    """A word that the project has in several places may stay, since the user has to read the patterns."""
    under_test, places = campaign.under_test, stand_ins.places
    source = b"".join(ProjectCopy(under_test).files.values()) if under_test and under_test.program else b""
    places = {text: places[text] for text in places if not (text.isalpha() and source.count(text.encode()) > 1)}
    text = format_campaign_file(StandIns().add(places, stand_ins.names).mask(campaign), file, rig)

    # A pattern that was made from a line has all of a secret except its digits.
    for secret in (secret for secret in places if re.search(r"\d", secret) and re.search("[g-zG-Z]", secret)):
        text = text.replace("".join(suggestions.regex_parts_for_text(secret)), ".+")
    return text


def format_campaign_file(campaign: Campaign, file: str, rig: str) -> str:
    text = format_campaign(campaign, FILE_HEADER.format(file=file, rig=rig))
    under_test = campaign.under_test
    if under_test is None:
        return text
    kinds, examples = {fault.kind for fault in campaign.faults}, ""
    if "split" in kinds and under_test.state is None:
        examples += STATE_EXAMPLE
    if "split" in kinds and not under_test.inputs:
        examples += INPUTS_EXAMPLE
    if "web_error" in kinds and not under_test.calls_every_s:
        examples += CALLS_EXAMPLE
    return text.replace("\n[under_test]\n", f"\n[under_test]\n{examples}", 1)
