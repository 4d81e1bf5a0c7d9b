"""The [under_test] table: how third-party firmware shows that it works, and what it promises to keep.

    [under_test]
    works = { line = "^sent " }                      # or topic, port or http; `{board}` stands for a board's name
    every_s = 2                                      # a working board shows this sign at least this often
    promised = 'saved (?P<key>\\S+) (?P<value>.*)'    # a console line; the value must survive a power cut
    found = 'have (?P<key>\\S+) (?P<value>.*)'        # a value that the board still has after booting
    forgot = 'no settings'                           # printed by a boot that finds nothing stored

Must not observe boards; subjects/own_firmware/lab/ does that.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ...errors import UsageError
from ...util.patterns import DEFAULT_RESTARTS_PATTERN as DEFAULT_RESTARTS_PATTERN
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    PATH,
    TABLE,
    TEXT,
    TEXTS,
    Key,
    Need,
    TableKeys,
    ValueType,
    integer_in,
    one_of,
    seconds_in,
    text_up_to,
)
from ...util.toml_reader import TomlTable, short_repr
from ..faults.outage_kinds import OUTAGE_KINDS
from ..faults.topics import MAX_REQUEST_LENGTH as MAX_REQUEST_LENGTH
from ..faults.topics import PUBLISH_TOPIC, TOPIC_FILTERS
from ..rig.boards import BoardSpec
from ..rig.health_checks import HTTP as HTTP
from ..rig.health_checks import LINE as LINE
from ..rig.health_checks import NETWORK_KINDS as NETWORK_KINDS
from ..rig.health_checks import (
    OVERRIDE_KEYS,
    PATTERN,
    BoardOverrides,
    HealthCheckSpec,
    read_board_overrides,
    read_health_checks,
    read_regex,
)
from ..rig.health_checks import PORT as PORT
from ..rig.health_checks import TOPIC as TOPIC
from .observed_values import ObservedValue, read_observed_values
from .request_forms import RequestForm, read_request_forms
from .shared_state import (
    KEYS_BY_SIGN,
    OTHERS,
    BoardInput,
    StateSign,
    pick_for_board,
    read_inputs,
    read_needs,
    read_state_sign,
)

ESP32, PICO_W = BOARDS = "esp32", "pico-w"  # what a virtual board can imitate
RELEASES = ("1.24", "1.25", "1.26", "1.27", "1.28", "1.29", "1.30")  # of MicroPython, which it can imitate too
NEWEST_RELEASE = RELEASES[-1]
DEFAULT_PROMISED_PATTERN = r"^promised (?P<key>\S+) (?P<value>.*)"
DEFAULT_FOUND_PATTERN = r"^found (?P<key>\S+) (?P<value>.*)"
DEFAULT_SAVING_PATTERN = r"^saving (?P<key>\S+) (?P<value>.*)"
MAX_WEB_ANSWER_LENGTH = 4096
MAX_AWAITED_KEEP_ALIVE_S = 300  # without `notice_within_s`, a longer one gives no more time than this one
UNANNOUNCED_NOTICE_S = 60  # the time to notice a dead connection without a keep-alive
OWN_FILE_VALUES = ("board", "number", "host", "port")  # the lab fills these into `files`
IMAGE_SUFFIXES = (".uf2", ".bin", ".elf", ".hex")
MAX_SEARCH_S = 86_400
MAX_FILE_LENGTH = 4096  # characters per file in [under_test.files]


@dataclass(frozen=True)
class PeriodicRequest:
    """Text that the host sends to each board periodically, by serial or MQTT. `{count}` is a new number each time."""

    every_s: float
    text: str
    topic: str = ""  # if empty, the text is sent as a line over the serial cable
    retain: bool = False
    also_without: bool = False  # each trial is repeated without it
    unanswered: bool = False  # it only makes the board work or write, so the run may pass without an answer


@dataclass(frozen=True)
class UnderTest:
    """The [under_test] table. The module's docstring explains the main keys.

    alone: the sign that a board works without a network; None if there is no such sign.
    back_within_s: how long a board may take to work again after an outage.
    attempts_per_s: the maximum number of connection attempts in any second.
    saving: a line that announces a write before it happens. restarts: one that announces a restart.
    program: a folder of MicroPython files, or an image, for boards that are created for a run.
    files: extra files for each such board, with its name and its broker's address filled in.
    certificate, key: PEM files for TLS between the run's broker and the boards; without them there is no TLS.
    writes_within_s: how long `cut_mid_write` waits for a write. boards: name -> that board's own settings.
    search_s: the time limit for a search of every state that a cut can leave of the flash; 0: no search.
    staggered: whether it is a violation if several boards retry at the same instants.
    library: a folder or an index with micropython-lib. board: what `program` runs on; empty: guessed from its code.
    backoff_s: after a network outage a board gets as much more time as the outage lasted, up to this.
    stop_after_misses: no further fault begins once boards have missed this many deadlines; 0: no limit.
    by_kind: each kind of outage gets a run of its own, a *trial*. labs: how many of those run at once; 0: all.
    only: with `by_kind`, the kind or kinds to try. Without, this run is the trial of that kind.
    programs, board_files: by board or OTHERS, where `program` and `files` differ between boards.
    state, leads, follows, inputs: see shared_state.py. needs: board or OTHERS -> those without which it cannot work.
    observe: see observed_values.py. has_rules: the user's check file asks for observations; this is no key of a file.
    requests: see request_forms.py. values: names that `files` may use.
    on_time: no fault, input or request waits for the boards.
    """

    works: HealthCheckSpec
    alone: HealthCheckSpec | None = None
    every_s: float = 10.0
    back_within_s: float = 30.0
    attempts_per_s: int = 5
    promised: str = DEFAULT_PROMISED_PATTERN
    found: str = DEFAULT_FOUND_PATTERN
    saving: str = DEFAULT_SAVING_PATTERN
    forgot: str = ""
    starts: str = ""
    reason: str = ""
    program: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    certificate: str = ""
    key: str = ""
    ask: PeriodicRequest | None = None
    writes_within_s: float = 20.0
    boards: Mapping[str, BoardOverrides] = field(default_factory=dict)
    restarts: str = DEFAULT_RESTARTS_PATTERN
    search_s: float = 0.0
    staggered: bool = False
    library: str = ""
    board: str = ""
    micropython: str = ""  # the release that `board` has; empty: the newest
    backoff_s: float = 0.0
    stop_after_misses: int = 0
    notice_within_s: float = 0.0
    by_kind: bool = False
    labs: int = 0
    only: str | tuple[str, ...] = ""
    not_applicable: Mapping[str, str] = field(default_factory=dict)
    programs: Mapping[str, str] = field(default_factory=dict)
    board_files: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # file -> board -> contents
    state: StateSign | None = None
    leads: StateSign | None = None
    follows: StateSign | None = None
    inputs: tuple[BoardInput, ...] = ()
    needs: Mapping[str, Sequence[str]] = field(default_factory=dict)
    heap_kib: int = 0
    own_networks: tuple[str, ...] = ()
    calls_every_s: Mapping[str, float] = field(default_factory=dict)
    web_answer: str = ""
    suggested_topics: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    optional_subscriptions: tuple[str, ...] = ()
    observe: Mapping[str, ObservedValue] = field(default_factory=dict)
    has_rules: bool = False
    requests: Mapping[str, RequestForm] = field(default_factory=dict)
    values: Mapping[str, Any] = field(default_factory=dict)
    fresh_files: bool = False
    skip_virtual: bool = False
    on_time: bool = False

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> UnderTest:
        alone, ask = document["alone"], document["ask"]
        health_checks = {"works": tuple(document["works"]), "alone": None if alone is None else tuple(alone)}
        boards = {name: BoardOverrides.from_json(overrides) for name, overrides in document.get("boards", {}).items()}
        records: dict[str, Any] = {key: StateSign.from_json(document[key]) for key in KEYS_BY_SIGN if document.get(key)}
        records["inputs"] = tuple(map(BoardInput.from_json, document.get("inputs", ())))
        list_keys = ("own_networks", "suggested_topics", "secrets", "optional_subscriptions")
        records |= {key: tuple(document.get(key, ())) for key in list_keys}
        records |= {"only": tuple(document["only"])} if isinstance(document.get("only"), list) else {}
        records["observe"] = {name: ObservedValue.from_json(one) for name, one in document.get("observe", {}).items()}
        records["requests"] = {name: RequestForm.from_json(one) for name, one in document.get("requests", {}).items()}
        records["ask"] = None if ask is None else PeriodicRequest(**ask)
        return cls(**{**document, **health_checks, **records, "boards": boards})

    @property
    def is_trial(self) -> bool:
        """Whether the run is one of the parts of a run with `by_kind`."""
        return bool(self.only) and not self.by_kind

    @property
    def starts_without_data(self) -> bool:
        """Whether a run first takes from real boards what the application has written. A model begins empty."""
        return self.fresh_files or bool(self.requests)

    @property
    def chosen_kinds(self) -> tuple[str, ...]:
        """The kinds of outage to which `only` limits the run; empty if it does not."""
        return (self.only,) if isinstance(self.only, str) and self.only else tuple(self.only)

    @property
    def state_signs(self) -> dict[str, StateSign]:
        """Those of `state`, `leads` and `follows` that are set."""
        return {key: sign for key in KEYS_BY_SIGN if (sign := getattr(self, key))}

    @property
    def is_observed(self) -> bool:
        """Whether the boards' observations are recorded. `state` alone counts as one only for the sake of rules."""
        return bool(self.observe or (self.has_rules and self.state))

    @property
    def is_application(self) -> bool:
        """Whether it has observations or requests, and so is judged by more than its coming back."""
        return self.is_observed or bool(self.requests)

    def list_observed_values(self, board: str) -> dict[str, ObservedValue]:
        return {name: value for name, value in self.observe.items() if not value.boards or board in value.boards}

    @property
    def all_programs(self) -> list[str]:
        return list(dict.fromkeys(filter(None, (self.program, *self.programs.values()))))

    @property
    def stored_programs(self) -> list[str]:
        """In the order of their numbers in a run's copy."""
        return sorted({self.program, *self.programs.values()})

    def program_for_board(self, board: str) -> str:
        return pick_for_board(self.programs, board) or self.program

    def needed_boards(self, board: str) -> list[str]:
        """The boards without which this one cannot work, and those that they need in turn."""
        boards = [board]
        for needer in boards:  # which grows
            boards += [needed for needed in pick_for_board(self.needs, needer) or () if needed not in boards]
        return boards[1:]

    def board_overrides(self, board: str) -> BoardOverrides:
        return self.boards.get(board, BoardOverrides())

    def topic_for_board(self, board: str, text: str) -> str:
        """Fills the board's name into a topic."""
        return text.replace("{board}", self.board_overrides(board).topic_name or board)

    def health_checks(self, board: str) -> dict[str, HealthCheckSpec]:
        """Returns a board's `works` sign and, if it has one, its `alone` sign."""
        settings = self.board_overrides(board) if self.board_overrides(board).works else self
        checks = {name: check for name, check in (("works", settings.works), ("alone", settings.alone)) if check}
        return {
            name: (kind, self.topic_for_board(board, text) if kind == TOPIC else text)
            for name, (kind, text) in checks.items()
        }

    def works_by_delivery(self, board: str) -> bool:
        """Whether all that shows the board at work is that the broker passes it the requests of `ask`."""
        request_topic = self.topic_for_board(board, self.ask.topic) if self.ask else ""
        return self.health_checks(board)["works"] == (TOPIC, request_topic)

    def needs_network(self, board: str) -> bool:
        """Whether the board's `works` sign needs a network."""
        return self.health_checks(board)["works"][0] in NETWORK_KINDS

    def time_to_notice_s(self, keep_alive_s: int, *, at_login: bool = False) -> float:
        """How long a board may take to notice a dead connection.

        If the campaign does not say: one keep-alive until it pings, which it need not `at_login`, and one for the
        answer.
        """
        if self.notice_within_s or not keep_alive_s:
            return self.notice_within_s or UNANNOUNCED_NOTICE_S
        return (1 if at_login else 2) * min(keep_alive_s, MAX_AWAITED_KEEP_ALIVE_S) + 1

    def with_rig_settings(self, board_names: Sequence[str], board_specs: Sequence[BoardSpec], source: str) -> UnderTest:
        """Merges in the rig file's settings for these boards. source: the campaign's file, for error messages."""
        rig_overrides = {spec.name: spec.overrides for spec in board_specs} or dict.fromkeys(
            board_names, BoardOverrides()
        )
        if unknown_boards := [name for name in self.boards if name not in rig_overrides]:
            raise UsageError(
                f"{source}: under_test.boards: unknown board {unknown_boards[0]!r}; allowed: {', '.join(rig_overrides)}"
            )
        self._require_known_boards(board_names, source)
        merged_overrides = {name: self.board_overrides(name).with_defaults(rig_overrides[name]) for name in board_names}
        merged = replace(
            self,
            boards={name: overrides for name, overrides in merged_overrides.items() if overrides != BoardOverrides()},
        )
        macs = [overrides.mac for overrides in merged.boards.values() if overrides.mac]
        if repeated := [mac for mac in macs if macs.count(mac) > 1]:
            raise UsageError(f"{source}: under_test.boards: several boards have the `mac` {repeated[0]}; allowed: one")
        board_by_topic: dict[str, str] = {}
        for name in board_names:
            for kind, topic in merged.health_checks(name).values():
                if kind == TOPIC and board_by_topic.setdefault(topic, name) != name:
                    raise UsageError(
                        f"{source}: the topic {short_repr(topic)} is the same for"
                        f" {board_by_topic[topic]} and {name}; allowed: a "
                        "topic with {board} for a board's name, or a `works` for each board"
                    )
        return merged

    def list_named_boards(self) -> list[tuple[str, str]]:
        """Each key that names a board which takes part, with that name."""
        tables = {"program": self.programs, "needs": self.needs}
        tables |= {f"files.{name}": texts for name, texts in self.board_files.items()}
        named = [(key, name) for key, table in tables.items() for name in table if name != OTHERS]
        named += [("calls_every_s", name) for name in self.calls_every_s]
        named += [("needs", name) for names in self.needs.values() for name in names]
        named += [(f"{key}.boards", name) for key, sign in self.state_signs.items() for name in sign.boards]
        named += [("inputs.boards", name) for entry in self.inputs for name in entry.boards]
        named += [(f"observe.{key}.boards", name) for key, value in self.observe.items() for name in value.boards]
        named += [(f"requests.{key}.boards", name) for key, form in self.requests.items() for name in form.boards]
        return named

    def _require_known_boards(self, board_names: Sequence[str], source: str) -> None:
        for key, name in self.list_named_boards():
            if name not in board_names:
                raise UsageError(
                    f"{source}: under_test.{key}: unknown board {name!r}; allowed: {', '.join(board_names)}"
                )
        if self.programs and (bare := [name for name in board_names if not pick_for_board(self.programs, name)]):
            raise UsageError(
                f"{source}: under_test.program: {bare[0]} has none; allowed: one for it, or for `{OTHERS}`"
            )


