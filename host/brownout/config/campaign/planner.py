"""Turns a campaign, a rig and a seed into a plan. The same three always give the same plan.json.

A campaign may say "cut one voter at about 2 s"; the plan says "cut b3 at 2.147 s". The seed decides times, boards and
groups here. What only the run can know, such as which board is the `proposer`, stays in the plan by name. A campaign
that the rig cannot carry out is refused here, before anything starts.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property
from random import Random
from typing import Any

from ...contracts import Support
from ...errors import UnsupportedFaultError, UsageError
from ...history.observation_reports import WITH_MASKS
from ...on_gateway.links.rule import LinkRule
from ...protocols.check_file import CHECK, list_check_parts, wants_observations
from ...protocols.check_module import locate_check_file
from ...protocols.hooks import OBSERVE_KEY
from ...protocols.programs.command import LINES, Program
from ...protocols.registry import (
    PROTOCOLS,
    filter_protocols,
    observable_protocols,
    promised_progress,
    protocol_config_entries,
    protocol_operations,
    register_custom_protocol,
)
from ...subject_table import FOLDER_BY_TABLE, Subject, find_subject
from ...util import resources
from ...util.plurals import format_count
from ...util.toml_reader import spelling_hint
from ..faults import kinds, partitions
from ..faults.planned import PlannedFault, _to_sorted_json
from ..rig.file import PlannedBoard, Rig, choose_boards
from ..rig.ledger import SET_ASIDE_BOARD_ADVICE, read_set_aside_boards
from ..rig.sites import Sites, validate_site_boards
from .check_table import ChecksPart
from .fault_draws import NEMESIS, draw_faults, draw_nemesis_specs
from .file import Campaign, FaultSpec, NemesisSpec, Selector, load_campaign
from .fit import fit_campaign_to_rig
from .further_round import MAX_LENGTH_S, FurtherHeal, plan_full_length_heals, plan_further_round
from .led_steps import STEPS_OPTION, Leading, Step, list_fault_kinds
from .network import Network, abbreviate_boards
from .old_board import spare_old_board
from .plan_part import PlanPart
from .quiet_heals import Heal, choose_quiet_heals
from .topology_support import connect_boards, map_own_board_names
from .under_test import UnderTest
from .waits import Wait, list_barrier_rules
from .workload import WorkloadPlan

PROPOSER = "proposer"
# copied to the plan
COPIED_FIELDS = (
    "protocols",
    "options",
    "checker",
    "checker_path",
    "sources",
    "sites",
    "under_test",
    "program",
    "subject_tables",
    "network",
    "sim",
    "steps",
    "leading",
    "explore_without",
    "is_driven",
)
FAULT_CHANGES = ("left_out", "substituted", "cut_off_kinds")  # the fields that say how a plan differs from its campaign
NONE_DRAWN = ("the random faults (this seed has drawn none within `duration_s`)",)
MIN_DRIFT_MS = 50  # a smaller drift is hard to tell from the errors of reading a clock


@dataclass(frozen=True)
class Plan:
    """Everything that a run is going to do; `to_document` is plan.json."""

    campaign: str
    seed: int
    rig: str
    rung: str  # the kind of rig: sim, chip, virtual or bench
    duration_s: float
    boards: tuple[PlannedBoard, ...]
    timing: Mapping[str, int]
    protocols: tuple[str, ...]
    options: Mapping[str, Mapping[str, int]]  # by protocol
    workload: Mapping[str, Any]
    checks: Mapping[str, Any]
    faults: tuple[PlannedFault, ...]
    checker: str | None = None  # the file name of the user's own check
    sources: Mapping[str, str] = field(default_factory=dict)  # the user's protocols and check: file name -> text
    sites: Sites | None = None
    under_test: UnderTest | None = None  # set if the boards run third-party firmware
    program: Program | None = None  # a program that each board runs instead of protocols
    left_out: tuple[str, ...] = ()  # the campaign's faults that this run does not have, and why
    substituted: tuple[str, ...] = ()  # those that it has in another form, in words
    cut_off_kinds: tuple[str, ...] = ()  # of which a shorter duration has left no fault
    network: Network | None = None
    sim: Mapping[str, Any] = field(default_factory=dict)  # replaces times in a simulated rig's [sim]
    subject_tables: Mapping[str, Any] = field(default_factory=dict)  # a further subject's table, by its name, as JSON
    noise: Mapping[str, Any] = field(default_factory=dict)  # the random network faults of the campaign's [chance]
    waits: tuple[Wait, ...] = ()
    needs_chance: bool = False  # the campaign has [chance], and this rig cannot follow it
    rig_sim: Mapping[str, Any] = field(default_factory=dict)  # the rig's own times, which the checks allow for too
    checker_path: str = ""  # the `__file__` of the user's check, if it needs one
    steps: tuple[Step, ...] = ()
    explore_without: tuple[str, ...] = ()  # the kinds of fault that the protocol does not claim to survive
    random_faults: tuple[str, ...] = field(default=(), compare=False)  # the ids of the nemesis's; not in plan.json
    leading: Leading | None = None
    own_names: Mapping[str, str] = field(default_factory=dict)  # by board: what the user's files call it
    citations: Mapping[str, str] = field(default_factory=dict)  # by fault: its line and times in a file of outages
    is_driven: bool = False  # Python code gives its steps while it runs

    @property
    def quiet_heals(self) -> list[Heal]:
        return choose_quiet_heals(self.faults, len(self.boards), self.workload.get("quiet_heals", 0.0), self.seed)

    @property
    def further_round(self) -> tuple[FurtherHeal, ...]:
        """It follows from `faults`, and is not among them. A single board has nobody to fall behind."""
        if not self.workload.get("further_round") or self.waits or self.steps or len(self.boards) == 1:
            return ()
        # Where answers may take longer than usual, as on slow boards, so may the last write.
        slowness = max(1.0, self.workload["operation_timeout_s"] / WorkloadPlan.operation_timeout_s)
        return plan_further_round(
            self.faults, self.quiet_heals, len(self.boards), self.duration_s, MAX_LENGTH_S * slowness
        )

    @property
    def full_length_heals(self) -> tuple[FurtherHeal, ...]:
        """They follow the further round, but only where a downtime is still unknown then."""
        return plan_full_length_heals(self.faults, self.further_round)

    @property
    def further_faults(self) -> list[PlannedFault]:
        return [fault for heal in self.further_round for fault in heal.faults]

    @property
    def barrier_rules(self) -> list[LinkRule]:
        """The link rules that the testbed sets before it starts the boards, and the script lifts when it begins."""
        return list_barrier_rules(self.waits, [board.name for board in self.boards])

    @property
    def subject(self) -> Subject:
        return find_subject({**vars(self), **self.subject_tables})

    @property
    def configuration(self) -> dict[str, Any]:
        """The part of config.json that all boards of this plan share."""
        extra_options = PlanPart.of(self.subject).board_options({fault.kind for fault in self.faults})
        options = {**self.options, **extra_options}
        if self.rung != "sim" and self.observed_protocols:  # the simulator looks into its boards by itself
            options[OBSERVE_KEY] = dict.fromkeys(self.observed_protocols, WITH_MASKS)
        timing = dict(self.timing)
        if self.steps:
            options[STEPS_OPTION] = {}
            # Steps name messages, so they keep the behaviour that they had.
            timing.setdefault("catch_up_early", 0)
            timing.setdefault("notice_absence", 0)
        return {**timing, **protocol_config_entries(self.protocols, options)}

    @property
    def observed_protocols(self) -> tuple[str, ...]:
        """Those whose observations the user's check asks for, or the code that drives the run may ask for."""
        if not wants_observations(self.checker, self.sources):
            return observable_protocols(self.protocols) if self.is_driven else ()
        return self.protocols if self.program is not None else observable_protocols(self.protocols)

    def to_document(self) -> dict[str, Any]:
        # These are written only if they are set.
        optional_fields = {"sites", "network", "sim", "noise", "waits", "needs_chance", "subject_tables"}
        optional_fields.update(
            FOLDER_BY_TABLE, ["rig_sim", "checker_path", "steps", "leading", "explore_without", "random_faults"]
        )
        optional_fields.update(["own_names", "citations", "is_driven", *FAULT_CHANGES])
        document = {name: _to_sorted_json(value) for name, value in vars(self).items() if name not in optional_fields}
        document["boards"] = [asdict(board) for board in self.boards]
        document["faults"] = [fault.to_json() for fault in self.faults]
        if further_faults := self.further_faults:
            full_length_faults = [fault for heal in self.full_length_heals for fault in heal.faults]
            document["further_faults"] = [fault.to_json() for fault in (*further_faults, *full_length_faults)]
            document["full_length_ids"] = [fault.id for fault in full_length_faults]
        document |= {name: asdict(table) for name in FOLDER_BY_TABLE if (table := vars(self).get(name)) is not None}
        document |= self.subject_tables
        if self.network is not None:
            document["network"] = self.network.to_json()
        if self.sim:
            document["sim"] = _to_sorted_json(self.sim)
        if self.rig_sim:
            document["rig_sim"] = _to_sorted_json(self.rig_sim)
        if self.checker_path:
            document["checker_path"] = self.checker_path
        if self.noise:
            document["noise"] = _to_sorted_json(self.noise)
        if self.waits:
            document["waits"] = _to_sorted_json([wait.to_table() for wait in self.waits])
        if self.steps:
            document["steps"] = [step.to_table() for step in self.steps]
        if self.leading is not None:
            document["leading"] = _to_sorted_json(self.leading.to_table())
        if self.explore_without:
            document["explore_without"] = list(self.explore_without)
        document |= {name: dict(table) for name in ("own_names", "citations") if (table := getattr(self, name))}
        document |= {name: True for name in ("needs_chance", "is_driven") if getattr(self, name)}
        document |= {name: list(getattr(self, name)) for name in FAULT_CHANGES if getattr(self, name)}
        return document | ({} if self.sites is None else {"sites": self.sites.to_json()})


