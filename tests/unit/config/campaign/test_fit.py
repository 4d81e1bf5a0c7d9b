"""Campaigns that are made to fit: what fits stays as it is, what does not becomes smaller or slower and says so."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from brownout.config.campaign.file import FaultSpec, load_campaign, read_campaign
from brownout.config.campaign.fit import fit_campaign_to_rig, slow_down_campaign
from brownout.config.campaign.planner import campaigns_that_fit, plan, require_fault_support
from brownout.config.rig.boards import read_board_model
from brownout.config.rig.file import Rig, load_rig, read_rig, slowest_model_slowdown
from brownout.config.rig.ledger import SafetySpec, WearLedger
from brownout.contracts import Support
from brownout.errors import UsageError
from brownout.labs.simulated.runs import simulate
from brownout.util import resources

CAMPAIGN_NAMES = list(resources.bundled_campaigns())


def write_desk_rig(folder: Path, models: list[str], mesh: str = "mqtt") -> Rig:
    """A rig file of boards at this machine."""
    path = folder / "rig.toml"
    boards = [
        f'[[board]]\nname = "b{number}"\nmodel = "{model}"\nport = "/dev/{number}"\nmesh = "{mesh}"\n'
        for number, model in enumerate(models, 1)
    ]
    path.write_text('[rig]\nname = "desk"\nrung = "bench"\n' + "".join(boards))
    return read_rig(path)


@pytest.mark.parametrize("rig", ["virtual", "sim"])
@pytest.mark.parametrize("name", CAMPAIGN_NAMES)
def test_campaign_that_fits_rig_is_unchanged(name: str, rig: str) -> None:
    campaign = load_campaign(name)
    fitted, notes = fit_campaign_to_rig(campaign, load_rig(rig))
    assert fitted is campaign
    assert [note for note in notes if not note.startswith("`kib` has no effect")] == []


@pytest.mark.rest
@pytest.mark.parametrize(("board_count", "model"), [(3, "virtual"), (4, "esp32"), (3, "pico"), (7, "virtual")])
def test_fitted_campaigns_are_plannable_and_stable(tmp_path: Path, board_count: int, model: str) -> None:
    rig = write_desk_rig(tmp_path, [model] * board_count, "serial" if model == "pico" else "mqtt")
    names = campaigns_that_fit(rig)
    assert {"demo", "split-brain", "broker-loss"} <= set(names)
    assert "blackout" not in names
    for name in names:
        fitted, _notes = fit_campaign_to_rig(load_campaign(name), rig)
        assert len(plan(fitted, rig, 3).boards) == min(board_count, load_campaign(name).boards)
        assert fit_campaign_to_rig(fitted, rig) == (fitted, ())


@pytest.mark.parametrize("board", ["b1", "b2", "b4"])
@pytest.mark.parametrize("name", ["demo", "split-brain", "broker-loss"])
def test_campaign_is_fitted_to_the_boards_that_are_not_set_aside(tmp_path, name, board):
    rig = write_desk_rig(tmp_path, ["virtual"] * 4)
    WearLedger(rig.source, SafetySpec()).set_board_aside(board, "worn")
    fitted, _notes = fit_campaign_to_rig(load_campaign(name), rig)
    assert {planned.name for planned in plan(fitted, rig, 1).boards} == {"b1", "b2", "b3", "b4"} - {board}


@pytest.mark.parametrize(("kind", "instead"), [("broker_kill", "reset"), ("power_flap", "isolate")])
def test_substitute_hits_a_board_for_some_time(tmp_path, kind, instead):
    rig = write_desk_rig(tmp_path, ["virtual"] * 3)
    rig = replace(rig, support={**rig.support, kind: Support.ABSENT})
    fault = FaultSpec("fault", kind, 1.0, 0.0, instead=instead)
    fitted, _notes = fit_campaign_to_rig(replace(load_campaign("demo"), faults=(fault,)), rig)
    (planned,) = plan(fitted, rig, 1).faults
    assert (planned.kind, len(planned.boards), planned.for_s > 0) == (instead, 1, instead == "isolate")


OUTLETS = ['outlet = "hub/1"\n', 'outlet = "hub/2"\n', 'outlet = "hub/3"\n']
HUB = '[power.hub]\ndriver = "uhubctl"\ndevice = "1-1"\n'


@pytest.mark.rest
@pytest.mark.parametrize(
    ("name", "outlets", "extra_toml", "message"),
    [
        ("blackout", ["", "", ""], "", "for blackout: .* give b1, b2, b3 an `outlet` of a \\[power.NAME\\]"),
        ("blackout", [OUTLETS[0], "", OUTLETS[2]], HUB, "for blackout: .* give b2 an `outlet` of a"),
        ("torn-write", OUTLETS, HUB, "for cut_mid_write: \\[jig\\] needs `arm`; campaigns that it can run"),
        (
            "torn-write",
            OUTLETS,
            HUB + '[faults]\ncut_mid_write = "physical"\ncut = "physical"\n',
            "for cut_mid_write: \\[jig\\] needs `arm`; ",
        ),
        ("pressure", OUTLETS, HUB, "for pressure: it is not possible on real boards; use --rig virtual"),
        ("blackout", OUTLETS, HUB + '[faults]\ncut = "physical"\n', "for blackout: \\[faults\\] must set blackout ="),
    ],
)
def test_missing_support_error_names_rig_keys(
    tmp_path: Path, name: str, outlets: list[str], extra_toml: str, message: str
) -> None:
    write_desk_rig(tmp_path, ["virtual"] * 3)
    path = tmp_path / "rig.toml"
    text = path.read_text() + extra_toml
    for number, outlet in enumerate(outlets, 1):
        text = text.replace(f'name = "b{number}"\n', f'name = "b{number}"\n{outlet}')
    path.write_text(text)
    with pytest.raises(UsageError, match=message):
        require_fault_support(load_campaign(name), read_rig(path))


def test_rig_with_too_few_boards_is_rejected(tmp_path: Path) -> None:
    rig = write_desk_rig(tmp_path, ["virtual"] * 2)
    with pytest.raises(UsageError, match="needs 3 boards"):
        plan(fit_campaign_to_rig(load_campaign("split-brain"), rig)[0], rig, 1)


def test_fitted_faults_keep_only_existing_boards(tmp_path: Path) -> None:
    path = tmp_path / "named.toml"
    path.write_text("""
