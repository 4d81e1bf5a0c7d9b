"""Runs a campaign in the simulator, and notes what really is the case with its boards and its network.

It reads the models' own fields every few milliseconds, and never the injector, the switches or the telemetry.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict

from brownout.config.campaign.planner import plan
from brownout.execution.session import RunSession
from brownout.labs.simulated.board import SimBoard
from brownout.labs.simulated.factories import BoardFactories
from brownout.labs.simulated.flash import SimFlash
from brownout.labs.simulated.runs import InMemoryRunRecorder
from brownout.labs.simulated.testbed import SimTestbed
from brownout_node.core.node import Node
from sim_runner import SIM_RIG

SAMPLE_NS = 4_000_000


class CountingFlash(SimFlash):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.counts = Counter()

    def _apply_torn_write(self, *arguments):
        self.counts["torn writes"] += 1
        super()._apply_torn_write(*arguments)

    def _inject_operation_failure(self, block):
        before = self.failed_operation_count
        try:
            return super()._inject_operation_failure(block)
        finally:
            self.counts["failed writes"] += self.failed_operation_count - before

    def wipe(self):
        self.counts["wipes"] += 1
        super().wipe()

    def flip_bit(self, position, bit):
        self.counts["flips"] += 1
        super().flip_bit(position, bit)


class CountingBoard(SimBoard):
    def trapped(self, action):
        self.flash.counts["traps"] += 1
        super().trapped(action)

    def reset(self):
        self.flash.counts["resets"] += self.on
        super().reset()

    def imitate_next_release(self):
        self.flash.counts["upgrades"] = 1
        super().imitate_next_release()

    def _simulate_allocation(self):
        try:
            super()._simulate_allocation()
        except MemoryError:
            self.flash.counts["failed allocations"] += 1
            raise


class WatchedTestbed(SimTestbed):
    """changes: (what, of whom) -> [(time, value)]. A state that is normal has a false value."""

    def __init__(self, run_plan):
        super().__init__(run_plan, SIM_RIG, factories=lambda _config: BoardFactories(flash=CountingFlash))
        self.world.traced = False
        self.changes, self.repairs = defaultdict(list), []
        self._facts = {}
        self.engine.call_at(0, self._sample)

    def _make_board(self, *arguments):
        return CountingBoard(*arguments)

    def heal(self):
        self.repairs += super().heal()
        return self.repairs

    def _iter_facts(self):
        network = self.world.network
        for name, board in self.world.boards.items():
            adversary = board.node.protocol("adversary") if isinstance(board.node, Node) else None
            states = {
                "off": not board.on,
                "halted": board.halted and board.on,
                "paused": board.is_paused,
                "unplugged": not board.plugged,
                "missing volts": round(3.3 - self.supply._volts.get(name, 3.3), 3),
                "ppm": board.drift_ppm,
                "ahead ms": board.ahead_ms,
                "failing flash": board.flash.failure_mode,
                "full heap": board.allocations_left is not None,
                "behaviour": adversary and adversary.behaviour,
                "no node": board.on and not isinstance(board.node, Node),
                "starts": board.power_on_count,
                **board.flash.counts,
            }
            yield from (((what, name), value) for what, value in states.items() if value)
        for site, broker in network.brokers.items():
            if broker.stalled or not broker.up:
                yield ("broker", site), "stalled" if broker.up else "dead"
        yield from ((("bridge", ""), True) for bridge in network.bridges.values() if not bridge.up)
        yield from ((("uplink", f"{site} {board}"), True) for board, site in network.cut_uplinks)
        yield from ((("rule", rule.split(".")[0]), True) for rule in network.rules.rule_ids())

    def _sample(self):
        facts = dict(self._iter_facts())
        if facts != self._facts:
            for key in facts.keys() | self._facts.keys():
                if facts.get(key, 0) != self._facts.get(key, 0):
                    self.changes[key].append((self.now_ns(), facts.get(key, 0)))
            self._facts = facts
        self.engine.call_at(self.now_ns() + SAMPLE_NS, self._sample)

    def value_at(self, what, name, at_ns):
        changes = self.changes.get((what, name), ())
        index = bisect_right(changes, at_ns, key=lambda change: change[0])
        return changes[index - 1][1] if index else 0

    def values_between(self, what, name, from_ns, until_ns):
        """Each value that it had in that time; none if the time is empty."""
        later = [value for at_ns, value in self.changes.get((what, name), ()) if from_ns < at_ns <= until_ns]
        return [self.value_at(what, name, from_ns), *later] if from_ns <= until_ns else []


def watch_run(campaign, seed, testbed_class=WatchedTestbed):
    """Returns the run's history, and the testbed with the truth."""
    run_plan = plan(campaign, SIM_RIG, seed)
    recorder, testbed = InMemoryRunRecorder(run_plan), testbed_class(run_plan)
    RunSession(run_plan, SIM_RIG, recorder, testbed).run()
    return recorder.history(), testbed
