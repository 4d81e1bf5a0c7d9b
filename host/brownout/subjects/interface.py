"""The interface of a *subject*: a kind of system that can be under test. Each has a folder here, with a subject.py.

    campaign.subject, plan.subject, run.subject    the subject that the campaign's tables select

Planner, runner, checkers and reports ask the subject what they need to know, and never which one it is. A subject is
imported only when a campaign has its table. The defaults here suit a black box, of which nothing is known.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..contracts import Support
from ..util.plurals import format_count

if TYPE_CHECKING:  # these layers are above this one, so only their types may be named
    from ..checkers.analysis.distribution import Duration
    from ..checkers.analysis.run import Run
    from ..checkers.evidence import Findings
    from ..config.campaign.check_table import CheckRow
    from ..config.campaign.file import Campaign
    from ..config.campaign.planner import Plan
    from ..config.rig.file import Rig
    from ..execution.base_session import BaseSession
    from ..execution.clients import Workload
    from ..history.types import Check
    from ..labs.kinds import RunSetup
    from ..util.toml_keys import TableKeys
    from ..util.toml_reader import TomlTable

# The table of a campaign that selects a subject -> the subject's folder. The first that a campaign has counts.
FOLDER_BY_TABLE = {"under_test": "subjects.own_firmware", "program": "subjects.programs", "server": "subjects.servers"}
DEFAULT_FOLDER = "subjects.protocols"


class Subject:
    """settings: the subject's table, from a campaign, a plan or plan.json; None for the default subject."""

    keys: TableKeys | None = None  # those of its table

    # How its boards are started.
    is_flashed = False  # Brownout puts its own firmware on real boards, so they need a model, and their flash wears
    runs_in_this_process = False  # the simulator calls its code, which is therefore deterministic and can be measured
    needs_virtual_boards = False  # without --rig, real boards are not chosen, since they would not get what it brings
    why_not_simulated = ""  # if set, `shrink` refuses its runs with this reason, and reports do not suggest it
    why_not_replayed = ""  # if set, `replay` refuses its runs with this reason

    # Which faults it supports.
    fault_kinds: Sequence[str] | None = None  # None: all that the rig has
    has_device_proxy = False  # its boards reach the broker through the proxy that does kinds.DEVICE_KINDS and `way`
    stores_by_itself = False  # no journal of Brownout's puts its writes before its messages, so a restart may lose them
    has_message_bodies = False  # a fault can select its messages by `body`

    # What load it takes.
    has_clients = True  # clients send requests, so that progress is due, and operations are counted
    has_examination = False  # at the end, clients examine each board
    can_slow_down = False  # a campaign's times and the boards' timers may be stretched for slow boards
    counts_messages_of_load = False  # messages per operation are a figure, so those of the examination are kept apart

    # What its record holds, and how it is judged.
    reports_state = False  # its boards report their boots and what they hold, in the events of Brownout's schema
    why_judged_at_end = ""  # if set, no violation is found during a run, and --stop-at-violation says so
    may_serve_reads_alone = False  # a `get` may succeed while no write can, so downtime is that of the writes
    lists_every_finding = False  # each finding is an incident of its own, and does not follow from the first
    crashes_show_on_console = False  # a crash is known only by what the board prints
    has_transcript = False  # the lines that each board read and wrote are recorded, for `replay --lines`
    firmware_name = ""  # what lists and comparisons of runs call its boards' software, if that is not Brownout's
    crash_prefix = "{board}:"  # what stands before the error of a crash

    def __init__(self, settings: Any = None) -> None:
        self.settings = settings

    @property
    def plan_fields(self) -> dict[str, Any]:
        """The fields of a Campaign or a Plan that hold its table."""
        return {} if self.keys is None else {"subject_tables": {self.keys.header.strip("[]"): self.settings}}

    # The campaign file.

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        """Reads a campaign that has this subject's table, and keeps that in `Campaign.subject_tables` as JSON."""
        raise NotImplementedError

    def format_tables(self, campaign: Campaign) -> list[str]:
        """The TOML tables that `parse_campaign` reads back, other than [campaign], faults and [checks]."""
        raise NotImplementedError

    def describe_boards(self, campaign: Campaign) -> str:
        """One line about the boards and the duration, for `brownout campaign show`."""
        return f"{format_count(campaign.boards, 'board')}; {campaign.duration_s:g} s"

    def with_other_duration(self, campaign: Campaign) -> Campaign:
        """Adapts a campaign whose duration `--for` changes."""
        return campaign

    def list_own_files(self) -> list[Path]:
        """The user's files that the boards run, apart from those in `Campaign.sources`."""
        return []

    def list_study_warnings(self) -> list[str]:
        """What the user should know before a study's first run."""
        return []

    # The plan.

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        """For every kind of fault, how this rig does it to this subject's boards."""
        allowed = rig.support if self.fault_kinds is None else self.fault_kinds
        return {kind: support if kind in allowed else Support.ABSENT for kind, support in rig.support.items()}

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        """Raises UsageError if this kind of rig cannot run the campaign at all. Must not contact the rig."""

    def list_missing_software(self, rig: Rig) -> list[str]:
        """What a bundled campaign would need on this rig's boards, for lists of the campaigns that a rig can run."""
        return []

    def with_chosen_boards(self, campaign: Campaign, rig: Rig, board_names: Sequence[str]) -> Campaign:
        """Adapts the campaign to the boards that the planner has chosen."""
        return campaign

    def load_code(self) -> None:
        """Prepares this process to run the boards. It may be a worker that has not read the campaign."""

    def board_options(self, plan: Plan) -> dict[str, dict[str, int]]:
        """Protocol -> options that it adds to the boards' configuration."""
        return {}

    # The run.

    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        """Raises UsageError or RigError if the plan cannot run on this rig. Nothing has been started yet."""

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        """The class that carries out the run. run_campaign: `runner.run`, for a run that consists of further runs."""
        raise NotImplementedError

    def create_testbed(self, rig: Rig, setup: RunSetup) -> Any:
        """Returns the boards for that session. They start when it enters the testbed."""
        raise NotImplementedError

    def choose_clients(self) -> type[Workload]:
        """The class that makes the load, if the session is a RunSession."""
        raise NotImplementedError

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        """Those of a plan's protocols whose boards report each change of their digest."""
        return ()

    def finish_run(self, rig: Rig, setup: RunSetup) -> bool:
        """Adds to the folder of a finished run, before it is judged. Returns whether Ctrl-C has cut that short."""
        return False

    def heal_run(self, rig: Rig, folder: Path) -> list[str]:
        """Removes what the killed run in this folder has left, before the rig is healed. Returns what it did."""
        return []

    @classmethod
    def heal_rig(cls, rig: Rig) -> list[str]:
        """Removes what any of its runs may have left on a rig that outlasts runs. Returns what it did."""
        return []

    # The verdict and the report.

    def list_checks(self, plan: Mapping[str, Any], manifest: Mapping[str, Any]) -> list[CheckRow]:
        """The rows of its checks, in the verdict's order. Those for the workload and the user's own check follow."""
        raise NotImplementedError

    def report_void_faults(self, run: Run, findings: Findings) -> list[str]:
        """For the check `faults`: reports the faults that were applied but cannot have acted. Returns their ids."""
        return []

    def judge(self, run: Run) -> dict[str, Any] | None:
        """The contents of verdict.json, if the checks of `list_checks` do not give them."""
        return None

    def measure_catch_up(self, run: Run, recovered_ns: int) -> Duration | None:
        """The catch-up of a fault that ended then, if the boards do not report their state. None: it is unknown."""
        return None

    def add_to_verdict(self, document: dict[str, Any], run: Run, checks: list[Check]) -> None:
        """Adds its own figures to the contents of verdict.json. The terminal and the report show each of `notes`."""

    def render_report(self, folder: Path, verdict: dict[str, Any]) -> str | None:
        """A page of its own; None for the usual one."""
        return None

    def create_live_section(self, plan: Mapping[str, Any]) -> Any:
        """What the live page shows in place of votes and figures; see own_firmware/live_status.py. None: those."""
        return None

    def list_report_sections(self, run: Run, verdict: Mapping[str, Any]) -> list[tuple[str, str]]:
        """(heading, HTML) for each section that it adds to the usual page."""
        return []


@cache
def _import_subject_class(folder: str) -> type[Subject]:
    subject_class: type[Subject] = import_module(f"..{folder}.subject", __package__).SUBJECT
    return subject_class


def find_subject_class(table: str | None) -> type[Subject]:
    """table: a key of FOLDER_BY_TABLE, or None for a campaign that has none of them."""
    return _import_subject_class(DEFAULT_FOLDER if table is None else FOLDER_BY_TABLE[table])


def list_subject_classes() -> list[type[Subject]]:
    return [find_subject_class(table) for table in (None, *FOLDER_BY_TABLE)]


def find_subject(tables: Mapping[str, Any]) -> Subject:
    """tables: the contents of plan.json, or the fields of a campaign or a plan."""
    for table in FOLDER_BY_TABLE:
        if (settings := tables.get(table)) and (isinstance(settings, Mapping) or is_dataclass(settings)):
            return find_subject_class(table)(settings)
    return find_subject_class(None)()
