"""The search for the voltages at which a board forgets: it finds any band within a twentieth, and wastes no trials."""

from __future__ import annotations

from random import Random

import pytest
from brownout.subjects.own_firmware.sags.band import SagOutcome, SagTrial, VoltageBandSearch


def simulate_trial(
    trial: SagTrial, off_v: float, forgets_up_to_v: float, base_probability: float, random: Random
) -> SagOutcome:
    """A board that is off at `off_v`, and forgets up to `forgets_up_to_v`, more often the deeper it is."""
    depth = (forgets_up_to_v - trial.volts) / (forgets_up_to_v - off_v)
    # by the cut alone
    lost_value = trial.cuts_power and random.random() < (base_probability + depth if depth > 0 else 0.02)
    return SagOutcome(trial, not trial.cuts_power and trial.volts <= off_v, ("count",) if lost_value else ())


@pytest.mark.rest
@pytest.mark.parametrize(
    ("off_v", "forgets_up_to_v", "base_probability"),
    [(2.43, 2.7, 0.4), (1.8, 2.7, 0.6), (2.9, 3.1, 0.9), (4.1, 4.4, 0.5)],
)
def test_search_locates_both_band_edges(off_v: float, forgets_up_to_v: float, base_probability: float) -> None:
    for seed in range(20):
        random, search = Random(seed), VoltageBandSearch("b1", max_cuts=80)
        search.start(nominal_v=5.0 if off_v > 3 else 3.3)
        while (trial := search.next_trial()) is not None:
            assert 0 < trial.volts <= search.nominal_v
            search.record_outcome(simulate_trial(trial, off_v, forgets_up_to_v, base_probability, random))
        assert search.cut_count == 80
        rows = search.voltage_ranges()
        assert rows[-1].to_v == pytest.approx(off_v, abs=0.02)
        assert rows[-1].first_v == pytest.approx(forgets_up_to_v, rel=0.05)
        assert search.worst_v is not None
        assert off_v <= search.worst_v <= forgets_up_to_v
        assert sum(not outcome.trial.cuts_power for outcome in search.outcomes) < 12


@pytest.mark.rest
@pytest.mark.parametrize("base_probability", [0.4, 0.6])
def test_worst_voltage_is_never_a_chance_loss_above_the_band(base_probability: float) -> None:
    chance_loss_count = 0
    for seed in range(300):
        random, search = Random(seed), VoltageBandSearch("b1", max_cuts=24)
        search.start(nominal_v=3.3)
        while (trial := search.next_trial()) is not None:
            search.record_outcome(simulate_trial(trial, 2.43, 2.7, base_probability, random))
        if len(rows := search.voltage_ranges()) == 2:
            chance_loss_count += rows[0].first_v is not None
            assert search.worst_v <= rows[1].first_v, seed
    assert chance_loss_count >= 10


def test_lossless_board_has_single_voltage_range() -> None:
    search = VoltageBandSearch("b1", max_cuts=30)
    search.start(nominal_v=3.3)
    while (trial := search.next_trial()) is not None:
        search.record_outcome(SagOutcome(trial, went_off=not trial.cuts_power and trial.volts <= 2.0))
    (row,) = search.voltage_ranges()
    assert (row.from_v, row.trials, row.forgot, row.first_v) == (3.3, 30, {}, None)
    assert row.to_v == pytest.approx(2.0, abs=0.02)
    assert search.worst_v is None
