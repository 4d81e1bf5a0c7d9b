"""Finds what keeps a project's boards from working together, and sets the keys that remove it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import permutations
from pathlib import Path
from typing import Any

from ....config.campaign.shared_state import OTHERS
from ....config.campaign.under_test import MAX_FILE_LENGTH, UnderTest
from ....config.rig.file import Rig
from ....config.rig.health_checks import BoardOverrides
from ....errors import CannotStartError
from ..projects.activity import Activity
from ..projects.hints import CONSOLE_QUESTION, describe_placeholders, find_lines, list_role_constants
from ..projects.imitated_links import describe_unknown_peers
from ..projects.project import Project, load_project
from .console_commands import find_console_commands
from .mirrors import find_mirror
from .other_inputs import try_other_inputs
from .processor_budget import BudgetSpentError
from .survey import Survey
from .surveyor import ends_alone, survey_project

CLUSTER_SIZE = 3
MAX_NAMED_CONSTANTS = 3
MAX_ROUNDS = 3  # a board may call its second peer only once the first has answered
HEARS_ITSELF_NOTE = "note      it subscribes to what it publishes; if boards share a state, use --boards 3"
PORTAL_ERROR = (
    "{board} waits in a setup portal: it has no network, and its page asks for one. Put the file that the portal would"
    " save into the project; any name and password will do"
)
PARTIAL_WARNING = (
    "warning: the program is slow to simulate, so not all of its peers, buttons and pages were tried, and the campaign"
    " may lack what they need; with --listen there is no such limit"
)
HOME_ADDRESS = re.compile(r"(?:10|192\.168|172\.(?:1[6-9]|2\d|3[01]))\.")
Remedy = tuple[str, dict[str, Any], str]  # a board, its keys, and a note for the user


def prepare_project(
    rig: Rig, board_count: int | None, under_test: UnderTest, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """board_count: None if the user has not chosen one. The survey that is returned has the boards to use."""
    survey = survey_project(rig, board_count or 1, under_test, may_be_partial=True)
    try:
        under_test, survey = _pass_setup_portal(rig, under_test, survey, notify)
        under_test, survey = _try_known_macs(rig, board_count, under_test, survey, notify)
        if board_count is None and not survey.is_cluster:
            survey = _add_wanted_boards(rig, under_test, survey, notify)
        under_test, survey = _add_own_networks(rig, under_test, survey, notify)
        under_test, survey = _assign_identities(rig, under_test, survey, notify)
        # Only simulated time is cheap enough for many more starts.
        is_simulated = rig.place.imports_firmware
        if is_simulated:
            under_test, survey = _add_console_commands(rig, under_test, survey, notify)
        _name_remaining_obstacles(survey, under_test, notify)
        _name_menus(survey, under_test, notify)
        _name_role_constants(survey, under_test, notify)
        if is_simulated:
            survey = try_other_inputs(rig, under_test, survey)
            survey = _try_long_silence(rig, under_test, survey, notify)
    except BudgetSpentError:
        if survey.portal_files:  # a campaign would test only the portal
            raise
        survey.is_partial = True
    if survey.is_partial:
        notify(PARTIAL_WARNING)
    if under_test.programs and not (survey.is_cluster or survey.has_ended):
        notify("warning: the boards were not seen to hear each other, so a run may test only each by itself")
    return under_test, survey


def _pass_setup_portal(
    rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """Makes another survey if a setup portal has saved something."""
    if survey.portal_files:
        under_test = _add_portal_files(survey, under_test, notify)
        survey = survey_project(rig, len(survey.activities), under_test)
    if survey.portal_files:
        raise CannotStartError(PORTAL_ERROR.format(board=min(survey.portal_files)))
    return under_test, survey


def _add_wanted_boards(rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]) -> Survey:
    if (wanted_count := _count_wanted_boards(survey)) > 1:
        notify(f"note      the program talks to other boards, so assuming --boards {wanted_count}")
        return survey_project(rig, wanted_count, under_test, may_be_partial=True)
    if any(survey.hears(board, board) for board in survey.activities):
        notify(HEARS_ITSELF_NOTE)
    return survey


def _add_own_networks(
    rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """The router answers to any name, so it would take a station that starts before the board that it means."""
    names = {name for board in survey.list_access_points() for name in survey.activities[board].offered_names}
    if not names:
        return under_test, survey
    under_test = replace(under_test, own_networks=tuple(sorted(names)))
    notify(f"note      the boards have a Wi-Fi network of their own, {' and '.join(sorted(names))} (`own_networks`)")
    if any(names & activity.router_names for activity in survey.activities.values()):
        survey = survey_project(rig, len(survey.activities), under_test)
    return under_test, survey


def _assign_identities(
    rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """Gives the boards the client ids, MACs and addresses with which they find each other."""
    for _ in range(MAX_ROUNDS):
        remedies = [*_separate_client_ids(survey, under_test), *_assign_unknown_peers(survey, under_test)]
        remedies = remedies or [*_assign_server_addresses(survey, under_test)]
        remedies = remedies or [*_assign_expected_mac(survey, under_test)]
        if not remedies:
            break
        for board, keys, note in remedies:
            overrides = replace(under_test.board_overrides(board), **keys)
            under_test = replace(under_test, boards={**under_test.boards, board: overrides})
            notify(f"note      {note}")
        survey = survey_project(rig, len(survey.activities), under_test)
    return under_test, survey


def _add_console_commands(
    rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """A board that sends only on a command also shows only then whom it calls."""
    if len(survey.activities) < 2 or survey.has_ended or find_mirror(survey):
        return under_test, survey
    if not (inputs := find_console_commands(rig, under_test, survey)):
        return under_test, survey
    under_test = replace(under_test, inputs=inputs)
    return _assign_identities(rig, under_test, survey_project(rig, len(survey.activities), under_test), notify)


def _try_long_silence(rig: Rig, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]) -> Survey:
    """An outage of minutes would slow every run, so it is planned only for a program that was seen to fail in one."""
    if survey.has_ended:
        return survey
    waiting = [board for board, one in survey.activities.items() if one.waits_long and one.peers]
    board_by_program = {under_test.program_for_board(board): board for board in waiting}
    boards = [
        board for board in board_by_program.values() if ends_alone(rig, len(survey.activities), under_test, board)
    ]
    for board in boards:
        notify(f"note      {board}'s program ended after minutes without its peers, so one power cut lasts that long")
    return replace(survey, ending_alone=boards)


def _load_project(under_test: UnderTest, board: str) -> Project:
    return load_project(Path(under_test.program_for_board(board)), under_test.library)


def _name_menus(survey: Survey, under_test: UnderTest, notify: Callable[[str], None]) -> None:
    """Nobody is there to leave a menu after each power cut of a run."""
    for board, activity in survey.activities.items():
        if press := survey.find_opening_press(board):
            notify(
                f"note      {board} read no message until its pin {press.pin} was pressed. If it starts in a menu,"
                " have it skip that in a copy of the project"
            )
        is_linked = activity.peers or board in survey.client_ids or board in survey.pages
        may_wait = activity.reads_console and not is_linked
        if may_wait and (places := find_lines(_load_project(under_test, board), CONSOLE_QUESTION)):
            notify(
                f"note      {board} reads its console, and has reached nobody. If it waits at {' or '.join(places)},"
                " replace that input() by the answer in a copy of the project"
            )


def _name_remaining_obstacles(survey: Survey, under_test: UnderTest, notify: Callable[[str], None]) -> None:
    if peers := sorted({peer for activity in survey.activities.values() for peer in activity.unknown_peers}):
        notify(f"note      {describe_unknown_peers(peers)}. For a peer with another program, repeat --program")
    for board, activity in survey.activities.items():
        has_link = activity.uses_network or board in survey.mqtt_boards
        if activity.joins_router and not has_link and board not in survey.last_sightings:
            notify(f"warning: {board} joined Wi-Fi but called nobody; if it should, check its settings")
        if activity.offers_network and not (activity.joins_router or activity.peers or survey.list_access_points()):
            notify(
                f"warning: {board} only offered a network of its own, and never joined one. If that is a setup portal,"
                " nothing else gets tested: put the file that the portal would save into the project"
            )
    for caller, _host, server in _iter_missed_servers(survey):
        placeholders = describe_placeholders(_load_project(under_test, caller), survey.activities[caller].host_names)
        notify(
            f"note      {caller} calls another host at a port of {server}. If it means {server}, replace that host in"
            " its settings by an address such as 192.168.1.50" + (f". {placeholders}" if placeholders else "")
        )
    for board, error in survey.page_errors.items():
        outcome = f"{survey.pages[board].path} answers" if board in survey.pages else "its server is not tested"
        notify(f"note      {board} gave no front page ({error}); {outcome}")
    for board, last in survey.last_sightings.items():
        if last.press > 0 and (press := survey.presses[last.press]):
            notify(
                f"warning: {board}'s program ended when pin {press.pin} of {press.boards[0]} was pressed: {last.text}"
            )


def _name_role_constants(survey: Survey, under_test: UnderTest, notify: Callable[[str], None]) -> None:
    """For copies of one program of which none hears another, or which all call the same board."""
    callees = [board for board, own in under_test.boards.items() if own.mac or own.address]
    is_heard = survey.idle_contacts_s or survey.heard_presses
    if under_test.programs or len(survey.activities) < 2 or (is_heard and len(callees) != 1):
        return
    if constants := list_role_constants(load_project(Path(under_test.program), under_test.library)):
        notify(
            f"note      all boards may have the same role. If {' or '.join(constants[:MAX_NAMED_CONSTANTS])} chooses"
            " it, change that line in a copy of the project, and add the copy as a second --program"
        )


def _count_wanted_boards(survey: Survey) -> int:
    (activity,) = survey.activities.values()
    calls_its_like = activity.called_ports & (activity.udp_ports | activity.tcp_ports)
    if not (activity.uses_espnow or calls_its_like):
        return 1
    return 2 if len(activity.unknown_peers) == 1 and not activity.broadcasts else CLUSTER_SIZE


def _separate_client_ids(survey: Survey, under_test: UnderTest) -> Iterator[Remedy]:
    owners: dict[str, str] = {}
    for board in survey.activities:
        for client_id in sorted(survey.client_ids.get(board, set()) - {""}):
            if owners.setdefault(client_id, board) != board and not under_test.board_overrides(board).client_id:
                note = (
                    f"{owners[client_id]} and {board} both log in as {client_id!r}, so they push each other out."
                    f" Here `client_id` makes {board}'s differ; give each real board an id of its own"
                )
                yield board, {"client_id": board}, note


def _assign_unknown_peers(survey: Survey, under_test: UnderTest) -> Iterator[Remedy]:
    """Gives each MAC or address that finds no board to one that listens there, if possible not to one that calls it."""
    activities = survey.activities
    taken = {
        (board, key) for board, own in under_test.boards.items() for key in ("mac", "address") if getattr(own, key)
    }
    for peer in sorted({peer for activity in activities.values() for peer in activity.unknown_peers}):
        key = "mac" if ":" in peer else "address"
        callers = [board for board, activity in activities.items() if peer in activity.unknown_peers]
        candidates = [
            board
            for board in sorted(activities, key=lambda board: board in callers)
            if (board, key) not in taken
            and any(caller != board and _could_answer(activities[board], activities[caller], key) for caller in callers)
        ]
        if candidates:
            taken.add((candidates[0], key))
            note = f"the program sends to {peer}, so that is the `{key}` of {candidates[0]}"
            if candidates[0] in callers:
                note += ", which then calls itself; if each board needs its own settings, give each a --program"
            yield candidates[0], {key: peer}, note


def _assign_expected_mac(survey: Survey, under_test: UnderTest) -> Iterator[Remedy]:
    """A receiver never calls its sender, but may ignore all other MACs, or have a key only for that one."""
    taken = {own.mac for own in under_test.boards.values()}
    for receiver, activity in survey.activities.items():
        macs = {bytes.fromhex(mac).hex(":") for mac in survey.known_macs.get(receiver, ())} - taken
        senders = [board for board in activity.peers if not under_test.board_overrides(board).mac]
        if under_test.programs and activity.uses_espnow and len(macs) == len(senders) == 1:
            mac, sender = macs.pop(), senders[0]
            yield sender, {"mac": mac}, f"{receiver} knows {mac}, so that is the `mac` of {sender}"
            return


def _iter_missed_servers(survey: Survey) -> Iterator[tuple[str, str, str]]:
    """Yields a board, a host for which the lab answered it, and another board that listens at the same port."""
    for caller, server in permutations(survey.activities, 2):
        calling, serving = survey.activities[caller], survey.activities[server]
        for port, host in calling.outside_hosts.items():
            if int(port) in serving.tcp_ports and server not in calling.peers:
                yield caller, host, server


def _assign_server_addresses(survey: Survey, under_test: UnderTest) -> Iterator[Remedy]:
    """One at a time, since several boards may call that address, or listen at that port."""
    taken = {own.address for own in under_test.boards.values()}
    for caller, host, server in _iter_missed_servers(survey):
        if HOME_ADDRESS.match(host) and host not in taken and not under_test.board_overrides(server).address:
            yield server, {"address": host}, f"{caller} calls {host}, so that is the `address` of {server}"
            return


def _could_answer(callee: Activity, caller: Activity, key: str) -> bool:
    return callee.uses_espnow if key == "mac" else bool(caller.called_ports & (callee.udp_ports | callee.tcp_ports))


def _add_portal_files(survey: Survey, under_test: UnderTest, notify: Callable[[str], None]) -> UnderTest:
    """Gives each board from the start what its setup portal has saved, as far as that is text."""
    texts: dict[str, dict[str, str]] = {}  # by file, and then by board
    for board, files in survey.portal_files.items():
        for name, data in files.items():
            if data.isascii() and len(data) <= MAX_FILE_LENGTH:
                texts.setdefault(name, {})[board if under_test.programs else OTHERS] = data.decode()
    if texts:
        notify(f"note      the program has a setup portal; its form was filled in, and `files` has {', '.join(texts)}")
    return replace(under_test, board_files=texts)


def _try_known_macs(
    rig: Rig, board_count: int | None, under_test: UnderTest, survey: Survey, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """For a program that looks its own MAC up: gives the boards those that it knows, if that gets them talking."""
    macs = list(dict.fromkeys(mac for known in survey.known_macs.values() for mac in known))
    count = board_count or min(len(macs), CLUSTER_SIZE)
    is_sending = survey.is_cluster or any(activity.unknown_peers for activity in survey.activities.values())
    if is_sending or not 1 < count <= len(macs):
        return under_test, survey
    # The table may list the MACs of access points, each of which is one above its board's.
    for offset in (0, 1):
        own_macs = [(int(mac, 16) - offset).to_bytes(6).hex(":") for mac in macs[:count]]
        boards = {f"b{number}": BoardOverrides(mac=mac) for number, mac in enumerate(own_macs, 1)}
        other = survey_project(rig, count, replace(under_test, boards=boards))
        if other.is_cluster and not other.has_ended:
            notify(
                f"note      the boards talk only with MACs that the program knows, so {count} boards get such a `mac`"
            )
            return replace(under_test, boards=boards), other
    return under_test, survey
