"""Turns boards' output into choices, so that a user can pick a line or a topic instead of writing a regular expression.

Most console lines repeat with different numbers; such lines form one choice. Must not ask questions or listen.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from ..errors import UsageError
from ..rig.signs import LINE, TOPIC, Sign
from .listening import Client, Timed

DECIMAL = re.compile(r"-?\d+(?:\.\d+)?")
NUMBER = re.compile(r"(?<![\w.])-?\d+(?:\.\d+)?(?![\w.])|\b(?:0x)?[\da-fA-F]+\b")  # `add` and `be` may be hex numbers
VALUE = r"[\w+-]+(?:\.\w+)*"
# A word and its value: `offset=12`, `"mode": "eco"` in JSON, `hours: 5.5`, `count 7`.
PAIR = re.compile(rf"""(?P<key>[A-Za-z_]\w*)(?P<between>["']?\s*=\s*["']?|":\s*"?|:?\s+(?=-?\d))(?P<value>{VALUE})""")
FAILURE = re.compile(
    r"^[EW] \(|<err>|<wrn>|\b(?:err|error|warn\w*|fail\w*|timeout|timed out|refused|unable|cannot|could not|retry\w*"
    r"|lost|disconnected|reconnecting|not connected|nan)\b",
    re.IGNORECASE,
)
NETWORK = re.compile(r"mqtt|wi-?fi|wlan|broker|publish|\bsen[dt]|connect|\bip\b|upload|http", re.IGNORECASE)
SAVES = re.compile(r"\b(?:saved|stored|wrote|written|committed|persisted|promised)\b", re.IGNORECASE)
LOADS = re.compile(r"\b(?:loaded|restored|found|read|recovered|resumed)\b", re.IGNORECASE)


@dataclass
class Offer:
    """Lines that differ only in their numbers, or topics that differ only in a board's name.

    every_s: maps each board that keeps repeating the line or topic to its period.
    """

    sign: Sign
    example: str
    every_s: dict[str, float] = field(default_factory=dict)
    names: dict[str, str] = field(default_factory=dict)  # board -> its name in the topic

    @property
    def is_failure(self) -> bool:
        return FAILURE.search(self.example) is not None

    @property
    def pairs(self) -> list[re.Match[str]]:
        """The key-value pairs in the example line."""
        return list(PAIR.finditer(self.example)) if self.sign[0] == LINE else []


def offers(lines: Mapping[str, Timed], clients: Mapping[str, Client]) -> list[Offer]:
    """Returns all choices, with the best sign of work first and failures last. clients: board -> its MQTT client."""
    times: dict[Sign, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    found: dict[Sign, Offer] = {}
    expressions = expressions_for([text for said in lines.values() for _, text in said])
    for board, said in lines.items():
        for at_s, text in said:
            sign = (LINE, expressions[text].replace(r"\ ", " "))
            times[sign][board].append(at_s)
            found[sign] = Offer(sign, text)
    for board, client in clients.items():
        for at_s, topic in client.topics:
            name = name_in(topic, client)
            sign = (TOPIC, "/".join("{board}" if name and level == name else level for level in topic.split("/")))
            times[sign][board].append(at_s)
            found.setdefault(sign, Offer(sign, topic)).names[board] = name
    end_s = max((one[-1] for by_board in times.values() for one in by_board.values()), default=0.0)
    for sign, offer in found.items():
        names = list(offer.names.values())
        for board, heard_s in times[sign].items():
            is_shared = sign[0] == TOPIC and names.count(offer.names[board]) > 1  # the topic identifies no board
            if not is_shared and (every_s := _period_s(heard_s, end_s)):
                offer.every_s[board] = every_s

    def rank(one: Offer) -> tuple[bool, int, bool, bool, float]:
        is_storing = SAVES.search(one.example) is not None
        every_s = max(one.every_s.values(), default=0)
        return one.is_failure, -len(one.every_s), is_storing, one.sign[0] == LINE, every_s

    return sorted(found.values(), key=rank)


def _period_s(times: Sequence[float], end_s: float) -> float:
    """Returns the period, or 0 if the repetition stops. Ignores the longest gap, which may be the restart."""
    if len(times) < 3 or times[-1] - times[0] < 1:
        return 0.0
    gap_s = sorted(after - before for before, after in pairwise(times))[-2]
    return max(0.01, round(gap_s, 2)) if end_s - times[-1] <= 3 * gap_s + 1 else 0.0


def name_in(topic: str, client: Client) -> str:
    """Returns the topic level that looks like the publishing device's name, or an empty string."""
    levels = [level for level in topic.split("/") if level]
    in_id = [level for level in levels if level in client.ids or (len(level) > 2 and level in client.ids[-1])]
    numbered = [level for level in levels if re.search(r"\d", level) and not re.fullmatch(r"v\d+", level)]
    return next(iter([level for level in in_id if level in numbered] + in_id[::-1] + numbered), "")


def named_by(client: Client, lines: Mapping[str, Timed], boards: Collection[str]) -> str:
    """Returns the only board that has this client's name or prints its address, id or name, or else an empty string."""
    words = {client.address, *client.ids, *(name_in(topic, client) for topic in {topic for _, topic in client.topics})}
    mention = re.compile(
        "|".join(rf"(?<![^\W_]){re.escape(word)}(?![^\W_])" for word in words if len(word) > 3) or "^$"
    )
    found = [name for name in boards if name in words or any(mention.search(text) for _, text in lines[name])]
    return found[0] if len(found) == 1 else ""


def likely_board(client: Client, lines: Mapping[str, Timed], boards: Sequence[str]) -> str:
    """Guesses the board of a client that no console names: a silent board, or one that mentions its network."""
    silent = [name for name in boards if not lines[name]]
    networked = [name for name in boards if any(NETWORK.search(text) for _, text in lines[name])]
    return next(iter(silent + networked), "") if client.topics else ""


def stored(pair: re.Match[str], *, keyed: bool = True) -> str:
    """Returns a regular expression for lines like the one that holds `pair`, with groups for its key and value.

        "I (350) stored offset=12"  ->  "^I \\(-?[0-9.]+\\) stored (?P<key>offset)=(?P<value>...)"
    keyed: False leaves the key group empty, for a value that has different names when it is saved and loaded.
    """
    before = PAIR.sub(lambda other: f"{other['key']}{other['between']}\1", pair.string[: pair.start()])
    head = expressions_for([before])[before].replace("\1", VALUE)
    key = f"(?P<key>{pair['key']})" if keyed else f"(?P<key>){pair['key']}"
    return f"{head}{key}{re.escape(pair['between'])}(?P<value>{VALUE})".replace(r"\ ", " ")


def checked(expression: str, *groups: str) -> str:
    """Validates a regular expression that the user typed. Raises UsageError if it is invalid or lacks a group."""
    try:
        known = re.compile(expression).groupindex
    except re.error as error:
        raise UsageError(f"{expression!r}: {error}; allowed: a regular expression of Python") from None
    if not {*groups} <= {*known}:
        raise UsageError(
            f"{expression!r} lacks a key or a value; allowed: an expression with (?P<key>...) and (?P<value>...)"
        )
    return expression


def expressions_for(lines: Sequence[str]) -> dict[str, str]:
    """Maps each line to a regular expression that also matches it with other decimal or hexadecimal numbers.

    Lines that differ only in their numbers show whether 10 is decimal or hex, and whether `add` is a word or a number.
    """
    alike: dict[str, list[list[str]]] = defaultdict(list)
    for line in lines:
        alike[NUMBER.sub("\0", line)].append(NUMBER.findall(line))
    expressions = {}
    for line in set(lines):
        columns = list(zip(*alike[NUMBER.sub("\0", line)], strict=True))
        between = [DECIMAL.split(part) for part in NUMBER.split(line)]
        texts = ["-?[0-9.]+".join(map(re.escape, parts)) for parts in between]
        numbers = [_expression(number, column) for number, column in zip(NUMBER.findall(line), columns, strict=True)]
        expressions[line] = "^" + "".join(one for pair in zip(texts, [*numbers, ""], strict=True) for one in pair)
    return expressions


def _expression(number: str, others: Sequence[str]) -> str:
    """Returns the expression for one position in similar lines. others: the text at that position in each line."""
    if all(DECIMAL.fullmatch(other) for other in others):
        return "-?[0-9.]+"
    if any(character.isdigit() for other in others for character in other):
        return ("0x" if number.startswith("0x") else "") + "[0-9a-fA-F]+"
    return number