[campaign]
name = "named"
duration_s = 20
voters = 5
[[fault]]
kind = "isolate"
select = ["b2", "b5"]
at_s = 1
for_s = 1
[[fault]]
kind = "isolate"
select = ["b4"]
instead = "nothing"
at_s = 3
for_s = 1
[[fault]]
kind = "split"
groups = [["b1", "b2"], ["b3", "b4"], ["b5"]]
at_s = 5
for_s = 1
[[fault]]
kind = "trap"
select = ["b1"]
at_s = 7
for_s = 1
""")
    fitted, notes = fit_campaign_to_rig(read_campaign(path), write_desk_rig(tmp_path, ["virtual"] * 3))
    assert [fault.select for fault in fitted.faults] == [("b2",), None, ("b1",)]
    assert fitted.faults[1].groups == (("b1", "b2"), ("b3",))
    assert fitted.faults[2].parameters["action"] == "halt"
    assert notes == ("3 boards instead of 5", "without each isolate that needs more boards")


def test_slow_boards_stretch_campaign_timing(tmp_path: Path) -> None:
    campaign = load_campaign("split-brain")
    rig = replace(write_desk_rig(tmp_path, ["esp32"] * 5), measured=("b2 takes 47 ms", 2.5))
    fitted, notes = fit_campaign_to_rig(campaign, rig)
    without_spare_clients = replace(campaign, workload=replace(campaign.workload, spare_clients=0))
    assert fitted == slow_down_campaign(without_spare_clients, 2.5)
    assert notes[1:] == ("2.5 times as slow: b2 takes 47 ms",)
    note = "not made 2.5 times as slow, since it sets every time in [timing] itself: b2 takes 47 ms"
    assert fit_campaign_to_rig(fitted, rig) == (fitted, (note,)), "a campaign is slowed down only once"
    with_fan_out, _ = fit_campaign_to_rig(replace(without_spare_clients, timing={"gossip_fanout": 3}), rig)
    assert (with_fan_out.duration_s, with_fan_out.timing["gossip_fanout"]) == (2.5 * campaign.duration_s, 3)
    chip = load_rig("chip")
    slow_chip = chip.with_place(clock_mhz=50)
    assert fit_campaign_to_rig(campaign, slow_chip)[1][1:] == ("2.5 times as slow: the boards run at 50 MHz",)


@pytest.mark.parametrize(
    ("timing", "probe_timeout_ms"),
    [({"tick_ms": 40}, 500), ({"probe_period_ms": 600}, 500), ({"probe_period_ms": 500}, 200)],
)
def test_time_that_is_set_holds_and_the_others_are_stretched(tmp_path: Path, timing, probe_timeout_ms) -> None:
    rig = replace(write_desk_rig(tmp_path, ["esp32"] * 5), measured=("b2 takes 47 ms", 2.5))
    campaign = load_campaign("split-brain")
    all_stretched, _ = fit_campaign_to_rig(campaign, rig)
    fitted, notes = fit_campaign_to_rig(replace(campaign, timing=timing), rig)
    expected_timing = {**all_stretched.timing, **timing, "probe_timeout_ms": probe_timeout_ms}
    assert fitted == replace(all_stretched, timing=expected_timing)
    assert notes[-1] == f"2.5 times as slow: b2 takes 47 ms; kept as set: timing.{next(iter(timing))}"


def test_campaign_written_for_chips_is_not_stretched() -> None:
    campaign = load_campaign("chips")
    fitted, _ = fit_campaign_to_rig(campaign, load_rig("chip").with_place(clock_mhz=50))
    assert (fitted.duration_s, fitted.timing) == (campaign.duration_s, campaign.timing)


def test_board_model_can_declare_slowdown(tmp_path: Path) -> None:
    bundled_path = resources.board_models_directory() / "esp32.toml"
    (tmp_path / "esp32.toml").write_text(bundled_path.read_text() + "slower = 4\n")
    models = [read_board_model(path) for path in (bundled_path, tmp_path / "esp32.toml")]
    assert slowest_model_slowdown(models) == ("`slower` of the model esp32", 4)
    assert slowest_model_slowdown(models[:1]) is None


@pytest.mark.rest
def test_slowed_campaign_scales_all_times() -> None:
    campaign = load_campaign("split-brain")
    slow = slow_down_campaign(campaign, 5)
    assert slow.duration_s == 5 * campaign.duration_s
    assert [fault.at_s for fault in slow.faults] == [5 * fault.at_s for fault in campaign.faults]
    assert slow.timing["vote_timeout_ms"] == 5 * 300
    rig = load_rig("sim")
    assert simulate(plan(slow, rig, 1), rig).verdict == "valid"


@pytest.mark.parametrize(
    ("model", "asked", "expected"), [("esp32", 128, 0), ("esp32", 6, 6), ("pico", 128, 0), ("virtual", 128, 128)]
)
def test_chips_get_spare_clients_only_on_request(tmp_path: Path, model: str, asked: int, expected: int) -> None:
    campaign = load_campaign("demo")
    campaign = replace(campaign, workload=replace(campaign.workload, spare_clients=asked))
    rig = write_desk_rig(tmp_path, [model] * 3, "serial" if model == "pico" else "mqtt")
    fitted, notes = fit_campaign_to_rig(campaign, rig)
    assert fitted.workload.spare_clients == expected
    assert any(note.startswith("each client waits for its answer") for note in notes) == (expected != asked)


def test_virtual_boards_with_an_esp32s_memory_get_no_spare_clients():
    fitted, _notes = fit_campaign_to_rig(load_campaign("demo"), load_rig("virtual").with_place(heap="esp32"))
    assert fitted.workload.spare_clients == 0


def test_only_the_default_heap_grows_for_the_byzantine_protocol():
    rig, protocols = load_rig("virtual"), load_campaign("byzantine").protocols
    assert rig.place.choose_heap(protocols) == "384k"
    assert rig.place.choose_heap(load_campaign("demo").protocols) == "224k"
    assert rig.with_place(heap="200k").place.choose_heap(protocols) == "200k"
