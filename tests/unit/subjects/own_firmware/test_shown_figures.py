"""The figures of boards that show their state are those of their true state, within the error that the run states."""

from __future__ import annotations

from bisect import bisect_right
from math import ceil
from random import Random

import pytest
from brownout import Run
from brownout.measuring.metrics.figures import RunFigures
from brownout.verdicts import check_history
from cluster_script import COLOUR, ClusterScript

DURATION_S = 50


def make_cluster(random, period_s):
    """Returns the script, and the true spreads, catch-ups and longest difference. period_s: 0 to print each change.

    Four updates come at 2 s, in a partition, at 24 s and while b3 is off. Their values repeat.
    """
    script = ClusterScript(DURATION_S, state=COLOUR)
    healed_s, powered_s, boot_s = random.uniform(14, 18), random.uniform(36, 40), random.uniform(0.1, 1)
    script.split(8, healed_s, "b1 b2", "b3").cut(30, powered_s, "b3", boot_s)
    script.say(powered_s + boot_s + 1e-6, "b3", "starting")
    changes = {board: [(0.0, "off")] for board in ("b1", "b2", "b3")}
    changes["b3"].append((powered_s + boot_s + 1e-5, "off"))
    spreads_s, catch_ups_s, differences_s = [], [], []
    for at_s, colour, b3_from_s in ((2, "red", 0), (10, "blue", healed_s), (24, "red", 0), (32, "blue", None)):
        at_s += random.random()
        writer, follower = random.sample(["b1", "b2"], 2)
        follower_s = at_s + random.uniform(0.01, 1.5)
        b3_s = (powered_s + boot_s if b3_from_s is None else max(at_s, b3_from_s)) + random.uniform(0.01, 2)
        for board, change_s in ((writer, at_s), (follower, follower_s), ("b3", b3_s)):
            changes[board].append((change_s, colour))
        spreads_s.append((follower_s if b3_from_s is None else max(follower_s, b3_s)) - at_s)
        differences_s += [follower_s - at_s, b3_s - at_s if b3_from_s == 0 else 0]
        if b3_from_s != 0:
            catch_ups_s.append(b3_s - (b3_from_s or powered_s + boot_s))
    for board, series in changes.items():
        series.sort()

        def line_at(at_s, series=series):
            return f"colour {series[bisect_right(series, (at_s, '~')) - 1][1]}"

        if period_s:
            script.repeat(board, line_at, period_s, from_s=random.uniform(0, period_s))
        for change_s, colour in () if period_s else series:
            script.say(change_s, board, f"colour {colour}")
    # After its boot, b3 counts as connected from its first sign of work.
    return (
        script,
        spreads_s,
        catch_ups_s,
        max(*differences_s, catch_ups_s[0], b3_s - ceil(2 * (powered_s + boot_s)) / 2),
    )


@pytest.mark.repeats(keep=17)
@pytest.mark.rest
@pytest.mark.parametrize("period_s", [0, 0.1, 0.5])
@pytest.mark.parametrize("seed", range(8))
def test_figures_are_true_within_the_stated_error(seed, period_s):
    script, spreads_s, catch_ups_s, difference_s = make_cluster(Random(seed), period_s)
    history = script.history()
    check = next(check for check in check_history(history)["checks"] if check["name"] == "agreement")
    assert (check["verdict"], check["tested"]) == ("valid", True), check["detail"]
    assert check["metrics"]["longest_delay_of_reports_ms"] == period_s * 1000

    figures = RunFigures(Run(history))
    measured = [*figures.samples["spread_ms"], *figures.samples["store_catch_up_ms"]]
    error_s = period_s + 0.002
    assert [duration.ms / 1000 for duration in measured] == pytest.approx(spreads_s + catch_ups_s, abs=error_s)
    assert check["metrics"]["longest_difference"]["ms"] / 1000 == pytest.approx(difference_s, abs=error_s)
    for duration in measured:
        assert not duration.is_unfinished
        assert duration.to_json()["error_ms"] == period_s * 1000


def test_newer_value_that_gives_way_counts_as_dealt_with():
    script = ClusterScript(state=COLOUR).say(0, "b1 b2 b3", "colour off").split(4, 12, "b1", "b2 b3")
    script.say(5, "b1", "colour red").say(6, "b2 b3", "colour blue").say(13, "b2", "colour red")
    samples = RunFigures(Run(script.say(14, "b3", "colour red").history())).samples
    assert [(duration.ms, duration.is_unfinished) for duration in samples["store_catch_up_ms"]] == [(2000, False)]
