"""The report of many faults opens with their recoveries."""

import random
import re
from statistics import median
from xml.etree import ElementTree

import pytest
from brownout import run
from brownout.checkers.analysis.stats.distribution import Duration, summarise_durations
from brownout.output.report.convergence import format_ms, format_statistic
from brownout.output.report.recovery_charts import draw_parts, draw_recoveries
from brownout.output.report.recovery_text import describe_typical_recovery
from brownout.output.report.svg import AxisScale, time_scale
from drawn_nights import NIGHT_S, draw_night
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


def test_bars_show_the_median_of_each_part():
    rows = draw_night(1, plant="outliers")
    medians_ms = [
        median(row["recovery"][part] for row in rows) for part in ("booting_ms", "connecting_ms", "exchanging_ms")
    ]
    assert re.findall("a median of ([^<]*)", draw_parts(rows)) == [format_ms(ms) for ms in medians_ms]


def test_headline_gives_each_kind_its_own_median():
    rows = draw_night(1, kinds=("cut", "isolate"))
    headline = describe_typical_recovery(rows)
    for kind in ("cut", "isolate"):
        median_ms = median(row["recovery"]["ms"] for row in rows if row["kind"] == kind)
        assert f"{format_ms(median_ms)} after {kind}" in headline
    assert format_ms(median(row["recovery"]["ms"] for row in rows)) not in headline


def test_chart_shows_errors_and_marks():
    rows = draw_night(1)
    rows[3]["recovery"]["error_ms"] = 5000
    rows[4]["recovery"]["uncertain"] = rows[5]["recovery"]["at_most"] = rows[6]["recovery"]["more_than"] = True
    chart = draw_recoveries(rows, time_scale(NIGHT_S * 10**9), {"cut": "first"})
    assert chart.count('class="error first"') == 1
    marked = re.findall(r'd="M[\d. ]+(m[^"]*)" class="point first bound"><title>(f\d+)', chart)
    assert [fault for _, fault in marked] == ["f3", "f4", "f5", "f6"] and len({path for path, _ in marked}) == 3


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
    heading = re.sub("<.*?>", "", re.search(r'id="slowest-1">(.*?)</h3>', opening)[1])
    assert heading.startswith(f"{slowest['fault']} {slowest['kind']}")
    assert f"took {format_ms(slowest['recovery']['ms'])}, with {slowest['recovery']['board']} " in heading
    assert '<details id="kinds">' in page and '<details id="worst">' in page

    # Each chart is also a file, with its legend and with colours that need no page.
    charts = {path.stem: path.read_text() for path in (result.folder / "charts").iterdir()}
    assert {"recovery", "recovery-parts", "slowest-1"} <= set(charts)
    texts = {stem: set(ElementTree.fromstring(chart).itertext()) for stem, chart in charts.items()}
    assert {"cut", "isolate"} <= texts["recovery"] and {"booting", "exchanging data"} <= texts["recovery-parts"]
    assert ".first{stroke: #" in charts["recovery"] and not any("var(" in chart for chart in charts.values())


@pytest.mark.parametrize("seed", range(40))
def test_worst_case_never_reads_as_less_than_the_median(seed):
    draw = random.Random(seed)
    durations = [Duration(draw.uniform(20, 250)).with_error(draw.uniform(0, 300)) for _ in range(draw.randint(2, 9))]
    summary = summarise_durations(durations)
    median, worst = (re.search(r"[\d.]+", format_statistic(summary, name))[0] for name in ("p50", "max"))
    assert float(median) <= float(worst)
