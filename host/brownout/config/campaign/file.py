"""Reads campaigns from TOML. An error names the file, the key and what is allowed there.

Must not know any rig: planner.py checks whether a rig can do what a campaign asks.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from brownout_node.core.errors import ConfigError
from brownout_node.core.schema import MAX_KEYS

from ...consistency.protocols.work import slowest_answer_s
from ...errors import UsageError
from ...protocols import registry
from ...protocols.check_file import require_called_rules
from ...protocols.check_module import locate_check_file
from ...protocols.declarations import check_declarations
from ...protocols.imports import check_imports, check_schema_use
from ...protocols.programs.command import Program
from ...subject_table import DEFAULT_FOLDER, FOLDER_BY_TABLE, Subject, SubjectPart, find_subject, list_subject_folders
from ...util import resources
from ...util.plurals import format_count
from ...util.text_decoding import decode_text
from ...util.toml_keys import (
    BOOLEAN,
    CAMPAIGN_FILE,
    IDENTIFIER,
    PATH,
    TABLE,
    TEXTS,
    TIME,
    Key,
    Need,
    TableKeys,
    ValueType,
    declare,
    integer_in,
    interval_in,
    keys_of,
    number_in,
    one_of,
    seconds_in,
    text_up_to,
    texts_of,
)
from ...util.toml_reader import MAX_DOCUMENT_BYTES, TomlTable, short_repr, spelling_hint
from ..faults import kinds
from ..faults.kinds import KINDS
from ..rig.boards import MAX_SIMULATED_BOARDS
from ..rig.sim_timing import SIM_KEYS, read_sim_timing
from ..rig.sites import SITE_KEYS, Sites, read_sites
from .board_settings import BOUND_KEYS, TIMING_KEYS, read_board_settings
from .chance import CHANCE_KEYS, read_chance
from .fault_spec import FAULT_KEYS, read_fault
from .fault_spec import MAX_DURATION_S as MAX_DURATION_S
from .fault_spec import FaultSpec as FaultSpec
from .fault_spec import Selector as Selector
from .field_failures import CHURN_KEYS, OUTAGES_KEYS, Churn, OutageLog, derive_field_names, read_churn, read_outages
from .led_steps import LEADING_KEYS, STEP_KEYS, Leading, Step, read_leading, read_steps, split_link
from .network import LISTED, NETWORK_KEYS, Network, read_network
from .under_test import UnderTest
from .waits import WAIT_KEYS, Wait, read_waits
from .workload import (
    LOAD_PERIOD_KEYS,
    MAX_TIMEOUT_S,
    OPERATION_KEYS,
    WORKLOAD_KEYS,
    PlannedOperation,
    WorkloadPlan,
    read_workload,
)

MAX_VOTERS = 16
MAX_MAELSTROM_NODES = 60  # Maelstrom nodes do not run Brownout's firmware, so its limit does not apply


def _parse_register_ranges(checks: TomlTable, name: str) -> dict[str, tuple[int, int]]:
    """Reads [checks.ranges], the allowed values of each register; see checkers/analysis/run/anomalies.py."""
    table = checks.get_table(name)
    if len(table.values) > MAX_KEYS:
        raise UsageError(
            f"{table.source}: {table.key_path}: there are {len(table.values)}; allowed: up to {MAX_KEYS} keys"
        )
    ranges = {}
    for key in table.values:
        if not 1 <= len(key.encode()) <= 32:
            raise table.make_error(key, f"the key {short_repr(key)}", "1 to 32 bytes")
        limits = table.values[key]
        is_integer_pair = isinstance(limits, list) and len(limits) == 2 and all(type(limit) is int for limit in limits)
        if not is_integer_pair or limits[0] > limits[1]:
            raise table.make_error(key, short_repr(limits), "[least, most], whole numbers")
        ranges[key] = (limits[0], limits[1])
    return ranges


def _read_lost_board_limit(table: TomlTable, name: str) -> int | str:
    limit = table.values[name]
    if limit != "minority" and (type(limit) is not int or limit < 0):
        raise table.make_error(name, short_repr(limit), 'a number of boards, or "minority"')
    return str(limit) if limit == "minority" else int(limit)


def _read_nemesis_kinds(table: TomlTable, name: str) -> tuple[str, ...]:
    names = table.get_text_list(name, choices=(*kinds.NEMESIS_KINDS, *kinds.SYNONYMS))
    return tuple(dict.fromkeys(map(kinds.canonical_kind_name, names)))


@dataclass(frozen=True)
class NemesisSpec:
    # fmt: off
    kinds: tuple[str, ...] = declare(TEXTS.read_by(_read_nemesis_kinds),
        "the kinds of fault to choose from; [Faults](faults.md) lists those that are allowed here")
    every_s: tuple[float, float] = declare(interval_in(0.1, MAX_DURATION_S),
        "the range of the time from the start of one fault to the start of the next", stretch=TIME)
    for_s: tuple[float, float] = declare(interval_in(0.05, MAX_DURATION_S),
        "the range of each fault's duration, for the kinds that take one", stretch=TIME)
    spares_one_board: bool = declare(BOOLEAN,
        "these faults never restart one board, which the seed chooses, so that its leaks can show. A fault of all "
        "boards, such as `blackout`, still hits it", False)
    # fmt: on


@dataclass(frozen=True)
class CheckLimits:
    # fmt: off
    progress_within_s: float = declare(seconds_in(0.1, 3600),
        "how long the boards may take to serve a request after the last fault, or [may stall during a "
        "fault](rules.md#rules-of-progress). With the protocol `work`, the default is that of "
        "`operation_timeout_s`", 10.0, stretch=TIME)
    converge_within_s: float = declare(seconds_in(0.1, 3600),
        "how long the boards may take to reach the same state after the last fault and the last write. Each gossip"
        " update after the last fault must also spread within this time", 10.0, stretch=TIME)
    operations_at_least: int = declare(integer_in(0, 1_000_000),
        "a run with fewer successful operations is `unknown`. Without clients, the default is 0", 10)
    unjudged_faults_percent: float = declare(number_in(0, 50),
        "the share of the faults that may stay unjudged in a `valid` run, because they were unproven or overlapped "
        "an [infrastructure failure](rules.md#infrastructure-failures). Above 0, it also allows the loss of events "
        "in such a failure", 0.0)
    lost_boards_at_most: int | str = declare(ValueType("integer or `minority`", _read_lost_board_limit),
        "how many boards may be lost for good, without a fault, in a `valid` run", 0)
    ranges: Mapping[str, tuple[int, int]] = declare(TABLE.read_by(_parse_register_ranges),
        "the expected values in the voted store, as `key = [least, most]`. The report lists the first 100 other "
        "values as anomalies; they do not change the verdict", dict)
    reroute_within_s: float = declare(seconds_in(0.1, 3600),
        "how long a board may take to switch to another broker, or to its serial cable, after its own broker fails",
        3.0, stretch=TIME, needs=Need("`[sites]`", lambda use: use.campaign.sites or not use.rig or use.rig.sites))
    progress_needs: str = declare(one_of(registry.PROGRESS_NEEDS),
        "the [quorum](rules.md#rules-of-progress) that must keep working during faults. By default it is the "
        "weakest guarantee that the protocols declare",
        "")
    unexplained_at_most: int = declare(integer_in(0, 999),
        "how many times boards may [restart, freeze or lose their network](rules.md#restarts-and-freezes) in a"
        " `valid` run although nothing explains it. A crash is never allowed", 0)
    allow_idle_faults: bool = declare(BOOLEAN,
        "a run may be `valid` although a fault found nothing to act on, or a `[[wait]]` timed out. `shrink` sets "
        "it, because fixed code may no longer send the message that showed the bug", False)
    allow_degradation: bool | None = declare(BOOLEAN,
        "whether a run may be `valid` although a metric [grows over it](../guides/long-runs.md#degradation). If it is"
        " false, `run` and `sweep` have the check `degradation`, which needs 90 s or more. If it is not set, only a"
        " [leak](rules.md#leaks) of your own protocol fails that check", None)
    search: bool = declare(BOOLEAN,
        "whether `brownout run` also makes [a short search](search.md#the-search-of-a-run) of your own protocol", True)
    # fmt: on

    def to_json(self) -> dict[str, Any]:
        """As a plan has them. The search is no part of a plan."""
        return {name: value for name, value in asdict(self).items() if name != "search" and value is not None}


@dataclass(frozen=True)
class Campaign:
    name: str
    source: str
    description: str
    duration_s: float
    voters: int
    learners: int = 0
    serial_only: int = 0
    timing: Mapping[str, int] = field(default_factory=dict)  # board configuration from [timing] and [bounds]
    protocols: tuple[str, ...] = ()
    options: Mapping[str, Mapping[str, int]] = field(default_factory=dict)  # by protocol
    workload: WorkloadPlan = field(default_factory=WorkloadPlan)
    faults: tuple[FaultSpec, ...] = ()
    nemesis: NemesisSpec | None = None
    checks: CheckLimits = field(default_factory=CheckLimits)
    checker: str | None = None  # the file name of the user's own check
    sources: Mapping[str, str] = field(default_factory=dict)  # the user's protocols and check: file name -> text
    sites: Sites | None = None
    expects: tuple[str, ...] = ()  # checks that should find a violation; empty if the run should be valid
    under_test: UnderTest | None = None  # set if the boards run third-party firmware instead of protocols
    program: Program | None = None  # a program that each board runs instead of protocols
    left_out: tuple[str, ...] = field(default=(), compare=False)  # the file's faults that fit.py has dropped, and why
    substituted: tuple[str, ...] = field(default=(), compare=False)  # those that it has replaced, in words
    cut_off_kinds: tuple[str, ...] = field(default=(), compare=False)  # of which a shorter duration has left no fault
    network: Network | None = None
    churn: Churn | None = None
    sim: Mapping[str, Any] = field(default_factory=dict)  # replaces times in a simulated rig's [sim]
    names: tuple[str, ...] = ()  # what links and faults may call the first board, the second, and so on
    document: TomlTable | None = field(default=None, compare=False, repr=False)  # what it was read from
    # The campaign before `--for` changed its duration. The planner draws its faults first, so that they stay the same.
    as_written: Campaign | None = field(default=None, compare=False, repr=False)
    subject_tables: Mapping[str, Any] = field(default_factory=dict)  # a further subject's table, by its name, as JSON
    chance: Mapping[str, Any] = field(default_factory=dict)  # fixes the seed and the noise of a simulated run
    explore_without: tuple[str, ...] = ()  # kinds of fault that the search must not make
    repeat: int = field(default=1, compare=False)  # how many runs make a pass, if it fails only sometimes
    waits: tuple[Wait, ...] = ()
    checker_path: str = field(default="", compare=False, repr=False)  # the `__file__` of the check, if it needs one
    steps: tuple[Step, ...] = ()  # the host replays these first; all times count from their end
    leading: Leading | None = None
    is_driven: bool = field(default=False, compare=False, repr=False)  # Python code gives its steps as it runs
    keeps_boards: bool = field(default=False, compare=False, repr=False)  # a search must not change their number
    outage_log: OutageLog = field(default_factory=OutageLog, compare=False, repr=False)  # `faults` has its faults too
    settings: Mapping[str, Any] = field(default_factory=dict, compare=False, repr=False)  # what `--set` has changed

    @property
    def subject(self) -> Subject:
        return find_subject({**vars(self), **self.subject_tables})

    @property
    def boards(self) -> int:
        return self.voters + self.learners

    @property
    def boards_by_place(self) -> dict[str, Sequence[str]]:
        """The boards that its operations, waits and steps name, by their place in the file."""
        names: dict[str, Sequence[str]] = {}
        for number, operation in enumerate(self.workload.operations):
            names[f"operation[{number}].boards"] = (*operation.boards, *operation.again)
        for number, wait in enumerate(self.waits):
            names[f"wait[{number}]"] = (*wait.senders, *wait.receivers)
        for number, step in enumerate(self.steps):
            names[f"step[{number}]"] = step.boards
            names[f"step[{number}].faulty_links"] = [name for link in step.faulty_links for name in split_link(link)]
        for number, link in enumerate(self.leading.link if self.leading else ()):
            names[f"leading.link[{number}]"] = split_link(link.name)
        return names

    def doing(self, operations: Iterable[PlannedOperation]) -> Campaign:
        """Returns a copy of the campaign with these client operations. Without any, its load has no periods."""
        operations = tuple(operations)
        loads = self.workload.loads if operations else ()
        return replace(self, workload=replace(self.workload, operations=operations, loads=loads))

    def came_true(self, document: Mapping[str, Any]) -> bool:
        """Whether a run's verdict.json is as expected: `valid`, or with all violations listed in `expects`."""
        if not self.expects:
            return bool(document["verdict"] == "valid")
        violated_checks = {check["name"] for check in document["checks"] if check["verdict"] == "invalid"}
        return set(self.expects) <= violated_checks

    @property
    def kinds(self) -> tuple[str, ...]:
        """All kinds of faults that may occur, sorted."""
        drawn_kinds = [*(self.nemesis.kinds if self.nemesis else ()), *([self.churn.kind] if self.churn else ())]
        return tuple(sorted({fault.kind for fault in self.faults}.union(drawn_kinds)))


