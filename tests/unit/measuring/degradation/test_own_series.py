"""A series of the user's check is followed over the run, like the metrics of the table."""

import json
import math
from random import Random

import pytest
from brownout.checkers.analysis.run.own_metrics import TIME_LABEL, make_measure, make_series
from brownout.measuring.degradation.own_series import find_own_degradations, list_unfollowed
from brownout.verdicts.streaming.stored import judge_in_pieces
from cli_runner import run_brownout
from long_campaigns import cut_at_random

CAMPAIGN = """
[campaign]
name = "own"
duration_s = 90
voters = 1
protocols = ["gossip"]
[workload]
rumours_per_s = 1
[checks]
file = "check_own.py"
allow_degradation = false
"""
CHECK = """
from brownout import Findings

def check(run):
    findings = Findings("own")
    times_s = [run.since_s(event.received_ns) for event in run.of("written")]
    findings.series("backlog", {at_s: count for count, at_s in enumerate(times_s)}, unit="items")
    findings.series("steady", {at_s: 5 + count % 2 for count, at_s in enumerate(times_s)})
    return findings.check("counted")
"""


def draw_series(seed, factor, better="lower"):
    """factor(share of the run) multiplies values that scatter, and of which neighbours resemble each other."""
    random, mood, points = Random(seed), 0.0, {}
    count = random.choice((100, 300, 1000))
    for index in range(count):
        mood = 0.5 * mood + random.gauss(0, 0.25)
        points[600 * index / count] = 10 * math.exp(mood) * factor(index / count)
    return {"queue": make_series(points, "", better, TIME_LABEL)}


@pytest.mark.parametrize(
    ("factor", "better", "counts"),
    [
        pytest.param(lambda share: 1, "lower", (0, 1), id="steady"),
        pytest.param(lambda share: 3 if 0.4 < share < 0.6 else 1, "lower", (0, 1), id="a rise that passes"),
        pytest.param(lambda share: 1 + 2 * share, "higher", (0,), id="an improvement"),
        pytest.param(lambda share: 1 + 2 * share, None, (0,), id="no direction"),
        pytest.param(lambda share: 1 + 2 * share, "lower", (19, 20), id="a steady rise"),
        pytest.param(lambda share: 0.5 if share > 0.6 else 1, "higher", (19, 20), id="a sudden fall"),
    ],
)
def test_series_is_named_only_if_it_ends_worse(factor, better, counts):
    assert sum(bool(find_own_degradations(draw_series(seed, factor, better))) for seed in range(20)) in counts


def test_metrics_without_times_are_listed_as_not_followed():
    measures = draw_series(1, lambda share: 1) | {
        "hops": make_measure(range(100), "", "lower"),
        "error": make_series({cycle: cycle for cycle in range(100)}, "", "lower", "cycle"),
    }
    assert (list_unfollowed(measures), find_own_degradations(measures)) == (["hops", "error"], [])


@pytest.mark.long
def test_growing_series_fails_a_run_also_in_pieces(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "own.toml").write_text(CAMPAIGN)
    (tmp_path / "check_own.py").write_text(CHECK)
    printed = run_brownout("run", "own.toml", "--rig", "sim", "--seed", "1", folder=tmp_path, code=1).stdout
    assert "Your metric `backlog` grew from" in printed
    (verdict_path,) = tmp_path.glob("runs/*/verdict.json")
    pieced = judge_in_pieces(verdict_path.parent, should_cut=cut_at_random(3))
    assert pieced["pieces"] > 1
    for verdict in (json.loads(verdict_path.read_text()), pieced):
        details = [check["detail"] for check in verdict["checks"] if check["name"] == "degradation"]
        assert details == ["these got worse over the run: backlog"] and verdict["first"]["check"] == "degradation"
