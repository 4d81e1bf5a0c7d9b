"""`brownout new outage` for virtual boards, which are a command or run a MicroPython project."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from ..config.campaign.file import Campaign, CampaignPart, load_campaign
from ..config.campaign.shared_state import OTHERS
from ..config.campaign.under_test import UnderTest, is_index_url
from ..config.rig.file import Rig, load_rig
from ..config.rig.health_checks import BoardOverrides
from ..contracts import Support
from ..errors import NotSimulatedError, RigError, UsageError
from ..labs.virtual import VirtualSpec
from ..subjects.own_firmware.lab import command_for_search
from ..subjects.own_firmware.projects.project import Project, list_roles, load_project
from ..subjects.own_firmware.wizard import wizard
from ..subjects.own_firmware.wizard.boot_check import BootOutcome, plan_boot
from ..subjects.own_firmware.wizard.cluster_interview import limit_election
from ..subjects.own_firmware.wizard.cluster_suggestions import do_clients_talk
from ..subjects.own_firmware.wizard.field_outages import FaultTargets
from ..subjects.own_firmware.wizard.listening import OutputCapture
from ..subjects.own_firmware.wizard.obstacles import HEARS_ITSELF_NOTE
from ..subjects.own_firmware.wizard.project_trial import try_project
from ..subjects.own_firmware.wizard.storage_patterns import captured_keys
from ..subjects.own_firmware.wizard.trial_run import TrialOptions, try_virtual_boards
from ..util.outputs import write_output
from ..util.toml_reader import read_toml
from ..util.toml_writer import format_table
from .common import find_local_rig_files
from .new_outage_steps import RIG_FILE, CampaignOptions, adapt_fault_targets, interview_with_notes, print_next_steps
from .printing import echo_line

BOOT_SEED = 1
MAX_IDLE_SHARE = 0.1  # of a processor, for boards that mostly wait
TRIAL_SETTINGS = (
    "program",
    "programs",
    "library",
    "certificate",
    "key",
    "files",
    "board_files",
    "board",
    "heap_kib",
    "own_networks",
    "web_answer",
)


def write_campaign(
    rig: Rig, board_count: int | None, trial: TrialOptions, options: CampaignOptions, rig_text: str | None = None
) -> None:
    """rig_text: the contents of the rig file, if it is new. board_count: None if the user has not chosen one."""
    notify, can_simulate = partial(echo_line, err=True), False
    if trial.under_test.program:
        trial, observations, can_simulate = _try_project(rig, board_count, trial, notify)
    else:
        observations = try_virtual_boards(rig, board_count or 1, trial, notify)
        if board_count is None and do_clients_talk([*observations.clients.values()] * 2):
            notify(HEARS_ITSELF_NOTE)
    settings, path = trial.under_test, options.path

    def try_boot(answers: UnderTest) -> BootOutcome:
        boards = [*observations.lines]
        campaign = plan_boot(_add_trial_settings(answers, settings, boards), len(boards))
        return _boot(campaign, load_rig("sim") if can_simulate else rig)

    interview = interview_with_notes(observations, options.patterns, try_boot)
    for name in interview.idle_boards:
        notify(f"warning: {name} showed no health signal, so a run will fail it; have it print a line regularly")
    under_test = _add_trial_settings(interview.under_test, settings, [*observations.lines])
    under_test = limit_election(under_test, observations)
    if under_test.leads and under_test.leads.boards:
        advice = "; one more of --boards would test an election" if len(under_test.leads.boards) == 1 else ""
        notify(f"note      only {' and '.join(under_test.leads.boards)} led or followed (`boards` in `leads`){advice}")
    if not options.night:
        under_test = replace(under_test, labs=_limit_labs(rig, under_test, observations))
    boards = [*observations.lines]
    fault_targets = FaultTargets(
        boards,
        [*observations.clients],
        boards,
        rig.support,
        has_wifi_switch=bool(settings.program),
        has_uplink_switch=bool(settings.program),
    )
    fault_targets = adapt_fault_targets(fault_targets, observations, interview, options.long_outage_s)
    campaign = wizard.build_campaign(under_test, fault_targets, night=options.night)
    _note_missing_write_cuts(rig, observations)
    with suppress(UsageError):  # without a flash there is nothing to search
        command_for_search(rig)
        campaign = wizard.add_power_cut_search(campaign)
    if rig_text is not None:
        write_output(RIG_FILE, rig_text)
    rig_name = "sim" if can_simulate else rig.name if settings.program else rig.source
    campaign = CampaignPart.of(campaign.subject).with_paths_from(campaign, path.parent)
    write_output(path, wizard.format_without_secrets(campaign, str(path), rig_name, options.stand_ins))
    print_next_steps(fault_targets, path, rig_name if rig_text is None else None)


def _boot(campaign: Campaign, rig: Rig) -> BootOutcome:
    """Runs a campaign as `brownout run` does, and keeps nothing of it."""
    from .. import runner
    from ..config.campaign.planner import plan
    from ..labs.simulated.runs import simulate

    try:
        if rig.place.imports_firmware:
            return BootOutcome.from_checks(simulate(plan(campaign, rig, BOOT_SEED), rig, traced=False).checks)
        with tempfile.TemporaryDirectory(prefix="brownout-") as folder:
            return BootOutcome.from_checks(runner.run(campaign, rig, BOOT_SEED, Path(folder)).document["checks"])
    except NotSimulatedError:
        return _boot(campaign, load_rig("virtual"))
    except RigError as error:
        return BootOutcome(has_started=False, problem=str(error))


def _add_trial_settings(answers: UnderTest, settings: UnderTest, boards: Sequence[str]) -> UnderTest:
    """Adds to the interview's answers the settings with which the boards were tried."""
    named_boards = {}
    for name in boards:
        # Each board has a port of its own, so it needs an identity only where that removes an obstacle.
        identity = {key: getattr(settings.board_overrides(name), key) for key in ("client_id", "mac", "address")}
        if (overrides := replace(answers.board_overrides(name), **identity)) != BoardOverrides():
            named_boards[name] = overrides
    return replace(answers, boards=named_boards, **{name: getattr(settings, name) for name in TRIAL_SETTINGS})


