"""Draws the table of faults of a night from a seed, with a pattern that is known beforehand."""

import math
from random import Random

from brownout.checkers.analysis.stats.distribution import Duration
from brownout.measuring.metrics.fault_summary import FIGURES, name_key

NIGHT_S = 8 * 3600
USUAL_MS = {"booting_ms": 900, "connecting_ms": 1500, "exchanging_ms": 300, "log downtime": 400}
SCATTERS = {"booting_ms": 0.03, "connecting_ms": 0.25, "exchanging_ms": 0.45, "log downtime": 0.4}
PLANTS = ("board", "drift", "stretch", "length", "outliers")
SLOW_BOARD, ERROR_MS = "b4", 10.0


def draw_night(seed, count=120, *, kinds=("cut",), plant="", figure="exchanging_ms", dependence=0.0):
    """The plant affects one figure of the first kind. dependence: the correlation between neighbouring faults."""
    random, rows = Random(seed), []
    own_indexes = range(0, count, len(kinds))
    outlier_indexes = random.sample(own_indexes, random.randint(1, 3))
    stretch_from = random.uniform(0.25, 0.55)
    moods = {name: random.gauss() for name in USUAL_MS}
    for index in range(count):
        kind, board, lasted_ms = kinds[index % len(kinds)], f"b{random.randint(1, 5)}", random.uniform(2000, 20_000)
        times_ms = {}
        for name, usual_ms in USUAL_MS.items():
            moods[name] = dependence * moods[name] + math.sqrt(1 - dependence**2) * random.gauss()
            times_ms[name] = usual_ms * math.exp(SCATTERS[name] * moods[name])
        if kind != "cut":
            times_ms["booting_ms"] = times_ms["connecting_ms"] = 0.0

        factors = {
            "board": 2.5 if board == SLOW_BOARD else 1,
            "drift": 1 + 3 * index / count,
            "stretch": 4 if stretch_from <= index / count < stretch_from + 0.2 else 1,
            "length": lasted_ms / 6000,
        }
        if kind == kinds[0]:
            times_ms[figure] *= factors.get(plant, 1)
            times_ms[figure] += 25 * USUAL_MS[figure] * (plant == "outliers" and index in outlier_indexes)
            times_ms[figure] *= 2 if plant == "twice" else 1
        rows.append(_build_row(index, NIGHT_S * index / count, kind, board, lasted_ms, times_ms))
    return rows


def _build_row(index, at_s, kind, board, lasted_ms, times_ms):
    def describe(ms):
        return Duration(ms, error_ms=ERROR_MS).to_json()

    downtime_ms = times_ms.pop("log downtime")
    measured = ("recovery", "store_catch_up", "log_downtime")
    return {
        "fault": f"f{index}",
        "kind": kind,
        "boards": [board],
        "parameters": {},
        "is_judged": True,
        "is_quiet": True,
        "began_s": at_s,
        "released_s": at_s + lasted_ms / 1000,
        "lasted_ms": lasted_ms,
        "states": {key: "measured" if key in measured else "nothing" for key in map(name_key, FIGURES)},
        "during": {"outage": {"log": describe(downtime_ms), "gossip": None}},
        "catch_up": {"store": describe(times_ms["exchanging_ms"]), "log": None},
        "boot": None,
        "join": None,
        "membership": {"fault": None, "heal": None},
        "recovery": {**describe(sum(times_ms.values())), **times_ms, "board": board},
    }
