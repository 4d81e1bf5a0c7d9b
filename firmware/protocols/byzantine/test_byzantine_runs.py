"""Malicious boards in whole simulated runs: faults that turn them, what is seen of them, what too many of them do."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.faults.kinds import BYZANTINE_KINDS
from brownout.errors import UsageError
from brownout.history.types import FaultStage
from brownout.labs.simulated.network import NetworkNoise
from brownout.labs.simulated.runs import Simulated
from brownout.search.one_seed import try_seed
from sim_runner import SIM_RIG, find_check, parse_campaign_text, parse_schedule, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

CAMPAIGN_HEADER = """
[campaign]
name = "malice"
duration_s = 4.0
voters = {voters}
protocols = ["adversary", "byzantine"]
[workload]
clients = 3
operations_per_s = 12.0
mix = {{ bput = 3, bget = 1 }}
"""


@pytest.mark.parametrize("voter_count", [4, 5, 7])
def test_plan_picks_fixed_tolerated_malicious_set(voter_count: int) -> None:
    faults = "".join(f'[[fault]]\nkind = "{kind}"\nat_s = 1.0\n' for kind in BYZANTINE_KINDS)
    malicious_sets = set()
    for seed in range(10):
        planned = plan(parse_campaign_text(CAMPAIGN_HEADER.format(voters=voter_count) + faults), SIM_RIG, seed)
        assert [fault.kind for fault in planned.faults] == list(BYZANTINE_KINDS)
        assert len({fault.boards for fault in planned.faults}) == 1
        malicious_sets.add(planned.faults[0].boards)
    assert {len(boards) for boards in malicious_sets} == {(voter_count - 1) // 3}
    assert len(malicious_sets) > 2


@pytest.mark.parametrize("voter_count", [4, 5, 7])
def test_beyond_selects_one_extra_malicious_board(voter_count: int) -> None:
    faults = "".join(
        f'[[fault]]\nkind = "equivocate"\nselect = "{select}"\nat_s = {at_s}\n'
        for at_s, select in enumerate(("malicious", "beyond", "beyond"))
    )
    for seed in range(5):
        tolerated, beyond, beyond_repeated = (
            fault.boards
            for fault in plan(
                parse_campaign_text(CAMPAIGN_HEADER.format(voters=voter_count) + faults), SIM_RIG, seed
            ).faults
        )
        assert set(tolerated) < set(beyond)
        assert len(beyond) == len(tolerated) + 1
        assert beyond_repeated == beyond


def test_search_allows_for_timeouts_that_grew_beside_a_wiped_and_a_malicious_board() -> None:
    assert try_seed(load_campaign("byzantine"), SIM_RIG, 193).violated == ()


def test_byzantine_faults_require_adversary_protocol() -> None:
    text = CAMPAIGN_HEADER.format(voters=4).replace('"adversary", ', "") + '[[fault]]\nkind = "lie"\nat_s = 1.0\n'
    with pytest.raises(UsageError, match="protocols that begin with adversary"):
        plan(parse_campaign_text(text), SIM_RIG, 1)


def test_malicious_board_reports_turning_and_healing() -> None:
    simulated = run_on_sim(
        parse_schedule(CAMPAIGN_HEADER.format(voters=4) + '[[fault]]\nkind = "lie"\nat_s = 1.0\nfor_s = 1.0\n')
    )
    stages = [record.stage for record in simulated.history.faults]
    assert stages == [FaultStage.PLANNED, FaultStage.APPLIED, FaultStage.PROVEN, FaultStage.HEALED]
    (board,) = simulated.history.faults[0].boards
    adversary_events = [event for event in simulated.history.events if event.kind == "adversary"]
    assert [(event.board, event.fields["behaviour"]) for event in adversary_events] == [(board, 3), (board, 0)]
    assert adversary_events[0].fields["acted"] == 0
    assert find_check(simulated, "byzantine")["metrics"]["acted"] == {"lie": adversary_events[1].fields["acted"]}
    assert adversary_events[1].fields["acted"] > 10
    assert simulated.verdict == "valid"


def test_corruption_combines_with_network_noise() -> None:
    noise = NetworkNoise(loss_percent=10, duplicate_percent=10, late_percent=10)
    simulated = run_on_sim(
        parse_campaign_text(
            CAMPAIGN_HEADER.format(voters=4) + '[[fault]]\nkind = "corrupt"\nat_s = 0.5\nfor_s = 3.0\n'
        ),
        weather=noise,
    )
    assert find_check(simulated, "crashes")["verdict"] == "valid"
    assert find_check(simulated, "byzantine")["verdict"] == "valid"


def test_malicious_contradictions_appear_as_evidence(simulated_run: Callable[..., Simulated]) -> None:
    result = find_check(simulated_run("byzantine"), "byzantine")
    (malicious,) = result["metrics"]["malicious_boards"]
    assert result["verdict"] == "valid"
    assert result["metrics"]["contradictions"] > 5
    assert all(entry["contradiction"].startswith(f"{malicious} said two things") for entry in result["evidence"])


@pytest.mark.parametrize("kind", BYZANTINE_KINDS)
@pytest.mark.repeats(keep=2)
def test_every_byzantine_fault_tampers_with_messages(kind: str) -> None:
    header = CAMPAIGN_HEADER.format(voters=4).replace("duration_s = 4.0", "duration_s = 1.5")
    simulated = run_on_sim(parse_campaign_text(header + f'[[fault]]\nkind = "{kind}"\nat_s = 0.2\nfor_s = 1.0\n'))
    assert list(find_check(simulated, "byzantine")["metrics"]["acted"]) == [kind]
    assert simulated.verdict == "valid"


def test_honest_answers_are_checked_despite_adversary() -> None:
    simulated = run_on_sim(
        parse_campaign_text(CAMPAIGN_HEADER.format(voters=4) + '[[fault]]\nkind = "lie"\nat_s = 0.2\nfor_s = 3.5\n')
    )
    result = find_check(simulated, "byzantine")
    (malicious,) = result["metrics"]["malicious_boards"]
    completed = [operation for operation in simulated.history.operations if operation.outcome == "ok"]
    assert {operation.answered for operation in completed} == {"b1", "b2", "b3", "b4"}
    assert result["metrics"]["answers_compared"] == sum(operation.answered != malicious for operation in completed) > 20
    assert result["metrics"]["answers_in_order"] > 20
    assert result["metrics"]["reads_compared"] > 5


# Beyond what is promised.

OVERSIZED_COALITION_CAMPAIGN = load_campaign("byzantine-beyond")


@pytest.mark.parametrize("seed", range(1, quick_or_long(2, 5)))
def test_oversized_coalition_splits_log(seed: int, simulated_run: Callable[..., Simulated]) -> None:
    run = simulated_run("byzantine-beyond", seed)
    assert run.verdict == "invalid"
    assert OVERSIZED_COALITION_CAMPAIGN.came_true(run.document)
    assert "was decided differently by honest boards" in find_check(run, "byzantine")["detail"]


@pytest.mark.long
def test_tolerated_coalition_keeps_campaign_valid() -> None:
    tolerated = replace(
        OVERSIZED_COALITION_CAMPAIGN,
        faults=tuple(replace(fault, select="malicious") for fault in OVERSIZED_COALITION_CAMPAIGN.faults),
    )
    simulated = run_on_sim(tolerated)
    assert simulated.verdict == "valid"
    assert not OVERSIZED_COALITION_CAMPAIGN.came_true(simulated.document)
