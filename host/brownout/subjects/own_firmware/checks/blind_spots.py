"""What a run of a MicroPython project could not test, for the lines below its verdict. Gives no verdicts.

Each of these is also true of some sound projects: nothing tells a radio module from a sensor on the same bus.
"""

from __future__ import annotations

from collections.abc import Iterator

from ....config.campaign.under_test import UnderTest
from ....history.finding_kinds import Rule
from ....history.types import History, MqttEventKind
from ....util.plurals import join_names
from ..projects.activity import CONTROLS_KEY, HEARD, LARGER_HEAP_KEY, NETWORK_USERS_KEY, SPARED_SERVERS_KEY
from ..projects.imitated_links import BUS_USERS_KEY, IMITATED_LINK_NOTE, NTP_SERVER, WEB, list_imitated_links
from .explanations import CONTROL_KEY
from .web_calls import WebCallLog


class BlindSpots:
    """Takes one run, or each of its trials. A link that any trial has used is no blind spot."""

    def __init__(self, under_test: UnderTest) -> None:
        self._under_test = under_test
        self._boards: set[str] = set()
        self._linked_boards: set[str] = set()  # they have heard a board with another program, or were heard by one
        self._joined_boards: set[str] = set()
        self._network_users: set[str] = set()
        self._spared_servers: set[str] = set()
        self._boards_with_controls: set[str] = set()
        self._unwatched_callers: set[str] = set()  # of a web server
        self._bus_users: dict[str, set[str]] = {}
        self._imitated_links: list[set[str]] = []  # of each trial
        self._has_larger_heap = self._has_card = self._has_contacts = self._uses_ntp = self._has_web_faults = False

    def add(self, history: History) -> None:
        manifest = history.manifest
        if BUS_USERS_KEY not in manifest or not self._under_test.program:  # its lab has not looked into the boards
            return
        self._joined_boards.update(manifest["joined_boards"])
        self._network_users.update(manifest[NETWORK_USERS_KEY])
        self._spared_servers.update(manifest[SPARED_SERVERS_KEY])
        self._boards_with_controls.update(manifest.get(CONTROLS_KEY, ()))
        self._imitated_links.append(set(list_imitated_links(manifest["stand_ins"])))
        self._has_larger_heap |= manifest[LARGER_HEAP_KEY]
        self._has_web_faults |= any(record.kind == "web_error" for record in history.faults)
        self._has_card |= "SDCard" in manifest["stand_ins"]
        self._uses_ntp |= NTP_SERVER in manifest["stand_ins"]
        for bus, boards in manifest[BUS_USERS_KEY].items():
            self._bus_users.setdefault(bus, set()).update(boards)
        self._add_unwatched_callers(history)
        for event in history.events:
            self._boards.add(event.board)
            if event.kind == HEARD:
                self._has_contacts = True
                pair = event.board, event.fields["sender"]
                if len(set(map(self._under_test.program_for_board, pair))) > 1:
                    self._linked_boards.update(pair)
            elif event.kind == MqttEventKind.ATTEMPT:
                self._network_users.add(event.board)

    def _add_unwatched_callers(self, history: History) -> None:
        web_calls = WebCallLog(self._under_test, (record.kind for record in history.faults))
        web_calls.feed(history.events)
        self._unwatched_callers.update(board for board in web_calls.list_callers() if not web_calls.is_watched(board))
        # A board that is as quiet without the faults has passed, but its next call may only be far off.
        for finding in history.manifest.get(CONTROL_KEY, ()):
            if finding["rule"] == Rule.NO_WEB_CALL and finding["board"] not in self._under_test.calls_every_s:
                self._unwatched_callers.add(finding["board"])

    def describe(self) -> list[str]:
        return [f"not tested: {text}" for text in self._iter_texts()]

    def _iter_texts(self) -> Iterator[str]:
        for bus, users in sorted(self._bus_users.items()):
            yield (
                f"the device on the {bus} of {join_names(sorted(users))}. If that is a radio module or another board,"
                " its link carried nothing and was never cut"
            )
        links = set.intersection(*self._imitated_links) if self._imitated_links else set()
        if self._has_web_faults:
            links.discard(WEB)
            body_text = "that of `web_answer`" if self._under_test.web_answer else "`{}`"
            yield f"what the real web server answers, since the stub's only good answer is {body_text}"
        if WEB not in links and (boards := sorted(self._unwatched_callers)):
            yield (
                f"whether the web requests of {join_names(boards)} resume after every outage, which takes an interval"
                " in `calls_every_s`"
            )
        if links:
            yield f"{join_names(sorted(links))}, which {IMITATED_LINK_NOTE}"
        if boards := self._list_unheard_roles():
            yield f"how the programs work together, since {join_names(boards)} exchanged nothing with another role"
        if self._has_contacts and not (self._under_test.has_rules or self._under_test.requests):
            yield "whether the boards agree, since the campaign has no `state`"
        if boards := sorted(self._joined_boards - self._network_users):
            yield f"any connection of {join_names(boards)}, which joined Wi-Fi but opened none"
        if boards := sorted(self._spared_servers):
            yield f"losing Wi-Fi in the middle of a request to {join_names(boards)}, which was busy or is a Pico W"
        if boards := sorted(self._boards_with_controls):
            yield (
                f"what the forms and links of {join_names(boards)} do, since only the URL in `works` was visited. The"
                " saving of a setting is tested only if that URL saves it"
            )
        if self._uses_ntp:
            yield "whether the clock is set later if NTP has failed"
        if self._has_card:
            yield "what a power cut does to an SD card, whose files were kept on the flash"
        if self._has_larger_heap:
            yield f"whether the program fits a board without PSRAM, since `heap_kib` is {self._under_test.heap_kib}"

    def _list_unheard_roles(self) -> list[str]:
        """Contacts are recorded only without `state` and `leads`, whose checks ask for more."""
        programs = {board: self._under_test.program_for_board(board) for board in sorted(self._boards)}
        if self._under_test.state_signs or len(set(programs.values())) < 2:
            return []
        linked_programs = {programs.get(board) for board in self._linked_boards}
        return [board for board, program in programs.items() if program not in linked_programs]
