"""Reads and writes a campaign with [under_test]."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from ...config.campaign.chance import read_chance
from ...config.campaign.file import CAMPAIGN_KEYS, CHECK_KEYS, Campaign, CheckLimits, read_faults_and_check
from ...config.campaign.observed_values import OBSERVE_KEYS
from ...config.campaign.shared_state import INPUT_KEYS, STATE_KEYS
from ...config.campaign.under_test import LINE, UnderTest, read_under_test
from ...config.campaign.waits import ANSWERED, PROVEN, UP, Wait, read_waits
from ...config.campaign.workload import WorkloadPlan
from ...config.faults.kinds import BLACK_BOX_FAULTS, FOR_GOOD, KINDS
from ...config.rig.boards import MAX_BOARDS
from ...config.rig.health_checks import RUNNING_SIGN
from ...config.rig.sim_timing import read_sim_timing
from ...history.secret_forms import STAND_IN
from ...history.stand_ins import TABLE_SUFFIX, StandIns
from ...protocols.check_file import wants_observations
from ...util.toml_keys import integer_in, texts_of
from ...util.toml_reader import TomlTable
from ...util.toml_writer import format_table
from .serving.campaign import add_clients

TABLES = ("campaign", "under_test", "fault", "wait", "nemesis", "checks", "sweep", "sim", "chance")
CLIENT_TABLES = ("workload", "operation", "load")
LIMIT_KEYS = ("converge_within_s", "unjudged_faults_percent", "allow_idle_faults", "search")


def parse_outage_campaign(document: TomlTable) -> Campaign:
    """Parses an outage test: a campaign for third-party firmware, which is observed only from outside."""
    has_clients = bool(document.get_table("under_test").values.get("requests"))
    for name in () if has_clients else CLIENT_TABLES:
        if name in document:
            raise document.make_error(name, "clients do not know how to ask", "beside [under_test.requests]")
    document.reject_unknown_keys(*TABLES, *(CLIENT_TABLES if has_clients else ()))
    checks = document.get_table("checks", {})
    checks.reject_unknown_keys(*(CHECK_KEYS if has_clients else ("file", *LIMIT_KEYS)))
    values = CAMPAIGN_KEYS.without("voters", "learners", "serial_only", "protocols", "names").read(
        document.get_table("campaign"),
        boards=integer_in(1, MAX_BOARDS),
        expects=texts_of('a list of names of checks, such as ["remembers"]'),
    )
    values["voters"] = values.pop("boards", 3)
    for table in document.get_table_array("fault"):
        if FOR_GOOD in table:
            raise table.make_error(FOR_GOOD, "an outage test judges how boards come back", "for_s")
    campaign = Campaign(
        **values,
        **read_faults_and_check(document, values["duration_s"], {}),
        workload=WorkloadPlan(clients=0, operations_per_s=0.0, mix={}, rumours_per_s=0.0),
        checks=CheckLimits(operations_at_least=0, **{key: CHECK_KEYS.get(checks, key) for key in LIMIT_KEYS}),
        sim=read_sim_timing(document.get_table("sim", {})),
        chance=read_chance(document),
        waits=_read_waits(document, values["duration_s"], has_clients),
        under_test=read_under_test(document.get_table("under_test")),
    )
    assert campaign.under_test is not None
    has_rules = wants_observations(campaign.checker, campaign.sources)
    campaign = replace(campaign, under_test=replace(campaign.under_test, has_rules=has_rules))
    if has_clients:
        campaign = add_clients(campaign, document)
    for table in document.get_table("under_test").get_table_array("inputs"):
        table.get_seconds("at_s", 0, campaign.duration_s, 0.0)  # a later one would never be given
    for kind in campaign.kinds:
        if kind not in BLACK_BOX_FAULTS:
            allowed = ", ".join(name for name in KINDS if name in BLACK_BOX_FAULTS)
            raise document.make_error("fault", f"{kind} needs boards with Brownout's firmware", allowed)
    return _restore_secrets(campaign) if STAND_IN.search(f"{document.values} {campaign.sources}") else campaign


def _restore_secrets(campaign: Campaign) -> Campaign:
    """A campaign that Brownout wrote has stand-ins, which would not match what the real program prints."""
    from .projects.stored import find_project_secrets

    path = Path(campaign.source)
    campaign = StandIns.read(path.parent, path.stem + TABLE_SUFFIX).restore(campaign)
    assert campaign.under_test is not None
    return find_project_secrets(campaign.under_test).restore(campaign)


def _read_waits(document: TomlTable, duration_s: float, has_clients: bool) -> tuple[Wait, ...]:
    for table in document.get_table_array("wait"):
        if "message" in table:
            raise table.make_error("message", "Brownout does not know the messages of your firmware", "until")
        table.get_choice("until", (PROVEN, UP, ANSWERED) if has_clients else (PROVEN, UP))
    return read_waits(document, duration_s)


def format_under_test(under_test: UnderTest) -> str:
    settings = asdict(under_test)
    overrides_by_board = settings.pop("boards")
    settings["ask"] = settings["ask"] and {key: value for key, value in settings["ask"].items() if value}
    settings["program"] = settings.pop("programs") or under_test.program
    settings["files"] = {**under_test.files, **settings.pop("board_files")}
    settings |= {key: STATE_KEYS.values_of(sign) for key, sign in under_test.state_signs.items()}
    settings["observe"] = {name: OBSERVE_KEYS.values_of(value) for name, value in under_test.observe.items()}
    del settings["has_rules"], settings["requests"]
    settings["inputs"] = [INPUT_KEYS.values_of(entry) for entry in under_test.inputs]
    # The default patterns ask for no test, and a file that names them would seem to.
    settings |= {key: "" for key in ("promised", "found", "saving") if settings[key] == getattr(UnderTest, key)}
    tables = {"[under_test]": settings} | {
        f"[under_test.boards.{name}]": overrides for name, overrides in overrides_by_board.items()
    }
    sections = [format_table(header, _under_test_toml_values(values)) for header, values in tables.items()]
    for name, form in under_test.requests.items():
        sections.append(format_table(f"[under_test.requests.{name}]", form.to_table()))
    return "\n".join(sections)


def _under_test_toml_values(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the keys that are set, with `works` and `alone` in the form used in a file."""
    toml_values = {
        key: dict([value]) if key in ("works", "alone") else value for key, value in settings.items() if value
    }
    if settings["works"] == RUNNING_SIGN:
        return {**toml_values, "works": {"running": True}}
    if settings["works"] and settings["works"][0] == LINE and not settings["alone"]:
        return {"works": toml_values["works"], "alone": False, **toml_values}
    if settings["alone"] and settings["alone"] == settings["works"] and settings["works"][0] == LINE:
        del toml_values["alone"]  # a line serves as both by default
    return toml_values
