"""Turns a run that violated a check into a pytest file that fails for the same reason until the firmware is fixed.

The run is shrunk with the firmware that its boards ran. The test runs the shrunk campaign on simulated boards, with
whichever firmware Python imports at that time, so it needs no hardware, no broker and no copy of the run.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from ..config.campaign.toml_format import format_campaign
from ..config.rig.file import load_rig
from ..history.stand_ins import StandIns
from ..shrinking.explicit import read_failed_run
from ..util.outputs import require_output, write_output
from .regression import regression_seeds
from .shrink.shrink import ShrinkResult, shrink_run

DEFAULT_TIME_LIMIT_S = 120.0

TEST_FILE_TEMPLATE = '''"""Made by `brownout export {run} --format test`: {check} was violated by {firmware}.

Fails while simulated boards violate it again with {culprit}.
{found}
"""

from pathlib import Path

from brownout import violations

CHECK = {check!r}
SEEDS = {seeds!r}
CAMPAIGN = """\\
{campaign}"""
{sources}

def test_{name}(tmp_path: Path) -> None:
    (tmp_path / "campaign.toml").write_text(CAMPAIGN{place}, encoding="utf-8")
{copying}    assert violations(tmp_path / "campaign.toml", CHECK, SEEDS) == []
'''

# For a campaign with its own protocols and check: fixed versions of those files go next to the test.
SOURCES_TEMPLATE = """SOURCES = {sources!r}  # as the run had them; a file of that name beside this one counts instead
"""
COPY_SOURCES_CODE = """    for name, text in SOURCES.items():
        own = Path(__file__).with_name(name)
        (tmp_path / name).write_text(own.read_text(encoding="utf-8") if own.exists() else text, encoding="utf-8")
"""


# For a run of a program: the program is not copied, but found relative to the test's folder.
PROGRAM_FOLDER_TEMPLATE = '.replace("FOLDER", str(Path(__file__).parent.resolve() / {folder!r}))'


def export(
    run: Path,
    out: Path | None = None,
    *,
    check: str | None = None,
    time_limit_s: float = DEFAULT_TIME_LIMIT_S,
    progress: Callable[[str, dict[str, int]], None] = lambda _step, _size: None,
) -> Path:
    """Writes the test to `out` or ./test_<campaign>_<check>.py, and returns its path. UsageError: nothing to test."""
    recorded_run, stand_ins = read_failed_run(run), StandIns.read(run)
    recorded_run = replace(recorded_run, plan_json=stand_ins.restore(recorded_run.plan_json))
    require_output(out or Path("test_of_a_run.py"))
    shrink_result = shrink_run(recorded_run, load_rig("sim"), check=check, time_limit_s=time_limit_s, progress=progress)
    shrink_result = stand_ins.mask(shrink_result)
    seed = int(recorded_run.plan_json["seed"])
    name = re.sub(r"\W+", "_", f"{recorded_run.plan_json['campaign']}_{shrink_result.check}")
    path = out or Path(f"test_{name}.py")
    write_output(path, _render_test_source(run, path, name, seed, shrink_result, recorded_run.history.manifest))
    return path


def _render_test_source(
    run: Path, path: Path, name: str, seed: int, shrink_result: ShrinkResult, manifest: object
) -> str:
    boards = manifest.get("boards", []) if isinstance(manifest, dict) else []
    firmware = (boards[0].get("firmware") if boards else None) or "of that run"
    minimal_campaign, program = shrink_result.campaign, shrink_result.campaign.program
    if program is not None:
        minimal_campaign = replace(minimal_campaign, program=replace(program, folder="FOLDER"))
    campaign_toml = format_campaign(minimal_campaign, f"Shrunk from seed {seed}: violates {shrink_result.check}.")
    custom_sources = dict(shrink_result.campaign.sources)
    return TEST_FILE_TEMPLATE.format(
        run=run.name,
        check=shrink_result.check,
        firmware=f"the firmware {firmware}" if program is None else f"`{' '.join(program.run)}`",
        found="It did in {violated} of {runs} runs with fresh seeds.".format_map(shrink_result.fresh_runs or {}),
        seeds=regression_seeds(seed),
        campaign=campaign_toml.replace("\\", "\\\\").replace('"""', '\\"\\"\\"'),
        culprit=f"{' and '.join(custom_sources)} beside this file (else as the run had them)"
        if custom_sources
        else "the firmware that Python imports"
        if program is None
        else f"`{' '.join(program.run)}`",
        place=""
        if program is None
        else PROGRAM_FOLDER_TEMPLATE.format(folder=os.path.relpath(program.folder, path.absolute().parent)),
        sources=SOURCES_TEMPLATE.format(sources=custom_sources) if custom_sources else "",
        copying=COPY_SOURCES_CODE if custom_sources else "",
        name=name.replace("-", "_"),
    )
