"""Sessions by board and client: no command is applied twice, a crowd displaces its own, former logs go on as before."""

import random
from typing import Any

import pytest
from brownout_node.core import schema
from brownout_node.core.byzantine_pool import Sessions
from brownout_node.core.register import Register
from lone_node import LoneNode

BY_BOARD = 1 << 62


def decide(register: Any, commands: list[tuple[int, int, int]]) -> list[tuple[int, int, int]]:
    """Those of (board, client, request) that were applied."""
    height = register.next_height
    register.let_go()
    applied = []
    for board, client, request in commands:
        name = register.name_of(board, client)
        if register.apply(height, (name, request, schema.PUT, "k", f"{height}", None)) is not None:
            applied.append((board, client, request))
    register.finish(height)
    return applied


@pytest.mark.parametrize("sessions", [9, 12, 32])
def test_no_command_is_applied_twice_and_the_journal_has_it_all(sessions: int) -> None:
    drawn = random.Random(sessions)
    journal = LoneNode(sessions=sessions)
    register = Sessions(journal, journal)
    register.floor = BY_BOARD
    seen: set[tuple[int, int, int]] = set()
    for height in range(300):
        clients = range(1000 + height // 3, 1010 + height // 3)
        fresh = [(drawn.randint(1, 5), drawn.choice(clients), drawn.randint(1, 9)) for _ in range(drawn.randint(1, 8))]
        applied = decide(register, fresh)
        assert not seen & set(applied)
        assert len(set(applied)) == len(applied)
        seen |= set(applied)
        for board, client, request in applied:
            session = register.sessions[register.name_of(board, client)]
            assert register.settled((board, client, request)) in (session[2:], ())
        assert len(register.sessions) <= sessions
        again = Sessions(journal, journal)
        assert (again.digest(), again.sessions) == (register.digest(), register.sessions)
    assert len(seen) > 100


def test_a_crowd_of_one_boards_clients_displaces_its_own() -> None:
    journal = LoneNode(sessions=schema.MAX_SESSIONS)
    register = Sessions(journal, journal)
    register.floor = BY_BOARD
    for client in range(1000, 1005):
        assert decide(register, [(2, client, 1)])
    for client in range(5000, 5400, 8):
        assert len(decide(register, [(1, other, 1) for other in range(client, client + 8)])) == 8
    assert [register.settled((2, client, 1))[0] for client in range(1000, 1005)] == [schema.OK] * 5
    assert register.settled((1, 5000, 1)) == (schema.EXPIRED, None, 0)
    assert register.settled((3, 1000, 1)) is None


def test_a_log_that_an_older_release_began_goes_on_as_there() -> None:
    drawn = random.Random(1)
    journals = LoneNode(sessions=12), LoneNode(sessions=12)
    former, today = Register(journals[0], journals[0]), Sessions(journals[1], journals[1])
    for height in range(1, 200):
        commands = [(drawn.randint(1, 4), drawn.randint(1000, 1030), drawn.randint(1, 9)) for _ in range(8)]
        expected = [
            (board, client, request)
            for board, client, request in commands
            if former.apply(height, (client, request, schema.PUT, "k", f"{height}", None)) is not None
        ]
        former.finish(height)
        assert decide(today, commands) == expected
        assert today.digest() == former.digest()
        assert journals[0].content == journals[1].content