def plan(campaign: Campaign, rig: Rig, seed: int) -> Plan:
    """Plans the campaign on this rig. Raises UsageError if the rig lacks something or the campaign is wrong."""
    require_fault_support(campaign, rig)
    load_code_of(campaign)
    noise = dict(campaign.chance) if rig.place.imports_firmware else {}
    seed = noise.pop("seed", seed)
    reason = explain_missing_observations(campaign)
    if reason and CHECK not in list_check_parts(campaign.checker, campaign.sources):
        raise UsageError(f"{campaign.checker}: it asks for observations, but {reason}")
    if campaign.sites is not None and not rig.place.creates_boards:
        raise UsageError(
            f"{rig.source}: campaign {campaign.name!r} has [sites], whose brokers are started for each run, "
            f"but rig {rig.name!r} has its own broker; try --rig virtual, or --rig sim"
        )
    rig = rig.to_flash() if PlanPart.of(campaign.subject).is_flashed else rig
    boards = choose_boards(rig, campaign.name, campaign.voters, campaign.learners, campaign.serial_only)
    campaign = PlanPart.of(campaign.subject).with_chosen_boards(campaign, rig, [board.name for board in boards])
    if campaign.sites is None and rig.sites is not None:
        campaign = replace(campaign, sites=rig.sites.restrict_to_boards(board.name for board in boards))
    # A shrunk campaign calls the boards of any rig b1, b2 and so on, which is no name that its user has chosen.
    board_by_own_name = map_own_board_names(campaign, [board.name for board in boards])
    own_names = {board: name for name, board in board_by_own_name.items() if not re.fullmatch(r"b\d+", name)}
    campaign = connect_boards(campaign, rig, [board.name for board in boards], seed)
    planner = create_fault_planner(campaign, rig, boards, seed)
    planner.validate_operation_boards()
    if campaign.sites is not None:
        validate_site_boards(campaign.sites, planner.board_names, campaign.source)
    drafts, nemesis_drafts = draw_faults(planner, seed)
    if campaign.nemesis is not None and campaign.nemesis.spares_one_board:
        replacements = {id(draft): spare_old_board(draft, planner.voters, seed) for draft in nemesis_drafts}
        drafts = [replacements.get(id(draft), draft) for draft in drafts]
        nemesis_drafts = list(replacements.values())
    drafts.sort(key=lambda draft: draft.at_s)
    nemesis_identities = set(map(id, nemesis_drafts))
    faults = tuple(
        PlannedFault(**{**vars(draft), "id": f"f{number:02}"}) for number, draft in enumerate(drafts, start=1)
    )
    return Plan(
        campaign=campaign.name,
        seed=seed,
        rig=rig.name,
        rung=rig.rung,
        duration_s=max([campaign.duration_s, *(_skew_end_s(fault) for fault in faults if fault.kind == "skew")]),
        boards=boards,
        timing=dict(campaign.timing),
        workload=campaign.workload.to_json(),
        checks=campaign.checks.to_json() | {"progress_needs": progress_needs(campaign)},
        faults=faults,
        random_faults=tuple(
            fault.id for fault, draft in zip(faults, drafts, strict=True) if id(draft) in nemesis_identities
        ),
        substituted=campaign.substituted,
        cut_off_kinds=campaign.cut_off_kinds,
        left_out=campaign.left_out + (NONE_DRAWN if (campaign.nemesis or campaign.churn) and not faults else ()),
        own_names=own_names,
        citations=_cite_logged_outages(campaign, faults),
        noise=noise,
        rig_sim=rig.sim_times,
        waits=campaign.waits,
        needs_chance=bool(campaign.chance) and not rig.place.imports_firmware,
        **{name: getattr(campaign, name) for name in COPIED_FIELDS},
    )


