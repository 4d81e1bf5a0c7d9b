"""The catalogue of known bugs fits the firmware of today: each patch applies, changes one place, and compiles.

That the swarm finds them is the work of tools/mutants.py; a few that are found soon are hunted here.
"""

from __future__ import annotations

import ast
import functools
import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import mpy_cross
import mutants
import pytest
from brownout import checkers
from brownout.config.campaign.file import Campaign, load_campaign
from brownout.util import resources

pytestmark = pytest.mark.rest

MIN_MUTANT_COUNT = 30
ROOT = Path(__file__).resolve().parents[3]


CATALOGUE = mutants.read_catalogue()
# known bugs that no search has shown yet
UNDETECTED_MUTANTS = mutants.read_catalogue(mutants.CATALOGUE_FOLDER / "unfound")
for_each_mutant = pytest.mark.parametrize("mutant", CATALOGUE, ids=[mutant.name for mutant in CATALOGUE])


MODULES = resources.firmware_files(ROOT / "firmware" / "brownout_node")


def original_source(mutant) -> str:
    return MODULES[f"brownout_node/{mutant.file}"].read_text(encoding="utf-8")


@functools.cache
def ast_dump(source: str) -> str:
    return ast.dump(ast.parse(source))


def load_mutant_campaign(mutant) -> Campaign:
    return load_campaign(mutants.find_campaign(mutant))


@functools.cache
def known_check_names() -> set[str]:
    """What the checks call themselves, by the documentation of none but their own code."""
    files = [*Path(checkers.__file__).parent.glob("*.py"), *ROOT.glob("firmware/protocols/*/check_*.py")]
    return {name for file in files for name in re.findall(r'Findings\("(\w+)"', file.read_text())}


def test_catalogue_is_large_and_diverse() -> None:
    assert len(CATALOGUE) >= MIN_MUTANT_COUNT
    assert len({mutant.name for mutant in CATALOGUE}) == len(CATALOGUE)
    assert len({(mutant.file, mutant.old, mutant.new, mutant.campaign) for mutant in CATALOGUE}) == len(CATALOGUE)
    assert {mutant.file.partition("/")[0] for mutant in CATALOGUE} == {"core", "degraded.py", "storage", "transport"}
    for file in ("core/step.py", "core/vote.py", "core/gossip.py", "core/membership.py", "storage/journal.py"):
        assert any(mutant.file == file for mutant in CATALOGUE), file


def test_mutants_usually_cite_published_bugs() -> None:
    uncited_names = [mutant.name for mutant in CATALOGUE if mutant.inspired_by.startswith("none known")]
    assert len(uncited_names) <= len(CATALOGUE) // 4, uncited_names


@for_each_mutant
def test_mutant_description_is_complete(mutant) -> None:
    assert (mutants.CATALOGUE_FOLDER / f"{mutant.name}.toml").is_file()
    assert mutant.summary.endswith(".") and len(mutant.summary) > 30
    assert len(mutant.inspired_by) >= len("none known")
    assert mutant.expected and set(mutant.expected) <= known_check_names()
    campaign = load_mutant_campaign(mutant)
    assert campaign.kinds or campaign.workload.operations, "a campaign without faults finds little"


@pytest.mark.repeats(keep=139)
@for_each_mutant
def test_patch_changes_exactly_one_location(mutant) -> None:
    source = original_source(mutant)
    patched = mutants.apply_mutation(mutant, source)
    offset = source.index(mutant.old)
    assert patched == source[:offset] + mutant.new + source[offset + len(mutant.old) :]
    assert ast.dump(ast.parse(patched)) != ast_dump(source), "no change of behaviour"