def is_project(program: str) -> bool:
    """Whether this value of `program` names MicroPython code."""
    return bool(program) and not program.lower().endswith(IMAGE_SUFFIXES)


def is_index_url(source: str) -> bool:
    return source.startswith(("http://", "https://"))


def _read_library(table: TomlTable, name: str) -> str:
    text: str = table.get_text(name, max_length=1024)
    return text if is_index_url(text) else _read_existing_path(table, "library", "a folder, or the URL of an index")


def _read_existing_path(table: TomlTable, name: str, allowed: str) -> str:
    """Reads a path, relative to the campaign's file, and makes it absolute. Returns "" if the key is not set."""
    text: str = table.get_text(name, "", max_length=1024)
    path = Path(table.source).parent / Path(text).expanduser()
    if text and not path.exists():
        raise table.make_error(name, f"{path} does not exist", allowed)
    return str(path.absolute()) if text else ""


def _read_programs(table: TomlTable) -> dict[str, str]:
    """Reads a `program` that is a table by board."""
    programs = table.get_table("program") if isinstance(table.values.get("program"), dict) else TomlTable({}, "")
    return {name: _read_existing_path(programs, name, PROGRAM_ALLOWED) for name in programs.values}


def _read_program(table: TomlTable, name: str) -> str:
    """Of a program for each role, one stands for all wherever it matters only that there is a program."""
    return next(iter(_read_programs(table).values()), "") or _read_existing_path(table, name, PROGRAM_ALLOWED)


