"""Recovery: a saved state goes back to a board that lost its journal, or to a whole cluster that begins anew."""

from typing import Any

import pytest
from brownout.execution.saved_state import HOST_CLIENT_ID, SavedState
from brownout_node.core import recovery, schema
from cluster import Cluster
from sim_runner import parse_schedule, run_on_sim
from thoroughness import quick_or_long

# What the check says of each promise on the page, in their order, when it is broken.
SAID = "before the log has admitted it; a state that differs from; vanished; acknowledged operations are"

PROTOCOLS = ["membership", "gossip", "vote", "recovery"]
WRITER = 2000


def make_cluster(seed: int = 1, **overrides: Any) -> Cluster:
    return Cluster(seed, protocols=PROTOCOLS, **overrides)


def put_value(cluster: Cluster, board: int, request: int, value: str, key: str = "k") -> None:
    cluster.deliver_command(board, WRITER, request, schema.PUT, key, value)
    cluster.wait_for_reply((WRITER, request))


def send_from_host(
    cluster: Cluster, board: int, kind: int, fields: tuple[Any, ...], source: int = HOST_CLIENT_ID
) -> tuple[Any, ...]:
    """Send a message from the host, and return the board's answer to it."""
    sent_count = len(cluster.sent)
    cluster.inject(source, board, kind, fields, boot=0)
    return next(sent.fields for sent in cluster.sent[sent_count:] if sent.to == source)


def save_state(cluster: Cluster, board: int) -> SavedState:
    height, _, page_count, data = send_from_host(cluster, board, schema.STATE_FETCH, (0, 0))
    other_pages = [
        send_from_host(cluster, board, schema.STATE_FETCH, (height, page))[3] for page in range(1, page_count)
    ]
    return SavedState(height, (data, *other_pages))


def restore_state(cluster: Cluster, board: int, state: SavedState, checksum: bytes | None = None) -> tuple[Any, ...]:
    answer: tuple[Any, ...] = (0, 0, False, "")
    for page, data in enumerate(state.pages):
        fields = (state.height, page, len(state.pages), checksum or state.checksum, data)
        answer = send_from_host(cluster, board, recovery.RESTORE, fields)
    return answer


def register_values(cluster: Cluster, board: int) -> dict[str, str]:
    return {key: row[1] for key, row in cluster.node(board).protocol("vote").register.values.items()}


def fill_and_save_state(cluster: Cluster, key_count: int = 7) -> SavedState:
    for request in range(1, key_count + 1):
        put_value(cluster, 1, request, f"v{request}", f"k{request}")
    return save_state(cluster, 1)


def test_saved_state_matches_board() -> None:
    cluster = make_cluster()
    state = fill_and_save_state(cluster)
    assert state.registers == {f"k{number}": f"v{number}" for number in range(1, 8)} == register_values(cluster, 1)
    assert state.digest == cluster.node(1).protocol("vote").digest()
    assert len(state.pages) == 4


def test_restored_board_votes_only_after_admission() -> None:
    cluster = make_cluster()
    state = fill_and_save_state(cluster)
    put_value(cluster, 1, 8, "later")
    cluster.isolate(3)
    cluster.reboot(3, wipe=True)
    assert restore_state(cluster, 3, state) == (state.height, len(state.pages), False, "")
    vote = cluster.node(3).protocol("vote")
    assert register_values(cluster, 3) == state.registers
    assert vote.digest() == state.digest
    assert not vote.voting
    cluster.run(1000)
    cluster.reboot(3)
    assert register_values(cluster, 3) == state.registers
    assert not cluster.node(3).protocol("vote").voting
    cluster.heal()
    assert cluster.run_until(lambda: cluster.node(3).protocol("vote").voting, 10_000)
    admitted = [event.fields["height"] for event in cluster.find_events("admitted") if event.board == 3]
    assert admitted and admitted[0] > state.height
    assert register_values(cluster, 3)["k"] == "later"


def test_voting_board_refuses_restore() -> None:
    cluster = make_cluster()
    state = fill_and_save_state(cluster)
    newer = SavedState(state.height + 50, state.pages)
    next_height, _, refused, reason = restore_state(cluster, 2, newer)
    assert refused
    assert next_height <= state.height
    assert "votes" in reason