def create_fault_planner(campaign: Campaign, rig: Rig, boards: Sequence[PlannedBoard], seed: int) -> FaultPlanner:
    access_points = {board.name: board.access_point for board in rig.boards}
    random = Random(f"{campaign.name}:{seed}")
    return FaultPlanner(campaign, boards, random, read_set_aside_boards(rig.source), access_points)


def _cite_logged_outages(campaign: Campaign, faults: Sequence[PlannedFault]) -> dict[str, str]:
    if not (citations := campaign.outage_log.citations):
        return {}
    places = {(spec.kind, spec.at_s, spec.select): spec.place for spec in campaign.faults if spec.place in citations}
    keys = {fault.id: (fault.kind, fault.at_s, fault.boards) for fault in faults}
    return {fault_id: citations[places[key]] for fault_id, key in keys.items() if key in places}


def is_drift_measurable(ppm: float, for_s: float) -> bool:
    return abs(ppm) * for_s / 1000 >= MIN_DRIFT_MS


def _skew_end_s(fault: PlannedFault) -> float:
    """When the clock runs again: it stands still for as long as it was ahead."""
    return round(fault.end_s + int(fault.parameters["ms"]) / 1000, 3)


def progress_needs(campaign: Campaign) -> str:
    """Who must be connected for progress to be due; empty if nobody promises any. Its custom code must be loaded."""
    if not campaign.subject.has_clients:
        return ""
    return campaign.checks.progress_needs or promised_progress(campaign.protocols)


