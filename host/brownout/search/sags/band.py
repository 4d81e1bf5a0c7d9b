"""Chooses the next voltage to try on a board, and tracks the results. Pure: no board and no clock.

    band = Band("b2", most=200)
    band.begin(own_v=3.3)
    while (trial := band.next()) is not None:
        band.note(...)                         the trial's outcome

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
NEAR = 0.15  # "near the band's edge", as a fraction of the range in which the board runs
BAD, GOOD = 2, 3  # this many trials with a loss classify a voltage as bad; this many without, as good
BY_CUTS = 0.05  # the assumed fraction of trials that lose data through the power cut alone
LEAST_GAIN = 3.0  # the log-likelihood by which a band must explain the results better than no band
GOLDEN = 0.618034  # the golden ratio spreads any number of trials evenly


@dataclass(frozen=True)
class Trial:
    """The supply drops to `volts`. cuts: the power is then cut before the voltage recovers."""

    volts: float
    cuts: bool


@dataclass(frozen=True)
class Outcome:
    """The result of a trial.

    went_off: the low voltage alone shut the board down. forgot: the keys that it lost.
    is_dead: it did not work again. reasons: the reset reasons that it reported.
    """

    trial: Trial
    went_off: bool = False
    forgot: tuple[str, ...] = ()
    is_dead: bool = False
    reasons: tuple[str, ...] = ()

    @property
    def is_bad(self) -> bool:
        return bool(self.forgot) or self.is_dead


@dataclass(frozen=True)
class Row:
    """One line of the result: what a board did between two voltages."""

    from_v: float
    to_v: float
    trials: int
    forgot: dict[str, int]
    first_v: float | None  # the highest voltage at which it lost data or died
    dead: int


@dataclass
class Band:
    """The search on one board. most: the total number of trials with a power cut."""

    board: str
    most: int
    own_v: float = 0.0
    outcomes: list[Outcome] = field(default_factory=list)
    takes_s: float = 0.0  # the longest time that the supply took to reach the low voltage
    ended: str = ""  # why the search stopped early, if it did
    off_v: float = 0.0  # the highest voltage at which the board is known to shut down
    on_v: float = 0.0  # the lowest at which it keeps running
    _bad_v: float = 0.0  # the highest at which it is known to lose data
    _good_v: float = 0.0  # the lowest that counts as harmless
    _tried: list[bool] = field(default_factory=list)  # at the midpoint of those two: whether each trial lost data

    def begin(self, own_v: float) -> None:
        """own_v: the supply's normal voltage."""
        self.own_v = self.on_v = self._good_v = own_v

    @property
    def cuts(self) -> int:
        return sum(outcome.trial.cuts for outcome in self.outcomes)

    def next(self) -> Trial | None:
        if self.ended or self.cuts >= self.most:
            return None
        if self.on_v - self.off_v > OFF_STEP_V:
            return Trial(round((self.on_v + self.off_v) / 2, 3), cuts=False)
        bad_v = max(self._bad_v, self.on_v)
        if self._good_v - bad_v > EDGE_STEP_V:
            return Trial(round((self._good_v + bad_v) / 2, 3), cuts=True)
        rows = self.rows()
        edge_v = max(bad_v, rows[-1].from_v) if len(rows) > 1 else bad_v
        near_v = NEAR * (self.own_v - self.on_v)
        low_v, high_v = (  # in rotation: above the band, inside it, around its upper edge
            (edge_v, self.own_v),
            (self.on_v, edge_v),
            (max(self.on_v, edge_v - near_v), min(self.own_v, edge_v + near_v)),
        )[self.cuts % 3]
        return Trial(round(low_v + self.cuts * GOLDEN % 1 * (high_v - low_v), 3), cuts=True)

    def note(self, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        volts = outcome.trial.volts
        if outcome.went_off:
            self.off_v = max(self.off_v, volts)
        elif not outcome.trial.cuts:
            self.on_v = min(self.on_v, volts)
        if outcome.trial.cuts and self._good_v > volts > self._bad_v:
            self._tried.append(outcome.is_bad)
            if self._tried.count(True) == BAD:
                self._bad_v, self._tried = volts, []
            elif self._tried.count(False) == GOOD:
                self._good_v, self._tried = volts, []

    @property
    def worst_v(self) -> float | None:
        """The voltage near which the largest fraction of trials was bad."""
        bad = [outcome.trial.volts for outcome in self.outcomes if outcome.is_bad and outcome.trial.cuts]
        if not bad:
            return None

        def share(volts: float) -> float:
            near = [one for one in self.outcomes if one.trial.cuts and abs(one.trial.volts - volts) <= EDGE_STEP_V]
            return sum(one.is_bad for one in near) / max(1, len(near))

        return max(bad, key=share)

    def rows(self) -> list[Row]:
        """Returns the voltage ranges, highest first: one with few or no losses, and one with more."""
        cut = sorted((one for one in self.outcomes if one.trial.cuts), key=lambda one: -one.trial.volts)
        place = _split([one.is_bad for one in cut])
        if place is None:
            return [_row(self.own_v, self.on_v, cut)]
        good, bad = cut[:place], cut[place:]
        return [
            *([_row(self.own_v, good[-1].trial.volts, good)] if good else []),
            _row(bad[0].trial.volts, self.on_v, bad),
        ]


def _split(bad: Sequence[bool]) -> int | None:
    """Returns the index from which losses exceed those of power cuts alone, by maximum likelihood; None if never."""
    count, total = len(bad), sum(bad)
    best, found, before = total * log(BY_CUTS) + (count - total) * log(1 - BY_CUTS) + LEAST_GAIN, None, 0
    for place, is_bad in enumerate(bad):
        likelihood = before * log(BY_CUTS) + (place - before) * log(1 - BY_CUTS)
        likelihood += _likelihood(total - before, count - place)
        if is_bad and likelihood > best:
            best, found = likelihood, place
        before += is_bad
    return found


def _likelihood(hits: int, count: int) -> float:
    """Returns the log-likelihood of this many hits, at the rate that fits them best."""
    return sum(part * log(part / count) for part in (hits, count - hits) if part)


def _row(from_v: float, to_v: float, outcomes: Sequence[Outcome]) -> Row:
    forgot = Counter(key for outcome in outcomes for key in outcome.forgot)
    first_v = max((outcome.trial.volts for outcome in outcomes if outcome.is_bad), default=None)
    return Row(from_v, to_v, len(outcomes), dict(forgot), first_v, sum(outcome.is_dead for outcome in outcomes))
