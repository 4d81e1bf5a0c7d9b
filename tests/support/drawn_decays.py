"""Simulated soaks in which one cost, drawn by a seed, doubles on one board or on all."""

from functools import partial
from random import Random
from typing import NamedTuple

from brownout import load_campaign, plan, simulate
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.fit import with_duration
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.testbed import SimTestbed
from brownout.measuring.degradation.costs import measure_costs
from brownout_node.core import codec, schema
from sim_runner import SIM_RIG

# What a sound board of `soak` costs in the simulator. A decay adds as much again by the time that it has doubled.
USUAL_LATENCY_NS, USUAL_SPREAD_NS, USUAL_JOURNAL_BYTES, USUAL_MEMORY_BYTES = 7_800_000, 4_400_000, 3000, 8000
FIGURES = ("latency", "spread", "messages", "erases", "journal", "memory")
JUNK_KEY, JUNK_RECORD_BYTES = 0x40000, 100
MAX_EXCESS = 8.0


class Decay(NamedTuple):
    """board: empty for all. The times count from the boot if a restart cures it, and else from the run's start."""

    figure: str
    board: str
    is_cured_by_restart: bool
    begins_s: float
    doubles_s: float
    goes_on: bool = True


def plan_soak(seed, duration_s):
    return plan(with_duration(load_campaign("soak"), duration_s), SIM_RIG, seed)


def draw_decay(seed, night):
    random = Random(f"decay {seed}")
    figure = FIGURES[seed % len(FIGURES)]
    board = random.choice(["", *(board.name for board in night.boards)])
    is_cured = random.random() < 0.5

    # The figure must double within the run. If a restart cures it, that has to happen within the board's longest boot.
    span_s = night.duration_s
    if is_cured and board:
        cuts = [fault for fault in night.faults if fault.kind == "cut" and may_hit(fault, board)]
        starts_s = [0.0, *(fault.at_s + fault.for_s for fault in cuts)]
        ends_s = [*(fault.at_s for fault in cuts), night.duration_s]
        span_s = max(end_s - start_s for start_s, end_s in zip(starts_s, ends_s, strict=True))
    begins_s = random.uniform(0, 0.6) * span_s
    doubles_s = random.uniform(begins_s, 0.85 * span_s)
    return Decay(figure, board, is_cured, begins_s, doubles_s, goes_on=random.random() < 0.5)


def may_hit(fault, board):
    return board in fault.boards or (fault.select is not None and fault.parameters["spared"][0] != board)


class DecayingBoard(SimBoard):
    decay = None
    _debt = 0.0
    _junk_count = 0

    def measure_excess(self, figure):
        """By how many times its usual value the figure has risen."""
        decay = self.decay
        if decay is None or decay.figure != figure or decay.board not in ("", self.name):
            return 0.0
        age_s = (self.uptime_ns if decay.is_cured_by_restart else self.engine.now_ns) / 1e9
        excess = max(0.0, age_s - decay.begins_s) / max(1e-3, decay.doubles_s - decay.begins_s)
        return min(excess, MAX_EXCESS if decay.goes_on else 1.0)

    def count_repeats(self, figure):
        self._debt += self.measure_excess(figure)
        count, self._debt = divmod(self._debt, 1)
        return int(count)

    def _send(self, destination, data):
        delay_ns = round(USUAL_LATENCY_NS * self.measure_excess("latency")) * (destination >= schema.FIRST_CLIENT)
        self._depart_ns += delay_ns
        super()._send(destination, data)
        self._depart_ns -= delay_ns
        if self.decay and self.decay.figure == "messages":
            self.sent_count += self.count_repeats("messages")  # real copies would make the other boards answer

    def receive(self, source, data):
        excess = self.measure_excess("spread") if self.node else 0.0
        if excess and codec.decode_message(data)[4] == schema.RUMOUR:
            self.engine.call_at(self.engine.now_ns + round(USUAL_SPREAD_NS * excess), super().receive, source, data)
        else:
            super().receive(source, data)

    def append(self, records):
        super().append(records)
        if self.decay and self.decay.figure == "erases":
            for _ in range(self.count_repeats("erases")):
                self.journal.append(records)

    def upkeep(self):
        super().upkeep()
        if self.decay and self.decay.figure == "memory" and self.node:
            self.node.leak = bytearray(round(USUAL_MEMORY_BYTES * self.measure_excess("memory")))
        wanted_count = round(USUAL_JOURNAL_BYTES * self.measure_excess("journal") / (JUNK_RECORD_BYTES + 8))
        while self._junk_count != wanted_count:
            is_growing = self._junk_count < wanted_count
            self._junk_count += 1 if is_growing else -1
            key = JUNK_KEY + self._junk_count - is_growing
            self.journal.append([(key, bytes(JUNK_RECORD_BYTES) if is_growing else None)])


class DecayingTestbed(SimTestbed):
    def __init__(self, decay, *arguments, **options):
        self._decay = decay
        super().__init__(*arguments, **options)

    def _make_board(self, *arguments):
        board = DecayingBoard(*arguments)
        board.decay = self._decay
        return board


def simulate_night(night, decay=None):
    make_testbed = partial(DecayingTestbed, decay)
    return simulate(night, SIM_RIG, traced=False, checked=False, examined=False, make_testbed=make_testbed).history


def find_decays(night, decay=None):
    return measure_costs(Run(simulate_night(night, decay)))["decays"]


def is_named(decay, found):
    """One of all boards may be named by any of them, since a restart may have cured it on the others."""
    return any(entry["figure"] == decay.figure and decay.board in ("", entry["board"]) for entry in found)
