"""Draws one swarm run from a campaign and a seed: fewer boards, some faults, and varied load, timings and noise.

In swarm testing each seed omits most features, because a feature that is always on can hide bugs (Groce et al., Swarm
Testing, ISSTA 2012). Noise is the network's random loss, delay and duplication. A drawn run stays within the
campaign's boards, kinds of faults and load. Pure; must not simulate anything.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from ..config.campaign.file import Campaign, CheckLimits, FaultSpec, NemesisSpec, Selector
from ..config.campaign.planner import FaultPlanner, is_drift_measurable, load_code_of
from ..config.campaign.workload import PlannedOperation, WorkloadPlan
from ..config.faults import kinds
from ..config.rig.file import PlannedBoard
from ..labs.simulated.network import NetworkNoise
from ..protocols.registry import PROTOCOLS, filter_protocols, single_board_config
from . import custom_protocols, endings, extremes, rare_conditions, themes
from .assumptions import drop_excluded_noise, list_excluded_kinds

# How long the faults go on. Two short runs find more than one twice as long; themes that fill nothing need even less.
MIN_FAULTY_S, MAX_FAULTY_S = 1.6, 3.6
MIN_SHORT_FAULTY_S, MAX_SHORT_FAULTY_S = 1.3, 2.7
BURST_S = 0.08  # only the last writes to each item decide what the boards end with
PROGRESS_TIMEOUT_S = 5.0  # in simulated time, so a slow machine does not matter
# For protocols whose answers depend on luck. After eight quick blocks, `work` makes the next ones four times as hard to
# find, and absent boards find none. An answer, which waits for eight more blocks, then takes 20 s on average.
PROBABILISTIC_TIMEOUT_S = 60.0
CONVERGE_TIMEOUT_S = 8.0
REROUTE_TIMEOUT_S = 2.0
ANSWER_TIMEOUT_S = 2.0  # long enough to try a second board, but short, since a waiting client adds no load
MAX_LEARNERS = 8  # more learners cost time and add no new behaviour
MINORITY_OUTAGE_PROBABILITY = 0.4  # the fraction of runs with MIXED_THEME that end with a minority still away
MIN_VOTERS = 3
MIN_BYZANTINE_VOTERS = 4  # with fewer, each has at least a third of the weight, so none may be malicious
BYZANTINE_SELECTORS = ("malicious", "beyond")
MINORITY_OUTAGE_MARGIN_S = 1.0  # time for the boards that were healed last to boot
TIMING_FACTORS = (0.5, 0.75, 1.0, 1.0, 1.5, 2.0)  # applied to a timing's usual value
TIMING_GROUPS = (
    ("propose_timeout_ms", "vote_timeout_ms", "timeout_step_ms"),
    ("resend_ms",),
    ("fetch_period_ms",),
    ("gossip_period_ms", "sync_period_ms"),
    ("probe_period_ms", "probe_timeout_ms", "suspicion_ms"),
)
TIMERS_ONLY_PROBABILITY = 0.5  # the fraction of runs in which boards neither catch up early nor skip absent voters
QUIET_HEAL_SHARES = (0.0, 0.0, 0.5, 1.0)
AGED_PERIOD = 11  # one seed in so many has old boards; it is prime, so that they meet every theme
LOSSLESS_NOISE = NetworkNoise(duplicate_percent=10.0, late_percent=10.0, late_ms=300.0)


@dataclass(frozen=True)
class SwarmRun:
    """One run of a swarm: a campaign for the planner, and the noise of its network."""

    campaign: Campaign
    noise: NetworkNoise
    faulty_s: float = 0.0  # the time at which all faults are over, except for those that stay (endings.py)


def draw_swarm_run(campaign: Campaign, seed: int) -> SwarmRun:
    """Returns the run for this seed. The same campaign and seed always give the same run."""
    load_code_of(campaign)  # another process may have read the campaign
    campaign = replace(campaign, waits=())  # they belong to the order of the script, which a seed draws anew
    random = Random(f"rarities {campaign.name}:{seed}")
    theme = themes.choose_theme(campaign, seed, random)
    if theme.name == themes.ADVERSARY_THEME:
        theme = themes.SeedTheme(themes.MIXED_THEME)
    slowdown = 1.0
    original = campaign
    if custom_protocols.custom_protocol_names(campaign):
        options_random = Random(f"authored {campaign.name}:{seed}")
        time_factor = options_random.choice(custom_protocols.TIME_FACTORS)
        options = custom_protocols.draw_protocol_options(campaign, options_random, time_factor=time_factor)
        campaign, slowdown = replace(campaign, options=options), custom_protocols.slowdown_factor(campaign, options)
    extremes_random = Random(f"extremes {campaign.name}:{seed}")
    chosen_extremes = extremes.choose_extremes(extremes_random)
    min_boards = campaign.boards if extremes.MOST_BOARDS in chosen_extremes else endings.min_voter_count(original, seed)
    if theme.name == themes.ONE_LINK_THEME:
        min_boards = min(rare_conditions.BRIDGE_BOARDS, campaign.voters)
    run = _RunGenerator(campaign, Random(f"swarm {campaign.name}:{seed}"), theme, slowdown, min_boards).draw_run()
    if theme.name == themes.BURST_THEME:
        run = _shorten_to_burst(run)
    run = _with_rare_conditions(
        _without_faults_or_loss(run, random) if theme.runs_alone else run,
        campaign,
        theme.name,
        random,
        original.options,
    )
    drawn = extremes.with_extremes(original, run.campaign, run.faulty_s, chosen_extremes, extremes_random)
    if custom_protocols.custom_protocol_names(campaign):
        drawn = custom_protocols.restore_campaign_settings(original, drawn)
    else:
        drawn = _vary_reliance_on_timers(drawn, Random(f"timers {campaign.name}:{seed}"))
    drawn, excluded = endings.with_ending(original, drawn, run.faulty_s, seed), list_excluded_kinds(original)
    drawn = replace(drawn, faults=tuple(fault for fault in drawn.faults if fault.kind not in excluded))
    drawn = _vary_quiet_heals(drawn, Random(f"quiet heals {campaign.name}:{seed}"))
    is_aged = seed % AGED_PERIOD == 0 and not custom_protocols.has_own_code(campaign)
    return replace(run, campaign=drawn, noise=replace(drop_excluded_noise(run.noise, excluded), aged=is_aged))


def _vary_reliance_on_timers(campaign: Campaign, random: Random) -> Campaign:
    """An early catch-up or skip repairs what some bugs break, and does the work of timers that may be faulty."""
    if random.random() < TIMERS_ONLY_PROBABILITY:
        return replace(campaign, timing={"catch_up_early": 0, "notice_absence": 0, **campaign.timing})
    return campaign


def _vary_quiet_heals(campaign: Campaign, random: Random) -> Campaign:
    """Some bugs need requests during a recovery, and others are repaired by them."""
    if not campaign.workload.quiet_heals:
        return campaign
    workload = replace(campaign.workload, quiet_heals=random.choice(QUIET_HEAL_SHARES), further_round=False)
    return replace(campaign, workload=workload)


def _shorten_to_burst(run: SwarmRun) -> SwarmRun:
    campaign = replace(run.campaign, faults=(), workload=replace(run.campaign.workload, full_s=BURST_S))
    return replace(run, campaign=campaign, faulty_s=BURST_S)


def _without_faults_or_loss(run: SwarmRun, random: Random) -> SwarmRun:
    """Removes all faults except byzantine ones, and all message loss."""
    campaign = run.campaign
    byzantine_faults = tuple(fault for fault in campaign.faults if fault.kind in kinds.BYZANTINE_KINDS)
    campaign = replace(campaign, duration_s=min(campaign.duration_s, run.faulty_s), faults=byzantine_faults)
    noise = replace(LOSSLESS_NOISE, until_s=run.faulty_s) if random.random() < 0.3 else NetworkNoise()
    return replace(run, campaign=campaign, noise=noise)


def _with_rare_conditions(
    run: SwarmRun, campaign: Campaign, theme: str, random: Random, own_options: custom_protocols.ProtocolOptions
) -> SwarmRun:
    """Adds the theme's conditions to the run. own_options: those that the user's campaign sets."""
    run_campaign, noise = run.campaign, run.noise
    conditions = rare_conditions.draw_rare_conditions(campaign, run_campaign, run.faulty_s, theme, random)
    theme_options = {  # hasty values suit only each other, so they give way together
        name: values
        for name, values in conditions.options.items()
        if values != PROTOCOLS[name].hasty or values.keys().isdisjoint(own_options.get(name, {}))
    }
    options = {
        name: {**run_campaign.options.get(name, {}), **theme_options.get(name, {})} for name in campaign.protocols
    }
    if theme in (themes.ONE_LINK_THEME, themes.REFUTATION_THEME):
        noise = NetworkNoise()  # late messages would excuse every suspicion
    if conditions.burst_loss or conditions.lost_round_percent:
        noise = replace(
            noise,
            lasting=conditions.burst_loss,
            spell_ms=conditions.interval_ms,
            unheard_percent=conditions.lost_round_percent,
            until_s=min(run_campaign.duration_s, run.faulty_s),
        )
    faults = run_campaign.faults
    if theme == themes.DISPUTES_THEME and run_campaign.voters >= MIN_BYZANTINE_VOTERS:
        faults = rare_conditions.with_constant_equivocation(campaign, faults, run.faulty_s)
    run_campaign = replace(
        run_campaign,
        timing={**run_campaign.timing, **conditions.timing},
        options={name: values for name, values in options.items() if values},
        workload=conditions.workload,
        faults=(*faults, *conditions.faults),
    )
    return replace(run, campaign=run_campaign, noise=noise)


def fewest_voters(campaign: Campaign) -> int:
    """The smallest cluster that still tolerates one failure, or the campaign's own if that is smaller.

    A protocol that signs its messages distrusts its peers, so it also needs four boards to refill a wiped one.
    """
    has_byzantine_faults = any(fault.select in BYZANTINE_SELECTORS for fault in campaign.faults)
    is_byzantine = has_byzantine_faults or filter_protocols(lambda protocol: protocol.keys, campaign.protocols)
    return min(campaign.voters, MIN_BYZANTINE_VOTERS if is_byzantine else MIN_VOTERS)


def names_boards(campaign: Campaign) -> bool:
    """Whether a run must keep all boards, as when listed operations, links or churn name them."""
    has_listed_links = campaign.network is not None and campaign.network.links
    is_named = campaign.workload.operations or campaign.churn or campaign.names or has_listed_links
    return bool(is_named or campaign.keeps_boards)


def short_check_limits(campaign: Campaign, timing: Mapping[str, int], faults: Sequence[FaultSpec]) -> CheckLimits:
    """Returns the campaign's check limits, or shorter ones that suit short runs with these timings."""
    limits, config = campaign.checks, single_board_config(timing)
    # A lock can delay a decision until every proposer has had a turn, so longer timeouts slow progress.
    slowdown = max(1.0, float(config.propose_timeout_ms / single_board_config({}).propose_timeout_ms))
    # Allow at least two sync rounds, for boards that sync or report rarely.
    converge_s = max(CONVERGE_TIMEOUT_S, (2 * config.sync_period_ms + config.digest_period_ms) / 1e3)
    # A wiped board and a malicious one can stall the log together, and timeouts grow for as long as it stalls.
    has_wipe = any(fault.kind in kinds.JOURNAL_LOSS_KINDS for fault in faults)
    stall_s = sum(fault.for_s for fault in faults if has_wipe and fault.kind in kinds.BYZANTINE_KINDS)
    return CheckLimits(
        PROBABILISTIC_TIMEOUT_S
        if filter_protocols(lambda protocol: protocol.chance, campaign.protocols)
        else min(PROGRESS_TIMEOUT_S * slowdown, limits.progress_within_s) + round(stall_s, 1),
        min(converge_s, limits.converge_within_s),
        operations_at_least=1,
        reroute_within_s=min(REROUTE_TIMEOUT_S, limits.reroute_within_s),
        progress_needs=limits.progress_needs,
    )


