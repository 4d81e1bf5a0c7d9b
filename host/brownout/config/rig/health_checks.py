"""How a board with its own firmware shows that it works, and how it is identified on the network.

A campaign sets this for all boards. A board can override it in its [[board]] or in [under_test.boards.NAME].
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ...util.toml_keys import BOOLEAN, CAMPAIGN_FILE, TABLE, TEXT, Key, TableKeys, ValueType, text_up_to
from ...util.toml_reader import TomlTable, short_repr

LINE, TOPIC, PORT, HTTP = "line", "topic", "port", "http"
HEALTH_CHECK_KINDS = {
    LINE: "matches a line of the board's console",
    TOPIC: "an MQTT topic that the board publishes to, such as `plant/{board}/temperature`",
    PORT: "a TCP address that accepts connections, such as `{address}:80`",
    HTTP: "a URL that answers with an HTTP status of 200 to 299 after any redirects, such as `http://{address}/health`",
}
MAX_PATTERN_LENGTH = 400  # also of a topic or an address
NETWORK_KINDS = (TOPIC, PORT, HTTP)
HealthCheckSpec = tuple[str, str]  # one of HEALTH_CHECK_KINDS, and its text
RUNNING_SIGN = LINE, "^brownout: the program runs$"  # for `running`; a virtual board then prints this twice a second


@dataclass(frozen=True)
class BoardOverrides:
    """The overrides for one board. Empty fields keep the campaign's setting."""

    works: HealthCheckSpec | None = None
    alone: HealthCheckSpec | None = None  # counts only together with `works`
    topic_name: str = ""  # what {board} stands for in topics
    client_id: str = ""  # of its MQTT connection
    address: str = ""
    mac: str = ""  # only a virtual board takes it

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> BoardOverrides:
        health_checks: dict[str, Any] = {key: tuple(document[key]) for key in ("works", "alone") if document[key]}
        return cls(**{**document, **health_checks})

    def with_defaults(self, defaults: BoardOverrides) -> BoardOverrides:
        """Returns these settings, with empty fields taken from `defaults`."""
        overrides = {key: value for key, value in vars(self).items() if value or (key == "alone" and self.works)}
        return replace(defaults, **overrides)


def read_regex(table: TomlTable, name: str, groups: Sequence[str] = ()) -> str:
    """Reads a regular expression that must have these named groups."""
    text: str = table.get_text(name, max_length=MAX_PATTERN_LENGTH)
    try:
        defined_groups = re.compile(text).groupindex
    except re.error as error:
        raise table.make_error(name, f"{short_repr(text)}: {error}", "a Python regular expression") from None
    if missing := [group for group in groups if group not in defined_groups]:
        raise table.make_error(
            name, f"{short_repr(text)} lacks (?P<{missing[0]}>...)", f"groups named {', '.join(groups)}"
        )
    return text


def _read_address(table: TomlTable, name: str) -> str:
    text: str = table.get_text(name)
    try:
        return str(ipaddress.IPv4Address(text))
    except ValueError:
        raise table.make_error("address", repr(text), "an IPv4 address such as 192.0.2.7") from None


def _read_mac(table: TomlTable, name: str) -> str:
    text: str = table.get_text(name)
    digits = re.sub("[:-]", "", text).lower()
    if not re.fullmatch("[0-9a-f]{12}", digits) or int(digits[:2], 16) & 1:  # an odd first byte means a group
        raise table.make_error(name, short_repr(text), "the MAC of a single device, such as 24:0a:c4:00:00:01")
    return bytes.fromhex(digits).hex(":")


PATTERN = ValueType("regular expression", read_regex)
OVERRIDE_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.boards.NAME]", "Settings for the board NAME alone.", {
    "works": Key(TABLE,
        "this board's health signal, in place of that in `[under_test]`", None),
    "alone": Key(ValueType("table, or false"),
        "this board's `alone`; only together with `works`", None),
    "topic_name": Key(TEXT,
        "the text that replaces `{board}` in the campaign's MQTT topics; by default the board's name", ""),
    "client_id": Key(TEXT,
        "the MQTT client identifier of your firmware on this board; it identifies the board if several connect to the"
        " same TCP port. If a program on a virtual MicroPython board uses another identifier, this one is appended,"
        " so that copies of a program differ", ""),
    "address": Key(TEXT.read_by(_read_address),
        "the board's IPv4 address, which a virtual MicroPython board gets from its router. It"
        " replaces `{address}` in the `port` or `http` key of `works` and `alone`, and"
        " identifies the board if several connect to the same TCP port. A bench that isolates boards with `nftables`"
        " blocks the address that the rig file gives", ""),
    "mac": Key(TEXT.read_by(_read_mac),
        "the MAC of a virtual MicroPython board, such as `24:0a:c4:00:00:01`, for programs that name their ESP-NOW"
        " peers. As on an ESP32, it is also the `unique_id()`, and the board's own access point has the next one", ""),
})  # fmt: skip
SIGN_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.works]",
    "The health signal. Give exactly one of these keys; `alone` takes the same ones.", {
    **{kind: Key(PATTERN if kind == LINE else text_up_to(MAX_PATTERN_LENGTH), meaning, None)
       for kind, meaning in HEALTH_CHECK_KINDS.items()},
    "running": Key(BOOLEAN, "for virtual MicroPython boards that show nothing regularly: a board counts as working"
                   " until its program ends. That misses a hang, so a valid run needs `state`, `leads` or"
                   " boards that keep talking", None),
})  # fmt: skip


def read_board_overrides(table: TomlTable) -> BoardOverrides:
    works, alone = read_health_checks(table) if "works" in table or "alone" in table else (None, None)
    values = {name: OVERRIDE_KEYS.get(table, name) for name in OVERRIDE_KEYS.without("works", "alone")}
    if set(topic_name := values["topic_name"]) & {*"+#"}:
        raise table.make_error("topic_name", short_repr(topic_name), "the board's name in its topics, without + and #")
    return BoardOverrides(works, alone, **values)


def read_health_checks(table: TomlTable) -> tuple[HealthCheckSpec, HealthCheckSpec | None]:
    """Reads `works` and `alone`. A console line serves as both, unless `alone` is another sign or false."""
    works = _read_health_check(table, "works")
    if "alone" not in table:
        return works, None if works[0] in NETWORK_KINDS or works == RUNNING_SIGN else works
    return works, None if table.values["alone"] is False else _read_health_check(table, "alone")


def _read_health_check(table: TomlTable, name: str) -> HealthCheckSpec:
    check_table = table.get_table(name)
    check_table.reject_unknown_keys(*SIGN_KEYS)
    if len(check_table.values) != 1:
        raise table.make_error(name, f"{len(check_table.values)} signals", "one of " + ", ".join(HEALTH_CHECK_KINDS))
    (kind,) = check_table.values
    if kind == "running":
        if not SIGN_KEYS.get(check_table, kind) or name != "works":
            raise check_table.make_error(kind, "shows no work here", "`true`, in `works`")
        return RUNNING_SIGN
    return kind, SIGN_KEYS.get(check_table, kind)
