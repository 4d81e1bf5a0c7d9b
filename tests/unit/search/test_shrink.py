"""Shrinking: delta debugging itself, campaigns as text, listed operations, and a violating run down to its events."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path

import pytest
import tickets
from brownout import runner as runner
from brownout.cli import main
from brownout.cli.shrink import _reject_source_conflicts
from brownout.config.campaign.file import Campaign, load_campaign
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.history.folder import load_history
from brownout.history.types import Outcome
from brownout.history.upgrade import FIRST_FORMAT, upgrade_plan
from brownout.labs.simulated.network import AffectedMessage, NetworkNoise
from brownout.labs.simulated.runs import Simulated
from brownout.search.shrink.failure_oracle import REQUIRED_FAILURE_RATE, FailureOracle
from brownout.search.shrink.reductions import stretch_campaign
from brownout.search.shrink.shrink import CampaignShrinker, campaign_size, shrink_run
from brownout.search.swarm import draw_swarm_run
from brownout.shrinking.explicit import FailedRun, make_explicit_campaign, noise_to_faults, read_failed_run
from brownout.util import resources
from brownout.util.ddmin import minimal_failing_subset
from cli_runner import BROWNOUT_ARGV
from hypothesis import given, settings
from hypothesis import strategies as st
from patched_firmware import copy_firmware_with_bug, run_with_firmware
from sim_runner import SIM_RIG, parse_campaign_text, run_on_sim
from thoroughness import quick_or_long

CAMPAIGN_NAMES = list(resources.bundled_campaigns())


def without_source(campaign: Campaign) -> Campaign:
    """Without where it was read from."""
    faults = tuple(replace(fault, place="") for fault in campaign.faults)
    return replace(campaign, source="", faults=faults)


# Delta debugging.


@given(st.integers(1, 60), st.data())
def test_ddmin_finds_exactly_needed_items(item_count: int, data: st.DataObject) -> None:
    needed = data.draw(st.sets(st.integers(0, item_count - 1)))
    assert minimal_failing_subset(range(item_count), lambda subset: needed <= set(subset)) == sorted(needed)


@given(st.integers(1, 20), st.randoms(use_true_random=False))
def test_ddmin_result_is_one_minimal(item_count: int, random) -> None:  # noqa: ANN001
    verdicts: dict[tuple[int, ...], bool] = {tuple(range(item_count)): True}

    def fails(subset: list[int]) -> bool:
        return verdicts.setdefault(tuple(subset), random.random() < 0.4)

    minimal = minimal_failing_subset(range(item_count), fails)
    assert verdicts[tuple(minimal)]
    if len(minimal) > 1:
        assert not any(fails([*minimal[:index], *minimal[index + 1 :]]) for index in range(len(minimal)))


# Campaigns as text.


@settings(max_examples=quick_or_long(40, 100))
@given(st.sampled_from(CAMPAIGN_NAMES), st.integers(0, 10**6))
def test_campaign_round_trips_through_text(name: str, seed: int) -> None:
    campaign = load_campaign(name)
    assert without_source(parse_campaign_text(format_campaign(campaign, "a comment"))) == without_source(campaign)
    sampled = draw_swarm_run(campaign, seed).campaign
    reloaded = parse_campaign_text(format_campaign(sampled))
    assert without_source(reloaded) == without_source(
        replace(sampled, workload=replace(sampled.workload, mix=dict(reloaded.workload.mix)))
    )


@pytest.mark.rest
def test_large_campaign_round_trips_through_file(tmp_path: Path) -> None:
    """As shrink keeps a long run at its beginning."""
    campaign = parse_campaign_text(LISTED_OPERATIONS_CAMPAIGN)
    operation = campaign.workload.operations[0]
    operations = tuple(replace(operation, at_s=round(number / 10_000, 4)) for number in range(13_000))
    campaign = replace(campaign, workload=replace(campaign.workload, operations=operations))
    (tmp_path / "many.toml").write_text(format_campaign(campaign), encoding="utf-8")
    assert (tmp_path / "many.toml").stat().st_size > 1_000_000
    assert load_campaign(str(tmp_path / "many.toml")).workload.operations == operations


# Listed operations.

LISTED_OPERATIONS_CAMPAIGN = """
[campaign]
name = "listed"
duration_s = 2.0
voters = 3
[[operation]]
at_s = 0.5
operation = "put"
key = "k7"
value = "first"
boards = ["b2"]
[[operation]]
at_s = 0.5
operation = "cas"
key = "k7"
expected = "first"
[[operation]]
at_s = 1.0
client = 2
operation = "cas"
key = "k7"
expected = "never"
[[operation]]
at_s = 1.5
client = 2
operation = "delete"
key = "g1"
boards = ["b3"]
"""


def test_only_listed_operations_are_executed() -> None:
    simulated = run_on_sim(parse_campaign_text(LISTED_OPERATIONS_CAMPAIGN))
    start_ns = simulated.history.manifest["began_ns"]
    operations = simulated.history.operations
    listed = [entry for entry in operations if entry.invoked_ns - start_ns < 2_000_000_000]
    assert [(entry.operation, entry.key, entry.board) for entry in listed if entry.client == listed[0].client] == [
        ("put", "k7", "b2"),
        ("cas", "k7", listed[1].board),
    ]
    put, cas, mismatch, delete = listed
    assert (put.value, put.outcome) == ("first", Outcome.OK)
    assert put.finished_ns is not None
    assert cas.invoked_ns >= put.finished_ns  # one operation of a client at a time
    assert cas.outcome is Outcome.OK
    assert (mismatch.outcome, mismatch.status) == (Outcome.FAIL, "mismatch")
    assert (delete.operation, delete.board, delete.outcome) == ("delete", "b3", Outcome.OK)
    assert [round((entry.invoked_ns - start_ns) / 1e9, 3) for entry in (put, mismatch, delete)] == [0.5, 1.0, 1.5]
    assert [entry.key for entry in operations[4:]] == ["k7"]  # the final read


@pytest.mark.parametrize(
    ("old", "new", "expected_parts"),
    [
        ('operation = "put"', 'operation = "putt"', ("operation[0].operation", "did you mean", "put")),
        ("at_s = 1.5", "at_s = 2.5", ("operation[3].at_s", "0 to 2")),
        ('operation = "delete"', 'operation = "delete"\nvalue = "x"', ("operation[3].value", "unknown key")),
        ("client = 2", "client = 32", ("operation[2].client", "0 to 31")),
        ("voters = 3", "voters = 3\n[workload]\nclients = 2", ("workload.clients", "operation_timeout_s")),
        ('["b2"]', '["b2", "b2"]', ("operation[0].boards", "twice")),
    ],
)
def test_invalid_operation_error_names_key(old: str, new: str, expected_parts: tuple[str, ...]) -> None:
    with pytest.raises(UsageError) as error:
        parse_campaign_text(LISTED_OPERATIONS_CAMPAIGN.replace(old, new, 1))
    for part in expected_parts:
        assert part in str(error.value)


def test_operation_on_unknown_board_is_rejected() -> None:
    with pytest.raises(UsageError, match=r"operation\[3\]\.boards: unknown board 'b3'"):
        plan(parse_campaign_text(LISTED_OPERATIONS_CAMPAIGN.replace("voters = 3", "voters = 2")), SIM_RIG, 1)


# From a run to explicit events.


@pytest.mark.rest
def test_run_converts_to_explicit_campaign(tmp_path: Path, run_folder: Callable[[str, Path], Path]) -> None:
    folder = run_folder("chips", tmp_path)
    with pytest.raises(UsageError, match="violated nothing"):
        read_failed_run(folder)
    history = load_history(folder)
    plan_json = dict(history.plan)
    run_plan = parse_plan(plan_json)
    assert run_plan.to_document() == plan_json
    campaign = make_explicit_campaign(FailedRun(plan_json, NetworkNoise(), history, ("voting",)), run_plan)
    assert campaign_size(campaign)["faults"] == len(history.fault_records()) > len(run_plan.faults)
    assert campaign_size(campaign)["operations"] > 50
    reloaded = parse_campaign_text(format_campaign(campaign))
    assert run_on_sim(reloaded).verdict in ("valid", "unknown")
    assert [fault.when for fault in reloaded.faults] == [
        fault.when for fault in (*run_plan.faults, *run_plan.further_faults)
    ]


@pytest.mark.rest
def test_consecutive_operations_can_use_separate_clients(
    simulated_run: Callable[..., Simulated],
) -> None:
    history = simulated_run("demo").history
    recorded = FailedRun(dict(history.plan), NetworkNoise(), history, ("voting",))
    operations = make_explicit_campaign(
        recorded, parse_plan(recorded.plan_json), spread_clients=True
    ).workload.operations
    assert len(operations) > 200
    assert all(before.client != after.client for before, after in pairwise(operations))


def test_noise_converts_to_explicit_message_faults() -> None:
    """The second copy of a vote that a drop names is the one that does not arrive."""
    campaign = parse_campaign_text(LISTED_OPERATIONS_CAMPAIGN)
    dropped = AffectedMessage("drop", "precommit", 1, "b1", "b2", 1, 0.4)
    delayed = AffectedMessage("hold", "rumour", None, "b2", "b1", 3, 1.5, 0.2)
    drop, hold = noise_to_faults([dropped, delayed], 0, 2.0)
    assert (drop.parameters["height"], drop.parameters["nth"], drop.at_s) == (1, 1, 0.0)
    assert "nth" not in hold.parameters
    assert 1.4 < hold.at_s < 1.5 < hold.at_s + hold.for_s <= 1.7
    simulated = run_on_sim(replace(campaign, faults=(drop,)))
    (proof,) = [record for record in simulated.history.faults if record.stage == "proven"]
    assert proof.evidence == {"b1 -> b2": {"matched": 1, "passed": proof.evidence["b1 -> b2"]["passed"]}}


@pytest.mark.rest
def test_noise_records_affected_messages() -> None:
    simulated = run_on_sim("roaming", weather=NetworkNoise(5.0, 5.0, 5.0))
    assert {entry.action for entry in simulated.struck} == {"drop", "duplicate", "hold"}
    assert {entry.kind for entry in simulated.struck} >= {"prevote", "precommit"}
    votes = [entry for entry in simulated.struck if entry.kind == "prevote"]
    assert all(entry.height and entry.nth >= 1 for entry in votes)


@pytest.mark.rest
def test_noise_ends_at_configured_time() -> None:
    noise = NetworkNoise(5.0, 5.0, 5.0, until_s=3.0)
    times_s = [entry.at_s for entry in run_on_sim("roaming", weather=noise).struck]
    assert 2.0 < max(times_s) < 3.0


@pytest.mark.parametrize("name", CAMPAIGN_NAMES)
def test_slowed_campaign_scales_fault_times(name: str) -> None:
    campaign = replace(load_campaign(name), nemesis=None)
    slow = stretch_campaign(campaign, 4.0)
    assert [fault.kind for fault in slow.faults] == [fault.kind for fault in campaign.faults]
    assert slow.duration_s == pytest.approx(4 * campaign.duration_s)
    for before, after in zip(campaign.faults, slow.faults, strict=True):
        assert after.at_s == pytest.approx(4 * before.at_s)
        assert after.at_s + after.for_s <= slow.duration_s
    assert without_source(parse_campaign_text(format_campaign(slow, "slow"))) == without_source(slow)


# The whole way.


@pytest.fixture
def late_violation_run(tmp_path: Path, run_folder: Callable[[str, Path], Path]) -> Path:
    return run_folder(tickets.write_ticket_campaign(tmp_path), tmp_path / "runs")


@pytest.mark.long
def test_violation_after_last_heal_is_shrunk(late_violation_run: Path) -> None:
    shrunk = shrink_run(read_failed_run(late_violation_run), SIM_RIG)
    assert shrunk.check == "tickets"
    assert shrunk.rate >= REQUIRED_FAILURE_RATE
    assert shrunk.after["operations"] < shrunk.before["operations"]


def test_time_limit_stops_shrinker_and_simulation(late_violation_run: Path) -> None:
    recorded = read_failed_run(late_violation_run)
    saved: list[Campaign] = []
    oracle = FailureOracle(SIM_RIG, "tickets", [1, 2, 3], on_smallest=saved.append)
    campaign = make_explicit_campaign(recorded, parse_plan(recorded.plan_json), include_after_heal=True)
    assert oracle.still_violates(campaign)
    assert saved == [campaign]
    oracle.deadline_s = time.monotonic()
    simulation_count = oracle.simulation_count
    CampaignShrinker(oracle, campaign, lambda _description, _size: None).run()
    assert (oracle.smallest, oracle.simulation_count) == (campaign, simulation_count)
    long_campaign = replace(campaign, name="long", duration_s=80_000.0)
    oracle.deadline_s = time.monotonic() + 0.5
    assert oracle.count_failures(long_campaign) == 0
    assert oracle.simulation_count == simulation_count + 1
    assert time.monotonic() < oracle.deadline_s + 60  # the whole of it would take hours
    with pytest.raises(UsageError, match="time ran out before .* try a longer --time-limit"):
        shrink_run(recorded, SIM_RIG, time_limit_s=0.0)


def test_ddmin_stops_at_time_limit() -> None:
    tested_sizes: list[int] = []

    def fails(subset: list[int]) -> bool:
        tested_sizes.append(len(subset))
        return False

    assert minimal_failing_subset(range(13_000), fails, lambda: len(tested_sizes) >= 5) == list(range(13_000))
    assert len(tested_sizes) == 5


@pytest.mark.rest
def test_interrupt_saves_smallest_campaign(late_violation_run: Path) -> None:
    file = late_violation_run.parent / "minimal.toml"
    command = [*BROWNOUT_ARGV, "shrink", str(late_violation_run), "--out", str(file), "--time-limit", "10m"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, encoding="utf-8") as process:
        while not file.exists():
            assert process.poll() is None
            time.sleep(0.02)
        process.send_signal(signal.SIGINT)
        _, stderr = process.communicate()
    assert process.returncode == 130, stderr
    assert f"the smallest so far is kept in {file}" in stderr
    assert any(step.request for step in load_campaign(str(file)).steps)


@pytest.mark.long
def test_shrink_does_not_overwrite_edited_protocol(
    late_violation_run: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The run's protocols are written beside the campaign: not over ones that have been changed since."""
    protocol = late_violation_run.parent.parent / "tickets_given.py"
    protocol.write_text("mended")
    args = ["shrink", str(late_violation_run), "--out"]
    assert main([*args, str(protocol.with_name("minimal.toml"))]) == 2
    assert protocol.read_text() == "mended"
    assert "differs from the run's version" in capsys.readouterr().err
    other_output = late_violation_run.parent / "minimal.toml"
    assert main([*args, str(other_output)]) == 1
    assert other_output.with_name("tickets_given.py").read_text() == tickets.TICKET_PROTOCOL_SOURCE


