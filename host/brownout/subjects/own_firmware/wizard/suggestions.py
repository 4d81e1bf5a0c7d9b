"""Turns boards' output into choices, so that a user can pick a line or a topic instead of writing a regular expression.

Most console lines repeat with different numbers; such lines form one choice. Must not ask questions or listen.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from math import inf

from ....config.rig.health_checks import LINE, MAX_PATTERN_LENGTH, TOPIC, HealthCheckSpec
from ....errors import UsageError
from ....history.consoles.notices import is_end_of_program
from ....history.consoles.parser import is_start_line
from ....history.consoles.systems import BOOT_LOADER_LINES, ROM_LINES
from ....history.consoles.tracebacks import find_report_lines
from .listening import ObservedMqttClient, TimedTexts
from .lists import OPEN_ENDED_MARKS, find_pattern, mark_lists, mark_lists_in_all

MAX_CHOICES = 9
PERIOD_MARGIN_FACTOR = 3.0  # the time between two signs may be this many times the usual period
STEADY_PERIOD_S = 5.0  # a longer period is the program's own, and varies little
MIN_REPEATING_S = 0.5  # lines that end sooner are a burst
MAX_LOCAL_PERIOD_S = 10.0  # a rarer line is not waited for without a network
MIN_OFFLINE_LINES = 2  # a line that comes so often without a network shows local work
MIN_LONE_GAP_S = 10.0  # two signs this far apart count as a rhythm; waiting for a third would take long
MAX_ANSWER_DELAY_S = 0.6
MAX_POWER_CUT_S = 5.0  # of the one between two boots
TRACEBACK_LINE = re.compile(r'Traceback \(most recent|\s+File ".*", line \d|Use Ctrl-D to exit|Type "help\(\)"')
ANY_DECIMAL, ANY_HEX = "-?[0-9.]+", "[0-9a-fA-F]+"
DECIMAL = re.compile(r"-?\d+(?:\.\d+)?")
NUMBER = re.compile(r"(?<![\w.])-?\d+(?:\.\d+)?(?![\w.])|\b(?:0x)?[\da-fA-F]+\b")  # `add` and `be` may be hex numbers
VALUE = r"[\w+-]+(?:\.\w+)*"
# A word and its value: `offset=12`, `"mode": "eco"` in JSON, `hours: 5.5`, `count 7`.
KEY_VALUE_PAIR = re.compile(
    rf"""(?<![A-Za-z_])(?P<key>[A-Za-z_]\w{{0,63}}+)(?P<between>["']?\s*=\s*["']?|":\s*"?|:?\s+(?=-?\d))(?P<value>{VALUE})"""
)
FAILURE_WORDS = re.compile(
    r"^[EW] \(|<err>|<wrn>|\b(?:err|error|warn\w*|fail\w*|timeout|timed out|refused|unable|cannot|could not|retry\w*"
    r"|lost|disconnected|reconnecting|not connected|nan|\w*(?:error|exception)|errno|(?<!dis)connecting"
    r"|unconfigured|not configured|waiting for (?:\w+ )?(?:wi-?fi|wlan|network|connection|broker))\b",
    re.IGNORECASE,
)
# These complain of a message. In a line that comes by itself they may be harmless, as in `motion: unknown`.
REFUSAL_WORDS = re.compile(
    r"(?<![a-z])(?:unknown|invalid|bad|wrong|illegal|malformed|rejected|denied|ignor\w+|usage|oops|nack|syntax|can't"
    r"|un(?:supported|expected|handled|recogni[sz]ed)|no such|not (?:a|an|valid|found|understood|supported|json))\b",
    re.IGNORECASE,
)
NETWORK_WORDS = re.compile(
    r"mqtt|wi-?fi|wlan|broker|publish|\bsen[dt]|connect|\bip\b|upload|http"
    r"|receiv|topic|message|\bmsg|payload|subscri|\bping",
    re.IGNORECASE,
)
SAVED_WORDS = re.compile(r"\b(?:saved|stored|wrote|written|committed|persisted|promised)\b", re.IGNORECASE)
SAVING_WORDS = re.compile(r"(?<!power.)\b(?:saving|storing|writing|committing|persisting|erasing)\b", re.IGNORECASE)
LOADED_WORDS = re.compile(r"\b(?:loaded|restored|found|read|recovered|resumed)\b", re.IGNORECASE)


@dataclass
class Suggestion:
    """Lines that differ only in their numbers, or topics that differ only in a board's name.

    periods_s: maps each board that keeps repeating the line or topic to its period.
    """

    health_check: HealthCheckSpec
    example: str
    periods_s: dict[str, float] = field(default_factory=dict)
    topic_names: dict[str, str] = field(default_factory=dict)  # board -> its name in the topic
    is_answer: bool = False  # it comes right after the host's test messages, or was seen to need them
    needs_requests: bool = False  # it was not heard before the first of those
    is_echo: bool = False  # it only repeats a test message, or complains of it
    also_answers: bool = False  # it comes by itself, and more often with test messages
    is_typed: bool = False  # the user has written its expression
    has_stopped: bool = False  # in an earlier boot, although it still comes in the last
    delay_s: float = 0.0  # the longest time from a start until it first came
    last_seen_s: float = 0.0

    @property
    def mentions_failure(self) -> bool:
        return FAILURE_WORDS.search(self.example) is not None

    @property
    def may_show_local_work(self) -> bool:
        """Whether it is a line that recurs by itself, and does not speak of the network."""
        is_prompted = self.is_answer or self.needs_requests
        is_line = self.health_check[0] == LINE and bool(self.periods_s)
        return is_line and not (is_prompted or self.mentions_failure or NETWORK_WORDS.search(self.example))

    @property
    def is_about_writing(self) -> bool:
        return bool(SAVED_WORDS.search(self.example) or SAVING_WORDS.search(self.example)) and not LOADED_WORDS.search(
            self.example
        )

    @property
    def key_value_pairs(self) -> list[re.Match[str]]:
        """The key-value pairs in the example line."""
        return list(KEY_VALUE_PAIR.finditer(self.example)) if self.health_check[0] == LINE else []


def _collect_signs(
    lines: Mapping[str, TimedTexts], clients: Mapping[str, ObservedMqttClient]
) -> tuple[dict[HealthCheckSpec, Suggestion], dict[HealthCheckSpec, dict[str, list[float]]]]:
    """Returns a suggestion for each kind of line and each topic, and the times at which each board showed it."""
    arrival_times_by_check: dict[HealthCheckSpec, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    suggestions_by_check: dict[HealthCheckSpec, Suggestion] = {}
    expressions = patterns_for_lines([text for board_lines in lines.values() for _, text in board_lines])
    for board, board_lines in lines.items():
        report_lines = find_report_lines(text for _, text in board_lines)
        for at_s, text in board_lines:
            if text in report_lines:
                continue
            health_check = (LINE, expressions[text])
            arrival_times_by_check[health_check][board].append(at_s)
            suggestions_by_check[health_check] = Suggestion(health_check, text)
    for board, client in clients.items():
        for at_s, topic in client.topics:
            name = device_name_in_topic(topic, client)
            health_check = (
                TOPIC,
                "/".join("{board}" if name and level == name else level for level in topic.split("/")),
            )
            arrival_times_by_check[health_check][board].append(at_s)
            suggestions_by_check.setdefault(health_check, Suggestion(health_check, topic)).topic_names[board] = name
    return suggestions_by_check, arrival_times_by_check


def build_suggestions(
    lines: Mapping[str, TimedTexts],
    clients: Mapping[str, ObservedMqttClient],
    start_times_s: Sequence[float] = (),
    ended_s: float = 0.0,
    request_times_s: Sequence[float] = (),
) -> list[Suggestion]:
    """Returns all choices, with the best sign of work first and failures last.

    clients: board -> its MQTT client. The times: as in OutputCapture.
    """
    suggestions_by_check, arrival_times_by_check = _collect_signs(lines, clients)
    end_s = max(
        [ended_s, *(times_s[-1] for by_board in arrival_times_by_check.values() for times_s in by_board.values())]
    )
    for health_check, suggestion in suggestions_by_check.items():
        if len(health_check[1]) > MAX_PATTERN_LENGTH or (
            health_check[0] == LINE and not can_serve_as_health_check(suggestion.example)
        ):
            continue
        topic_names = list(suggestion.topic_names.values())
        for board, arrival_times_s in arrival_times_by_check[health_check].items():
            # the topic identifies no board
            is_shared = health_check[0] == TOPIC and topic_names.count(suggestion.topic_names[board]) > 1
            if not is_shared and (period_s := _repetition_period_s(arrival_times_s, start_times_s, end_s)):
                suggestion.periods_s[board] = period_s
                suggestion.is_answer |= _follows_requests(arrival_times_s, request_times_s)
                suggestion.needs_requests |= bool(request_times_s) and arrival_times_s[0] > request_times_s[0]
                _describe_boots(suggestion, arrival_times_s, start_times_s, period_s)

    return sorted(suggestions_by_check.values(), key=rank_suggestion)


def rank_suggestion(candidate: Suggestion) -> tuple[bool, bool, bool, int, bool, bool, float]:
    """The best sign of work has the lowest rank."""
    return (
        candidate.mentions_failure,
        candidate.has_stopped or not candidate.periods_s,
        candidate.is_answer,
        -len(candidate.periods_s),
        SAVED_WORDS.search(candidate.example) is not None,
        candidate.health_check[0] == LINE,
        max(candidate.periods_s.values(), default=0),
    )


def _describe_boots(
    suggestion: Suggestion, arrival_times_s: Sequence[float], start_times_s: Sequence[float], period_s: float
) -> None:
    """Adds to the suggestion how soon it came after each start, and whether it lasted until the next."""
    suggestion.last_seen_s = max(suggestion.last_seen_s, arrival_times_s[-1])
    for start_s in start_times_s:
        index = bisect_right(arrival_times_s, start_s)
        suggestion.has_stopped |= index > 0 and start_s - arrival_times_s[index - 1] > 2 * period_s + MAX_POWER_CUT_S
    for start_s, next_start_s in pairwise([*start_times_s, inf]):
        first_s = next((at_s for at_s in arrival_times_s if start_s < at_s < next_start_s), start_s)
        suggestion.delay_s = max(suggestion.delay_s, first_s - start_s)


def _follows_requests(arrival_times_s: Sequence[float], request_times_s: Sequence[float]) -> bool:
    delays_s = [
        at_s - request_times_s[index - 1] for at_s in arrival_times_s if (index := bisect_right(request_times_s, at_s))
    ]
    return len(delays_s) >= 3 and sum(delay_s <= MAX_ANSWER_DELAY_S for delay_s in delays_s) >= 0.8 * len(delays_s)


def _repetition_period_s(arrival_times_s: Sequence[float], start_times_s: Sequence[float], end_s: float) -> float:
    """Returns the period, or 0 if the repetition stops, as a burst of lines at each start does.

    A gap across a start does not count. If the starts are not known, the longest gap may have one, and is ignored.
    """
    pairs = list(pairwise(arrival_times_s))
    gaps_s = sorted(
        after_s - before_s
        for before_s, after_s in pairs
        if bisect_right(start_times_s, before_s) == bisect_right(start_times_s, after_s)
    )
    if not start_times_s:
        gaps_s = gaps_s[:-1]
    if sum(gaps_s) < (MIN_REPEATING_S if len(gaps_s) > 1 or not start_times_s else MIN_LONE_GAP_S):
        return 0.0
    return max(0.01, round(gaps_s[-1], 2)) if end_s - arrival_times_s[-1] <= 2 * gaps_s[-1] + 1 else 0.0


def add_period_margin_s(period_s: float) -> float:
    """The campaign's `every_s` for a sign that was seen with this period."""
    margin_s = (PERIOD_MARGIN_FACTOR - 1) * min(period_s, STEADY_PERIOD_S) + max(0, period_s - STEADY_PERIOD_S) / 5
    return round(max(0.5, period_s + margin_s), 1)


def can_serve_as_health_check(line: str) -> bool:
    """A boot line also comes from a board that never gets to work, and `saving` from one whose saves all fail."""
    if is_end_of_program(line) or TRACEBACK_LINE.match(line):
        return False
    is_rom_line = ROM_LINES.match(line) and not re.match(r"\w+: ", line)  # `mode:DIO`, but not `mode: heating`
    return not (is_start_line(line) or is_rom_line or BOOT_LOADER_LINES.search(line) or SAVING_WORDS.search(line))


def device_name_in_topic(topic: str, client: ObservedMqttClient) -> str:
    """Returns the topic level that looks like the publishing device's name, or an empty string."""
    levels = [level for level in topic.split("/") if level]
    levels_in_id = [
        level for level in levels if level in client.client_ids or (len(level) > 2 and level in client.client_ids[-1])
    ]
    numbered_levels = [level for level in levels if re.search(r"\d", level) and not re.fullmatch(r"v\d+", level)]
    return next(
        iter([level for level in levels_in_id if level in numbered_levels] + levels_in_id[::-1] + numbered_levels), ""
    )


def identify_client_board(client: ObservedMqttClient, lines: Mapping[str, TimedTexts], boards: Collection[str]) -> str:
    """Returns the only board that has this client's name or prints its address, id or name, or else an empty string."""
    identifiers = {
        client.address,
        *client.client_ids,
        *(device_name_in_topic(topic, client) for topic in {topic for _, topic in client.topics}),
    }
    identifier_pattern = re.compile(
        "|".join(rf"(?<![^\W_]){re.escape(identifier)}(?![^\W_])" for identifier in identifiers if len(identifier) > 3)
        or "^$"
    )
    matching_boards = [
        name
        for name in boards
        if name in identifiers or any(identifier_pattern.search(text) for _, text in lines[name])
    ]
    return matching_boards[0] if len(matching_boards) == 1 else ""


def guess_client_board(client: ObservedMqttClient, lines: Mapping[str, TimedTexts], boards: Sequence[str]) -> str:
    """Guesses the board of a client that no console names: a silent board, or one that mentions its network."""
    silent_boards = [name for name in boards if not lines[name]]
    networked_boards = [name for name in boards if any(NETWORK_WORDS.search(text) for _, text in lines[name])]
    return next(iter(silent_boards + networked_boards), "") if client.topics else ""


def validate_pattern(expression: str, *groups: str) -> str:
    """Validates a regular expression that the user typed. Raises UsageError if it is invalid or lacks a group."""
    if len(expression) > MAX_PATTERN_LENGTH:
        raise UsageError(f"an expression has {len(expression)} characters; allowed: up to {MAX_PATTERN_LENGTH}")
    try:
        group_names = re.compile(expression).groupindex
    except re.error as error:
        raise UsageError(f"{expression!r}: {error}; allowed: a regular expression of Python") from None
    if not {*groups} <= {*group_names}:
        groups_text = " and ".join(f"(?P<{group}>...)" for group in groups)
        raise UsageError(f"{expression!r} lacks a {' or a '.join(groups)}; allowed: an expression with {groups_text}")
    return expression


def patterns_for_lines(lines: Sequence[str]) -> dict[str, str]:
    """Maps each line to a regular expression that also matches it with other decimal or hexadecimal numbers.

    Lines that differ only in their numbers show whether 10 is decimal or hex, and whether `add` is a word or a number.
    A list may have any length. The expression for a long line leaves its middle open.
    """
    marked_lines = mark_lists_in_all(dict.fromkeys(lines))
    lines_by_shape: dict[str, list[str]] = defaultdict(list)
    for line in dict.fromkeys(marked_lines.values()):
        lines_by_shape[NUMBER.sub("\0", line)].append(line)
    expressions = {}
    for group in lines_by_shape.values():
        numbers = [NUMBER.findall(line) for line in group]
        column_patterns = [_number_column_pattern(column) for column in zip(*numbers, strict=True)]
        expression_by_number_parts: dict[tuple[str, ...], str] = {}
        for line, line_numbers in zip(group, numbers, strict=True):
            number_parts = tuple(map(_regex_for_number, line_numbers, column_patterns))
            if number_parts not in expression_by_number_parts:
                end = "$" if line.endswith(OPEN_ENDED_MARKS) else ""
                parts = ["^", *_escape_around_numbers(line, number_parts), end]
                expression_by_number_parts[number_parts] = join_with_length_limit(parts, MAX_PATTERN_LENGTH)
            expressions[line] = expression_by_number_parts[number_parts]
    return {line: expressions[marked] for line, marked in marked_lines.items()}


def regex_parts_for_text(text: str) -> list[str]:
    """Returns the expression for a text with any numbers, as one part for each number, list and other character."""
    text = mark_lists(text)
    return _escape_around_numbers(
        text, [_regex_for_number(number, _number_column_pattern([number])) for number in NUMBER.findall(text)]
    )


def join_with_length_limit(parts: Sequence[str], max_length: int) -> str:
    """Joins the parts of an expression. If that is too long, `.*` takes the place of its middle."""
    if sum(map(len, parts)) <= max_length:
        return "".join(parts)
    half_length = max_length // 2 - 1
    head_count, tail_count = (
        bisect_right(list(accumulate(map(len, ordered))), half_length) for ordered in (parts, parts[::-1])
    )
    return "".join([*parts[:head_count], ".*", *parts[len(parts) - tail_count :]])


def _escape_around_numbers(text: str, number_patterns: Sequence[str]) -> list[str]:
    """Escapes the text, with these expressions in place of its numbers. Digits inside words may vary too."""
    parts: list[str] = []
    for text_between, number_pattern in zip(NUMBER.split(text), [*number_patterns, ""], strict=True):
        for index, literal in enumerate(DECIMAL.split(text_between)):
            parts += [ANY_DECIMAL] if index else []
            parts += map(_escape_character, literal)
        parts.append(number_pattern)
    return parts


def _escape_character(character: str) -> str:
    return character if character == " " else find_pattern(character) or re.escape(character)


def _number_column_pattern(column: Sequence[str]) -> str:
    """Returns the expression for the texts at one position of similar lines, or nothing if they are words."""
    if all(DECIMAL.fullmatch(text) for text in column):
        return ANY_DECIMAL
    return ANY_HEX if any(character.isdigit() for text in column for character in text) else ""


def _regex_for_number(number: str, column_pattern: str) -> str:
    return f"0x{column_pattern}" if column_pattern == ANY_HEX and number.startswith("0x") else column_pattern or number
