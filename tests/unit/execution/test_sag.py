"""The fault `sag` on simulated boards: proven by the supply, told by what the boards did, and borne by our replicas."""

from __future__ import annotations

from typing import Any

import pytest
from brownout.config.rig.file import load_rig
from brownout.execution.faults import sag
from brownout.history.types import FaultRecord, FaultStage
from brownout.labs.simulated.runs import Simulated
from sim_runner import parse_campaign_text, run_on_sim
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

SIM_RIG = load_rig("sim")
CAMPAIGN_HEADER = (
    "[campaign]\nname = 'sags'\nduration_s = 4\nvoters = 3\n[workload]\nclients = 3\noperations_per_s = 20.0\n"
    "further_round = false\n"
)


def simulate_sag(extra_toml: str, seed: int = 1, at_s: float = 1.0) -> Simulated:
    text = f"{CAMPAIGN_HEADER}[[fault]]\nkind = 'sag'\nselect = ['b2']\nat_s = {at_s}\n{extra_toml}\n"
    return run_on_sim(parse_campaign_text(text, "s.toml"), seed)


def records_by_stage(run: Simulated, kind: str = "sag") -> dict[FaultStage, FaultRecord]:
    return {record.stage: record for record in run.history.faults if record.kind == kind}


def reset_causes(run: Simulated, board: str = "b2") -> list[Any]:
    return [event.fields["reset_cause"] for event in run.history.events if (event.kind, event.board) == ("boot", board)]


def test_shallow_sag_is_proven_without_reset() -> None:
    run = simulate_sag("to_v = 2.9\nfor_s = 0.5")
    records = records_by_stage(run)
    assert records[FaultStage.PROVEN].evidence == {"b2": {"volts": 2.9}}
    assert records[FaultStage.HEALED].evidence["b2"] == {"went_on": True}
    assert reset_causes(run) == ["power"]
    assert run.verdict == "valid"


def test_deep_sag_resets_board_with_power_cause() -> None:
    run = simulate_sag("to_v = 2.3\nfor_s = 0.3\ntimes = 3\nperiod_s = 0.9")
    records = records_by_stage(run)
    assert records[FaultStage.PROVEN].evidence == {"b2": {"volts": 2.3}}
    assert records[FaultStage.HEALED].evidence["b2"]["reset_cause"] == "power"
    assert reset_causes(run) == ["power"] * 4
    assert run.verdict == "valid"


def test_board_that_is_still_booting_did_not_go_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """No switch counts the starts of a real board."""
    monkeypatch.setattr(sag, "_board_start_counts", lambda active: dict.fromkeys(active.boards))
    monkeypatch.setattr(type(SIM_RIG.place), "is_wired", True)
    run = simulate_sag("to_v = 2.3\nfor_s = 0.3\nup_s = 0.01")
    assert records_by_stage(run)[FaultStage.HEALED].evidence["b2"]["reset_cause"] == "power"


def test_dip_is_minimum_voltage_and_resets_board() -> None:
    run = simulate_sag("to_v = 2.9\nfor_s = 0.5\ndip_v = 2.2\ndip_s = 0.05")
    assert records_by_stage(run)[FaultStage.PROVEN].evidence == {"b2": {"volts": 2.2}}
    assert len(reset_causes(run)) == 2


def test_write_during_sag_waits_for_good_power() -> None:
    run = simulate_sag("to_v = 2.5\nfor_s = 1.5")
    (wait_event,) = [event for event in run.history.events if event.kind == "waited"]
    assert wait_event.board == "b2"
    assert 1300 < wait_event.fields["ms"] < 2000
    assert records_by_stage(run)[FaultStage.HEALED].evidence["b2"] == {"went_on": True}
    assert reset_causes(run) == ["power"]
    assert run.verdict == "valid", run.document


def test_boot_during_sag_waits_and_reports_delay() -> None:
    """The second sag meets it while it boots, and does not reset it."""
    second_sag = "[[fault]]\nkind = 'sag'\nselect = ['b2']\nat_s = 1.18\nto_v = 2.45\nfor_s = 0.6\ndown_s = 0.02"
    run = simulate_sag(f"to_v = 2.2\nfor_s = 0.1\ndown_s = 0.02\nup_s = 0.02\n{second_sag}")
    (wait_event,) = [event for event in run.history.events if event.kind == "waited"]
    assert wait_event.board == "b2"
    assert 200 < wait_event.fields["ms"] < 800
    assert reset_causes(run) == ["power"] * 2
    assert run.verdict == "valid", run.document


def test_sag_without_voltage_drop_is_unproven() -> None:
    run = simulate_sag("to_v = 3.6\nfor_s = 0.5")
    assert FaultStage.PROVEN not in records_by_stage(run)
    assert run.verdict == "unknown"


def test_cut_during_sag_keeps_its_duration() -> None:
    cut = "[[fault]]\nkind = 'cut'\nselect = ['b2']\nat_s = 1.2\nfor_s = 1.5"
    run = simulate_sag(f"to_v = 2.2\nfor_s = 0.5\n{cut}")
    assert records_by_stage(run)[FaultStage.HEALED].evidence["b2"] == {"on": False}
    (cut_evidence,) = (records_by_stage(run, "cut")[FaultStage.HEALED].evidence,)
    assert cut_evidence["b2"]["boot"] == 2
    assert run.verdict == "valid", run.document


def test_cut_of_browned_out_board_starts_immediately() -> None:
    """It started again, and stopped for ever, when a cut's place between its writes was kept for its next life."""
    cut = "[[fault]]\nkind = 'cut'\nselect = ['b2']\nat_s = 1.4\nfor_s = 0.3"
    for seed in range(1, quick_or_long(3, 5)):
        run = simulate_sag(f"to_v = 2.2\nfor_s = 0.8\n{cut}", seed)
        assert run.verdict == "valid", run.document
        assert len(reset_causes(run)) == 2


def test_board_powered_during_sag_boots_after_recovery() -> None:
    run = simulate_sag("to_v = 2.5\nfor_s = 1.5\n[[fault]]\nkind = 'cut'\nselect = ['b2']\nat_s = 1.3\nfor_s = 0.3")
    cut, sag = records_by_stage(run, "cut"), records_by_stage(run)
    assert reset_causes(run) == ["power"] * 2
    assert cut[FaultStage.HEALED].at_ns > sag[FaultStage.PROVEN].at_ns + 1_500_000_000
    assert run.verdict == "valid", run.document


@pytest.mark.parametrize("seed", range(1, quick_or_long(2, 7)))
def test_replicas_stay_valid_under_random_sags(seed: int) -> None:
    text = (
        CAMPAIGN_HEADER.replace("voters = 3", "voters = 5")
        + "[nemesis]\nkinds = ['sag']\nevery_s = [0.4, 1.0]\nfor_s = [0.1, 1.0]\n"
    )
    run = run_on_sim(parse_campaign_text(text, "s.toml"), seed)
    assert run.verdict == "valid", [check for check in run.checks if check["verdict"] != "valid"]
