"""Failures of a protocol that goes round by itself, and whose times are no options, are carried over to boards."""

from dataclasses import replace

import pytest
from brownout import load_rig, plan, read_campaign
from brownout.config.campaign.toml_format import format_campaign
from brownout.labs.simulated.counterpart import simulate_counterpart
from brownout.labs.simulated.rig_model import RigModel
from brownout.search.shrink.failure_oracle import FailureOracle
from brownout.search.shrink.reproduce.aim import aim_at_rig
from brownout.search.shrink.shrink import _is_miss_noticed
from sim_runner import SIM_RIG, run_on_sim

pytestmark = pytest.mark.rest

# b1 gives the turn to b2 and b3 alternately. Each works for WORK_MS, and then says that it is done.
PROTOCOL = """
MESSAGES = ((200, "turns_go", "turn:u"), (201, "turns_done", "turn:u"))
class Turns:
    kinds, operations = (200, 201), ()
    def __init__(self, node, stored):
        self.node, self.turn, self.works = node, int(stored.get(0x30000) or 0), False
        if node.board == 1:
            self.turn += BUG == "restart" or not self.turn
            self.offer()
    def offer(self):
        self.node.persist(0x30000, str(self.turn).encode())
        self.node.send(2 + self.turn % 2, 200, (self.turn,))
        self.node.set_timer("offer", 150, self.offer)
    def finish(self):
        self.works = False
        self.node.send(1, 201, (self.turn,))
    def on_message(self, source, kind, fields):
        if kind == 201 and (fields[0] == self.turn or (BUG == "copy" and fields[0] == self.turn - 4)):
            self.turn += 1
            self.offer()
        elif kind == 200 and fields[0] > self.turn:
            self.turn, self.works = fields[0], True
            self.node.set_timer("work", WORK_MS, self.finish)
        elif kind == 200 and not self.works:
            self.finish()
    def observe(self):
        return {"works": self.works}
PROTOCOL = Turns
"""
CAMPAIGN = """
campaign = { name = "turns", duration_s = 2.5, voters = 3, protocols = ["turns.py"] }
workload = { operations_per_s = 0, rumours_per_s = 0, is_brief = true }
checks = { file = "rule.py", operations_at_least = 0, allow_idle_faults = true }
sim = { boot_ms = 5, connect_ms = 10, switch_ms = 0 }
chance = { seed = 1 }
"""
FAULTS = {
    "restart": '{ kind = "reset", select = ["b1"], at_s = 1.0 }',
    "copy": '{ kind = "duplicate", kinds = ["turns_done"], from = ["b3"], at_s = 0.3, for_s = 0.4, late_ms = 1400 }',
}


def write_campaign(folder, bug, text, work_ms=400):
    (folder / "turns.py").write_text(f"BUG, WORK_MS = {bug!r}, {work_ms}{PROTOCOL}")
    (folder / "rule.py").write_text('def always(boards):\n    assert sum(one["works"] for one in boards.values()) < 2')
    (folder / "turns.toml").write_text(text)
    return read_campaign(folder / "turns.toml")


def list_verdicts_on_model(campaign):
    return [RigModel().simulate(plan(campaign, SIM_RIG, seed), SIM_RIG).verdict for seed in range(1000, 1010)]


@pytest.mark.long
@pytest.mark.parametrize("bug", FAULTS)
def test_result_fails_on_slow_boards_and_passes_once_mended(bug, tmp_path):
    exact = write_campaign(tmp_path, bug, f"fault = [{FAULTS[bug]}]{CAMPAIGN}")
    assert run_on_sim(exact).verdict == "invalid"
    assert list_verdicts_on_model(replace(exact, chance={}, sim={})).count("invalid") < 9

    aim = aim_at_rig(exact, FailureOracle(SIM_RIG, "invariants", [1]), load_rig("virtual"), lambda _stage, _size: None)
    assert not aim.needs
    text = format_campaign(aim.campaign, is_compact=True)
    assert list_verdicts_on_model(write_campaign(tmp_path, bug, text)).count("invalid") >= 9
    assert set(list_verdicts_on_model(write_campaign(tmp_path, "", text))) == {"valid"}


@pytest.mark.parametrize(
    ("work_ms", "allows_idle_faults", "is_noticed"), [(5000, True, True), (5000, False, False), (50, True, False)]
)
def test_miss_on_boards_is_noticed_only_if_the_simulator_always_fails(
    work_ms, allows_idle_faults, is_noticed, tmp_path
):
    exact = write_campaign(tmp_path, "restart", f"fault = [{FAULTS['restart']}]{CAMPAIGN}", work_ms)
    campaign = replace(exact, chance={}, sim={}, checks=replace(exact.checks, allow_idle_faults=allows_idle_faults))
    oracle = FailureOracle(SIM_RIG, "invariants", [1])
    assert _is_miss_noticed(campaign, oracle, load_rig("virtual")) == is_noticed
    assert not _is_miss_noticed(campaign, oracle, SIM_RIG)  # only runs in real time are simulated first
    assert bool(simulate_counterpart(campaign, plan(campaign, load_rig("virtual"), 1000), None).violated) == is_noticed
