"""The adversary: its record is the run, it leaves sound code alone, and what it finds shrinks to a few faults."""

import statistics
from collections import Counter
from dataclasses import replace
from random import Random

import pytest
from brownout import load_campaign, plan, read_campaign, simulate
from brownout.cli.benchmarks import finding
from brownout.cli.benchmarks.finding import measure, summarise_finds
from brownout.cli.benchmarks.workbench import Workbench
from brownout.config.campaign.toml_format import format_campaign
from brownout.search.adversary.attack import Attack
from brownout.search.adversary.chase import DEPTH_CHOICES, Chase
from brownout.search.adversary.cues import CueFinder
from brownout.search.adversary.tactics import Means
from brownout.search.explore import explore_seeds
from brownout.search.one_seed import try_seed
from brownout.search.seed_runs import THEME_PERIOD, draw_seed
from brownout.search.shrink.reductions import remove_board
from brownout.subjects.protocols.published_bugs import CAMPAIGN_FILE, list_published_bugs, write_protocol
from cli_runner import run_in_process
from register_nodes import write_node_campaign
from sim_runner import SIM_RIG
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

BUGS = {bug.name: bug for bug in list_published_bugs()}
ONE_BUG_BY_PROTOCOL = {bug.protocol: bug for bug in BUGS.values()}
ECHO_SOURCE = """
from . import schema

MESSAGES = ((200, "echo_shout", "count:u"),)


class Echo:
    kinds, operations = (200,), (schema.PUT,)

    def __init__(self, node, stored):
        self.node = node

    def on_command(self, client, request, operation, key, value, expected):
        self.node.send(schema.ALL, 200, (0,))
        self.node.reply(client, request, schema.OK, None, 0)

    def on_message(self, source, kind, fields):
        if fields[0] < ROUNDS:
            self.node.send(schema.ALL, 200, (fields[0] + 1,))

    def on_tick(self):
        pass


PROTOCOL = Echo
"""


def write_twin(folder, protocol):
    write_protocol(ONE_BUG_BY_PROTOCOL[protocol], folder, is_planted=False)
    return read_campaign(folder / CAMPAIGN_FILE)


def describe_run(simulated):
    history = simulated.history
    events = [(event.board, event.boot, event.kind, event.fields) for event in history.events]
    operations = [(one.client, one.request, one.operation, one.key, one.status) for one in history.operations]
    return events, operations


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("subject", [*ONE_BUG_BY_PROTOCOL, "built-in", "program"])
def test_saved_record_repeats_the_attack_on_sound_code(tmp_path, subject):
    if subject == "built-in":
        campaign = load_campaign("demo")
    else:
        campaign = (
            write_node_campaign(tmp_path, "registers.py") if subject == "program" else write_twin(tmp_path, subject)
        )
    kinds = set()
    for seed in range(1, quick_or_long(4, 40)):
        attack = Attack(campaign, SIM_RIG, seed)
        attacked = attack.run()
        (tmp_path / "record.toml").write_text(format_campaign(attack.campaign), encoding="utf-8")
        repeated = simulate(plan(read_campaign(tmp_path / "record.toml"), SIM_RIG, seed), SIM_RIG, traced=False)
        assert describe_run(repeated) == describe_run(attacked), seed
        assert "invalid" not in (attacked.verdict, repeated.verdict), seed
        kinds.update(attack.campaign.kinds)
    assert len(kinds) > 1


def test_seeds_vary_means_boards_and_limits_but_keep_what_the_campaign_sets(tmp_path):
    campaign = write_twin(tmp_path, "raft")
    attacks = [draw_seed(campaign, SIM_RIG, seed) for seed in range(1, 101) if seed % THEME_PERIOD]
    uses = Counter(means for attack in attacks for means in attack.setting.means)
    assert all(0 < uses[means] < len(attacks) for means in {*Means} - {Means.WIPE})
    assert not uses[Means.WIPE], "the campaign wipes no board"
    assert {attack.campaign.voters for attack in attacks} == {3, 4, 5}
    assert {attack.campaign.options["raft"]["batch"] for attack in attacks} >= {1, 8}
    assert {attack.campaign.options["raft"]["compact_every"] for attack in attacks} == {20}


@pytest.mark.parametrize("has_malicious_board", [True, False])
def test_byzantine_cluster_keeps_four_voters_when_searched_or_shrunk(has_malicious_board):
    """Three such boards tolerate no failure, so a wiped one would never be refilled."""
    campaign = load_campaign("byzantine")
    if not has_malicious_board:
        campaign = replace(campaign, faults=tuple(fault for fault in campaign.faults if fault.kind == "wipe"))
    assert {draw_seed(campaign, SIM_RIG, seed).campaign.voters for seed in range(1, 61)} == {4}
    assert {Attack(campaign, SIM_RIG, seed).campaign.voters for seed in range(1, 21)} == {4}
    assert remove_board(campaign, 4) is None
    assert remove_board(replace(campaign, voters=5), 5).voters == 4


