"""A subject is a folder, not a branch in others: the rest of the source must not ask which one it has."""

import inspect
import re
import tomllib
from importlib import import_module
from importlib.util import find_spec

import grimp
import pytest
from brownout import load_campaign, load_rig
from brownout.checkers.analysis.holdings.state_part import StatePart
from brownout.checkers.analysis.run.verdict_part import VerdictPart
from brownout.config.campaign.check_table import ChecksPart
from brownout.config.campaign.file import CampaignPart, parse_campaign
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.plan_part import PlanPart
from brownout.config.campaign.planner import plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.execution.base_session import BaseSession
from brownout.execution.session import ClientsPart
from brownout.labs.run_part import RunPart
from brownout.output.report_part import ReportPart
from brownout.subject_table import Subject, SubjectPart, find_subject, list_subject_folders
from brownout.subjects.own_firmware.lab.session import OutageSession
from brownout.subjects.own_firmware.lab.trials import TrialsSession
from brownout.subjects.own_firmware.sags.sag_run import SagSearchSession
from brownout.util.toml_reader import TomlTable

PARTS = (Subject, CampaignPart, PlanPart, ChecksPart, RunPart, ClientsPart, VerdictPart, StatePart, ReportPart)
MAX_MEMBERS = 12
PROGRAM_CAMPAIGN = '[campaign]\nname = "a"\nduration_s = 5\nvoters = 3\n[program]\nrun = ["sh"]\nspeaks = "{}"\n'


def parse_text(text):
    return parse_campaign(TomlTable(tomllib.loads(text), "a.toml"))


def list_members(part):
    return {name for name in vars(part) if not name.startswith("_")} - {"file"}


@pytest.mark.rest
def test_only_commands_and_runner_import_a_subject():
    """Subjects do not import each other either, so each can be read alone."""
    graph = grimp.build_graph("brownout", cache_dir=None)
    for folder in list_subject_folders():
        package = f"brownout.subjects.{folder}"
        modules = {package, *graph.find_descendants(package)}
        importers = set().union(*map(graph.find_modules_that_directly_import, modules)) - modules
        # This adversary is made for one subject. It needs the search, which lies above all subjects.
        importers = {module for module in importers if not module.startswith("brownout.search.adversary.applications.")}
        assert {module for module in importers if module.split(".")[1] not in ("cli", "driving", "runner")} == set()


@pytest.mark.parametrize("part", PARTS)
def test_parts_are_small_and_typed(part):
    assert 0 < len(list_members(part)) <= MAX_MEMBERS
    assert not re.search(r"\bAny\b", inspect.getsource(part))


@pytest.mark.parametrize("folder", list_subject_folders())
def test_subject_overrides_members_only_in_their_own_part(folder):
    """A member in a class that does not implement its part would never be asked for."""
    assert {*PARTS} == {*SubjectPart.__subclasses__()}
    for file in {part.file for part in PARTS}:
        if find_spec(module_name := f"brownout.subjects.{folder}.{file}"):
            subject_class = import_module(module_name).SUBJECT
            for part in PARTS:
                if list_members(subject_class) & list_members(part):
                    assert part.find_class(folder) is subject_class, part


@pytest.mark.parametrize("session_class", [OutageSession, TrialsSession, SagSearchSession])
def test_outage_sessions_override_only_public_steps(session_class):
    inherited = {name for base in session_class.__mro__[1:] for name in vars(base)}
    assert issubclass(session_class, BaseSession)
    assert [name for name in vars(session_class) if name in inherited and re.match("_[a-z]", name)] == []


@pytest.mark.parametrize(
    ("read_campaign", "class_name"),
    [
        (lambda: load_campaign("demo"), "Replicas"),
        (lambda: load_campaign("outage"), "OwnFirmware"),
        (lambda: parse_text(PROGRAM_CAMPAIGN.format("lines")), "Programs"),
        (lambda: parse_text(PROGRAM_CAMPAIGN.format("maelstrom")), "Programs"),
    ],
)
def test_subject_survives_plan_and_campaign_file(read_campaign, class_name):
    campaign, rig = read_campaign(), load_rig("virtual")
    run_plan = plan(campaign, rig, 1)
    document = run_plan.to_document()
    subjects = [campaign.subject, run_plan.subject, find_subject(document), parse_plan(document).subject]
    subjects.append(parse_text(format_campaign(campaign)).subject)
    assert {type(subject).__name__ for subject in subjects} == {class_name}
    assert parse_plan(document).to_document() == document
