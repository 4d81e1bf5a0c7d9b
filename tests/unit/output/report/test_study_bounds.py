"""A study's table and charts show bounds so that they can be read beside each other."""

import re
from itertools import combinations
from random import Random

import pytest
from brownout.measuring.comparing.run_summary import list_main_metrics
from brownout.output.report.convergence import format_time
from brownout.output.report.study_chart import LETTER_WIDTH, ChartLine, ChartPoint, draw_study_chart
from brownout.output.report.study_tables import metric_table


def tabulate(*figures):
    cells = [
        {
            "values": {"timing.tick_ms": index},
            "metrics": {"recovery_ms": {"low": None, "high": None, "count": 1, **figure}},
            **{name: {} for name in ("theory", "verdicts", "unexpected")},
        }
        for index, figure in enumerate(figures)
    ]
    summary = {"keys": ["timing.tick_ms"], "cells": cells, "seeds": [1, 1], "against": None}
    return [row[1] for row in metric_table(summary, "recovery_ms").rows]


def test_recovery_is_among_the_main_metrics():
    assert "recovery_ms" in list_main_metrics([])


def test_value_does_not_read_as_less_than_a_bound_with_the_same_error():
    bound, near, exact, far = (
        {"median": ms, "error_ms": error} for ms, error in ((1.9, 2), (2.06, 2), (2, 0.1), (9, 2))
    )
    assert tabulate(bound, near, exact, far) == ["≤ 3.9", "≤ 4.1", "2", "9"]
    assert tabulate(near, far) == ["2.06", "9"]


def test_lower_bound_includes_its_error():
    assert tabulate({"median": 169, "error_ms": 139, "more_than": True, "low": 100, "high": 200}) == ["> 30"]
    assert format_time({"ms": 2999, "error_ms": 1000, "more_than": True}) == "> 1.99 s"


@pytest.mark.parametrize("seed", range(5))
def test_labels_of_a_chart_do_not_overlap_and_its_legend_explains_the_boxes(seed):
    random = Random(seed)

    def draw_point(x):
        return ChartPoint(x, random.uniform(0, 90), marks=f"≤ {random.randrange(900, 1200)}", error=900)

    chart = draw_study_chart([ChartLine(name, list(map(draw_point, range(7))), []) for name in "abc"], "x", "y")
    labels = [
        (float(x), float(y), text) for x, y, text in re.findall(r'x="(\S+)" y="(\S+)" class="mark".*?>(.*?)<', chart)
    ]
    assert len(labels) >= 7 and ">error of the measurement</text>" in chart
    for (left_x, left_y, text), (right_x, right_y, _) in combinations(sorted(labels), 2):
        assert abs(left_y - right_y) >= 24 or right_x - left_x >= LETTER_WIDTH * len(text)
