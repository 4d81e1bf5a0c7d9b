"""`brownout sag` counts every trial for its verdict, even those that look for the voltage that turns a board off."""

import json

import pytest
from brownout.subjects.own_firmware.sags import find
from brownout.subjects.own_firmware.sags.band import SagOutcome, VoltageBandSearch
from cli_runner import run_in_process


@pytest.mark.parametrize(
    ("harm", "finding"),
    [({}, ""), ({"lost_keys": ("count",)}, "forgot `count` once"), ({"is_dead": True}, "did not work again")],
)
def test_harm_by_a_sag_alone_is_invalid(tmp_path, monkeypatch, harm, finding):
    band = VoltageBandSearch("b2", max_cuts=10)
    band.start(3.3)
    while (trial := band.next_trial()) is not None:
        band.record_outcome(SagOutcome(trial, went_off=trial.volts < 2.4, **({} if band.outcomes else harm)))
    monkeypatch.setattr(find, "find_voltage_bands", lambda *_arguments, **_options: [band])

    result = run_in_process("sag", "only-copy", folder=tmp_path)
    assert result.returncode == (1 if harm else 0)
    assert (f"b2 in sags without a power cut: {finding}" in result.stdout) == bool(harm)
    document = json.loads(run_in_process("sag", "only-copy", "--json", folder=tmp_path).stdout)
    assert document["boards"]["b2"]["without_cut"]["first_v"] == (1.65 if harm else None)


def test_search_without_a_trial_is_unknown(tmp_path, monkeypatch):
    monkeypatch.setattr(find, "plan", lambda *_arguments: None)
    monkeypatch.setattr("brownout.runner.run", lambda *_arguments, **_options: None)  # as if no board ever worked
    result = run_in_process("sag", "only-copy", folder=tmp_path)
    assert result.returncode == 3 and "ended before a trial" in result.stdout and "loses no data" not in result.stdout
