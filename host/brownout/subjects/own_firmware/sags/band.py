"""Chooses the next voltage to try on a board, and tracks the results. Pure: no board and no clock.

    band = VoltageBandSearch("b2", max_cuts=200)
    band.start(nominal_v=3.3)
    while (trial := band.next_trial()) is not None:
        band.record_outcome(...)

Bisects for the voltage at which the board shuts down, then for the one at which it starts to lose data, and then runs
many trials around that. A power cut can lose data at any voltage, so a single loss means nothing: the dangerous band
begins where losses become frequent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from math import log

OFF_STEP_V = 0.01  # the precision of the voltage at which the board shuts down
EDGE_STEP_V = 0.04  # the precision of the voltage at which it starts to lose data
NEAR_EDGE_FRACTION = 0.15  # "near the band's edge", as a fraction of the range in which the board runs
# this many trials with a loss classify a voltage as bad; this many without, as good
BAD_TRIAL_COUNT, GOOD_TRIAL_COUNT = (2, 3)
BASE_LOSS_RATE = 0.05  # the assumed fraction of trials that lose data through the power cut alone
MIN_LIKELIHOOD_GAIN = 3.0  # the log-likelihood by which a band must explain the results better than no band
GOLDEN_RATIO = 0.618034  # the golden ratio spreads any number of trials evenly


@dataclass(frozen=True)
class SagTrial:
    """The supply drops to `volts`. cuts_power: the power is then cut before the voltage recovers."""

    volts: float
    cuts_power: bool


@dataclass(frozen=True)
class SagOutcome:
    """The result of a trial.

    went_off: the low voltage alone shut the board down.
    is_dead: it did not work again.
    """

    trial: SagTrial
    went_off: bool = False
    lost_keys: tuple[str, ...] = ()
    is_dead: bool = False
    reset_reasons: tuple[str, ...] = ()

    @property
    def is_bad(self) -> bool:
        return bool(self.lost_keys) or self.is_dead


@dataclass(frozen=True)
class VoltageRange:
    """One line of the result: what a board did between two voltages."""

    from_v: float
    to_v: float
    trials: int
    forgot: dict[str, int]
    first_v: float | None  # the highest voltage at which it lost data or died
    dead: int


@dataclass
class VoltageBandSearch:
    """The search on one board. max_cuts: the total number of trials with a power cut."""

    board: str
    max_cuts: int
    nominal_v: float = 0.0
    outcomes: list[SagOutcome] = field(default_factory=list)
    fall_time_s: float = 0.0  # the longest time that the supply took to reach the low voltage
    stop_reason: str = ""  # why the search stopped early, if it did
    off_v: float = 0.0  # the highest voltage at which the board is known to shut down
    on_v: float = 0.0  # the lowest at which it keeps running
    _bad_v: float = 0.0  # the highest at which it is known to lose data
    _good_v: float = 0.0  # the lowest that counts as harmless
    # at the midpoint of those two: whether each trial lost data
    _midpoint_losses: list[bool] = field(default_factory=list)

    def start(self, nominal_v: float) -> None:
        self.nominal_v = self.on_v = self._good_v = nominal_v

    @property
    def cut_count(self) -> int:
        return sum(outcome.trial.cuts_power for outcome in self.outcomes)

    def next_trial(self) -> SagTrial | None:
        if self.stop_reason or self.cut_count >= self.max_cuts:
            return None
        if self.on_v - self.off_v > OFF_STEP_V:
            return SagTrial(round((self.on_v + self.off_v) / 2, 3), cuts_power=False)
        bad_v = max(self._bad_v, self.on_v)
        if self._good_v - bad_v > EDGE_STEP_V:
            return SagTrial(round((self._good_v + bad_v) / 2, 3), cuts_power=True)
        ranges = self.voltage_ranges()
        edge_v = max(bad_v, ranges[-1].from_v) if len(ranges) > 1 else bad_v
        near_v = NEAR_EDGE_FRACTION * (self.nominal_v - self.on_v)
        low_v, high_v = (  # in rotation: above the band, inside it, around its upper edge
            (edge_v, self.nominal_v),
            (self.on_v, edge_v),
            (max(self.on_v, edge_v - near_v), min(self.nominal_v, edge_v + near_v)),
        )[self.cut_count % 3]
        return SagTrial(round(low_v + self.cut_count * GOLDEN_RATIO % 1 * (high_v - low_v), 3), cuts_power=True)

    def record_outcome(self, outcome: SagOutcome) -> None:
        self.outcomes.append(outcome)
        volts = outcome.trial.volts
        if outcome.went_off:
            self.off_v = max(self.off_v, volts)
        elif not outcome.trial.cuts_power:
            self.on_v = min(self.on_v, volts)
        if outcome.trial.cuts_power and self._good_v > volts > self._bad_v:
            self._midpoint_losses.append(outcome.is_bad)
            if self._midpoint_losses.count(True) == BAD_TRIAL_COUNT:
                self._bad_v, self._midpoint_losses = volts, []
            elif self._midpoint_losses.count(False) == GOOD_TRIAL_COUNT:
                self._good_v, self._midpoint_losses = volts, []

    @property
    def worst_v(self) -> float | None:
        """The voltage in the dangerous band, if there is one, near which a trial is most likely to be bad."""
        band_top_v = self.voltage_ranges()[-1].from_v
        outcomes = [
            outcome for outcome in self.outcomes if outcome.trial.cuts_power and outcome.trial.volts <= band_top_v
        ]

        def estimate_loss_rate(volts: float) -> float:
            """By Laplace's rule of succession, under which four losses in five trials outweigh one in one."""
            losses = [outcome.is_bad for outcome in outcomes if abs(outcome.trial.volts - volts) <= EDGE_STEP_V]
            return (sum(losses) + 1) / (len(losses) + 2)

        return max(
            (outcome.trial.volts for outcome in outcomes if outcome.is_bad), key=estimate_loss_rate, default=None
        )

    def summarise_uncut_trials(self) -> VoltageRange:
        """Returns what the board did in the search for the voltage that shuts it down, where a sag alone can harm."""
        outcomes = [outcome for outcome in self.outcomes if not outcome.trial.cuts_power]
        volts = [outcome.trial.volts for outcome in outcomes] or [self.nominal_v]
        return _summarise_voltage_range(max(volts), min(volts), outcomes)

    def voltage_ranges(self) -> list[VoltageRange]:
        """Returns the voltage ranges, highest first: one with few or no losses, and one with more."""
        cut_outcomes = sorted(
            (outcome for outcome in self.outcomes if outcome.trial.cuts_power), key=lambda outcome: -outcome.trial.volts
        )
        split_index = _find_change_point([outcome.is_bad for outcome in cut_outcomes])
        if split_index is None:
            return [_summarise_voltage_range(self.nominal_v, self.on_v, cut_outcomes)]
        good_outcomes, bad_outcomes = cut_outcomes[:split_index], cut_outcomes[split_index:]
        return [
            *(
                [_summarise_voltage_range(self.nominal_v, good_outcomes[-1].trial.volts, good_outcomes)]
                if good_outcomes
                else []
            ),
            _summarise_voltage_range(bad_outcomes[0].trial.volts, self.on_v, bad_outcomes),
        ]