def test_damaged_pages_are_not_installed() -> None:
    cluster = make_cluster()
    state = fill_and_save_state(cluster)
    cluster.isolate(3)
    cluster.reboot(3, wipe=True)
    pages = list(state.pages)
    pages[1] = pages[1].replace(b"v3", b"v9")
    assert pages[1] != state.pages[1]
    next_height, _, refused, reason = restore_state(cluster, 3, SavedState(state.height, tuple(pages)), state.checksum)
    assert (next_height, refused) == (1, True)
    assert "damaged" in reason
    assert restore_state(cluster, 3, state)[2] is False
    assert register_values(cluster, 3) == state.registers


def test_cluster_restarts_only_from_configured_state() -> None:
    state = fill_and_save_state(make_cluster())
    cluster = make_cluster(options={"recovery": state.recovery_options}, seed=2)
    other = SavedState(state.height + 1, state.pages)
    cluster.run(3000)
    assert not [sent for sent in cluster.sent if sent.kind in (schema.PREVOTE, schema.PRECOMMIT)]
    assert restore_state(cluster, 1, other)[2] is True
    other_content = tuple(page.replace(b"v3", b"v9") for page in state.pages)
    assert restore_state(cluster, 1, SavedState(state.height, other_content))[2] is True
    for board in (1, 2, 3):
        assert restore_state(cluster, board, state)[2] is False
    put_value(cluster, 1, 8, "new")
    assert cluster.wait_for_reply((WRITER, 8)).height >= state.height
    assert cluster.run_until(
        lambda: all(register_values(cluster, board).get("k") == "new" for board in range(1, 6)), 10_000
    )
    assert register_values(cluster, 5) == {**state.registers, "k": "new"}
    # A request from before the save is known as done, and not done again.
    cluster.deliver_command(2, WRITER, 8, schema.PUT, "k", "again")
    cluster.run(1000)
    assert register_values(cluster, 2)["k"] == "new"


def test_restored_cluster_keeps_voting_after_reboot() -> None:
    state = fill_and_save_state(make_cluster())
    cluster = make_cluster(options={"recovery": state.recovery_options}, seed=3)
    for board in range(1, 6):
        restore_state(cluster, board, state)
    put_value(cluster, 1, 8, "new")
    for board in range(1, 6):
        cluster.reboot(board)
    assert all(cluster.node(board).protocol("vote").voting for board in range(1, 6))
    put_value(cluster, 1, 9, "newer")


def test_restore_from_peer_board_is_rejected() -> None:
    cluster = make_cluster()
    state = fill_and_save_state(cluster)
    cluster.isolate(3)
    cluster.reboot(3, wipe=True)
    fields = (state.height, 0, len(state.pages), state.checksum, state.pages[0])
    cluster.inject(2, 3, recovery.RESTORE, fields)
    assert cluster.node(3).rejected == 1
    assert register_values(cluster, 3) == {}


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(2, 3)))
def test_restore_racing_peer_copy_converges(seed: int) -> None:
    """The two ways to a state cross: whatever page comes when, the board ends with a state that was decided."""
    cluster = make_cluster(seed, loss_percent=10)
    state = fill_and_save_state(cluster)
    for request in range(8, 90):
        put_value(cluster, 1, request, f"v{request}")
    cluster.reboot(3, wipe=True)
    for page, data in enumerate(state.pages):
        cluster.run(cluster.random.randint(0, 60))
        fields = (state.height, page, len(state.pages), state.checksum, data)
        send_from_host(cluster, 3, recovery.RESTORE, fields)
    assert cluster.run_until(lambda: cluster.node(3).protocol("vote").voting, 20_000)
    assert cluster.run_until(lambda: register_values(cluster, 3) == register_values(cluster, 1), 5000)


def test_cut_between_storing_and_reporting_admission_is_valid() -> None:
    text = (
        '[campaign]\nname = "t"\nvoters = 3\nduration_s = 5\nprotocols = ["vote", "recovery"]\n'
        "[timing]\ncatch_up_early = 0\n"  # or the board would catch up from the others before its backup arrives
        '[workload]\noperations_per_s = 5\n[[fault]]\nkind = "restore"\nselect = ["b2"]\nat_s = 1\nfor_s = 0.5\n'
        '[[fault]]\nkind = "trap"\nselect = ["b2"]\nat_s = 2.3\n'
    )
    runs = [run_on_sim(parse_schedule(f"{text}count = {count}\n"), traced=False) for count in range(3, 8)]
    assert {run.verdict for run in runs} == {"valid"}
    assert {"restored"} in [{event.kind for event in run.history.events} & {"restored", "admitted"} for run in runs]