def test_sources_outside_output_folder_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="is outside its folder"):
        _reject_source_conflicts(tmp_path / "here", {"../elsewhere.py": "x = 1"})


@pytest.mark.long
def test_shrunk_campaign_violates_same_check(tmp_path: Path) -> None:
    run_with_bug = partial(
        run_with_firmware, copy_firmware_with_bug(tmp_path / "firmware", "lock-forgotten-at-boot"), folder=tmp_path
    )
    # A short campaign with what the bug needs, and more than that.
    (tmp_path / "lock.toml").write_text(
        "[campaign]\nname = 'lock'\nduration_s = 3.0\nvoters = 4\n[workload]\noperations_per_s = 15\n"
        "[[fault]]\nkind = 'isolate'\nselect = ['b4']\nat_s = 0.3\nfor_s = 0.5\n"
        "[[fault]]\nkind = 'hold'\nkinds = ['precommit']\nat_s = 1.2\nfor_s = 1.0\n"
        "[[fault]]\nkind = 'cycle'\nselect = ['b2']\nat_s = 1.6\nfor_s = 0.2\n"
        "[[fault]]\nkind = 'cut'\nselect = ['b3']\nat_s = 2.5\nfor_s = 0.3\n"
        "[checks]\nprogress_within_s = 4.0\nconverge_within_s = 4.0\n"
    )
    run = run_with_bug("run", "lock.toml", "--rig", "sim", "--seed", "1", "--out", "runs")
    assert run.returncode == 1, run.stdout
    (folder,) = (tmp_path / "runs").iterdir()
    shrunk = run_with_bug("shrink", str(folder), "--check", "promises", "--time-limit", "300s")
    assert shrunk.returncode == 1, shrunk.stderr + shrunk.stdout
    minimal = load_campaign(str(tmp_path / "minimal.toml"))
    assert minimal.boards <= 4
    assert len(minimal.faults) <= 2
    assert {fault.kind for fault in minimal.faults} <= {"hold", "cycle"}
    assert len(minimal.workload.operations) <= 4
    buggy_run = run_with_bug("run", "minimal.toml", "--rig", "sim", "--seed", "7", "--out", "again")
    assert buggy_run.returncode == 1, buggy_run.stdout
    assert "invalid    promises" in buggy_run.stdout
    correct_run = run_with_firmware(
        None, "run", "minimal.toml", "--rig", "sim", "--seed", "7", "--out", "good", folder=tmp_path
    )
    assert correct_run.returncode != 1


def test_old_plan_without_protocols_still_loads() -> None:
    plan_json = plan(load_campaign("demo"), load_rig("sim"), 1).to_document()
    older = {
        key: value for key, value in plan_json.items() if key not in ("protocols", "options", "checker", "sources")
    }
    assert parse_plan(upgrade_plan(older, FIRST_FORMAT)).to_document() == plan_json