def test_every_patch_compiles_for_boards(tmp_path: Path) -> None:
    def compile_error(mutant) -> str:
        file = tmp_path / f"{mutant.name}.py"
        file.write_text(mutants.apply_mutation(mutant, original_source(mutant)), encoding="utf-8")
        command = [mpy_cross.mpy_cross, "-o", str(file.with_suffix(".mpy")), str(file)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return f"{mutant.name}: {result.stderr}" if result.returncode else ""

    with ThreadPoolExecutor(2) as pool:
        assert [error for error in pool.map(compile_error, CATALOGUE) if error] == []


def test_patch_for_other_firmware_is_rejected() -> None:
    mutant = CATALOGUE[0]
    with pytest.raises(ValueError, match="moved on"):
        mutants.apply_mutation(mutant, original_source(mutant) + mutant.old)
    with pytest.raises(ValueError, match="moved on"):
        mutants.apply_mutation(mutant, "")


def test_custom_campaigns_are_used_and_unique() -> None:
    custom_names = {file.stem for file in mutants.CAMPAIGNS_FOLDER.glob("*.toml")}
    assert custom_names <= {mutant.campaign for mutant in CATALOGUE}
    assert not custom_names & set(resources.bundled_campaigns())


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    ["quorum-off-by-one", "lock-forgotten-at-boot", "prevote-twice-after-reboot", "wiped-board-votes",
     "tombstone-outvoted", "promises-stored-in-batches", "weights-ignored", "two-proposers-a-height",
     "laggard-restarts-the-timeout", "idle-voter-never-polls", "precommit-proves-nothing", "never-reroutes"],
)  # fmt: skip
def test_mutant_is_detected_without_false_alarms(name: str) -> None:
    hunt = mutants.hunt_until_confirmed(mutants.read_mutant(name), 200, 60.0)
    assert hunt.is_found and not hunt.error and not hunt.alarms, hunt
    assert hunt.operations > 0 and hunt.boards >= 3


def test_undetected_mutants_apply_and_have_tests() -> None:
    files = [*ROOT.glob("tests/unit/**/test_*.py"), *ROOT.glob("firmware/protocols/*/test_*.py")]
    tests = "".join(file.read_text(encoding="utf-8") for file in files)
    for mutant in UNDETECTED_MUTANTS:
        ast.parse(mutants.apply_mutation(mutant, original_source(mutant)))
        assert f'@pytest.mark.bug("{mutant.name}")' in tests


def test_readme_bug_count_matches_catalogue() -> None:
    readme = " ".join((ROOT / "README.md").read_text(encoding="utf-8").split())
    assert f"[{len(CATALOGUE) + len(UNDETECTED_MUTANTS)} known bugs]" in readme
    assert f"finds {len(CATALOGUE)} of them" in readme


def test_every_mutant_is_documented() -> None:
    """As it is in the catalogue, and found; `make mutants` writes the page."""
    rows = mutants.parse_table_rows(mutants.MUTANTS_PAGE.read_text(encoding="utf-8"))
    assert sorted(rows) == sorted(mutant.name for mutant in CATALOGUE)
    for mutant in CATALOGUE:
        assert f"| {mutant.campaign} |" in rows[mutant.name], f"{mutant.name}: make mutants"
        assert "**not found**" not in rows[mutant.name]


def test_hung_mutant_search_is_reported_as_error() -> None:
    hunt = mutants.hunt_in_subprocess(CATALOGUE[0], True, range(1, 2), 0.0, slack_s=0.01)
    assert (hunt.error, hunt.is_found) == ("the hunt hung", False)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "check"), [("proposer-awaited-for-ever", "majority"), ("suspicion-never-ends", "membership")]
)
def test_minority_down_exposes_liveness_bug(name: str, check: str, tmp_path: Path) -> None:
    firmware = mutants.copy_firmware_with_mutant(mutants.read_mutant(name), tmp_path / "firmware")
    # Voters that notice an absent proposer seldom need their timeout, and only a search finds that it is missing.
    campaign = tmp_path / "minority-down.toml"
    campaign.write_text(resources.bundled_campaigns()["minority-down"].read_text() + "[timing]\nnotice_absence = 0\n")
    command = [sys.executable, "-m", "brownout", "run", str(campaign), "--rig", "sim", "--seed", "1", "--json"]
    command += ["--firmware", str(firmware), "--out", str(tmp_path / "runs")]
    verdict = json.loads(subprocess.run(command, capture_output=True, text=True, timeout=300, check=False).stdout)
    assert check in [row["name"] for row in verdict["checks"] if row["verdict"] == "invalid"]
