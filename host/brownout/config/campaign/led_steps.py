"""The [[step]] tables of a campaign: the inputs that the host replays on the boards before they run freely."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ...consistency import workloads
from ...protocols.programs.protocol import PROGRAM
from ...protocols.registry import MESSAGE_IDS
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    TEXT,
    TEXTS,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    keys_of,
    number_in,
    one_of,
    texts_of,
)
from ...util.toml_reader import TomlTable
from .workload import OPERATION_KEYS

STEPS_OPTION = "brownout_steps"  # in the `options` of config.json; it makes boards wait for the host's orders
OFF, TORN, WIPED, ON, RESET = "off", "off in a write", "off and wiped", "on", "reset"
FAULT_KIND_BY_POWER = {OFF: "cut", TORN: "cut_mid_write", WIPED: "wipe", RESET: "reset"}
MAX_WAIT_MS = 3_600_000
# The key that says what a step does -> the further keys that it must have, and those that it may have.
KEYS_BY_ACTION = {
    "wait_ms": ((), ()),
    "gets": (("board", "sender"), ("older", "again")),
    "request": (("board", "key"), ("value", "expected", "client", "again", "older")),
    "power": (("board",), ("write", "byte")),
    "starts": (("board",), ()),
    "connects": (("board",), ()),
    "late_ms": (("board",), ()),
    "drift_ppm": (("board",), ("ahead_ms",)),
}
LINK_ARROW = ">"
_VALUE = OPERATION_KEYS.keys["value"].type
_LINK_EXAMPLE = 'such as "b1>b2" for the messages from b1 to b2'


def name_link(sender: str, receiver: str) -> str:
    return f"{sender}{LINK_ARROW}{receiver}"


def split_link(link: str) -> list[str]:
    """Its sender and its receiver."""
    return link.split(LINK_ARROW)


def _rename_link(link: str, new_names: Mapping[str, str]) -> str:
    return name_link(*(new_names.get(board, board) for board in split_link(link)))


@dataclass(frozen=True)
class Step:
    """One [[step]]. Its last fields are in no file: they let a delivery find its message in a changed list."""

    # fmt: off
    wait_ms: float | None = declare(number_in(0, MAX_WAIT_MS),
        "this much time passes on all boards, and the timers that are due fire", None)
    board: str | None = declare(TEXT, "the board that takes the step", None)
    gets: str | None = declare(TEXT,
        "the board receives the newest undelivered message of this type from `sender`", None)
    sender: str | None = declare(TEXT, "the board that sent the message", None)
    older: int = declare(integer_in(0, 1_000_000),
        "skips this many newer messages of that type, or newer requests like the one that comes `again`", 0)
    request: str | None = declare(TEXT, "a client asks the board for this operation", None)
    key: str | None = declare(OPERATION_KEYS.keys["key"].type, "the request's key", None)
    value: str | None = declare(_VALUE, "the request's value; by default null", None)
    expected: str | None = declare(_VALUE, "what a conditional write expects; by default null", None)
    client: int = declare(integer_in(1000, 900_000),
        "the client's id. If it still waits for an answer, a new client takes its place", 1000)
    again: bool = declare(BOOLEAN, "the message or the request may be a copy of one that has arrived before", False)
    power: str | None = declare(one_of((OFF, TORN, WIPED, ON, RESET)),
        "switches the board. With `off in a write`, later steps go on until that write; `reset` needs no switch", None)
    write: int = declare(integer_in(1, 100_000), "which flash write or erase from now on is interrupted", 1)
    byte: int = declare(integer_in(0, 4096), "how far that write gets", 0)
    starts: bool | None = declare(BOOLEAN, "the board calls `on_start`", None)
    connects: bool | None = declare(BOOLEAN,
        "the board's protocols learn that its link has come up; this needs `catch_up_early = 1`", None)
    late_ms: float | None = declare(number_in(0, MAX_WAIT_MS),
        "the board has booted this much later than the first; only before the first wait", None)
    drift_ppm: int | None = declare(integer_in(-1_000_000, 10_000_000),
        "until the last step, the board's clock gains this many millionths", None)
    ahead_ms: int = declare(integer_in(-(2**30), 2**30), "with `drift_ppm`: how far the clock is ahead", 0)
    faulty_links: tuple[str, ...] = declare(texts_of(f"a list of links, {_LINK_EXAMPLE}"),
        "links, such as `b1>b2`, that [lose or delay](#leadinglink) what is sent during this step, unless a later "
        "step delivers it", ())
    did: str | None = declare(TEXT,
        "a checksum of what the boards sent, stored and scheduled in this step when `shrink` wrote it", None)
    # fmt: on
    label: int = field(default=-1, compare=False, repr=False)
    sent_in: int | None = field(default=None, compare=False, repr=False)  # the label of the step that sent the message
    content: object = field(default=None, compare=False, repr=False)  # the message's fields
    # Of a wait that is being shrunk: the boards that were off during this time of the failed run.
    off_boards: frozenset[str] | None = field(default=None, compare=False, repr=False)

    @classmethod
    def from_table(cls, table: Mapping[str, Any]) -> Step:
        return cls(**{**table, "faulty_links": tuple(table.get("faulty_links", ()))})

    def to_table(self) -> dict[str, Any]:
        """The keys that differ from their defaults, for TOML and for plan.json."""
        return STEP_KEYS.values_of(self)

    @property
    def boards(self) -> tuple[str, ...]:
        return tuple(name for name in (self.board, self.sender) if name is not None)

    def rename_boards(self, new_names: Mapping[str, str]) -> Step:
        board = new_names.get(self.board or "", self.board)
        sender = new_names.get(self.sender or "", self.sender)
        faulty_links = tuple(_rename_link(link, new_names) for link in self.faulty_links)
        return replace(self, board=board, sender=sender, faulty_links=faulty_links)


STEP_KEYS = TableKeys(CAMPAIGN_FILE, "[[step]]",
    "One input that the host [replays on the boards](rules.md#steps) before the rest of the campaign begins."
    " `shrink --rig` writes these. Each has one of `wait_ms`, `gets`, `request`, `power`, `starts`, `connects`,"
    " `late_ms` and `drift_ppm`.", keys_of(Step))  # fmt: skip


@dataclass(frozen=True)
class LinkLimits:
    """One [[leading.link]]."""

    # fmt: off
    name: str = declare(TEXT, "its sender and its receiver, such as `b1>b2`")
    lost_for_ms: int = declare(integer_in(0, MAX_WAIT_MS),
        "the link loses messages for this long, and then lets one through", 0)
    arrive_within_ms: int | None = declare(integer_in(1, MAX_WAIT_MS),
        "the delay of a message that is not lost; by default as in `[leading]`", None)
    in_order: bool = declare(BOOLEAN, "if false, its messages may overtake each other", True)
    # fmt: on


LINK_LIMIT_KEYS = TableKeys(CAMPAIGN_FILE, "[[leading.link]]",
    "How one direction of a link behaves while a step lists it in `faulty_links`. Without such a table, it loses "
    "all messages.",
    keys_of(LinkLimits))  # fmt: skip


def _read_link_limits(table: TomlTable, name: str) -> tuple[LinkLimits, ...]:
    links = []
    for entry in table.get_table_array(name):
        links.append(LinkLimits(**LINK_LIMIT_KEYS.read(entry)))
        _require_link(entry, "name", links[-1].name)
    return tuple(links)


def _require_link(table: TomlTable, key: str, link: str) -> None:
    if len(split_link(link)) != 2:
        raise table.make_error(key, repr(link), f"a link, {_LINK_EXAMPLE}")


@dataclass(frozen=True)
class Leading:
    """The table [leading]: how far the messages that no step names may be late or lost."""

    # fmt: off
    arrive_within_ms: int = declare(integer_in(1, MAX_WAIT_MS),
        "the delay of another message, unless it is lost", 5)
    in_order: bool = declare(BOOLEAN, "when a step delivers a message, the other messages that were sent earlier on "
        "that link are delivered first", True)
    lost_for_ms: int = declare(integer_in(0, MAX_WAIT_MS),
        "every link loses the other messages for this long, and then lets one through", 0)
    lost_at_cuts: bool = declare(BOOLEAN, "other messages that are in flight when their sender stops are lost", False)
    join_ms: int = declare(integer_in(0, MAX_WAIT_MS),
        "other messages to and from a board are lost for this long after its boot, or until a step gives it an "
        "input", 0)
    message_types: tuple[str, ...] = declare(TEXTS,
        "the types of message that a program sent in the failed run, so that a renamed type is noticed", ())
    link: tuple[LinkLimits, ...] = declare(ValueType("array of tables", _read_link_limits),
        "single links; see the next table", ())
    # fmt: on

    def to_table(self) -> dict[str, Any]:
        table = LEADING_KEYS.values_of(self, "arrive_within_ms", "lost_for_ms")
        return table | ({"link": [LINK_LIMIT_KEYS.values_of(link) for link in self.link]} if self.link else {})

    @classmethod
    def from_table(cls, table: Mapping[str, Any]) -> Leading:
        links = tuple(LinkLimits(**entry) for entry in table.get("link", ()))
        return cls(**{**table, "message_types": tuple(table.get("message_types", ())), "link": links})

    def rename_boards(self, new_names: Mapping[str, str]) -> Leading:
        return replace(self, link=tuple(replace(link, name=_rename_link(link.name, new_names)) for link in self.link))


LEADING_KEYS = TableKeys(CAMPAIGN_FILE, "[leading]",
    "What happens to the *other* messages: those that no [`[[step]]`](#step) delivers. Without this table, they are "
    "lost. `shrink` writes it.", keys_of(Leading))  # fmt: skip


def read_leading(document: TomlTable) -> Leading | None:
    if "leading" not in document:
        return None
    if "step" not in document:
        raise document.make_error("leading", "there are no steps", "a campaign with [[step]] tables")
    return Leading(**LEADING_KEYS.read(document.get_table("leading")))


def read_steps(
    document: TomlTable, model: str | None, protocols: tuple[str, ...], *, is_shrunk: bool = False
) -> tuple[Step, ...]:
    """is_shrunk: an unknown message is then no typing error, but shows that the code has changed. The run says so."""
    checks_messages = not is_shrunk and PROGRAM not in protocols  # a program does not declare its types of message
    return tuple(_read_step(table, model, protocols, checks_messages) for table in document.get_table_array("step"))


def _read_step(table: TomlTable, model: str | None, protocols: tuple[str, ...], checks_messages: bool) -> Step:
    table.reject_unknown_keys(*STEP_KEYS)
    actions = [name for name in KEYS_BY_ACTION if name in table]
    if len(actions) != 1:
        place = actions[-1] if actions else "gets"
        raise table.make_error(place, "a step does exactly one thing", f"one of {', '.join(KEYS_BY_ACTION)}")
    needed, optional = KEYS_BY_ACTION[actions[0]]
    table.reject_unknown_keys(*actions, *needed, *optional, "faulty_links", "did")
    for name in needed:
        table.get_text(name)
    if "request" in table:
        table.get_choice("request", workloads.client_operations(model, protocols))
    if "gets" in table and checks_messages:
        table.get_choice("gets", tuple(MESSAGE_IDS))
    step = Step(**STEP_KEYS.read(table))
    for link in step.faulty_links:
        _require_link(table, "faulty_links", link)
    return step


def list_fault_kinds(steps: Sequence[Step]) -> set[str]:
    """The kinds of fault that a rig needs for these steps."""
    return {FAULT_KIND_BY_POWER[step.power] for step in steps if step.power in FAULT_KIND_BY_POWER}
