"""The short search that `brownout run` makes for a user's protocol. Must not print, and writes nothing.

Unlike `explore`, it keeps the campaign's options and boards: a VALID run has to be about the protocol as it is
configured. Its effort is counted in steps of the boards, so every machine gets the same result.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass, field, replace

from ..config.campaign.file import Campaign
from ..config.campaign.fit import substitute_unsupported_faults
from ..config.campaign.planner import load_code_of
from ..config.rig.file import Rig
from ..contracts import Progress
from ..protocols.registry import single_board_config
from ..protocols.user_code import discard_prints
from .adversary.attack import Attack
from .custom_protocols import custom_protocol_names, list_option_values
from .full_journals import count_filling_requests
from .quick.search import STEPS_PER_CALL, Counterexample, Find, LargeRuns, QuickSearch, find_obstacle
from .seed_runs import simulate_seed

TASK = "searching for bugs"
SEED = 1
MAX_BOARDS = 5
STEP_COUNT = 90_000  # about six seconds of a processor
MAX_ATTACKS = 40


@dataclass
class SearchOutcome:
    """What a short search has tried and found.

    counterexample: it fails with the seed `seed`. left_out: what the quick loop could not check, and why.
    attack_count: the adversary's runs that could be judged. They take the place of the quick loop where that fails.
    """

    board_count: int
    counterexample: Counterexample | None = None
    seed: int = SEED
    rollout_count: int = 0
    attack_count: int = 0
    step_count: int = 0
    filling_requests: int = 0
    exceeded_sizes: str = ""
    left_out: dict[str, str] = field(default_factory=dict)
    fault_kinds: set[str] = field(default_factory=set)  # that the search of an application has used

    @property
    def has_judged(self) -> bool:
        """Whether a pass means that all the campaign's checks were applied."""
        return bool(self.attack_count if self.left_out or self.fault_kinds else self.rollout_count)


def search_briefly(campaign: Campaign, rig: Rig, progress: Progress) -> SearchOutcome:
    """rig: a simulated one."""
    load_code_of(campaign)
    campaign = replace(substitute_unsupported_faults(campaign, rig, []), chance={}, repeat=1, keeps_boards=True)
    smaller = _with_fewer_boards(campaign)
    try:
        with discard_prints():
            outcome = _search(smaller, rig, progress)
            # An option such as the size of a quorum may suit only the campaign's own number of boards.
            if outcome.counterexample and smaller.boards < campaign.boards and _has_number_options(campaign):
                outcome = _search(campaign, rig, progress)
    finally:
        progress(TASK, STEP_COUNT, STEP_COUNT)
    return outcome


def _with_fewer_boards(campaign: Campaign) -> Campaign:
    if campaign.boards <= MAX_BOARDS or campaign.sites is not None or campaign.network is not None:
        return campaign
    voters = min(campaign.voters, MAX_BOARDS)
    names = campaign.names[:MAX_BOARDS]
    return replace(campaign, voters=voters, learners=MAX_BOARDS - voters, serial_only=0, names=names)


def _has_number_options(campaign: Campaign) -> bool:
    options = (option for name in custom_protocol_names(campaign) for option in list_option_values(campaign, name))
    return any(not option.endswith("_ms") for option in options)


def _search(campaign: Campaign, rig: Rig, progress: Progress) -> SearchOutcome:
    def show_progress(step_count: int) -> None:
        progress(TASK, min(step_count, STEP_COUNT - 1), STEP_COUNT)

    if obstacle := find_obstacle(campaign):
        find = Find(left_out={"the protocol": obstacle})
    else:
        search = QuickSearch(campaign, rig, SEED, large_runs=LargeRuns.WITHIN_DECLARED_SIZES)
        find = search.run(STEP_COUNT, show_progress)
    outcome = SearchOutcome(
        campaign.boards,
        find.shorten() if find.shorten else None,
        rollout_count=find.rollout_count,
        step_count=find.step_count,
        filling_requests=find.filling_requests,
        exceeded_sizes=find.exceeded_sizes,
        left_out=find.left_out,
    )

    # The quick loop leaves most of the steps to the adversary, if there is anything that it cannot check.
    pinned = _with_own_settings(campaign)
    for seed in itertools.islice(itertools.count(SEED), MAX_ATTACKS if find.left_out else 0):
        if outcome.counterexample or (outcome.step_count >= STEP_COUNT and seed > SEED):
            break
        show_progress(outcome.step_count)
        _attack(pinned, rig, seed, outcome)
    return outcome


def _with_own_settings(campaign: Campaign) -> Campaign:
    """The adversary draws only the settings that a campaign leaves open."""
    config = single_board_config(campaign.timing)
    timing = {"tick_ms": config.tick_ms, "resend_ms": config.resend_ms, **campaign.timing}
    options = {name: list_option_values(campaign, name) for name in custom_protocol_names(campaign)}
    return replace(campaign, timing=timing, options={**campaign.options, **options})


def _attack(campaign: Campaign, rig: Rig, seed: int, outcome: SearchOutcome) -> None:
    drawn, simulated, _is_redrawn = simulate_seed(campaign, Attack(campaign, rig, seed), rig, seed)
    outcome.step_count += STEPS_PER_CALL * simulated.calls
    if request_count := count_filling_requests(campaign, simulated.history):
        outcome.filling_requests = request_count
    elif simulated.verdict == "invalid":
        outcome.counterexample, outcome.seed = Counterexample(drawn.campaign, drawn.campaign.kinds), seed
    else:
        # An attack strikes blindly, so some of its faults have no effect.
        doubts = {check["name"] for check in simulated.checks if check["verdict"] == "unknown"}
        outcome.attack_count += doubts <= {"faults"}