class CampaignPart(SubjectPart):
    """What a subject does with its campaign files."""

    keys: TableKeys | None = None  # those of its table
    has_wall_clocks = False  # the fault `jump` steps the boards' date, and not their ticks
    has_message_bodies = False  # a fault can select its messages by `body`

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        """Reads a campaign that has this subject's table, and keeps that in `Campaign.subject_tables` as JSON."""
        return parse_replica_campaign(document)

    def format_table(self) -> str:
        """Its table as TOML that `parse_campaign` reads back."""
        return ""

    def plan_fields(self) -> Mapping[str, object]:
        """The fields of a Campaign or a Plan that hold its table."""
        return {} if self.keys is None else {"subject_tables": {self.keys.header.strip("[]"): self.settings}}

    def describe_boards(self, campaign: Campaign) -> str:
        """One line about the boards and the duration, for `brownout campaign show`."""
        return (
            f"{format_count(campaign.voters, 'voter')}, {format_count(campaign.learners, 'learner')},"
            f" {campaign.serial_only} of them on serial only; "
            f"{campaign.duration_s:g} s; protocols {', '.join(campaign.protocols)}"
        )

    def with_other_duration(self, campaign: Campaign) -> Campaign:
        """Adapts a campaign whose duration `--for` changes."""
        return campaign

    def list_own_files(self) -> list[Path]:
        """The user's files that the boards run, apart from those in `Campaign.sources`."""
        return []

    def with_paths_from(self, campaign: Campaign, folder: Path) -> Campaign:
        """The campaign for a file in that folder, so that the file can move along with what it names."""
        return campaign

    def for_study(self, campaign: Campaign) -> Campaign:
        """The campaign as a study runs it."""
        return campaign

    def watch_data_files(self) -> AbstractContextManager[set[Path] | None]:
        """Yields a set that gets the further files that its code reads within the block; None if nobody can tell."""
        return nullcontext(set())