def _note_missing_write_cuts(rig: Rig, observations: OutputCapture) -> None:
    if rig.support["cut_mid_write"] is Support.ABSENT:
        requirement = rig.place.describe_missing_support("cut_mid_write", ())
        echo_line(
            f"note      the power is never cut inside a write{f'; that needs {requirement}' if requirement else ''}",
            err=True,
        )
    elif not observations.has_written_flash:
        echo_line(
            "note      the flash did not change after startup, so at most one cut waits for a write;"
            " if it writes rarely, use a longer --listen",
            err=True,
        )


def _try_project(
    virtual_rig: Rig, board_count: int | None, trial: TrialOptions, notify: Callable[[str], None]
) -> tuple[TrialOptions, OutputCapture, bool]:
    """Returns the options with the keys that the boards need, what the boards did, and whether they were simulated."""
    role_count = len(trial.under_test.programs)
    if board_count is not None and board_count < role_count:
        raise UsageError(f"--boards: the project has {role_count} programs, and each needs a board")
    board_count = board_count or role_count or None
    if not trial.under_test.certificate:
        try:
            return *try_project(load_rig("sim"), board_count, trial, notify), True
        except NotSimulatedError as error:
            notify(f"note      {error}")
    notify("Trying the project's buttons and pages in real time ...")
    return *try_project(virtual_rig, board_count, trial, notify), False


def _limit_labs(rig: Rig, under_test: UnderTest, observations: OutputCapture) -> int:
    """How many copies of these boards can run side by side; 0 if all."""
    command = rig.place.command if isinstance(rig.place, VirtualSpec) else None
    is_storing = captured_keys(under_test.promised, observations.distinct_lines)
    if command is not None and is_storing and not any("{flash}" in word for word in command.words):
        count, reason = 1, "the program keeps its data outside {flash}"
    elif observations.processor_share > MAX_IDLE_SHARE:
        count = max(1, int(len(os.sched_getaffinity(0)) / 2 / observations.processor_share))
        reason = f"the boards use {observations.processor_share:.0%} of a processor"
    else:
        return 0
    echo_line(f"note      the kinds of outage run {count} at a time (`labs`), since {reason}", err=True)
    return min(count, 100)