def _read_chosen_kinds(table: TomlTable, name: str) -> str | tuple[str, ...]:
    is_list = isinstance(table.values.get(name), list)
    if is_list and table.values.get("by_kind") is not True:
        raise table.make_error(name, "a list of kinds needs `by_kind`", "by_kind = true")
    kinds: str | tuple[str, ...] = table.get_text_list(name) if is_list else table.get_text(name, max_length=400)
    return kinds


def _read_file_texts(table: TomlTable, names: Iterable[str]) -> dict[str, str]:
    return {name: table.get_text(name, min_length=0, max_length=MAX_FILE_LENGTH) for name in names}


def _read_file_values(parent: TomlTable, name: str) -> dict[str, Any]:
    """A name that no file uses is refused, since a study would vary it in vain."""
    table, files = parent.get_table(name), parent.get_table("files", {})
    texts = [
        text for entry in files.values.values() for text in (entry.values() if isinstance(entry, dict) else [entry])
    ]
    for key, value in table.values.items():
        if not re.fullmatch(r"\w+", key) or key in OWN_FILE_VALUES:
            raise table.make_error(key, "this name", f"a word other than {', '.join(OWN_FILE_VALUES)}")
        if not isinstance(value, int | float | str):
            raise table.make_error(key, short_repr(value), "a number, a text, true or false")
        if not any("{" + key + "}" in str(text) for text in texts):
            raise table.make_error(key, f"no entry of `files` has {{{key}}}", "a name that `files` uses")
    return dict(table.values)


