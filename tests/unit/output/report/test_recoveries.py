"""The report of many faults opens with their recoveries, and names what stands out among them."""

import re
from random import Random
from statistics import median

import pytest
from brownout import run
from brownout.checkers.analysis.distribution import Duration
from brownout.checkers.analysis.fault_summary import FIGURES, name_key
from brownout.output.report.convergence import format_ms
from brownout.output.report.recovery_charts import draw_parts, draw_recoveries
from brownout.output.report.recovery_text import list_remarks
from brownout.output.report.svg import AxisScale, time_scale
from sim_runner import SIM_RIG, parse_campaign_text

CAMPAIGN = """
[campaign]
name = "many"
duration_s = 25
voters = 3
[workload]
operations_per_s = 2
rumours_per_s = 5
[nemesis]
kinds = ["cut", "isolate"]
every_s = [1.8, 2.0]
for_s = [0.5, 0.8]
"""
NIGHT_S = 8 * 3600


def draw_night(seed, plant="", count=120):
    """The rows of a night of cuts whose times scatter widely, as those of gossip do."""
    random, rows = Random(seed), []
    for index in range(count):
        board, at_s = f"b{random.randint(1, 5)}", NIGHT_S * index / count
        parts_ms = {
            "booting_ms": random.uniform(150, 170),
            "connecting_ms": random.uniform(10, 30) + 900 * (plant == "join" and board == "b4"),
            "exchanging_ms": random.lognormvariate(5.3, 0.4) * (1 + 4 * index / count * (plant == "drift")),
        }
        parts_ms["exchanging_ms"] += 9000 * (plant == "outlier" and index == 77)
        rows.append(
            {
                "fault": f"f{index}",
                "kind": "cut",
                "boards": [board],
                "parameters": {},
                "began_s": at_s,
                "released_s": at_s + 1,
                "states": dict.fromkeys(map(name_key, FIGURES), "measured"),
                "boot": Duration(parts_ms["booting_ms"]).to_json(),
                "join": Duration(parts_ms["connecting_ms"]).to_json(),
                "recovery": {**Duration(sum(parts_ms.values())).to_json(), **parts_ms, "board": board},
            }
        )
    return rows


@pytest.mark.parametrize(
    ("plant", "expected"),
    [
        ("", ""),
        ("join", "b4 is slow at connecting"),
        ("drift", "The recovery grew"),
        ("outlier", "One fault stands out: f77"),
    ],
)
def test_what_is_planted_is_named_and_nothing_else(plant, expected):
    for seed in range(20):
        remarks = list_remarks(draw_night(seed, plant), str)
        assert [remark[: len(expected)] for remark in remarks] == [expected] * bool(plant), (seed, remarks)


def test_drift_of_several_rare_kinds_is_named():
    rows = [{**row, "kind": f"kind {index % 10}"} for index, row in enumerate(draw_night(1, "drift"))]
    assert [remark[:30] for remark in list_remarks(rows, str)] == ["The recovery grew over the run"]


def test_outlier_is_named_although_it_was_cut_short():
    rows = draw_night(1, "outlier")
    rows[77]["states"]["recovery"], rows[77]["recovery"]["cut_short_after_ms"] = "cut_short", 7000
    (remark,) = list_remarks(rows, str)
    assert "f77" in remark and "took > 7.00 s" in remark


def test_bars_show_the_median_of_each_part():
    rows = draw_night(1, "outlier")
    medians_ms = [
        median(row["recovery"][part] for row in rows) for part in ("booting_ms", "connecting_ms", "exchanging_ms")
    ]
    assert re.findall("a median of ([^<]*)", draw_parts(rows)) == [format_ms(ms) for ms in medians_ms]


def test_chart_of_eight_hours_is_small():
    chart = draw_recoveries(draw_night(1, count=2000), time_scale(NIGHT_S * 10**9), {"cut": "first"})
    assert chart.count("<title>f") == 2000 and len(chart) < 2**19


def test_axis_gives_a_break_no_room():
    scale = AxisScale(0, 1020, 0, 200, skipped=((10, 1010),))
    assert [scale(value) for value in (5, 10, 500, 1010, 1015)] == [50, 100, 100, 100, 150]
    assert [scale.value_at(px) for px in (50, 150)] == [5, 1015]
    assert scale.ticks(4) == [0, 5, 10, 1010, 1015, 1020]


@pytest.mark.rest
def test_page_opens_with_each_fault_and_the_slowest_case(tmp_path):
    result = run(parse_campaign_text(CAMPAIGN), SIM_RIG, 1, tmp_path)
    page, rows = (result.folder / "report.html").read_text(), result.document["metrics"]["faults"]
    measured = [row for row in rows if row["states"]["recovery"] == "measured"]
    slowest = max(measured, key=lambda row: row["recovery"]["ms"])
    opening = page[: page.index("<table")]
    assert len(rows) > 10 and all(f"<title>{row['fault']} {row['kind']}: " in opening for row in measured)
    heading = re.search(r'id="slowest-1">(.*?)<', opening)[1]
    assert heading.startswith(f"{slowest['fault']} {slowest['kind']}")
    assert f"took {format_ms(slowest['recovery']['ms'])}, with {slowest['recovery']['board']} " in heading
    assert '<details id="kinds">' in page and '<details id="worst">' in page
