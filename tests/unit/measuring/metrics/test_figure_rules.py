"""Single rules of the figures, each on the smallest run that shows it."""

from dataclasses import replace

import pytest
from brownout.checkers.analysis.timeline.delays import convert_path_delays
from brownout.history.path_delays import PathDelay
from brownout.measuring.metrics.figures import measure_run
from brownout.on_gateway.path_probe import PROXY_AND_BROKER, SERIAL_AGENT
from sim_runner import parse_campaign_text, run_on_sim

SECOND_NS = 10**9
EVEN_SPLIT = """
fault = [{ kind = "split", groups = [["b1"], ["b2"]], at_s = 0.5, for_s = 1 }]
operation = [{ at_s = 0.1, operation = "put", key = "k" }]
[campaign]
name = "even"
duration_s = 1.6
voters = 2
protocols = ["vote"]
[checks]
operations_at_least = 1
"""


@pytest.fixture(scope="module")
def even_split():
    return run_on_sim(parse_campaign_text(EVEN_SPLIT)).history


@pytest.mark.parametrize(("part", "added_ms"), [(SERIAL_AGENT, 10), (PROXY_AND_BROKER, 30)])
def test_report_passes_the_gateway_once_and_a_decision_thrice(part, added_ms):
    period = PathDelay("east", part, 0, SECOND_NS, probes=5, mean_ms=10, worst_ms=12, is_slow=False, load=1)
    assert [delay.added_ms for delay in convert_path_delays([period], SECOND_NS)] == [added_ms]


def test_half_of_the_weight_is_down_although_nobody_asks(even_split):
    (row,) = measure_run(even_split).study_fault_rows
    assert row["states"]["log_downtime"] == "measured" and row["during"]["outage"]["log"]["ms"] >= 990


def test_fault_that_a_mishap_has_touched_is_not_judged(even_split):
    from_ns = even_split.manifest["began_ns"] + SECOND_NS
    stall = {"what": "host", "how": "at a standstill", "from_ns": from_ns, "until_ns": from_ns + 2 * SECOND_NS}
    (row,) = measure_run(
        replace(even_split, manifest={**even_split.manifest, "surroundings": [stall]})
    ).study_fault_rows
    assert set(row["states"].values()) == {"not_judged"}