def test_chain_is_never_divided_for_longer_than_it_promises_to_survive():
    attacks = [Attack(load_campaign("work"), SIM_RIG, seed) for seed in range(1, 61)]
    assert any(Means.LONG_CUT in attack.tactics.means for attack in attacks)
    assert all(attack.setting.means.isdisjoint((Means.LONG_CUT, Means.SIEGES)) for attack in attacks)


def test_capacity_is_not_lowered_until_sound_boards_refuse_everything(tmp_path):
    campaign = write_twin(tmp_path, "paxos")
    assert min(Attack(campaign, SIM_RIG, seed).campaign.options["paxos"]["entries"] for seed in range(30)) == 500


def test_first_action_after_a_pause_is_rare_and_a_heartbeat_is_not():
    finder, heartbeat = CueFinder(frozenset(Means), 100), [(Means.MESSAGE_CUES, "heartbeat")]
    rarities = [finder.find_cue("b1", heartbeat, at_ms, True).rarity for at_ms in range(0, 2000, 20)]
    assert rarities[0] == 1
    assert rarities[-1] < 0.2
    assert finder.find_cue("b2", heartbeat, 2000, True).rarity == 1


def test_chase_ends_at_each_depth_and_counts_only_new_steps():
    depths = set()
    for seed in range(100):
        chase = Chase(Random(seed))
        chase.begin()
        steps = [[(Means.EVENT_CUES, number // 3)] for number in range(30)]  # each action three times
        index = next(index for index, step in enumerate(steps) if chase.count_step("b1", step))
        assert index % 3 == 0
        depths.add(index // 3 + 1)
    assert depths == {depth for choices in DEPTH_CHOICES for depth in choices}


@pytest.mark.long
@pytest.mark.parametrize("name", ["term-not-stored", "acknowledges-own-tail", "locks-outlive-coordinator"])
def test_find_shrinks_to_a_campaign_that_tells_the_bug_from_its_twin(tmp_path, name):
    write_protocol(BUGS[name], tmp_path, has_invariants=False)
    seeds = [seed for seed in range(1, 200) if seed % THEME_PERIOD]
    (find,) = explore_seeds(read_campaign(tmp_path / CAMPAIGN_FILE), seeds, SIM_RIG, jobs=1).violations
    assert run_in_process("explore", CAMPAIGN_FILE, "--seed", str(find.seed), folder=tmp_path).returncode == 1
    assert run_in_process("shrink", folder=tmp_path).returncode == 1
    assert len(read_campaign(tmp_path / "minimal.toml").faults) <= 10
    rerun = ("run", "minimal.toml", "--rig", "sim", "--seed", "12345")
    assert run_in_process(*rerun, folder=tmp_path).returncode == 1
    write_protocol(BUGS[name], tmp_path, is_planted=False, has_invariants=False)
    mended = run_in_process(*rerun, folder=tmp_path)
    assert mended.returncode == 0, mended.stdout


@pytest.mark.parametrize(("rounds", "violated"), [(1, ()), (10**9, ("liveness",))])
def test_storm_of_messages_ends_the_run_as_a_finding(tmp_path, rounds, violated):
    (tmp_path / "echo.py").write_text(ECHO_SOURCE.replace("ROUNDS", str(rounds)), encoding="utf-8")
    text = '[campaign]\nname = "echo"\nduration_s = 9\nvoters = 3\nprotocols = ["echo.py"]\n'
    (tmp_path / "echo.toml").write_text(text + "[workload]\nmix = { put = 1 }\n", encoding="utf-8")
    result = try_seed(read_campaign(tmp_path / "echo.toml"), SIM_RIG, 1)
    assert tuple(name for name in result.violated if name == "liveness") == violated
    assert ("mostly echo_shout" in result.detail) == bool(violated)
    assert result.calls < 500_000


def test_benchmark_counts_a_miss_as_dearer_than_any_find():
    share, median = summarise_finds({"a": 1.0, "b": 5.0, "c": 40.0, "d": None}, 60.0, "alone")
    assert (share.value, share.note, share.meets_target) == (75.0, "3 of 4; missed: d", False)
    assert median.value == 22.5
    assert summarise_finds({"a": 1.0, "b": None}, 60.0, "alone")[1].value is None


@pytest.mark.parametrize("seed", range(20))
def test_benchmark_cuts_trials_short_without_changing_the_median(seed, monkeypatch):
    costs_s = Random(seed).sample(range(1, 40), 5)
    monkeypatch.setattr(finding, "measure_cost_of_find", lambda _file, index, limit_s: min(costs_s[index], limit_s + 1))
    assert finding._measure_median_cost(None, range(5), 20) == min(statistics.median(costs_s), 21)


@pytest.mark.long
def test_benchmark_searches_with_and_without_invariants():
    with Workbench(lambda *_progress: None) as workbench:
        found = measure(workbench, [BUGS["merge-skipped"]], limit_s=600, first_seeds=[1])
        missed = measure(workbench, [BUGS["merge-skipped"]], limit_s=0, first_seeds=[1])
    assert [row.value for row in found[::2]] == [100, 100]
    assert [row.value for row in missed] == [0, None, 0, None]
