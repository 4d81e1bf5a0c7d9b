"""The spread and catch-up of `mirror` are held to the version vectors that the simulated boards really had."""

from __future__ import annotations

from collections import defaultdict
from functools import partial

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.labs.simulated.factories import BoardFactories
from brownout_node.core.node import Node
from sim_runner import parse_campaign_text, run_on_sim

CAMPAIGN = """
[campaign]
name = "c"
duration_s = 5
voters = 4
protocols = ["mirror"]
[workload]
keys = 2
[[fault]]
kind = "split"
shape = "halves"
at_s = 1
for_s = 2
"""
TOLERANCE_MS = 15


class WatchedNode(Node):
    """Notes, by the board's own clock, when its vector first covers each update."""

    def __init__(self, arrivals_ms, *arguments):
        self._arrivals_ms = arrivals_ms
        super().__init__(*arguments)

    def take_ready(self):
        for line, (number, _slot) in self.protocol("mirror").vector.items():
            for covered in range(1, number + 1):
                self._arrivals_ms[line, covered].setdefault(self.config.name, self.now_ms)
        return super().take_ready()


@pytest.mark.parametrize("seed", [1, 2])
def test_spread_matches_the_real_vectors(seed: int) -> None:
    arrivals_ms = defaultdict(dict)
    factories = BoardFactories(node=partial(WatchedNode, arrivals_ms))
    simulated = run_on_sim(parse_campaign_text(CAMPAIGN), seed, parts=lambda _config: factories)
    run = Run(simulated.history)
    began_ms = {board: boots[0].began_ns / 1e6 for board, boots in run.boots.items()}
    assert run.store is not None and len(run.store.spreads) == len(run.acknowledged(("increment", "add", "assign")))
    last_arrival_ms = 0.0  # of the updates from before the heal
    for update, *_, to_all in run.store.spreads:
        times_ms = [began_ms[board] + ms for board, ms in arrivals_ms[int(update.key), update.version].items()]
        assert len(times_ms) == 4 and not to_all.is_unfinished
        assert to_all.ms == pytest.approx(max(times_ms) - min(times_ms), abs=TOLERANCE_MS)
        last_arrival_ms = max(last_arrival_ms, *times_ms) if update.at_ns < run.last_heal_ns else last_arrival_ms
    catch_up_ms = run.store.catch_up(run.last_heal_ns).ms
    assert catch_up_ms == pytest.approx(last_arrival_ms - run.last_heal_ns / 1e6, abs=TOLERANCE_MS)
    assert catch_up_ms > 100
