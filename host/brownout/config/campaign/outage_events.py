"""Knows the words in which logs speak of outages, and makes outages of a log's single events. Must not read files."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from ...util import text_table

CUT, ISOLATE, RESET, WIPE = OUTAGE_KINDS = ("cut", "isolate", "reset", "wipe")
DOWN, UP, POWER_UP = "down", "up", "power up"  # DOWN does not say which kind of outage begins
POWER_WORDS = {"power", "mains", "supply"}
NETWORK_WORDS = {"network", "net", "wifi", "wlan", "link", "connection", "mqtt"}
DOWN_WORDS = {"offline", "down", "off", "lost", "loss", "fail", "failed", "failure", "outage", "gone", "dead", "cut"}
DOWN_WORDS |= {"unavailable", "unreachable", "timeout", "0", "false"}
UP_WORDS = {"online", "up", "on", "back", "restored", "returned", "available", "reachable", "alive", "1", "true"}
UP_WORDS |= {"connected", "connect", "reconnected", "reconnect"}
WORDS_BY_KIND = {
    CUT: {"blackout", "brownout", "poweroff", "shutdown"},
    ISOLATE: {"isolate", "isolated", "disconnected", "disconnect", "partition"},
    RESET: {"reset", "reboot", "rebooted", "restart", "restarted", "boot", "booted", "crash", "watchdog"},
    WIPE: {"wipe", "wiped", "erased"},
}
FILLERS = {"device", "client", "node", "board", "is", "was", "went", "came", "has", "again"}


class FieldOutage(NamedTuple):
    """end_s: infinite if the board never came back. times: its start and its end, as the file writes them."""

    board: str
    start_s: float
    end_s: float
    line: int
    kind: str = CUT
    times: tuple[str, str] = ("", "")


class LoggedEvent(NamedTuple):
    """meaning: a kind of outage that begins, or DOWN, UP or POWER_UP. time: as the file writes it."""

    at_s: float
    board: str
    meaning: str
    line: int
    time: str


def find_meaning(cell: str) -> str | None:
    """Of a cell such as `power lost`. None unless each of its words is known, since `not connected` has `connected`."""
    words = set(text_table.split_heading(cell.lower().replace("wi-fi", "wifi"))) - FILLERS
    if not words <= POWER_WORDS | NETWORK_WORDS | DOWN_WORDS | UP_WORDS | set().union(*WORDS_BY_KIND.values()):
        words = set(text_table.split_heading(cell)) - FILLERS  # as in `PowerLost`
    is_power, is_network = bool(words & POWER_WORDS), bool(words & NETWORK_WORDS)
    verbs = words - POWER_WORDS - NETWORK_WORDS
    if not words or (is_power and is_network):
        return None
    if verbs and verbs <= UP_WORDS:
        return POWER_UP if is_power else UP
    if verbs <= DOWN_WORDS:
        if is_network:
            return ISOLATE
        return CUT if is_power or CUT in verbs else DOWN
    kind = next((kind for kind, known in WORDS_BY_KIND.items() if verbs <= known), None)
    return None if is_network and kind != ISOLATE else kind


def pair_events(events: Iterable[LoggedEvent], usual_kind: str) -> list[FieldOutage]:
    """events: in the order of time. usual_kind: for one that does not say what the board has lost."""
    outages: list[FieldOutage] = []
    open_by_board: dict[str, dict[str, int]] = {}  # by the meaning of the event that began it: an index in `outages`
    for at_s, board, meaning, line, time in events:
        open_indexes = open_by_board.setdefault(board, {})
        # A board that is online has power and a network. One that boots has power, but may still lack its network.
        ended = [
            began
            for began, index in open_indexes.items()
            if meaning == UP or (meaning in (POWER_UP, RESET) and outages[index].kind != ISOLATE)
        ]
        for began in ended:
            outage = outages[index := open_indexes.pop(began)]
            outages[index] = outage._replace(end_s=at_s, times=(outage.times[0], time))
        kind = usual_kind if meaning == DOWN else meaning
        is_known = meaning in open_indexes or (meaning == DOWN and bool(open_indexes))
        if meaning in (UP, POWER_UP) or ended or is_known:
            continue
        if kind != RESET:
            open_indexes[meaning] = len(outages)
        outages.append(FieldOutage(board, at_s, at_s if kind == RESET else inf, line, kind, (time, "")))
    return outages
