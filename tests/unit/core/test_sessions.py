"""What clients are told when sessions give way: never that nothing happened where something may have."""

from __future__ import annotations

from brownout_node.core import schema
from vote_cluster import PUT, SETTLE_TIMEOUT_MS, execute_command, make_vote_cluster, vote_protocol, wait_for_same_state

LOW_CLIENT, HIGH_CLIENT = 1001, 3000  # clients below and above all that have a session


def test_session_is_not_evicted_by_same_batch() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    for client in range(2000, 2000 + schema.MAX_SESSIONS):
        execute_command(cluster, 1, PUT, "a", "1", client=client, request=1)
    cluster.deliver_command(1, 2000, 2, PUT, "a", "2")  # while this one is decided, the others come together
    for client in (LOW_CLIENT, HIGH_CLIENT):
        cluster.deliver_command(1, client, 1, PUT, "b", str(client))
    assert cluster.run_until(lambda: any(reply.client == HIGH_CLIENT for reply in cluster.replies), SETTLE_TIMEOUT_MS)
    heights = {
        event.fields["client"]: event.fields["height"]
        for event in cluster.find_events("applied")
        if event.fields["client"] in (LOW_CLIENT, HIGH_CLIENT)
    }
    assert heights[LOW_CLIENT] == heights[HIGH_CLIENT], "both have to be in one batch"
    assert [reply.status for reply in cluster.replies if reply.client == LOW_CLIENT] == [schema.OK]
    assert execute_command(cluster, 1, PUT, "b", "more", client=2000, request=3) == (schema.EXPIRED, None)
    assert wait_for_same_state(cluster)


def test_state_transfer_sends_no_false_expired_reply() -> None:
    cluster = make_vote_cluster()
    cluster.run(1000)
    for source in range(1, 5):
        cluster.cut_link(source, 5)  # board 5 is heard and hears nothing
    cluster.deliver_command(5, LOW_CLIENT, 1, PUT, "b", "1")
    cluster.run(1000)
    cluster.isolate(5)
    for request in range(1, 3 + schema.LOG_ENTRIES // schema.MAX_SESSIONS):
        for client in range(2000, 2000 + schema.MAX_SESSIONS):
            execute_command(cluster, 1, PUT, "a", "1", client=client, request=request)
    assert sorted(event.board for event in cluster.find_events("applied", client=LOW_CLIENT)) == [1, 2, 3, 4]
    cluster.heal()
    assert wait_for_same_state(cluster)
    assert vote_protocol(cluster, 5).register.base > 1, "it has to have caught up by a copy"
    assert not vote_protocol(cluster, 5).pool.entries
    assert [reply for reply in cluster.replies if reply.client == LOW_CLIENT] == []
