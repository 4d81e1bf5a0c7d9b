"""A user's protocol with a primary and backups (in `ticket/`), sound and with planted bugs."""

import shutil
from dataclasses import replace
from pathlib import Path

import brownout
import pytest
from brownout.labs.simulated.counterpart import simulate_counterpart
from brownout.search.explore import explore_seeds
from brownout.search.swarm import draw_swarm_run
from sim_runner import SIM_RIG, find_check, run_on_sim

ANSWERS_TOO_SOON = "self._hand_out(min(", "self._hand_out(max("
REPAIR = """\
    def _repair(self):
        backups = [board for board in self.replicas if board != self.node.board]
        behind = [board for board in backups if self.copied.get(board) != self.number]
        for board in backups:
            if board not in behind[1:]:
                self.node.send(board, COPY, (self.epoch, self.number, self.safe))
"""
ONE_LOST_REQUEST = """
operation = [{ at_s = 1.0, client = 2, operation = "draw", key = "k3", boards = ["b2"] }]
fault = [{ kind = "isolate", select = ["b2"], at_s = 0.1, for_s = 0.89 }]
campaign = { name = "ticket", duration_s = 6.0, voters = 3, protocols = ["ticket.py"] }
workload = { operation_timeout_s = 20.0, is_brief = true, until_served = true }
checks = { progress_within_s = 3.0, operations_at_least = 0 }
"""


def copy_campaign(folder, change=("", "")):
    shutil.copytree(Path(__file__).with_name("ticket"), folder, dirs_exist_ok=True)
    source = (folder / "ticket.py").read_text(encoding="utf-8")
    assert change[0] in source
    (folder / "ticket.py").write_text(source.replace(*change), encoding="utf-8")
    return brownout.read_campaign(folder / "ticket.toml")


@pytest.mark.rest
def test_search_varies_the_options_of_a_protocol_that_needs_a_second_board(tmp_path):
    campaign = replace(copy_campaign(tmp_path, ANSWERS_TOO_SOON), options={})
    drawn = [draw_swarm_run(campaign, seed).campaign for seed in range(20)]
    assert len({one.options["ticket"]["dead_ms"] for one in drawn}) > 1
    result = explore_seeds(campaign, range(1, 5), SIM_RIG, jobs=1)
    assert result.violations and not result.errors


@pytest.mark.rest
def test_operation_without_a_value_does_not_leave_the_boards_alone(tmp_path):
    campaign = copy_campaign(tmp_path, ('(200, "draw")', '(200, "draw", {"value": None})'))
    assert find_check(run_on_sim(replace(campaign, faults=())), "eventually")["verdict"] == "valid"


def test_silence_of_the_clients_is_not_charged_to_the_boards(tmp_path):
    copy_campaign(tmp_path)
    (tmp_path / "lost.toml").write_text(ONE_LOST_REQUEST, encoding="utf-8")
    result = run_on_sim(brownout.read_campaign(tmp_path / "lost.toml"))
    assert result.history.operations[0].outcome == "info"
    assert result.verdict == "valid"


@pytest.mark.long
def test_search_leaves_its_last_cut_in_place(tmp_path):
    """The faulty primary repairs only the first backup that lags, even if that one is away."""
    change = "self._copy()\n            if not", "self._repair()\n            if not"
    campaign = copy_campaign(tmp_path, change)
    source = campaign.sources["ticket.py"].replace("    def _announce(self):", REPAIR + "\n    def _announce(self):")
    faulty = replace(campaign, sources={**campaign.sources, "ticket.py": source})
    (find,) = explore_seeds(faulty, range(3, 100, 3), SIM_RIG, jobs=1).violations
    assert find.violated == ("eventually",)
    assert explore_seeds(copy_campaign(tmp_path), [find.seed], SIM_RIG, jobs=1).verdict == "valid"


@pytest.mark.parametrize(("needed", "checks"), [("self.synced", ["invariants"]), ("self.synced | self.wanted", [])])
def test_script_that_fails_only_with_the_times_of_boards_is_known_to_fail(tmp_path, needed, checks):
    copy_campaign(tmp_path, ("needed = self.synced | self.wanted", f"needed = {needed}"))
    campaign = brownout.read_campaign(tmp_path / "needs_slow_links.toml")
    assert brownout.simulate(brownout.plan(campaign, SIM_RIG, 1), SIM_RIG).verdict == "valid"
    on_boards = brownout.plan(campaign, brownout.load_rig("virtual"), 1)
    assert simulate_counterpart(campaign, on_boards, None).violated == checks
