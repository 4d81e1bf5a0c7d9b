"""Draws runs that have every metric of the table, of which one can be made worse."""

import re
from random import Random
from statistics import fmean, median

from brownout.checkers.analysis.stats.distribution import Figure, percentile
from brownout.cli.compare_gate import judge_comparison
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import Groups, Trial
from brownout.measuring.comparing.samples import list_run_samples
from brownout.measuring.metrics.metric_table import EXTREME, METRICS, RUN, find_metric, name_statistic

NAMES = (*METRICS, "operation_put_ms")


def draw_values(name, seed, variant, count):
    """A seed draws the faults, which make most of the scatter. Each variant of the firmware adds some of its own."""
    faults, firmware = Random(f"{name} {seed}"), Random(f"{name} {seed} {variant}")
    return [1000 * faults.lognormvariate(0, 0.4) * firmware.lognormvariate(0, 0.1) for _ in range(count)]


def worsen(name, values, share):
    """Makes that share of the values twice as bad, beginning with the worst."""
    sign = -1 if find_metric(name).better == "higher" else 1
    edge = sorted(sign * value for value in values)[-round(share * len(values))]
    return [value * 2**sign if sign * value >= edge else value for value in values]


def draw_trial(seed, variant=0, worse="", share=1.0, names=NAMES, count=48, verdict="valid"):
    figures, series = {}, {}
    for name in names:
        values = draw_values(name, seed, variant, count)
        values = worsen(name, values, share) if name == worse else values
        sampled = find_metric(name).sampled
        if sampled in (RUN, EXTREME):
            figures["", name] = Figure(fmean(values) if sampled == RUN else percentile(sorted(values), 95))
        else:
            series[name] = values
            figures["", name] = Figure(median(values))
            figures["", name_statistic(name)] = Figure(percentile(sorted(values), 90))
    return Trial(seed, [verdict], figures, list_run_samples([], "log downtime", series), f"faults {seed}")


def compare_trials(before, after, limit_percent=20, differences=()):
    return compare_groups(Groups("folder", {"a": before, "b": after}, {}, differences=differences), limit_percent)


def judge_trials(*arguments, **options):
    return judge_comparison(compare_trials(*arguments, **options))


def read_range(text):
    """The least and the most that a printed value can stand for, in ms, bytes or its own unit."""
    number, decimals, unit = re.match(r"(\d+(?:\.(\d+))?)(?: ± [\d.]+)? ?(s\b|KiB)?", text).groups()
    half_step = max(0.5 * 10 ** -len(decimals or ""), 0.0005 * float(number))
    return [{"s": 1000, "KiB": 1024, None: 1}[unit] * (float(number) + sign * half_step) for sign in (-1, 1)]


def assert_numbers_agree(cells):
    """cells: a row of a comparison's table that has a percentage."""
    baseline, candidate = map(read_range, cells[1:3])
    change, *interval = map(int, re.findall(r"[-+]?\d+", " ".join(cells[3:5]).replace(",", "")))
    assert 100 * candidate[0] - 0.501 * baseline[1] <= (100 + change) * baseline[1], cells
    assert (100 + change) * baseline[0] <= 100 * candidate[1] + 0.501 * baseline[0], cells
    assert not interval or interval[0] <= change <= interval[1], cells
