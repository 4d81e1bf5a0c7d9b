"""Finds what keeps a project's boards from working together, and sets the keys that remove it."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from ....errors import CannotStartError
from ..projects.activity import Activity
from ..projects.imitated_links import describe_unknown_peers
from .survey import Survey
from .surveyor import survey_project

CLUSTER_SIZE = 3
MAX_ROUNDS = 3  # a board may call its second peer only once the first has answered
WIFI_FORM = re.compile(r"""name=["']?\w*ssid""", re.IGNORECASE)
HEARS_ITSELF_NOTE = "note      it subscribes to what it publishes; if boards share a state, use --boards 3"
Remedy = tuple[str, dict[str, Any], str]  # a board, its keys, and a note for the user


def prepare_project(
    rig: Rig, board_count: int | None, under_test: UnderTest, notify: Callable[[str], None]
) -> tuple[UnderTest, Survey]:
    """board_count: None if the user has not chosen one. The survey that is returned has the boards to use."""
    survey = survey_project(rig, board_count or 1, under_test)
    if board_count is None and (wanted_count := _count_wanted_boards(survey)) > 1:
        notify(f"note      the program talks to other boards, so assuming --boards {wanted_count}")
        survey = survey_project(rig, wanted_count, under_test)
    elif board_count is None and any(survey.hears(board, board) for board in survey.activities):
        notify(HEARS_ITSELF_NOTE)
    for _ in range(MAX_ROUNDS):
        remedies = [*_separate_client_ids(survey, under_test), *_assign_unknown_peers(survey, under_test)]
        if not remedies:
            break
        for board, keys, note in remedies:
            overrides = replace(under_test.board_overrides(board), **keys)
            under_test = replace(under_test, boards={**under_test.boards, board: overrides})
            notify(f"note      {note}")
        survey = survey_project(rig, len(survey.activities), under_test)
    if peers := sorted({peer for activity in survey.activities.values() for peer in activity.unknown_peers}):
        notify(f"note      {describe_unknown_peers(peers)}. For a peer with another program, repeat --program")
    _refuse_setup_portal(survey)
    return under_test, survey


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
            yield candidates[0], {key: peer}, f"the program sends to {peer}, so that is the `{key}` of {candidates[0]}"


def _could_answer(callee: Activity, caller: Activity, key: str) -> bool:
    return callee.uses_espnow if key == "mac" else bool(caller.called_ports & (callee.udp_ports | callee.tcp_ports))


def _refuse_setup_portal(survey: Survey) -> None:
    for board, page in survey.pages.items():
        activity = survey.activities[board]
        if activity.offers_network and not (activity.joins_router or activity.peers) and WIFI_FORM.search(page.text):
            raise CannotStartError(
                f"{board} waits in a setup portal: it has no network, and its page asks for one. Put the file that"
                " the portal would save into the project; any name and password will do"
            )
