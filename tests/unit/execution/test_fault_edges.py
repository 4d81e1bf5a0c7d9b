"""Dense probes wait for a slow switch only once, and from then on begin just before it acts."""

from dataclasses import asdict
from random import Random
from types import SimpleNamespace

import pytest
from brownout.config.faults.planned import PlannedFault
from brownout.execution.load.fault_edges import BEGINNING, END, FaultEdges
from brownout.history.types import CHANGES, FaultRecord, FaultStage, ObservedChange

FOR_S, SWITCH_ERROR_S = 4.0, 0.07


class Bench:
    """Has the clients' timers and clock, and keeps what they are told: name -> (when, when the fault acts)."""

    def __init__(self):
        self.now_s, self.timers, self.news = 0.0, [], {}
        task = SimpleNamespace(now_s=lambda: self.now_s, call_at=lambda *timer: self.timers.append(timer))
        loop = SimpleNamespace(task=task, lead_s=0.0, now_ns=lambda: round(self.now_s * 1e9))
        self.edges = FaultEdges(loop, lambda name, edge: self.news.setdefault(name, []).append(edge[:2]))

    def advance(self, until_s):
        while due := [timer for timer in self.timers if timer[0] <= until_s]:
            self.timers.remove(timer := min(due, key=lambda timer: timer[0]))
            self.now_s = max(self.now_s, timer[0])
            timer[1]()
        self.now_s = until_s

    def record(self, fault, stage, at_s, evidence):
        self.advance(at_s)
        at_ns = round(at_s * 1e9)
        self.edges.follow_record(fault, FaultRecord(fault.id, "cut", stage, at_ns, 0, fault.boards, "", evidence))

    def cut(self, name, board, at_s, switch_s, boot_s):
        """The switch answers only after twice its delay. Returns when the fault has surely acted, and when it ends."""
        fault, acted_s = PlannedFault(name, "cut", at_s, FOR_S, (board,)), at_s + switch_s + SWITCH_ERROR_S
        self.advance(at_s - 0.5)
        self.edges.expect_fault(fault, at_s)
        self.record(fault, FaultStage.PLANNED, at_s, {})
        change = ObservedChange("power", board, True, round((at_s + switch_s) * 1e9), round(acted_s * 1e9))
        self.record(fault, FaultStage.APPLIED, acted_s + switch_s, {CHANGES: [asdict(change)]})
        self.record(fault, FaultStage.HEALED, acted_s + FOR_S + boot_s, {board: {"boot": 2}})
        return acted_s, self.now_s


@pytest.mark.parametrize("seed", range(5))
def test_edges_are_foreseen_from_the_last_fault_on_the_same_board(seed):
    random, bench = Random(seed), Bench()
    delays_s = {board: (random.uniform(0, 1), random.uniform(0.5, 3)) for board in ("b1", "b2")}
    for index, board in enumerate(["b1", "b2", *random.choices(list(delays_s), k=6)]):
        acted_s, ended_s = bench.cut(f"f{index}", board, 1 + 20 * index, *delays_s[board])
        beginnings, ends = bench.news[f"f{index}", BEGINNING], bench.news[f"f{index}", END]
        assert beginnings[0][0] <= acted_s - SWITCH_ERROR_S - 0.049
        assert (beginnings[-1][1], ends[-1][1]) == pytest.approx((acted_s, ended_s))
        if index >= 2:
            assert acted_s - 0.13 <= beginnings[0][0] and max(acts_s for _, acts_s in beginnings) <= acted_s + 0.06
            assert ended_s - 0.21 <= ends[0][0] <= ended_s - 0.05
