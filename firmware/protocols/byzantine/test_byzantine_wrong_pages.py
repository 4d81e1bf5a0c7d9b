"""A board that was away copies the state within reasonable time, though one of those that it asks sends wrong pages."""

from typing import Any

import pytest
from brownout_node.core import byzantine, codec, schema
from brownout_node.core.register import PAGE
from byzantine_cluster import ByzantineCluster


@pytest.mark.rest
@pytest.mark.parametrize("forges_pages", [False, True])
def test_forged_pages_do_not_block_catch_up(forges_pages: bool) -> None:
    testbed = ByzantineCluster(7, 4, adversaries=(1,))
    cluster = testbed.cluster
    cluster.run(500)
    cluster.power_off(4)
    for number in range(100):
        testbed.submit_and_wait(2 + number % 2, 1001 + number % 30, f"key {number % 40}", f"value {number}")
    malicious = testbed.protocol(1)
    honest_send = malicious.send

    def send_forged_pages(to: int, kind: int, fields: tuple[Any, ...]) -> None:
        if forges_pages and kind == byzantine.STATE_PAGE and fields[3]:
            floor, values, sessions = codec.unpack(PAGE, fields[4])
            sessions = [(*session[:3], "wrong", session[4]) for session in sessions]
            fields = (*fields[:4], codec.pack(PAGE, (floor, values, sessions)))
        honest_send(to, kind, fields)

    malicious.send = send_forged_pages
    cluster.power_on(4)
    start_ms = cluster.now_ms

    def has_caught_up() -> bool:
        return bool(testbed.protocol(4).digest() == testbed.protocol(2).digest())

    assert cluster.run_until(has_caught_up, 120_000), "still behind after two minutes"
    assert [event for event in testbed.cluster.find_events("byzantine_caught_up", copied=True) if event.board == 4]
    assert cluster.now_ms - start_ms < 20_000
    assert schema.OK in {reply.status for reply in cluster.replies}