MAX_REPEAT = 100
CAMPAIGN_KEYS = TableKeys(CAMPAIGN_FILE, "[campaign]", "The run's length and its boards.", {
    "name": Key(IDENTIFIER, "names the run folders; lower-case letters, digits, - and _"),
    "description": Key(text_up_to(1000, 0), "shown in lists and studies", ""),
    "duration_s": Key(seconds_in(0.05, MAX_DURATION_S),
        "how long clients send requests and faults occur", stretch=TIME),
    "voters": Key(integer_in(1, MAX_MAELSTROM_NODES),
        f"how many boards vote on the replicated log: up to {MAX_VOTERS}, or {MAX_MAELSTROM_NODES} for a `[program]`"
        " that speaks `maelstrom`", 5),
    "learners": Key(integer_in(0, MAX_SIMULATED_BOARDS - 1),
        "how many further boards follow the log without voting", 0),
    "serial_only": Key(integer_in(0, MAX_SIMULATED_BOARDS),
        "how many of the boards have only a serial cable, and no network; emulated chips all do", 0),
    "protocols": Key(TEXTS, "names of shipped protocols, or your own Python files",
                     registry.DEFAULT_PROTOCOLS),
    "expects": Key(texts_of('a list of names of checks, such as ["agreement"]'),
        "the checks that [should find a violation](../guides/campaigns.md#a-campaign-that-is-meant-to-fail)", None),
    "explore_without": Key(texts_of(choices=tuple(KINDS)),
        "kinds of fault that the protocol does not claim to survive, and that `explore` therefore"
        " [leaves out](search.md#your-own-protocol)", None),
    "repeat": Key(integer_in(1, MAX_REPEAT),
        "the most runs to try, each with another seed, until one is invalid. `shrink` sets it if a bug shows only "
        "sometimes", 1),
    "boards": Key(integer_in(1, MAX_SIMULATED_BOARDS),
        "the number of all boards, in place of `learners`. With `[under_test]` it is 3 by default, and the campaign "
        "has no `voters`, `learners`, `serial_only` or `protocols`", None),
    "names": Key(TEXTS, "what files of links and outages call the first board, the second, and so on; by default the"
                 " names in those files, sorted", None),
})  # fmt: skip
NEMESIS_KEYS = TableKeys(CAMPAIGN_FILE, "[nemesis]",
    "Adds random faults, whose kinds, times and targets the seed decides.", keys_of(NemesisSpec))  # fmt: skip
