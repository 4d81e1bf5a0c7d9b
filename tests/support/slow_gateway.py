"""Simulated runs behind a gateway that is slow for a time. Its probes are summed up by the product's own DelayLog."""

from __future__ import annotations

import sys
from dataclasses import asdict, replace
from random import Random
from typing import NamedTuple

from brownout import checkers
from brownout.config.campaign.board_settings import find_tolerated_delay_ms
from brownout.execution.session import RunSession
from brownout.history.path_delays import PATH_DELAYS_KEY
from brownout.labs.bench.delay_log import DelayLog, Probe
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout.labs.simulated.world import SimWorld
from brownout.on_gateway.path_probe import PROBE_INTERVAL_S, PROXY_AND_BROKER, SERIAL_AGENT
from sim_runner import SIM_RIG
from simulated_mishaps import BUG_CAMPAIGN, make_plan

MS, SECOND = 10**6, 10**9
QUICK_NS = MS // 4
LOAD, MESSAGES_PER_S = 5.2, 310.0


class Slowness(NamedTuple):
    """From at_s on, the part holds each message for delay_ms. With awake_ms, it pauses for that long instead."""

    part: str
    delay_ms: int
    at_s: float = 0.3
    for_s: float = 1e6
    awake_ms: int = 0

    def find_wait_ns(self, part, at_ns):
        since_ns, length_ns = at_ns - int(self.at_s * SECOND), int(self.for_s * SECOND)
        if part != self.part or not 0 <= since_ns < length_ns:
            return 0
        phase_ns = since_ns % ((self.delay_ms + self.awake_ms) * MS) if self.awake_ms else 0
        return min(max(0, self.delay_ms * MS - phase_ns), length_ns - since_ns)


class SlowWorld(SimWorld):
    slowness = None

    def _hold_in_agent(self, function, *arguments):
        """What waits keeps its order, since calls for one time are made in the order in which they were planned."""
        now_ns = self.engine.now_ns
        self.engine.call_at(now_ns + self.slowness.find_wait_ns(SERIAL_AGENT, now_ns), function, *arguments)

    def events_by_cable(self, *arguments):
        self._hold_in_agent(super().events_by_cable, *arguments)

    def send_control_message(self, *arguments):
        self._hold_in_agent(super().send_control_message, *arguments)


class SlowTestbed(SimTestbed):
    def __init__(self, run_plan, slowness):
        super().__init__(run_plan, SIM_RIG)
        self.world.traced, self.world.slowness = False, slowness
        self._slowness, self._random = slowness, Random(run_plan.seed)
        tolerated_ms = find_tolerated_delay_ms(run_plan.configuration)
        self._logs = {part: DelayLog("east", part, tolerated_ms) for part in (PROXY_AND_BROKER, SERIAL_AGENT)}
        self._next_probe_ns = 0
        send_to_targets = self.world.network.send_to_targets

        def send_late(source, targets, data, depart_ns, *more):
            send_to_targets(
                source, targets, data, depart_ns + slowness.find_wait_ns(PROXY_AND_BROKER, depart_ns), *more
            )

        self.world.network.send_to_targets = send_late

    def _make_world(self, *arguments):
        return SlowWorld(*arguments)

    def wait_for_held_events(self):
        self.clock.sleep(self._slowness.find_wait_ns(SERIAL_AGENT, self.now_ns()) / SECOND)

    def describe_surroundings(self):
        while self._next_probe_ns < self.now_ns():
            for part, log in self._logs.items():
                delay_ns = QUICK_NS + self._slowness.find_wait_ns(part, self._next_probe_ns)
                log.add(Probe(self._next_probe_ns, delay_ns, LOAD, MESSAGES_PER_S))
            self._next_probe_ns += int(PROBE_INTERVAL_S * self._random.uniform(0.7, 1.3) * SECOND)
        periods = [asdict(period) for log in self._logs.values() for period in log.list_periods()]
        return {**super().describe_surroundings(), PATH_DELAYS_KEY: periods}

    def last_facts(self):
        return {**super().last_facts(), **self.describe_surroundings()}


def simulate_slow_gateway(run_plan, slowness):
    """Returns the run's history."""
    record = InMemoryRunRecorder(run_plan)
    RunSession(run_plan, SIM_RIG, record, SlowTestbed(run_plan, slowness)).run()
    return record.history()


def without_probes(history):
    return replace(history, manifest={**history.manifest, PATH_DELAYS_KEY: []})


def draw_slowness(random, run_plan):
    """For the whole run, or from any instant of the campaign or of its closing phases."""
    part = random.choice((PROXY_AND_BROKER, PROXY_AND_BROKER, SERIAL_AGENT))
    delay_ms = random.choice((50, 100, 200, 400, 700, 1500, 3000))
    slowness = Slowness(part, delay_ms, awake_ms=random.choice((0, 20, 20, 1000, 4000)))
    if random.random() < 0.3:
        return slowness
    return slowness._replace(at_s=random.uniform(0.3, run_plan.duration_s + 3), for_s=random.choice((1, 3, 8, 20)))


if __name__ == "__main__":  # with a planted bug on PYTHONPATH: prints the verdict, and the kinds of violation
    delay_ms, at_s, for_s = map(int, sys.argv[1:])
    bug_history = simulate_slow_gateway(make_plan(BUG_CAMPAIGN), Slowness(PROXY_AND_BROKER, delay_ms, at_s, for_s, 20))
    bug_checks = checkers.run_checks(bug_history)
    print(checkers.overall_verdict(bug_checks), *sorted({kind for check in bug_checks for kind in check.kinds}))