def explain_missing_observations(campaign: Campaign) -> str:
    """Why the boards cannot give the observations for which the user's check asks; empty if all is well."""
    if not wants_observations(campaign.checker, campaign.sources):
        return ""
    return ChecksPart.of(campaign.subject).explain_missing_observations(campaign.protocols)


def load_code_of(source: Campaign | Plan) -> None:
    """Loads what the user has brought for the boards. This process may be a worker that has not read the campaign."""
    model = source.workload.model if isinstance(source, Campaign) else source.workload.get("model")
    PlanPart.of(source.subject).load_code(model)
    locate_check_file(source.checker, source.checker_path)
    load_custom_code(source.checker, source.sources)


def load_custom_code(checker: str | None, sources: Mapping[str, str]) -> None:
    """Loads the user's protocols."""
    protocol_files = [file for file in sources if file != checker]
    for index, file in enumerate(protocol_files):
        register_custom_protocol(file, sources[file], sibling_files=protocol_files[:index])


def require_fault_support(campaign: Campaign, rig: Rig) -> None:
    """Refuses a campaign if the rig does not support one of its faults, or cannot run its firmware."""
    subject = PlanPart.of(campaign.subject)
    subject.require_rig(campaign, rig)
    if not subject.has_device_proxy and (
        device_kinds := [kind for kind in campaign.kinds if kind in (*kinds.DEVICE_KINDS, *kinds.WORLD_KINDS)]
    ):
        raise UsageError(
            f"{campaign.source}: {device_kinds[0]} is a fault for your own firmware, and needs [under_test]"
        )
    support = subject.fault_support(rig)
    if support["hold"] is Support.ABSENT and any(wait.message for wait in campaign.waits):
        raise UsageError(
            f"{campaign.source}: a [[wait]] for a message needs the fault hold, which rig {rig.name!r} cannot do here"
        )
    if campaign.steps and (obstacle := _find_obstacle_to_steps(campaign)):
        raise UsageError(f"{campaign.source}: [[step]] cannot be combined with {obstacle}")
    needed_kinds = sorted(list_fault_kinds(campaign.steps).union(campaign.kinds))
    unsupported_kinds = [kind for kind in needed_kinds if support[kind] is Support.ABSENT]
    if not unsupported_kinds:
        return
    kinds_by_equipment: dict[str, list[str]] = {}
    for kind in unsupported_kinds:
        if equipment := rig.place.describe_missing_support(kind, rig.boards):
            kinds_by_equipment.setdefault(equipment, []).append(kind)
    missing_text = "".join(f"for {', '.join(names)}: {equipment}; " for equipment, names in kinds_by_equipment.items())
    if rig.place.fits_campaigns:
        alternatives_text = f"campaigns that it can run: {', '.join(campaigns_that_fit(rig))}"
    else:
        alternatives_text = (
            f"it can do: {', '.join(kind for kind in kinds.KINDS if support[kind] is not Support.ABSENT) or 'none'}"
        )
    raise UnsupportedFaultError(
        f"{rig.source}: campaign {campaign.name!r} needs the faults {', '.join(unsupported_kinds)}, "
        f"which rig {rig.name!r} cannot do; {missing_text}{alternatives_text}. Choose another rig, or give each such "
        'fault a substitute, such as `instead = "nothing"`',
        f"rig {rig.name!r} cannot cause the fault {', '.join(unsupported_kinds)}; {missing_text}".removesuffix("; "),
    )