CHECK_KEYS = TableKeys(CAMPAIGN_FILE, "[checks]",
    "The limits by which a run is judged. With `[under_test]` and no `requests`, it takes only `file`,"
    " `converge_within_s` and `unjudged_faults_percent`.", {
    **keys_of(CheckLimits),
    "file": Key(PATH.read_by(TomlTable.get_text, max_length=200), "a Python file with a check of your own", None),
})  # fmt: skip
CAMPAIGN_TABLES = {keys.header.strip("[]"): keys for keys in (
    CAMPAIGN_KEYS, TIMING_KEYS, BOUND_KEYS, SITE_KEYS, WORKLOAD_KEYS, OPERATION_KEYS, FAULT_KEYS, NEMESIS_KEYS,
    CHECK_KEYS, NETWORK_KEYS, CHURN_KEYS, OUTAGES_KEYS, SIM_KEYS, CHANCE_KEYS, WAIT_KEYS, STEP_KEYS,
    LEADING_KEYS, LOAD_PERIOD_KEYS,
)}  # fmt: skip


def load_campaign(name: str) -> Campaign:
    """Loads a campaign, given the name of a bundled one or the path of a file."""
    return read_campaign(find_campaign_file(name))


def find_campaign_file(name: str) -> Path:
    bundled = resources.bundled_campaigns() | resources.bundled_outage_campaigns() | resources.bundled_studies()
    if name in bundled:
        return bundled[name]
    if os.sep in name or name.endswith(".toml") or Path(name[:200]).is_file():
        return Path(name)
    raise UsageError(
        f"unknown campaign {short_repr(name)}{spelling_hint(name, bundled)}; allowed: {', '.join(bundled)}, "
        "or the path of a campaign file"
    )