def _find_change_point(losses: Sequence[bool]) -> int | None:
    """Returns the index from which losses exceed those of power cuts alone, by maximum likelihood; None if never."""
    count, loss_count = len(losses), sum(losses)
    best_likelihood, best_index, losses_before = (
        loss_count * log(BASE_LOSS_RATE) + (count - loss_count) * log(1 - BASE_LOSS_RATE) + MIN_LIKELIHOOD_GAIN,
        None,
        0,
    )
    for index, is_bad in enumerate(losses):
        likelihood = losses_before * log(BASE_LOSS_RATE) + (index - losses_before) * log(1 - BASE_LOSS_RATE)
        likelihood += _log_likelihood(loss_count - losses_before, count - index)
        if is_bad and likelihood > best_likelihood:
            best_likelihood, best_index = likelihood, index
        losses_before += is_bad
    return best_index


def _log_likelihood(hit_count: int, trial_count: int) -> float:
    """Returns the log-likelihood of this many hits, at the rate that fits them best."""
    return sum(part * log(part / trial_count) for part in (hit_count, trial_count - hit_count) if part)


def _summarise_voltage_range(from_v: float, to_v: float, outcomes: Sequence[SagOutcome]) -> VoltageRange:
    lost_key_counts = Counter(key for outcome in outcomes for key in outcome.lost_keys)
    first_v = max((outcome.trial.volts for outcome in outcomes if outcome.is_bad), default=None)
    return VoltageRange(
        from_v, to_v, len(outcomes), dict(lost_key_counts), first_v, sum(outcome.is_dead for outcome in outcomes)
    )