def can_follow_steps(source: Campaign | Plan) -> bool:
    """Whether the boards run Brownout's node, which gets its time and its messages as inputs."""
    return source.subject.runs_in_this_process or (source.program is not None and source.program.speaks == LINES)


def _find_obstacle_to_steps(campaign: Campaign) -> str:
    if not can_follow_steps(campaign):
        return "boards that keep their own time"
    if campaign.waits:
        return "[[wait]]"
    # A board notes in its journal that the steps are over.
    return next((f"the fault {kind}" for kind in campaign.kinds if kind in kinds.JOURNAL_LOSS_KINDS), "")


def campaigns_that_fit(rig: Rig) -> list[str]:
    """Returns the bundled campaigns that run on this rig, with fewer boards if need be, and should end `valid`."""
    fitting = []
    for name in resources.bundled_campaigns():
        with suppress(UsageError):
            campaign, _notes = fit_campaign_to_rig(load_campaign(name), rig)
            if campaign.expects or any(rig.support[kind] is Support.ABSENT for kind in campaign.kinds):
                continue
            plan(campaign, rig, 1)
            fitting.append(name)
    return fitting


class FaultPlanner:
    """Turns a campaign's faults into planned ones, choosing at random whatever the campaign leaves open."""

    def __init__(
        self,
        campaign: Campaign,
        boards: Sequence[PlannedBoard],
        random: Random,
        set_aside_reasons: Mapping[str, str] = {},
        access_point_by_board: Mapping[str, str] = {},
    ) -> None:
        """set_aside_reasons: by board. access_point_by_board: only those that are known."""
        self._set_aside_reasons = set_aside_reasons
        self._access_point_by_board = access_point_by_board
        self.campaign = campaign
        self.random = random
        self.board_names = [board.name for board in boards]
        self.voters = [board.name for board in boards if board.weight]
        self.learners = [board.name for board in boards if not board.weight]
        self.serial_boards = [board.name for board in boards if board.mesh == "serial"]
        self._weights = {board.name: board.weight for board in boards}

    @cached_property
    def malicious_voters(self) -> list[str]:
        """Random voters with less than a third of the total weight, which Byzantine agreement must tolerate."""
        sampled: set[str] = set()
        weight = 0
        for name in self.random.sample(self.voters, len(self.voters)):
            if 3 * (weight + self._weights[name]) < sum(self._weights.values()):
                weight += self._weights[name]
                sampled.add(name)
        return [name for name in self.board_names if name in sampled]

    @cached_property
    def voters_beyond_byzantine_tolerance(self) -> list[str]:
        """The malicious voters and one more. With a third of the weight or more, they can break agreement."""
        sampled = [
            *self.malicious_voters,
            self.random.choice([name for name in self.voters if name not in self.malicious_voters]),
        ]
        return [name for name in self.board_names if name in sampled]

    @cached_property
    def _unknown_leader(self) -> tuple[str, str] | None:
        return PlanPart.of(self.campaign.subject).explain_unknown_leader(self.campaign)

    def _fault_error(self, spec: FaultSpec, key: str, problem: str, allowed: str) -> UsageError:
        place = spec.place if ":" in spec.place else f"{spec.place}.{key}"  # a line of a file has no keys
        return UsageError(f"{self.campaign.source}: {place}: {problem}; allowed: {allowed}")

    def validate_operation_boards(self) -> None:
        """Refuses a client operation or a wait that names an unknown board."""
        for place, names in self.campaign.boards_by_place.items():
            for name in names:
                if name not in self.board_names:
                    raise UsageError(
                        f"{self.campaign.source}: {place}: unknown board "
                        f"{name!r}{spelling_hint(name, self.board_names)}; allowed: {', '.join(self.board_names)}"
                    )

    def plan_fault(self, spec: FaultSpec) -> PlannedFault:
        """Checks a fault and chooses its time, boards and parameters. It gets its id later, once all are sorted."""
        if spec.kind in kinds.BYZANTINE_KINDS and not filter_protocols(
            lambda protocol: protocol.malice, self.campaign.protocols
        ):
            byzantine_protocols = ", ".join(filter_protocols(lambda protocol: protocol.malice, PROTOCOLS))
            allowed = (
                f"protocols that begin with {byzantine_protocols}, in [campaign],"
                f" or other kinds than {', '.join(kinds.BYZANTINE_KINDS)}"
            )
            raise self._fault_error(spec, "kind", f"{spec.kind!r} needs boards that can turn malicious", allowed)
        needs_hand_over = spec.parameters.get("first") == kinds.HAND_OVER
        if needs_hand_over and "hand_over" not in protocol_operations(self.campaign.protocols):
            allowed = "protocols with hand_over after vote or stake, in [campaign], or no `first`"
            raise self._fault_error(spec, "first", f"{kinds.HAND_OVER!r} needs a protocol that supports it", allowed)
        is_chosen_in_run = spec.select in kinds.RUN_TIME_SELECTORS
        if is_chosen_in_run and self._unknown_leader:
            raise self._fault_error(spec, "select", *self._unknown_leader)
        if spec.when is not None and not filter_protocols(lambda protocol: protocol.decides, self.campaign.protocols):
            raise self._fault_error(
                spec, "when", f"no loaded protocol has a log, so none has a {spec.when}", "no `when`"
            )
        if (
            spec.kind == "isolate"
            and "way" in spec.parameters
            and not PlanPart.of(self.campaign.subject).has_device_proxy
        ):
            raise self._fault_error(spec, "way", "it is for your own firmware", "[under_test], or no `way`")
        if "channel" in spec.parameters and not PlanPart.of(self.campaign.subject).has_device_proxy:
            raise self._fault_error(spec, "channel", "it is for your own firmware", "[under_test], or no `channel`")
        if spec.kind in kinds.SITE_KINDS:
            self._validate_fault_sites(spec)
        if spec.kind == kinds.ROAMING:
            self._validate_roaming_fault(spec)
        at_s = round(spec.at_s + self.random.uniform(0.0, spec.jitter_s), 3)
        parameters = {key: list(value) if isinstance(value, tuple) else value for key, value in spec.parameters.items()}
        boards: tuple[str, ...] = ()
        if spec.kind == "split":
            boards, split_parameters = self._plan_partition(spec)
            parameters |= split_parameters
        elif spec.select == kinds.FOLLOWER:
            parameters[kinds.CANDIDATES] = self._draw_follower_candidates(spec)
        elif spec.select is not None and not is_chosen_in_run:
            boards = self._select_boards(spec, spec.select)
        if spec.kind == kinds.ROAMING:
            boards = self._boards_sharing_access_points(spec, boards)
        parameters |= self._sample_flash_clock_heap_parameters(spec)
        for key in ("from", "to"):
            for name in spec.parameters.get(key, ()):
                self._validate_board_name(spec, key, name, (*self.board_names, kinds.HOST))
        if spec.kind == "one_way":
            boards = tuple(
                name for name in self.board_names if name in spec.parameters["from"] or name in spec.parameters["to"]
            )
        return PlannedFault(
            id="",
            kind=spec.kind,
            at_s=at_s,
            for_s=round(self.campaign.duration_s - at_s if kinds.FOR_GOOD in parameters else spec.for_s, 3),
            boards=boards,
            select=str(spec.select) if is_chosen_in_run else None,
            when=spec.when,
            parameters=parameters,
        )

    def _sample_flash_clock_heap_parameters(self, spec: FaultSpec) -> dict[str, Any]:
        """Draws the random parameters of faults of flash, clock and heap. Refuses a drift too small to be seen."""
        if spec.kind in ("bitrot", "pressure"):
            return {"draw": self.random.getrandbits(32)}
        if spec.kind == "worn":
            block_count = self.campaign.timing.get("journal_blocks", 32)
            sampled = self.random.sample(range(block_count), min(block_count, int(spec.parameters.get("sectors", 24))))
            return {"which": sorted(sampled)}
        if spec.kind == "drift":
            total_drift_ms = abs(float(spec.parameters["ppm"])) * spec.for_s / 1000
            if not is_drift_measurable(float(spec.parameters["ppm"]), spec.for_s):
                min_ppm = int(MIN_DRIFT_MS * 1000 / max(spec.for_s, 0.001)) + 1
                problem = (
                    f"{spec.parameters['ppm']} comes to {total_drift_ms:.0f} ms in {spec.for_s} s,"
                    " too little to measure"
                )
                raise self._fault_error(
                    spec, "ppm", problem, f"{min_ppm} or more (or {-min_ppm} or less) for that time, or more time"
                )
        return {}

    def _validate_roaming_fault(self, spec: FaultSpec) -> None:
        """Refuses `roaming` (an access point goes down) for the proposer, or if boards would fall back to serial."""
        if spec.select in kinds.RUN_TIME_SELECTORS:
            raise self._fault_error(
                spec, "select", f"{spec.select!r} is known only when the run is under way", "other selectors"
            )
        if self.campaign.sites is not None and self.campaign.sites.serial:
            problem = f"'roaming' would hit boards that fall back to serial ({', '.join(self.campaign.sites.serial)})"
            raise self._fault_error(spec, "kind", problem, "other kinds, or no `serial` in [sites]")

    def _boards_sharing_access_points(self, spec: FaultSpec, boards: Sequence[str]) -> tuple[str, ...]:
        """Those of the boards that have a radio, and all boards that share an access point with one of them."""
        wireless_targets = [name for name in boards if name not in self.serial_boards]
        if not wireless_targets:
            wireless_boards = [name for name in self.board_names if name not in self.serial_boards]
            raise self._fault_error(
                spec, "select", "no board with a radio", ", ".join(wireless_boards) or "other kinds"
            )
        failed_access_points = {self._access_point_by_board.get(name, "") for name in wireless_targets} - {""}
        return tuple(
            name
            for name in self.board_names
            if name in wireless_targets
            or (name not in self.serial_boards and self._access_point_by_board.get(name) in failed_access_points)
        )

    def _validate_fault_sites(self, spec: FaultSpec) -> None:
        """Refuses a fault that names a site or a bridge that does not exist."""
        sites = self.campaign.sites
        if sites is None:
            raise self._fault_error(spec, "kind", f"{spec.kind!r} needs sites", "a table [sites], or another kind")
        if "site" in spec.parameters and spec.parameters["site"] not in sites.names:
            raise self._fault_error(spec, "site", f"unknown site {spec.parameters['site']!r}", ", ".join(sites.names))
        if spec.kind == "bridge" and tuple(spec.parameters["between"]) not in sites.bridges:
            bridges = "; ".join(", ".join(bridge) for bridge in sites.bridges)
            raise self._fault_error(spec, "between", f"no bridge {', '.join(spec.parameters['between'])}", bridges)

    def _validate_board_name(self, spec: FaultSpec, key: str, name: str, allowed: Sequence[str]) -> None:
        if name in self._set_aside_reasons:
            raise UsageError(
                f"{self.campaign.source}: {spec.place}.{key}: {name} is {self._set_aside_reasons[name]};"
                f" {SET_ASIDE_BOARD_ADVICE}"
            )
        if name not in allowed:
            raise self._fault_error(
                spec, key, f"unknown board {name!r}{spelling_hint(name, allowed)}", abbreviate_boards(allowed)
            )

    def _select_boards(self, spec: FaultSpec, select: Selector) -> tuple[str, ...]:
        """Returns the boards that a selector such as `minority` chooses, in the rig's order."""
        if not isinstance(select, str):
            for name in select:
                self._validate_board_name(spec, "select", name, self.board_names)
            return tuple(name for name in self.board_names if name in select)
        named_groups = {
            "all": self.board_names,
            "voters": self.voters,
            "learners": self.learners,
            "serial": self.serial_boards,
        }
        if select in named_groups:
            chosen = named_groups[select]
        elif select.startswith(kinds.SITE_SELECTOR_PREFIX):
            chosen = self._boards_at_site(spec, select.removeprefix(kinds.SITE_SELECTOR_PREFIX))
        elif select.startswith("random:"):
            count = int(select.removeprefix("random:").removesuffix("%"))
            count = max(1, round(count * len(self.board_names) / 100)) if select.endswith("%") else count
            chosen = self._sample_boards(spec, self.board_names, count)
        elif select == "malicious":
            chosen = self.malicious_voters
        elif select == "beyond":
            chosen = self.voters_beyond_byzantine_tolerance
        else:
            voter_count = len(self.voters)
            sizes = {"one": 1, "minority": (voter_count - 1) // 2, "majority": voter_count // 2 + 1}
            candidates = self.voters
            if spec.kind == kinds.ROAMING:
                candidates = [name for name in self.voters if name not in self.serial_boards] or self.voters
            chosen = self._sample_boards(spec, candidates, min(sizes[select], len(candidates)))
        if not chosen:
            raise self._fault_error(
                spec,
                "select",
                f"{select!r} selects no board",
                f"a selector that fits {format_count(len(self.voters), 'voter')},"
                f" {format_count(len(self.learners), 'learner')} and "
                f"{format_count(len(self.serial_boards), 'board')} on serial only",
            )
        return tuple(chosen)

    def _draw_follower_candidates(self, spec: FaultSpec) -> list[str]:
        """The fault hits the first of these, unless that is the proposer when it starts."""
        if len(self.voters) < 2:
            raise self._fault_error(spec, "select", "'follower' needs 2 voters", "other selectors, or more voters")
        return self.random.sample(self.voters, 2)

    def _boards_at_site(self, spec: FaultSpec, site: str) -> list[str]:
        sites = self.campaign.sites
        if sites is None or site not in sites.names:
            site_selectors = ", ".join(kinds.SITE_SELECTOR_PREFIX + name for name in (sites.names if sites else ()))
            allowed = site_selectors or "other selectors, or a table [sites]"
            raise self._fault_error(spec, "select", f"unknown site {site!r}", allowed)
        return list(sites.boards_at_site(site, self.board_names))

    def _sample_boards(self, spec: FaultSpec, names: Sequence[str], count: int) -> list[str]:
        if count > len(names):
            raise self._fault_error(spec, "select", f"{count} of {len(names)} boards", f"up to random:{len(names)}")
        sampled = set(self.random.sample(names, count))
        return [name for name in names if name in sampled]

    def _plan_partition(self, spec: FaultSpec) -> tuple[tuple[str, ...], dict[str, Any]]:
        """Returns the boards of a network partition, and its parameters: shape, groups, and the links to cut."""
        if spec.groups is not None:
            for index, group in enumerate(spec.groups):
                for name in group:
                    self._validate_board_name(spec, f"groups[{index}]", name, self.board_names)
            return self._partition_from_groups("groups", spec.groups)
        assert spec.shape is not None, "file.py requires either shape or groups"
        if len(self.board_names) < 2:
            key = "kind" if spec.place != NEMESIS else "kinds"
            raise self._fault_error(spec, key, "'split' needs 2 boards; there is only 1", "other kinds, or more boards")
        min_voters = kinds.MIN_VOTERS_BY_SHAPE[spec.shape]
        if len(self.voters) < min_voters:
            problem = f"{spec.shape!r} needs {min_voters} voters; there are {len(self.voters)}"
            raise self._fault_error(spec, "shape", problem, ", ".join(kinds.SHAPES))
        if spec.shape == "halves":
            return self._partition_from_groups(spec.shape, partitions.split_into_halves(self.board_names, self.random))
        if spec.shape == "majority-minority":
            groups = partitions.split_majority_minority(self.voters, self.learners, self.random)
            return self._partition_from_groups(spec.shape, groups)
        if spec.shape in ("ring", "chain"):
            cuts = (partitions.ring_cuts if spec.shape == "ring" else partitions.chain_cuts)(self.voters, self.random)
            return tuple(self.voters), {"shape": spec.shape, "cuts": _cuts_to_json(cuts)}
        if spec.shape == "star":
            cuts, hub = partitions.star_cuts(self.voters, self.random)
            leaves = tuple(name for name in self.voters if name != hub)
            return leaves, {"shape": "star", "hub": hub, "cuts": _cuts_to_json(cuts)}
        cuts, bridge_board = partitions.bridge_cuts(self.voters, self.learners, self.random)
        affected = tuple(name for name in self.board_names if name != bridge_board)
        return affected, {"shape": "bridge", "bridge": bridge_board, "cuts": _cuts_to_json(cuts)}

    def _partition_from_groups(
        self, shape: str, groups: Sequence[Sequence[str]]
    ) -> tuple[tuple[str, ...], dict[str, Any]]:
        affected = tuple(name for name in self.board_names if any(name in group for group in groups))
        cuts = _cuts_to_json(partitions.cuts_between_groups(groups))
        return affected, {"shape": shape, "groups": [list(group) for group in groups], "cuts": cuts}

    def generate_nemesis_faults(self, nemesis: NemesisSpec) -> list[FaultSpec]:
        """Draws the random faults of a [nemesis] table, until the campaign's duration is filled."""
        return draw_nemesis_specs(self, nemesis, self.campaign.duration_s)[0]

    def generate_random_fault(self, kind: str, at_s: float, for_s: float) -> FaultSpec:
        """Draws the selector, shape and parameters of a fault of the nemesis."""
        random = self.random
        fault_kind = kinds.KINDS[kind]
        select: Selector | None = fault_kind.default_selector
        shape = None
        parameters: dict[str, Any] = {
            parameter.name: parameter.default for parameter in fault_kind.parameters if parameter.default is not None
        }
        if fault_kind.random_selectors and len(self.voters) > 2:
            select = random.choice(fault_kind.random_selectors)
            if select == PROPOSER and self._unknown_leader:
                select = (self.board_names[0],)
        elif kind == "split":
            shape = random.choice(
                [shape for shape in kinds.NEMESIS_SHAPES if len(self.voters) >= kinds.MIN_VOTERS_BY_SHAPE[shape]]
            )
        parameters |= {
            parameter.name: random.choice(parameter.random_values)
            for parameter in fault_kind.parameters
            if parameter.random_values
        }
        return FaultSpec(NEMESIS, kind, at_s, for_s, select=select, shape=shape, parameters=parameters)


def _cuts_to_json(cuts: Sequence[partitions.LinkCut]) -> list[list[list[str]]]:
    return [[list(sources), list(targets)] for sources, targets in cuts]
