"""Seeds end with lasting faults or without load, combine extremes, and tell which limits they reached."""

from __future__ import annotations

from itertools import combinations
from pathlib import Path
from random import Random

import pytest
from brownout.cli import main
from brownout.config.campaign.file import load_campaign
from brownout.labs.simulated.runs import simulate
from brownout.search import endings, extremes, rare_conditions, themes
from brownout.search.explore import explore_seeds
from brownout.search.limits import watch_limits
from brownout.search.seed_runs import THEME_PERIOD, plan_seed
from brownout.search.swarm import draw_swarm_run
from brownout_node.core import gossip, vote
from brownout_node.storage.journal import Journal
from sim_runner import SIM_RIG, find_check, parse_campaign_text, run_on_sim
from vote_cluster import make_vote_cluster

pytestmark = pytest.mark.rest

SPLIT_BRAIN = load_campaign("split-brain")
TALLY_PROTOCOL = Path(__file__).parents[1] / "consistency" / "workloads" / "own" / "tally.py"


def simulate_seed(seed: int):
    plan, noise = plan_seed(SPLIT_BRAIN, SIM_RIG, seed)
    return simulate(plan, SIM_RIG, weather=noise)


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("turn", range(1, len(endings.LASTING_FAULTS) + 1))
def test_lasting_fault_leaves_a_quorum_whose_progress_is_tested(turn: int) -> None:
    check = find_check(simulate_seed(turn * endings.LASTING_FAULT_PERIOD), "majority")
    assert (check["verdict"], check["tested"]) == ("valid", True)


@pytest.mark.parametrize(("shape", "cut_off_count"), [("star", 0), ("majority-minority", 2)])
def test_breaker_must_open_only_without_a_path_to_a_majority(shape: str, cut_off_count: int) -> None:
    text = "[campaign]\nname = 'edge'\nduration_s = 12\nvoters = 5\nprotocols = ['membership', 'vote', 'breaker']\n"
    text += f"[workload]\noperations_per_s = 3\n[[fault]]\nkind = 'split'\nshape = '{shape}'\nat_s = 1\nfor_s = 11\n"
    check = find_check(run_on_sim(parse_campaign_text(text)), "breaker")
    assert (check["verdict"], check["metrics"]["outages_to_notice"]) == ("valid", cut_off_count)


def test_every_shape_stays_among_five_voters_within_200_seeds() -> None:
    drawn = [draw_swarm_run(SPLIT_BRAIN, seed).campaign for seed in range(1, 201)]
    shapes = {(fault.shape, run.voters) for run in drawn for fault in run.faults if fault.shape and fault.for_s > 5}
    assert shapes == {("ring", 5), ("star", 5), ("chain", 5), ("bridge", 5)}


@pytest.mark.parametrize(("condition", "is_found"), [("True", False), ("self.has_news", True)])
def test_own_protocol_must_converge_without_load(tmp_path: Path, condition: str, is_found: bool) -> None:
    """Boards that tell their sums only after a request or a differing message repair nothing without load."""
    send = "self.node.send(schema.ALL, SUMS_MESSAGE, (self._sum_rows(),))"
    source = TALLY_PROTOCOL.read_text().replace(send, f"{condition} and {send}; self.has_news = False")
    source = source.replace("        self.node.reply(", "        self.has_news = True\n        self.node.reply(")
    source = source.replace("if newer_rows:", "self.has_news |= fields[0] != self._sum_rows()\n        if newer_rows:")
    (tmp_path / "tally.py").write_text(source + 'Tally.has_news = True\nABOUT = {"same": True}\n')
    (tmp_path / "tally.toml").write_text(
        "[campaign]\nname = 'tally'\nduration_s = 3\nvoters = 3\nprotocols = ['tally.py']\n"
        "[workload]\nmodel = 'counter'\noperations_per_s = 60\n"
    )
    campaign = load_campaign(str(tmp_path / "tally.toml"))
    runs = (plan_seed(campaign, SIM_RIG, turn * endings.QUIET_PERIOD * THEME_PERIOD) for turn in range(1, 6))
    checks = [find_check(simulate(plan, SIM_RIG, weather=noise), "digests") for plan, noise in runs]
    details = [check["detail"] for check in checks if check["verdict"] != "valid"]
    # If a write follows the quiet time, only the check of that stretch can tell. Otherwise the final deadline does.
    assert any("without writes or faults" in detail for detail in details) == bool(details) == is_found
    assert all("without writes or faults" in detail or "after the last change" in detail for detail in details)


def test_quiet_ending_has_no_load_and_the_load_comes_back() -> None:
    history = simulate_seed(endings.QUIET_PERIOD).history
    workload, zero_ns = history.plan["workload"], history.manifest["began_ns"]
    starts_s = [(operation.invoked_ns - zero_ns) / 1e9 - workload["full_s"] for operation in history.operations]
    assert workload["quiet_s"] > history.plan["checks"]["progress_within_s"]
    assert min(starts_s) < 0 and max(starts_s) > workload["quiet_s"]
    assert not [start_s for start_s in starts_s if 0.01 < start_s < workload["quiet_s"]]