def _fit_script(operations: Sequence[PlannedOperation], length_s: float) -> tuple[PlannedOperation, ...]:
    """A script that is longer than the drawn run gets quicker, so that it keeps all its requests and their order."""
    last_s = max((operation.at_s for operation in operations), default=0.0)
    if last_s <= length_s:
        return tuple(operations)
    return tuple(replace(operation, at_s=round(operation.at_s / last_s * length_s, 3)) for operation in operations)


class _RunGenerator:
    def __init__(
        self,
        campaign: Campaign,
        random: Random,
        theme: themes.SeedTheme,
        slowdown: float,
        min_boards: int = 0,
    ) -> None:
        """slowdown: the factor by which runs must be longer than usual. min_boards: voters count first."""
        self.campaign = campaign
        self.random = random
        self.is_mixed_theme = theme.name == themes.MIXED_THEME
        self.probabilistic_protocols = filter_protocols(lambda protocol: protocol.chance, campaign.protocols)
        min_voters = fewest_voters(campaign)
        self.voter_count = random.randint(min_voters, campaign.voters)
        self.learner_count = random.randint(0, min(MAX_LEARNERS, campaign.learners))
        if theme.uses_few_boards:
            self.voter_count, self.learner_count = min_voters, 0
        self.voter_count = max(self.voter_count, min(min_boards, campaign.voters))
        self.learner_count = max(self.learner_count, min(min_boards - campaign.voters, MAX_LEARNERS))
        if names_boards(campaign):
            self.voter_count, self.learner_count = campaign.voters, campaign.learners
        self.board_names = [f"b{number}" for number in range(1, self.voter_count + self.learner_count + 1)]
        # For protocols that send several times as much as others, longer runs cost more than they find.
        needs_long_run = theme.name in themes.LONG_RUN_THEMES and not filter_protocols(
            lambda protocol: protocol.loud, campaign.protocols
        )
        bounds_s = (MIN_FAULTY_S, MAX_FAULTY_S) if needs_long_run else (MIN_SHORT_FAULTY_S, MAX_SHORT_FAULTY_S)
        min_s, max_s = (min(slowdown * bound_s, campaign.duration_s) for bound_s in bounds_s)
        self.faulty_s = round(random.uniform(min_s, max_s), 3)
        if theme.name in themes.OCCASIONAL_FAULTY_S:
            self.faulty_s = min(themes.OCCASIONAL_FAULTY_S[theme.name], campaign.duration_s)
        if campaign.sites is not None:  # boards need this time to switch routes
            self.faulty_s = min(campaign.duration_s, round(self.faulty_s + REROUTE_TIMEOUT_S, 3))

    def draw_run(self) -> SwarmRun:
        campaign, random = self.campaign, self.random
        faults = [*self._draw_scripted_faults(), *self._draw_nemesis_faults()]
        sags = [fault for fault in faults if kinds.KINDS[fault.kind].handler == kinds.SUPPLY]
        duration_s = max(self.faulty_s, *(sag.end_s for sag in sags), 0.0)
        minority_outage = (
            self._draw_minority_outage()
            if self.is_mixed_theme and random.random() < MINORITY_OUTAGE_PROBABILITY
            else None
        )
        if minority_outage is not None:
            faults.append(minority_outage)
            duration_s += minority_outage.for_s
        serial_only = random.randint(0, min(campaign.serial_only, len(self.board_names)))
        timing = self._draw_timing()
        run_campaign = replace(
            campaign,
            duration_s=round(duration_s, 3),
            voters=self.voter_count,
            learners=self.learner_count,
            serial_only=serial_only,
            timing=timing,
            workload=self._draw_workload(),
            faults=tuple(faults),
            nemesis=None,
            sites=None if campaign.sites is None else campaign.sites.restrict_to_boards(self.board_names),
            checks=replace(campaign.checks, operations_at_least=min(1, campaign.checks.operations_at_least))
            if campaign.network or campaign.sim
            else short_check_limits(campaign, timing, faults),
        )
        return SwarmRun(run_campaign, self._draw_noise(), self.faulty_s)

    def _draw_scripted_faults(self) -> list[FaultSpec]:
        """Picks some of the campaign's own faults, and varies their times, durations and boards."""
        random = self.random
        probability = random.choice((0.25, 0.5, 0.5, 0.75, 1.0))
        chosen = [fault for fault in self.campaign.faults if random.random() < probability]
        varied = [fault for original in chosen if (fault := self._vary_fault(original)) is not None]
        if custom_protocols.has_own_code(self.campaign):
            # Faults of clocks add up where they overlap, which could be more than the protocol allows for.
            further = [fault for fault in varied if fault.kind in kinds.CLOCK_KINDS][1:]
            varied = [fault for fault in varied if fault not in further]
        return self._add_cuts_after_wipes(self._drop_excess_wipes(varied))

    def _add_cuts_after_wipes(self, faults: list[FaultSpec]) -> list[FaultSpec]:
        """Cuts the power of some wiped boards again, after they may have been readmitted."""
        random, cuts = self.random, []
        for index, fault in enumerate(faults):
            at_s = fault.end_s + random.uniform(0.8, 1.5)
            if fault.kind == "wipe" and at_s < self.faulty_s - 0.1 and random.random() < 0.5:
                selected_boards = (
                    random.choice(fault.select if isinstance(fault.select, tuple) else self.board_names),
                )
                faults[index] = replace(fault, select=selected_boards, when=None)
                cuts.append(FaultSpec("again", "cut", round(at_s, 3), 0.05, select=selected_boards))
        return faults + cuts

    def _drop_excess_wipes(self, faults: list[FaultSpec]) -> list[FaultSpec]:
        """Leaves out faults that would wipe the journals of a majority, which no protocol survives."""
        minority_size = (self.voter_count - 1) // 2
        allowed_faults, wiped_count = [], 0
        for fault in faults:
            if fault.kind in kinds.JOURNAL_LOSS_KINDS:
                size_by_selector = {"one": 1, "proposer": 1, "follower": 1, "minority": minority_size, "learners": 0}
                size = (
                    len(fault.select)
                    if isinstance(fault.select, tuple)
                    else size_by_selector.get(str(fault.select), self.voter_count)
                )
                if wiped_count + size > minority_size:
                    continue
                wiped_count += size
            allowed_faults.append(fault)
        return allowed_faults

    def _vary_fault(self, fault: FaultSpec) -> FaultSpec | None:
        random = self.random
        for_s = min(fault.for_s * random.uniform(0.3, 1.2), 0.7 * self.faulty_s) if fault.for_s else 0.0
        for_s = round(max(for_s, 0.05), 3) if kinds.KINDS[fault.kind].has_duration else 0.0
        if fault.kind == "drift" and not is_drift_measurable(fault.parameters["ppm"], for_s):
            # A higher rate could be more than the protocol allows for, so it gets all the time that there is.
            for_s = round(min(fault.for_s, self.faulty_s - 0.1), 3)
            if for_s <= 0 or not is_drift_measurable(fault.parameters["ppm"], for_s):
                return None
        at_s = round(random.uniform(0.1, max(0.1, self.faulty_s - for_s)), 3)
        parameters = dict(fault.parameters)
        for direction in ("from", "to"):
            if direction in parameters:
                parameters[direction] = self._allowed_or_random_boards(
                    parameters[direction], (*self.board_names, kinds.HOST)
                )
        if fault.kind == "one_way" and parameters["from"] == parameters["to"]:
            return None
        variable_parameters = [
            parameter for parameter in kinds.KINDS[fault.kind].parameters if parameter.is_varied_by_search
        ]
        parameters |= {parameter.name: random.choice(parameter.random_values) for parameter in variable_parameters}
        select: Selector | None = fault.select
        if select in BYZANTINE_SELECTORS and self.voter_count < MIN_BYZANTINE_VOTERS:
            return None  # no board may be malicious, and a single one cannot divide so few anyway
        if isinstance(select, tuple):
            select = tuple(random.sample(self.board_names, min(len(select), len(self.board_names))))
        elif select is not None and not self._can_satisfy_selector(select):
            select = "one"
        shape, groups = fault.shape, fault.groups
        if fault.kind == "split":
            if len(self.board_names) < 2:
                return None
            shape, groups = self._draw_split_shape(fault)
        return replace(
            fault,
            at_s=at_s,
            for_s=for_s,
            jitter_s=0.0,
            select=select,
            shape=shape,
            groups=groups,
            parameters=parameters,
        )

    def _can_satisfy_selector(self, select: str) -> bool:
        count = select.removeprefix("random:")
        if count != select:
            return count.endswith("%") or int(count) <= len(self.board_names)
        if select == "learners":
            return self.learner_count > 0
        if select == kinds.FOLLOWER:
            return self.voter_count > 1
        if select.startswith(kinds.SITE_SELECTOR_PREFIX):
            sites = self.campaign.sites
            return sites is not None and bool(
                sites.boards_at_site(select.removeprefix(kinds.SITE_SELECTOR_PREFIX), self.board_names)
            )
        return select != "serial" and not (select == "minority" and self.voter_count < 3)

    def _allowed_or_random_boards(self, names: Sequence[str], allowed: Sequence[str]) -> tuple[str, ...]:
        """Returns the names that are allowed, or a random board if none is."""
        remaining = [name for name in names if name in allowed]
        return tuple(remaining) or (self.random.choice(self.board_names),)

    def _draw_split_shape(self, fault: FaultSpec) -> tuple[str | None, tuple[tuple[str, ...], ...] | None]:
        """Keeps the split's shape if there are enough voters for it; otherwise splits the boards in two."""
        if fault.shape is not None:
            return (fault.shape if self.voter_count >= 4 or fault.shape == "halves" else "halves"), None
        names = list(self.board_names)
        self.random.shuffle(names)
        middle = self.random.randint(1, len(names) - 1)
        return None, (tuple(names[:middle]), tuple(names[middle:]))

    def _draw_nemesis_faults(self) -> list[FaultSpec]:
        """Draws random faults, as a nemesis would, from some of the campaign's kinds."""
        random = self.random
        allowed_kinds = [kind for kind in self.campaign.kinds if kind in kinds.NEMESIS_KINDS]
        if len(self.board_names) < 2:
            allowed_kinds = [kind for kind in allowed_kinds if kind != "split"]
        chosen_kinds = tuple(kind for kind in allowed_kinds if random.random() < 0.5)
        if not chosen_kinds:
            return []
        every_s = random.choice((0.5, 1.0, 2.0))
        for_s = random.choice((0.2, 0.5, 1.5))
        boards = [
            PlannedBoard(number, name, 1 if number <= self.voter_count else 0, "mqtt", "")
            for number, name in enumerate(self.board_names, 1)
        ]
        planner = FaultPlanner(replace(self.campaign, duration_s=self.faulty_s), boards, random)
        return planner.generate_nemesis_faults(
            NemesisSpec(chosen_kinds, (0.5 * every_s, 1.5 * every_s), (0.3 * for_s, 1.5 * for_s))
        )

    def _draw_minority_outage(self) -> FaultSpec | None:
        """Returns a fault that keeps a minority away after all others are healed. The majority must continue alone."""
        mechanisms = [("cut", kinds.POWER_FAULTS), ("isolate", kinds.LINK_KINDS)]
        if self.probabilistic_protocols:
            # Confirmations do not protect against a side that mines alone this long; a board that is off cannot mine.
            mechanisms = mechanisms[:1]
        possible_kinds = [kind for kind, related_kinds in mechanisms if set(related_kinds) & set(self.campaign.kinds)]
        if self.voter_count < 3 or not possible_kinds:
            return None
        needed_s = 2 * PROGRESS_TIMEOUT_S if self.probabilistic_protocols else PROGRESS_TIMEOUT_S
        for_s = min(needed_s, self.campaign.checks.progress_within_s) + MINORITY_OUTAGE_MARGIN_S
        return FaultSpec("core", self.random.choice(possible_kinds), self.faulty_s, for_s, select="minority")

    def _draw_timing(self) -> dict[str, int]:
        timing = dict(self.campaign.timing)
        base_config = single_board_config(timing)
        for names in TIMING_GROUPS:
            factor = self.random.choice(TIMING_FACTORS)
            if factor != 1.0:
                timing |= {name: max(10, round(getattr(base_config, name) * factor)) for name in names}
        return timing

    def _draw_workload(self) -> WorkloadPlan:
        random, max_workload = self.random, self.campaign.workload
        mix: dict[str, Any] = {
            name: weight * random.choice((0.25, 1.0, 1.0, 4.0)) for name, weight in max_workload.mix.items()
        }
        rumour_factors = (0.0 if mix else 0.25, 0.5, 1.0, 1.0)  # a run without any load would test nothing
        clients = random.randint(min(1, max_workload.clients), max_workload.clients)
        load_share = min(1.0, random.uniform(0.3, 1.0) / self._find_logged_share(mix))
        return replace(
            max_workload,
            operations=_fit_script(max_workload.operations, self.faulty_s),
            clients=clients,
            operations_per_s=round(max_workload.operations_per_s * load_share, 3),
            keys=random.randint(1, max_workload.keys),
            mix=mix,
            rumours_per_s=round(max_workload.rumours_per_s * random.choice(rumour_factors), 3),
            deletes=round(min(1.0, max_workload.deletes * random.choice((0.5, 1.0, 2.0))), 3),
            operation_timeout_s=PROBABILISTIC_TIMEOUT_S
            if self.probabilistic_protocols
            else min(ANSWER_TIMEOUT_S, max_workload.operation_timeout_s),
            full_s=0.0 if max_workload.operations else self.faulty_s,
            spare_clients=0,  # they would cost time and find nothing more
            is_brief=True,
            until_served=bool(max_workload.operations),  # the drawn faults may end after the last listed operation
        )

    def _find_logged_share(self, mix: Mapping[str, float]) -> float:
        """The built-in log sees few reads, so they come on top of the drawn load. Other protocols get all of it."""
        if not filter_protocols(lambda protocol: protocol.acts_as == "vote", self.campaign.protocols):
            return 1.0
        logged_weight = sum(weight for name, weight in mix.items() if name != "get")
        return logged_weight / sum(mix.values()) if logged_weight else 1.0

    def _draw_noise(self) -> NetworkNoise:
        """Draws noise that ends with the faults, since bounded progress is guaranteed only while messages arrive.

        (Partial synchrony: Dwork, Lynch, Stockmeyer, "Consensus in the presence of partial synchrony", JACM 35, 1988.)
        """
        random = self.random
        if random.random() < 0.5:
            return NetworkNoise()
        percents = (0.0, 0.0, 1.0, 3.0, 10.0)
        return NetworkNoise(
            loss_percent=random.choice(percents),
            duplicate_percent=random.choice(percents),
            late_percent=random.choice(percents),
            late_ms=random.choice((20.0, 200.0, 1000.0)),
            until_s=self.faulty_s,
        )