def read_campaign(path: Path) -> Campaign:
    return parse_campaign(TomlTable.read(path))


def list_campaign_tables() -> dict[str, TableKeys]:
    """The tables that a campaign file may have, by name. This imports every subject."""
    subject_keys = (CampaignPart.find_class(folder).keys for folder in list_subject_folders())
    return CAMPAIGN_TABLES | {keys.header.strip("[]"): keys for keys in subject_keys if keys is not None}


def parse_campaign(document: TomlTable) -> Campaign:
    document.reject_unknown_keys(*CAMPAIGN_TABLES, *FOLDER_BY_TABLE, "protocol", "sweep")
    campaign = _find_campaign_part(document).parse_campaign(document)
    if campaign.checker is not None:
        require_called_rules(campaign.checker, campaign.sources[campaign.checker])
    return campaign


def _find_campaign_part(document: TomlTable) -> type[CampaignPart]:
    folders = (folder for table, folder in FOLDER_BY_TABLE.items() if table in document)
    return CampaignPart.find_class(next(folders, DEFAULT_FOLDER))


def parse_replica_campaign(
    document: TomlTable, fixed_protocols: tuple[str, ...] = (), max_voters: int = MAX_VOTERS
) -> Campaign:
    """Reads a campaign for boards that serve Brownout's clients. fixed_protocols: in place of campaign.protocols."""
    campaign_table = document.get_table("campaign")
    campaign_table.reject_unknown_keys(*CAMPAIGN_KEYS)
    voter_count, learner_count = _read_board_counts(campaign_table, max_voters)
    protocols, sources = (fixed_protocols, {}) if fixed_protocols else _read_protocols(campaign_table)
    values = CAMPAIGN_KEYS.read(campaign_table, serial_only=integer_in(0, voter_count + learner_count))
    values.pop("boards", None)
    values |= {"voters": voter_count, "learners": learner_count, "protocols": protocols}
    values |= read_faults_and_check(document, values["duration_s"], sources)
    options = _read_protocol_options(document, protocols)
    answer_s = _slowest_answer_s(protocols, options)
    check_keys = CHECK_KEYS.with_defaults(progress_within_s=max(CheckLimits.progress_within_s, answer_s))
    limits = check_keys.read(document.get_table("checks", {}))
    limits.pop("file", None)
    campaign = Campaign(
        **values,
        timing=read_board_settings(document),
        options=options,
        workload=read_workload(document, values["duration_s"], protocols, answer_s),
        waits=read_waits(document, values["duration_s"]),
        checks=CheckLimits(**limits),
        sites=read_sites(document.get_table("sites")) if "sites" in document else None,
    )
    steps = read_steps(document, campaign.workload.model, protocols, is_shrunk=campaign.checks.allow_idle_faults)
    campaign = replace(campaign, steps=steps, leading=read_leading(document))
    if not campaign.workload.has_load and "operations_at_least" not in document.get_table("checks", {}):
        campaign = replace(campaign, checks=replace(campaign.checks, operations_at_least=0))
    return _add_surroundings(campaign, document)