def add_project(trial: TrialOptions, paths: Sequence[Path], library: str, board_kind: str | None) -> TrialOptions:
    """Returns the options with which virtual boards run this project, and says what they get beside its files."""
    library = _resolve_library(library)
    roles = list_roles(paths[0]) if len(paths) == 1 else list(paths)
    projects = [load_project(role, library) for role in roles]
    notes = [f"b{number} runs {role} (`program`)" for number, role in enumerate(roles, 1) if len(roles) > 1]
    notes += dict.fromkeys(note for project in projects for note in project.notes)
    if not board_kind:
        board_kind, board_note = _choose_board(projects)
        notes.append(board_note)
        trial = replace(trial, other_board=_find_other_board(projects, board_kind))
    for note in notes:
        echo_line(f"note      {note}", err=True)
    under_test = replace(
        trial.under_test,
        program=str(roles[0].absolute()),
        programs=_assign_programs(roles),
        library=library,
        board=board_kind,
        files=_choose_settings_files(projects),
    )
    return replace(trial, under_test=under_test)


def _resolve_library(library: str) -> str:
    if not library or is_index_url(library):
        return library
    if not Path(library).is_dir():
        raise UsageError(f"--library: {library} is no folder; allowed: a folder, or the URL of an index for mip")
    return str(Path(library).absolute())


def _assign_programs(roles: Sequence[Path]) -> dict[str, str]:
    """Each role gets one board, and the last gets all others. Empty if there is only one."""
    if len(roles) == 1:
        return {}
    names = [*(f"b{number}" for number in range(1, len(roles))), OTHERS]
    return {name: str(role.absolute()) for name, role in zip(names, roles, strict=True)}


def _choose_board(projects: Sequence[Project]) -> tuple[str, str]:
    """Returns the campaign's `board` and a note. The key stays empty for a guess, and if the roles differ."""
    if kinds := sorted({project.find_board() for project in projects} - {""}):
        return kinds[0] if len(kinds) == 1 else "", f"assuming --board {' and '.join(kinds)}"
    guesses = " and ".join(sorted({project.guess_board() for project in projects}))
    return "", f"assuming --board {guesses}; the code does not say, so outages of Wi-Fi are tried on both kinds"


def _find_other_board(projects: Sequence[Project], board_kind: str) -> str:
    """The second kind, if each program that has signs of the chosen one also has signs of that. Else empty."""
    signs = [boards for project in projects if (boards := project.list_boards())]
    return signs[0][1] if board_kind and all(len(boards) > 1 for boards in signs) else ""


def _choose_settings_files(projects: Sequence[Project]) -> dict[str, str]:
    """A settings.json is written for a program that reads one and has none, or has one with {host} or {port} in it."""
    bundled = load_campaign("outage").under_test
    assert bundled is not None
    files = {}
    for name, default_text in bundled.files.items():
        readers = [project for project in projects if name in project.source]
        texts = {project.files.get(name, default_text.encode()).decode(errors="replace") for project in readers}
        if len(texts) == 1 and re.search("{host}|{port}", text := texts.pop()):
            files[name] = text
    return files


def rig_file_runs_command() -> bool:
    """Whether this folder's rig file has boards that are a command, as after --run."""
    virtual_table = read_toml(RIG_FILE).get("virtual") if RIG_FILE.is_file() else None
    return isinstance(virtual_table, dict) and "run" in virtual_table


def format_command_rig_file(command: str, flash: str | None, *, force: bool) -> str:
    if str(RIG_FILE) in find_local_rig_files():
        raise UsageError(f"{RIG_FILE} lists real boards; use --run in another folder")
    entries = {"run": command, "flash": flash}
    text = f"# Each board is this command; see docs/guides/emulators.md.\n{format_table('[virtual]', entries)}"
    if RIG_FILE.exists() and not force and not (RIG_FILE.is_file() and RIG_FILE.read_bytes() == text.encode()):
        raise UsageError(f"{RIG_FILE} already exists; allowed: --force, or --rig {RIG_FILE} instead of --run")
    return text
