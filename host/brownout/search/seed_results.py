"""What one seed of a search has shown, and the sum over all its seeds."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ..checkers.asked_for import DemandCounts
from .novelty import CoverageGrowth


@dataclass(frozen=True)
class SeedResult:
    """The result of one seed. violated, unknown: names of checks. detail: the first violated check's finding.

    verdict: "error" if Brownout itself failed, which says nothing about the boards; `detail` then has the exception.
    unproven: whether a fault had no effect. A swarm injects faults blindly, and simulated switches always work, so the
        `faults` check alone does not make a seed unknown.
    """

    seed: int
    verdict: str
    violated: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    detail: str = ""
    seconds: float = 0.0  # CPU time
    calls: int = 0
    unproven: bool = False
    acted: tuple[str, ...] = ()  # kinds of faults that were proven; byzantine ones only if a board tampered
    met: frozenset[int] = field(default=frozenset(), repr=False)  # states (coverage.py)
    limits: Mapping[str, bool | None] = field(default_factory=dict, repr=False)  # whether each was reached (limits.py)
    has_hang: bool = False  # of a program, for which each further run would wait many seconds
    settings: tuple[str, ...] = ()  # of a violation: those that differ from the user's
    remedy: str = ""
    is_redrawn: bool = False  # the drawn settings did not work, so it ran with the user's
    left_out: Mapping[str, str] = field(default_factory=dict)  # what the quick loop could not check, and why
    rollout_count: int = 0  # of the quick loop
    is_faultless: bool = False
    demands: Mapping[str, bool] = field(default_factory=dict)  # whether it has tested each
    missing_tests: tuple[str, ...] = ()  # the demands for whose sake alone it is unknown
    reasons: Mapping[str, str] = field(default_factory=dict)  # by each of the checks in `unknown`
    reached: frozenset[str] = field(default=frozenset(), repr=False)  # in a user's protocol (protocols/coverage.py)
    filling_requests: int = 0  # so many have filled a journal

    @property
    def is_violation(self) -> bool:
        return self.verdict == "invalid"


@dataclass
class ExplorationResult:
    """The results of a swarm. ended: all seeds | first violation | error | time limit | interrupted."""

    campaign: str
    tried: int = 0
    violations: list[SeedResult] = field(default_factory=list)
    unknown: list[SeedResult] = field(default_factory=list)
    errors: list[SeedResult] = field(default_factory=list)
    checks_unknown: Counter[str] = field(default_factory=Counter)
    unproven: int = 0  # seeds with a fault that had no effect
    acted: Counter[str] = field(default_factory=Counter)  # kind -> the seeds in which such a fault had an effect
    seconds: float = 0.0
    processor_seconds: float = 0.0
    calls: int = 0
    ended: str = "all seeds"
    unrepeatable: int | None = None  # a seed with which a program gave two different runs
    novelty: CoverageGrowth = field(default_factory=CoverageGrowth)
    limits: dict[str, int | None] = field(default_factory=dict)  # a limit of the firmware -> the seeds that reached it
    faultless: int = 0  # seeds in which no fault had an effect, and the network had no noise
    valid_faultless: int = 0  # those of them that are valid
    redrawn: int = 0
    left_out: dict[str, str] = field(default_factory=dict)
    rollout_count: int = 0
    demands: DemandCounts = field(default_factory=DemandCounts, compare=False)
    reached: Counter[str] = field(default_factory=Counter)  # place in a user's protocol -> the seeds that reached it
    unreached: list[str] = field(default_factory=list)  # sentences about a user's protocol
    filling_requests: int = 0  # the fewest that have filled a journal; 0 if none was full
    is_last_seed_cut_short: bool = False  # by the time limit

    @property
    def verdict(self) -> str:
        """It is "valid" if no seed violated a check, and at least one could be judged.

        A seed in which no fault had an effect does not speak for those that could not be judged. Nor does
        any, if the campaign asks for something that no seed has tested.
        """
        if self.violations:
            return "invalid"
        if any(one.missing_tests and not self.demands.makes_up_for(one.missing_tests) for one in self.unknown):
            return "unknown"
        valid_count = self.tried - len(self.unknown) - len(self.errors)
        if self.unknown:
            valid_count -= self.valid_faultless
        return "valid" if valid_count else "unknown"

    def add_seed_result(self, result: SeedResult) -> None:
        self.tried += 1
        self.processor_seconds += result.seconds
        self.calls += result.calls
        self.unproven += result.unproven
        self.faultless += result.is_faultless
        self.valid_faultless += result.is_faultless and result.verdict == "valid"
        self.redrawn += result.is_redrawn
        self.left_out |= result.left_out
        self.rollout_count += result.rollout_count
        self.reached.update(result.reached)
        self.filling_requests = min(filter(None, (self.filling_requests, result.filling_requests)), default=0)
        self.acted.update(result.acted)
        self.demands.add_run(result.demands)
        for name, is_reached in result.limits.items():
            self.limits[name] = None if is_reached is None else (self.limits.get(name) or 0) + is_reached
        if result.met:  # empty if the run itself failed
            self.novelty.add_seed(result.met, self.seconds)
            result = replace(result, met=frozenset(), limits={}, reached=frozenset())
        if result.is_violation:
            self.violations.append(result)
        elif result.verdict == "error":
            self.errors.append(result)
        elif result.verdict == "unknown":
            self.unknown.append(result)
            self.checks_unknown.update(result.unknown)

    def excuse_untested_seeds(self) -> None:
        """A seed is not unknown for what another seed has tested."""
        self.unknown = [result for result in self.unknown if not self.demands.makes_up_for(result.missing_tests)]
        self.checks_unknown = Counter(name for result in self.unknown for name in result.unknown)