@pytest.mark.parametrize("name", ["blackout", "commit"], ids=["no link faults", "no promise"])
def test_lasting_faults_stay_within_the_campaign(name: str) -> None:
    runs = (draw_swarm_run(load_campaign(name), turn * endings.LASTING_FAULT_PERIOD) for turn in range(1, 13))
    assert not [fault for run in runs for fault in run.campaign.faults if fault.at_s + fault.for_s > run.faulty_s + 6.5]


def test_every_two_extremes_meet() -> None:
    chosen = [extremes.choose_extremes(Random(seed)) for seed in range(2000)]
    assert {pair for names in chosen for pair in combinations(names, 2)} == set(combinations(extremes.EXTREMES, 2))


def test_extremes_apply_whatever_the_theme(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(extremes, "PROBABILITY", 1.0)
    for seed in range(1, 9):
        drawn = draw_swarm_run(SPLIT_BRAIN, seed).campaign
        assert (drawn.voters, drawn.workload.clients, drawn.workload.odd) == (5, 31, 0.9)
        assert (drawn.timing["log_entries"], drawn.timing["pool"]) == (2, 8)
        assert any(fault.kind == "one_way" and len(fault.parameters["from"] + fault.parameters["to"]) == 5
                   for fault in drawn.faults)  # fmt: skip


@pytest.mark.parametrize(
    ("vote_count", "is_reached"), [(vote._MAX_EARLY_VOTES, False), (vote._MAX_EARLY_VOTES + 1, True)]
)
def test_limit_is_reached_when_it_turns_something_away(vote_count: int, is_reached: bool) -> None:
    with watch_limits(["vote"]) as limits:
        cluster = make_vote_cluster(3)
        for round_number in range(vote_count):
            cluster.inject(2, 1, vote.PREVOTE, (2, round_number, None))
    assert (limits["vote._MAX_EARLY_VOTES"], limits["vote._MAX_VALUES"]) == (is_reached, False)
    assert not any(name.startswith("gossip.") for name in limits)
    assert type(vote._MAX_EARLY_VOTES) is int


def seeds_with_theme(theme):
    return [seed for seed in range(200) if themes.choose_theme(SPLIT_BRAIN, seed, Random(0)).name == theme]


@pytest.mark.long
def test_long_runs_of_the_journal_theme_wrap_around(monkeypatch):
    program, written_blocks, wrap_count = Journal._program_and_verify, {}, 0

    def record_block(journal, sequence, *position):
        written_blocks.setdefault(journal, []).append(journal._block(sequence))
        program(journal, sequence, *position)

    monkeypatch.setattr(Journal, "_program_and_verify", record_block)
    seeds = seeds_with_theme(themes.JOURNAL_THEME)
    for seed in [seed for seed in seeds if draw_swarm_run(SPLIT_BRAIN, seed).faulty_s >= rare_conditions.MIN_WRAP_S][
        :4
    ]:
        written_blocks.clear()
        assert simulate_seed(seed).verdict == "valid"
        wrap_count += any(blocks != sorted(blocks) for blocks in written_blocks.values())
    assert wrap_count >= 3


def test_bursts_give_writes_to_one_item_the_same_stamp(monkeypatch):
    merge, ties = gossip.Gossip.merge, []

    def record_tie(protocol, update, repair):
        if entry := protocol.items.get(update[0]):
            ties.append(entry[gossip._UPDATE][2] == update[2] and entry[gossip._UPDATE][3] != update[3])
        return merge(protocol, update, repair)

    monkeypatch.setattr(gossip.Gossip, "merge", record_tie)
    assert "invalid" not in {simulate_seed(seed).verdict for seed in seeds_with_theme(themes.BURST_THEME)}
    assert any(ties)


def test_watching_limits_does_not_change_a_run() -> None:
    with watch_limits(SPLIT_BRAIN.protocols):
        watched = simulate_seed(3)
    assert watched.trace_hash == simulate_seed(3).trace_hash


def test_explore_names_the_limits_that_no_seed_reached(capsys: pytest.CaptureFixture[str]) -> None:
    seed_counts = explore_seeds(SPLIT_BRAIN, range(1, 4), SIM_RIG, jobs=1).limits
    assert seed_counts["clock._MAX_AHEAD_MS"] == 0 < max(filter(None, seed_counts.values())) <= 3
    assert seed_counts["membership._MAX_RELAYS"] is None
    assert main(["explore", "split-brain", "--seeds", "1-3", "--jobs", "1"]) == 0
    output = capsys.readouterr().out
    assert {name for name in seed_counts if name in output} == {name for name in seed_counts if seed_counts[name] == 0}
    assert f"of {len(seed_counts)} limits cannot be measured" in output