def _read_board_counts(table: TomlTable, max_voters: int) -> tuple[int, int]:
    """Returns (voters, learners)."""
    voter_count = CAMPAIGN_KEYS.get(table, "voters", integer_in(1, max_voters))
    if "boards" not in table:
        return voter_count, CAMPAIGN_KEYS.get(table, "learners", integer_in(0, MAX_SIMULATED_BOARDS - voter_count))
    if "learners" in table:
        raise table.make_error("boards", "cannot be combined with learners", "one of the two")
    board_count = CAMPAIGN_KEYS.get(table, "boards")
    return min(voter_count, board_count), max(0, board_count - voter_count)


def _add_surroundings(campaign: Campaign, document: TomlTable) -> Campaign:
    """Reads [network], [churn], [outages], [sim] and [chance]."""
    network = read_network(document.get_table("network")) if "network" in document else None
    outages = read_outages(document.get_table("outages"), campaign.duration_s) if "outages" in document else OutageLog()
    labels = [name for fault in outages.faults for name in fault.select or ()]
    if network is not None and network.topology == LISTED:
        labels += [name for link in network.links for name in (link.first, link.second)]
    campaign_table = document.get_table("campaign")
    if len(names := campaign.names) > campaign.boards:
        raise campaign_table.make_error(
            "names", f"there are {len(names)}", f"one for each of {format_count(campaign.boards, 'board')}"
        )
    return replace(
        campaign,
        faults=(*campaign.faults, *outages.faults),
        outage_log=outages,
        network=network,
        churn=read_churn(document.get_table("churn")) if "churn" in document else None,
        sim=read_sim_timing(document.get_table("sim", {})),
        chance=read_chance(document),
        names=names or derive_field_names(labels, campaign.boards, document.source),
    )


