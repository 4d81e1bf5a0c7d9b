"""A simulated connection ends after as much silence as a real one."""

import pytest
from brownout.labs.simulated.uplink import MAX_SILENCE_NS
from brownout.protocols.registry import single_board_config
from sim_runner import parse_campaign_text, run_on_sim


def test_limit_is_that_of_the_firmware():
    assert single_board_config({"mqtt": {"host": "h"}}).mqtt["keep_alive_s"] * 1.5e9 == MAX_SILENCE_NS


@pytest.mark.rest
@pytest.mark.parametrize("keys", ['kind = "broker_stall"', 'kind = "pause", select = ["b1"]'])
@pytest.mark.parametrize(("spans_s", "connections"), [([(1, 16)], 2), ([(1, 2), (4, 13)], 1)])
def test_only_unbroken_silence_ends_a_connection(keys, spans_s, connections):
    faults = ", ".join(f"{{ {keys}, at_s = {at_s}, for_s = {for_s} }}" for at_s, for_s in spans_s)
    run = run_on_sim(
        parse_campaign_text(f"""
        campaign = {{ name = "c", duration_s = 20, voters = 3 }}
        workload = {{ operations_per_s = 2, is_brief = true, further_round = false }}
        fault = [{faults}]
    """)
    )
    assert sum((event.board, event.kind) == ("b1", "connected") for event in run.history.events) == connections
    assert run.verdict == "valid"
