"""Draws campaigns for late_repair.py, whose true recovery follows from the draw."""

import math
from dataclasses import dataclass
from pathlib import Path
from random import Random

from brownout.checkers.analysis.stats.distribution import duration_percentile
from brownout.measuring.metrics.fault_summary import list_samples

PROTOCOL_FILE = Path(__file__).with_name("late_repair.py")
TICK_MS = 10
# A board hears that it is behind with the next beat, and acts at its first tick after the delay.
SLACK_MS = 2 * TICK_MS + 5
PROBES = ("", "around_faults_per_s = 2.5", "onset_per_s = 100")
FAULTS = {
    "cut": 'select = "one"',
    "isolate": 'select = "one"',
    "split": 'shape = "majority-minority"',
    "one_way": 'from = ["b1", "b2"]\nto = ["b3"]',
}


@dataclass(frozen=True)
class Repair:
    delay_ms: int  # 0: never
    rate_per_s: float
    probes: str
    kind: str

    def format_campaign(self, workload="", fault_count=4, tick_ms=TICK_MS, converge_s=6):
        text = (
            f'[campaign]\nname = "repair"\nduration_s = {3 * fault_count}\nvoters = 3\n'
            f'protocols = ["{PROTOCOL_FILE}"]\n[protocol.late_repair]\ndelay_ms = {self.delay_ms}\n'
            f"[timing]\ntick_ms = {tick_ms}\n[checks]\nconverge_within_s = {converge_s}\noperations_at_least = 1\n"
            f"[workload]\noperations_per_s = {self.rate_per_s}\n{self.probes}\n{workload}\n"
        )
        for index in range(fault_count):
            text += f'[[fault]]\nkind = "{self.kind}"\nat_s = {3 * index + 0.5}\nfor_s = 1.5\n{FAULTS[self.kind]}\n'
        return text


def draw_repair(seed):
    random = Random(f"repair {seed}")

    def draw_between(low, high):
        return math.exp(random.uniform(math.log(low), math.log(high)))

    delay_ms = 0 if seed % 5 == 0 else round(draw_between(20, 5000))
    return Repair(delay_ms, round(draw_between(0.2, 50), 2), random.choice(PROBES), random.choice(list(FAULTS)))


def find_median(rows, figure):
    return duration_percentile(list_samples(rows, figure), 50)


def is_within_error(median, least_ms, most_ms):
    return not median.is_unfinished and least_ms - median.error_ms <= median.ms <= most_ms + median.error_ms