PROGRAM_ALLOWED = "a folder of MicroPython files, or an image"
STATE_SIGN = TABLE.read_by(read_state_sign)
VALUE_PATTERN = PATTERN.read_by(read_regex, groups=("key", "value"))
PEM_FILE = PATH.read_by(_read_existing_path, allowed="a PEM file")
UNDER_TEST_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test]", "Makes the campaign a test of your own firmware.", {
    "works": Key(TABLE, "the [health signal](#under_testworks), which shows that a board is working"),
    "alone": Key(ValueType("table, or false"),
        "the signal that a board does its local work without a network. By default it is `works`, if that is a "
        "console line; `false` turns the check off", None),
    "every_s": Key(seconds_in(0.05, 3600),
        "the longest usual interval between two health signals. A pause of more than twice this time plus 1 s "
        "fails, unless a fault or an announced restart explains it", UnderTest.every_s),
    "back_within_s": Key(seconds_in(0.1, 3600),
        "how long a board may take to work again after an outage", UnderTest.back_within_s),
    "attempts_per_s": Key(integer_in(1, 1000),
        "how many times a board may try to connect to the broker within one second", UnderTest.attempts_per_s),
    "promised": Key(VALUE_PATTERN,
        "matches the console line that acknowledges a stored value, such as `promised count 7`. That value must "
        "survive power cuts", DEFAULT_PROMISED_PATTERN),
    "found": Key(VALUE_PATTERN,
        "matches the console line for each value that is loaded at startup, such as `found count 7`",
        DEFAULT_FOUND_PATTERN),
    "saving": Key(VALUE_PATTERN,
        "matches a console line that announces a value before it is written; if the power fails in that write, the"
        " board may load the old or the new value", DEFAULT_SAVING_PATTERN),
    "forgot": Key(PATTERN, "matches the console line that the firmware prints if it finds no stored data at"
                  " startup", None),
    "starts": Key(PATTERN, "matches a console line that is printed once at each boot; needed only if Brownout does not"
                  " recognise your system's boot messages", None),
    "reason": Key(PATTERN.read_by(read_regex, groups=("reason",)),
        "matches the console line that gives the cause of a reset, and captures it with `(?P<reason>...)`", None),
    "restarts": Key(PATTERN, "matches a console line with which the firmware announces that it restarts on purpose",
                    DEFAULT_RESTARTS_PATTERN),
    "program": Key(ValueType("path, or table", _read_program),
        "the firmware: a MicroPython folder or file, or for emulated chips also a UF2 image. Other boards may have"
        " one for each role, as in"
        ' `{ b1 = "hub", others = "node" }`', None),
    "files": Key(TABLE, "extra files for each MicroPython board, as pairs of file name and contents, with [its"
                 " connection](outage-tests.md#connect-boards-to-the-broker) filled in."
                 " Contents that differ are a table by board, like `program`", None),
    "fresh_files": Key(BOOLEAN, "whether a run first removes what an installed `program` has written on real boards,"
                       " as it always does with `requests`", False),
    "skip_virtual": Key(BOOLEAN, "whether real boards are tested without the pins, expressions and faults that need"
                        " virtual ones, and the rules that use those", False),
    "values": Key(TABLE.read_by(_read_file_values), "further names for `files`, such as `{period_s}`, which `--set`"
                  " can vary", None),
    "secrets": Key(TEXTS, "further [secrets](../concepts/security.md#keys-and-passwords): each is the name of a setting"
                   " in `program` or `files`, or of an environment variable, or else the secret itself", None),
    "certificate": Key(PEM_FILE,
        "a certificate (PEM) that makes the broker that Brownout starts use TLS; not allowed on a bench, which has its"
        " own broker", None),
    "key": Key(PEM_FILE, "the private key (PEM) for `certificate`; give both or neither", None),
    "ask": Key(TABLE, "a repeated [test message](#under_testask)", None),
    "optional_subscriptions": Key(TOPIC_FILTERS,
        "the MQTT topics to which a board need not [subscribe again](outage-tests.md#subscriptions); they may have"
        " `+`, `#` and `{board}`", None),
    "suggested_topics": Key(TEXTS,
        "the topics that `brownout new outage` has chosen for commands to virtual boards. A run that would send a"
        " command on one of them to a real device is refused; to allow it, delete the topic here", None),
    "writes_within_s": Key(seconds_in(0.1, 3600),
        "if the write that `cut_mid_write` aims at does not come, the fault waits this long for any write, and then "
        "cuts the power anyway",
        UnderTest.writes_within_s),
    "search_s": Key(seconds_in(0, MAX_SEARCH_S),
        "the time limit of an extra check, which boots the firmware from the states that a power cut can leave in "
        "flash; 0 turns it off. It needs `run` and `flash` in the rig's "
        "[`[virtual]`](rig-file.md#virtual)", UnderTest.search_s),
    "staggered": Key(BOOLEAN, "if true, the run fails when the boards keep retrying the broker at the same instants;"
                     " see [the rule](outage-tests.md#reconnecting)", UnderTest.staggered),
    "library": Key(TEXT.read_by(_read_library),
        "the source of common packages that `program` imports, such as `umqtt`: a checkout of micropython-lib, or "
        "the URL of a package index; by default that of `mip`",
        None),
    "board": Key(one_of(BOARDS),
        "the hardware that a virtual board imitates; by default guessed from `program`", None),
    "micropython": Key(one_of(RELEASES),
        "the [release](outage-tests.md#releases) that a virtual board imitates; by default the newest", None),
    "heap_kib": Key(integer_in(0, 32_768),
        "the memory that `program` finds free on a virtual board, in KiB; by default that of `board`", None),
    "own_networks": Key(TEXTS,
        "the names of Wi-Fi networks that virtual boards open themselves, and that the router therefore lacks", None),
    "calls_every_s": Key(TABLE,
        "for virtual MicroPython boards that call a web server: the longest usual time between two requests,"
        " as in `{ b1 = 60 }`. After each outage, these boards must call again; a board with 0 need not", None),
    "web_answer": Key(text_up_to(MAX_WEB_ANSWER_LENGTH),
        "for virtual MicroPython boards: the body with which the web server answers each request; by default `{}`",
        None),
    "backoff_s": Key(seconds_in(0, 3600),
        "extra recovery time for firmware that waits longer after each failed connection attempt. The length of a"
        " network outage, but at most this value, is added to `back_within_s`. Only the time since the board's last"
        " power cut or reset counts", 0.0),
    "stop_after_misses": Key(integer_in(0, 1_000_000),
        "once boards have missed this many deadlines to recover, the current outage is completed and all later"
        " faults are skipped; by default there is no limit", None),
    "notice_within_s": Key(seconds_in(0, 7200), "how long a board may take to notice a [dead connection]"
                           "(outage-tests.md#dead-connections), before its time to recover begins", None),
    "on_time": Key(BOOLEAN, "faults do not wait for boards to recover. The search sets it", UnderTest.on_time),
    "by_kind": Key(BOOLEAN, "if true, each [kind of outage](outage-tests.md#kinds-of-outage) is tried on freshly"
                   " started boards, so that one failure hides no other", UnderTest.by_kind),
    "labs": Key(integer_in(0, 100),
        "how many kinds run side by side on virtual boards; by default all",
        None, needs=Need("`by_kind`", lambda use: use.campaign.under_test.by_kind)),
    "only": Key(ValueType("text, or list of texts", _read_chosen_kinds),
        "with `by_kind`: the kinds of outage to try; `brownout run --outage` sets both keys", None),
    "not_applicable": Key(TABLE, "kinds of outage that cannot affect this device, each with the reason. The table for"
                          " EN 303 645 does not ask for them", None),
    "state": Key(STATE_SIGN, "how a board shows the state on which connected boards must agree within"
                 " `converge_within_s`; see `[under_test.state]`", None),
    "leads": Key(STATE_SIGN, "how a board shows that it leads. Connected boards must have exactly one leader within"
                 " `converge_within_s`", None),
    "follows": Key(STATE_SIGN, "how a board shows that it does not lead. Without it, a leader has stepped down once it"
                   " no longer repeats `leads`", None),
    "observe": Key(TABLE.read_by(read_observed_values), "the values for your rules, by name", None),
    "requests": Key(TABLE.read_by(read_request_forms), "the operations that clients ask for, by name", None),
    "inputs": Key(ValueType("list of tables", read_inputs),
        "what changes the boards' state during the run; see `[[under_test.inputs]]`", None),
    "needs": Key(TABLE.read_by(read_needs), "the boards on which a board depends, as in `{ others = [\"b1\"] }`. It "
        "need not work or agree while one of "
    "them is off or out of its reach", None),
    "boards": Key(TABLE, "settings for individual boards; see `[under_test.boards.NAME]`", None),
})  # fmt: skip
REQUEST_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.ask]", "A test message that Brownout keeps sending to each board,"
    " to check that it still takes commands after an outage.", {
    "every_s": Key(seconds_in(0.05, 3600), "the average interval between two messages"),
    "text": Key(text_up_to(MAX_REQUEST_LENGTH),
        "the text of the message; `{count}` becomes a number that grows by one with each message"),
    "topic": Key(PUBLISH_TOPIC,
        "the MQTT topic to publish to, which may have `{board}`. Without a topic, the text is typed on the serial "
        "console", None),
    "retain": Key(BOOLEAN, "whether the message is published with MQTT's retain flag", False),
    "also_without": Key(BOOLEAN, "with `by_kind`, repeats each outage without these messages, which may hide a missed"
        " report or update of `state`", False),
    "unanswered": Key(BOOLEAN, "whether the message only makes a board work or write. Otherwise a run in which no board"
        " answers it is `unknown`", False),
})  # fmt: skip


