"""The search as a part of an outage campaign whose boards are a command: `search_s` in [under_test].

It runs after the faults, on a fresh flash, and leaves a summary for the check `power cuts`. Must not judge the run.
"""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from ...config.campaign.planner import Plan
from ...config.campaign.under_test import UnderTest
from ...config.rig.file import Rig
from ...contracts import Progress, quiet
from ...errors import RigError, UsageError
from ...history.stand_ins import StandIns
from ...labs.lab import LabSetup
from ...labs.virtual.command import BoardCommand
from ...labs.virtual.kind import VirtualKind
from ...power_cuts.command_runner import search_command
from ...power_cuts.dialogue import Dialogue
from ...power_cuts.engine import SearchOptions
from ...power_cuts.flash_file import FlashFileTarget
from ...power_cuts.report import command_for_cut, describe_result, write_run_folder
from ...power_cuts.result import PowerCutResult, describe_mildest_cut, first_cut_per_damage_kind
from ...util.patterns import TimeLimitedPattern
from .lab import command_for_search
from .lab.testbed import fill_placeholders

SEARCH_FOLDER = "power-cuts"  # within the run's folder
TIME_AFTER_FINDING_S = 10.0  # by then the verdict is settled
PATTERN_KEYS = ("promised", "found", "saving", "restarts")  # of [under_test], and options of `power-cuts`


def search_in_campaign(plan: Plan, rig: Rig, run_folder: Path, progress: Progress) -> dict[str, Any]:
    """Searches the first board's command. Returns the summary for the run's manifest, also if the search fails."""
    assert plan.under_test is not None
    command, folder = command_for_search(rig), run_folder / SEARCH_FOLDER
    try:
        with _provide_placeholders(plan, rig, command) as values:
            result, rerun_command = _search_board_command(command, values, plan.under_test, folder, progress)
    except (UsageError, RigError) as error:
        return {"verdict": "unknown", "detail": f"the search failed: {error}"}
    report_path = write_run_folder(StandIns.read(run_folder).mask(result), folder, rerun_command)
    return {
        "verdict": result.verdict,
        "detail": describe_result(result),
        "report": report_path.relative_to(run_folder).as_posix(),
        **{name: getattr(result, name) for name in ("ended", "promises", "states", "states_tried")},
        "findings": [
            {
                "damage": f"{cut.what}: {cut.detail}",
                "cut": cut.told,
                "mildest": describe_mildest_cut(cut, result),
                "again": command_for_cut(cut, rerun_command),
            }
            for cut, _ in first_cut_per_damage_kind(result.broken)
        ],
    }


def _uses_ports(command: BoardCommand) -> bool:
    return any(placeholder in word for word in command.words for placeholder in ("{port}", "{free}"))


@contextmanager
def _provide_placeholders(plan: Plan, rig: Rig, command: BoardCommand) -> Iterator[dict[str, Any]]:
    """Yields the values of the command's placeholders. For its ports, a lab runs whose own board stays off."""
    name = plan.boards[0].name
    values: dict[str, Any] = {"name": name, "board": name, "number": 1, "host": "127.0.0.1"}
    if not _uses_ports(command):
        yield values
        return
    with (
        tempfile.TemporaryDirectory(prefix="brownout-") as folder,
        VirtualKind(rig).open_lab("brownout run", LabSetup(Path(folder), plan.boards[:1], 1, {}, None, quiet)) as lab,
    ):
        ports = lab.description["boards"][name]
        yield values | {"port": ports["mqtt_port"], "free": ports["free"]}


def _search_board_command(
    command: BoardCommand, values: dict[str, Any], under_test: UnderTest, folder: Path, progress: Progress
) -> tuple[PowerCutResult, str]:
    """Returns the result, and the `power-cuts` command that makes the same search."""
    argv = [fill_placeholders(word, values) for word in command.words]
    if Path(command.folder) != Path.cwd():
        argv = ["sh", "-c", 'cd "$0" && exec "$@"', command.folder, *argv]
    image = Path(fill_placeholders(command.flash, values)) if command.flash else None
    patterns = {key: text for key in PATTERN_KEYS if (text := getattr(under_test, key))}
    request = under_test.ask
    typed_lines = (fill_placeholders(request.text, values),) if request and not request.topic else ()
    # a program that writes rarely needs a longer recording
    lasts_s = under_test.writes_within_s if under_test.writes_within_s > UnderTest.writes_within_s else None
    options = SearchOptions(
        time_limit_s=under_test.search_s,
        time_after_finding_s=TIME_AFTER_FINDING_S,
        jobs=1 if _uses_ports(command) else None,  # two starts would share a port, or a client's name
        evidence_folder=folder,
        progress=lambda done, total: progress("searching the states that a power cut can leave", done, total),
    )
    pattern_fields: dict[str, Any] = {
        f"{key.removesuffix('s')}_pattern": TimeLimitedPattern(text) for key, text in patterns.items()
    }
    target = FlashFileTarget(shlex.join(argv), size_bytes=command.erased_bytes or None, image=image)
    result = search_command(target, Dialogue(typed_lines=typed_lines, **pattern_fields), options, lasts_s)
    rerun_options = {
        "run": shlex.join(argv),
        "flash": image or command.erased_bytes,
        **{key: text for key, text in patterns.items() if text != getattr(UnderTest, key)},
        "ask": "".join(typed_lines),
        "lasts": lasts_s and f"{lasts_s:g}s",
        "jobs": options.jobs,
    }
    rerun_args = [part for name, value in rerun_options.items() if value for part in (f"--{name}", str(value))]
    return result, shlex.join(["brownout", "power-cuts", *rerun_args])
