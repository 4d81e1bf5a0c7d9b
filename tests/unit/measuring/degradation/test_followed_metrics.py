"""Every metric of the table is followed: if its figure grows over a run, that is named."""

from random import Random

import pytest
from brownout.checkers.analysis.stats.distribution import Duration, summarise_durations
from brownout.measuring.degradation import cost_table
from brownout.measuring.degradation.cost_series import SIZES, TIMES, list_cost_series
from brownout.measuring.degradation.decay import find_decays
from brownout.measuring.degradation.fault_growth import find_growths
from brownout.measuring.metrics.fault_summary import FIGURES, name_key
from brownout.measuring.metrics.metric_table import COSTS, METRICS
from drawn_nights import draw_night

# Where a row of the table of faults has each figure.
PLACES = {
    "spread during a fault": "during.spread_ms",
    "store catch-up": "catch_up.store",
    "log catch-up": "catch_up.log",
    "log downtime": "during.outage.log",
    "gossip downtime": "during.outage.gossip",
    "latency of a write during a fault": "during.write",
    "time until the next decision after a fail-over": "failover.commit",
    "take-over": "failover.takeover",
    "first suspicion": "membership.fault.first",
    "all suspect": "membership.fault.last",
    "first cleared": "membership.heal.first",
    "all cleared": "membership.heal.last",
}


def find_growing_faults(figure, rise):
    random, rows = Random(figure), draw_night(1, 30)
    for index, row in enumerate(rows):
        time = Duration(100 * random.lognormvariate(0, 0.2) * (1 + rise * index / 30), error_ms=2.0)
        row["membership"] = {change: {"first": None, "last": None} for change in ("fault", "heal")}
        row["states"] = {name_key(name): "measured" if name == figure else "nothing" for name in FIGURES}
        *path, key = PLACES.get(figure, name_key(figure)).split(".")
        for part in path:
            row = row.setdefault(part, {})
        row[key] = summarise_durations([time]) if key == "spread_ms" else time.to_json()
    return [pattern.series.figure for pattern in find_growths(rows, [])]


def find_growing_costs(figure, rise, slow_share=1.0):
    random, edges_s, bins = Random(figure), cost_table.list_bin_edges_s(600), {}
    for index, from_s in enumerate(edge_s for edge_s in edges_s if edge_s < 600):
        factor, usual = 1 + rise * from_s / 600, 10_000 * random.lognormvariate(0, 0.01)
        if figure in TIMES:
            contents = {(usual + step) * (factor if step < 8 * slow_share else 1): 1 for step in range(8)}
        elif figure in SIZES:
            contents = {cost_table.BYTES: usual * factor, cost_table.READINGS: 1, cost_table.ITEMS: 0}
        else:
            contents = {
                cost_table.COUNT: usual * factor,
                cost_table.PROGRAMS: usual * factor,
                cost_table.SECONDS: 1,
                cost_table.REQUESTS: 1,
            }
        bins[cost_table.SeriesKey(figure, "b1"), cost_table.TIME, index] = contents
    return [
        decay.series.key.figure for decay in find_decays(list_cost_series(cost_table.CostTable(edges_s, bins)), True)
    ]


@pytest.mark.parametrize("figure", sorted({metric.figure for metric in METRICS.values()}))
def test_figure_of_every_metric_is_followed(figure):
    find_growing = find_growing_costs if figure in COSTS else find_growing_faults
    assert (find_growing(figure, 2), find_growing(figure, 0)) == ([figure], [])


@pytest.mark.parametrize("figure", TIMES)
def test_growth_of_the_slowest_quarter_is_named(figure):
    assert find_growing_costs(figure, 2, slow_share=0.25) == [figure]