def read_under_test(table: TomlTable) -> UnderTest:
    table.reject_unknown_keys(*UNDER_TEST_KEYS)
    works, alone = read_health_checks(table)
    files = table.get_table("files", {})
    by_board = {name: files.get_table(name) for name, texts in files.values.items() if isinstance(texts, dict)}
    not_applicable = table.get_table("not_applicable", {})
    not_applicable.reject_unknown_keys(*OUTAGE_KINDS)
    calls = table.get_table("calls_every_s", {})
    tls_keys = [name for name in ("certificate", "key") if name in table]
    if len(tls_keys) == 1:
        raise table.make_error(tls_keys[0], "`certificate` and `key` must be given together", "both, as PEM files")
    return replace(
        UnderTest(**UNDER_TEST_KEYS.read(table)),
        works=works,
        alone=alone,
        programs=_read_programs(table),
        calls_every_s={board: calls.get_seconds(board, 0, 86_400) for board in calls.values},
        files=_read_file_texts(files, (name for name in files.values if name not in by_board)),
        board_files={name: _read_file_texts(texts, texts.values) for name, texts in by_board.items()},
        ask=_read_periodic_request(table.get_table("ask")) if "ask" in table else None,
        not_applicable={name: not_applicable.get_text(name, max_length=200) for name in not_applicable.values},
        boards={
            name: _read_board_overrides(board_table) for name, board_table in table.get_named_tables("boards").items()
        },
    )


def _read_board_overrides(table: TomlTable) -> BoardOverrides:
    table.reject_unknown_keys(*OVERRIDE_KEYS)
    return read_board_overrides(table)


def _read_periodic_request(table: TomlTable) -> PeriodicRequest:
    request = PeriodicRequest(**REQUEST_KEYS.read(table))
    if request.retain and not request.topic:
        raise table.make_error("retain", "only MQTT messages can be retained", "a `topic`, or no `retain`")
    return request