def read_faults_and_check(document: TomlTable, duration_s: float, sources: Mapping[str, str]) -> dict[str, Any]:
    """Reads the fields of Campaign that all subjects have. sources: the files of the user's protocols."""
    for table in document.get_table_array("fault"):
        if "body" in table and not _find_campaign_part(document).has_message_bodies:
            raise table.make_error("body", "only the messages of a [program] have a body", "kinds and height")
    checks_table = document.get_table("checks", {})
    custom_sources, checker_path, nemesis = {}, "", None
    if (file := CHECK_KEYS.get(checks_table, "file")) and not _is_bundled_protocol(checks_table, file):
        checker, text = _read_custom_source(checks_table, "file", file)
        custom_sources = {checker: text}
        if "__file__" in text:  # other plans stay the same in every folder
            checker_path = str((Path(document.source).parent / file).absolute())
        locate_check_file(checker, checker_path)
    if "nemesis" in document:
        times = {name: key.type.limits for name, key in NEMESIS_KEYS.keys.items() if key.stretch}
        within_run = {name: interval_in(limits[0], duration_s) for name, limits in times.items() if limits}
        nemesis = NemesisSpec(**NEMESIS_KEYS.read(document.get_table("nemesis"), **within_run))
    return {
        "source": document.source,
        "document": document,
        "faults": tuple(
            read_fault(table, duration_s, has_wall_clocks=_find_campaign_part(document).has_wall_clocks)
            for table in document.get_table_array("fault")
        ),
        "nemesis": nemesis,
        "checker": next(iter(custom_sources), None),
        "checker_path": checker_path,
        "sources": {**sources, **custom_sources},
    }


def _read_protocols(campaign_table: TomlTable) -> tuple[tuple[str, ...], dict[str, str]]:
    """Returns the protocols' names, and the source of those that are files next to the campaign."""
    sources: dict[str, str] = {}
    names = []
    for name in CAMPAIGN_KEYS.get(campaign_table, "protocols"):
        if _is_bundled_protocol(campaign_table, name):
            names.append(Path(name).stem)
        elif name.endswith(".py"):
            file, text = _read_custom_source(campaign_table, "protocols", name)
            check_imports(file, text)
            names.append(registry.register_custom_protocol(file, text, sibling_files=sources))
            check_declarations(file, text, registry.protocol_module(names[-1]))
            sources[file] = text
        elif name in registry.PROTOCOLS:
            names.append(name)
        else:
            valid_names = tuple(registry.PROTOCOLS)
            raise campaign_table.make_error(
                "protocols",
                f"unknown {short_repr(name)}{spelling_hint(name, valid_names)}",
                f"{', '.join(valid_names)}, or a file such as my.py",
            )
    loaded_protocols = {*names, *(registry.PROTOCOLS[name].acts_as for name in names)}
    for file, text in sources.items():
        check_schema_use(file, text, loaded_protocols)
    return tuple(names), sources


def _is_bundled_protocol(table: TomlTable, file: str) -> bool:
    """Whether this file is a bundled protocol. Campaigns written by `new protocol` name their protocol by file."""
    return file.endswith(".py") and Path(table.source).parent in resources.protocol_folders()


def _read_custom_source(table: TomlTable, key: str, name: str) -> tuple[str, str]:
    """Returns the name and text of a Python file, given its path relative to the campaign."""
    path = Path(table.source).parent / name
    if path.suffix != ".py" or not path.stem.isidentifier():
        raise table.make_error(key, short_repr(name), "a Python file named with letters, digits and _, such as my.py")
    try:
        return path.name, decode_text(path.read_bytes(), MAX_DOCUMENT_BYTES)
    except (OSError, UsageError) as error:
        raise table.make_error(key, f"{path}: {error}", "a file that can be read") from None


def _read_protocol_options(document: TomlTable, protocols: tuple[str, ...]) -> dict[str, dict[str, int]]:
    """Reads the [protocol.NAME] tables, and validates them with the same code that a board uses."""
    tables = document.get_table("protocol", {})
    tables.reject_unknown_keys(*protocols)
    options = {}
    for name in protocols:
        table = tables.get_table(name, {})
        options[name] = {key: table.get_integer(key, -(2**31), 2**31) for key in table.values}
    options = {name: values for name, values in options.items() if values}
    try:
        registry.check_options(protocols, options)
    except ConfigError as error:
        raise UsageError(f"{document.source}: {str(error).replace('options.', 'protocol.', 1)}") from None
    return options


def _slowest_answer_s(protocols: tuple[str, ...], options: Mapping[str, Mapping[str, int]]) -> float:
    """How long a correct board of `work` may take to answer; 0 without it. Default time limits are at least that."""
    if "work" not in protocols:
        return 0.0
    return min(MAX_TIMEOUT_S, slowest_answer_s(registry.option_values("work", options)))
