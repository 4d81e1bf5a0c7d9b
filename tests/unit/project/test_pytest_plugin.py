"""The pytest plugin in a project of its own, which knows brownout by nothing but its entry point."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
import xml.etree.ElementTree as ElementTree
from pathlib import Path

import pytest

pytestmark = pytest.mark.rest

CAMPAIGN_TOML = """
[campaign]
name = "small"
duration_s = 1.0
voters = 3
"""
SAMPLE_TESTS = """
from pathlib import Path

SMALL = Path(__file__).parent / "small.toml"


def test_stays_valid(campaign, boards):
    result = campaign(SMALL, seed=3)
    assert result.verdict == "valid"
    assert (result.folder / "report.html").exists()
    taken = {row[1] for row in __import__("json").loads((result.folder / "manifest.json").read_text())["roster"]}
    assert taken and taken <= set(boards)


def test_expects_too_much(campaign, rig):
    assert rig.rung == "sim"
    assert campaign(SMALL).verdict == "invalid"


def test_fails_by_itself():
    assert False
"""


@pytest.fixture
def sample_project(tmp_path: Path, root: Path) -> Path:
    """A folder with tests, and beside it the entry point as an installation would leave it."""
    folder = tmp_path / "project"
    folder.mkdir()
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / "small.toml").write_text(CAMPAIGN_TOML)
    (folder / "test_it.py").write_text(SAMPLE_TESTS)
    entry_points = tomllib.loads((root / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"]
    dist_info = tmp_path / "site" / "brownout_plugin-0.dist-info"
    dist_info.mkdir(parents=True)
    (dist_info / "METADATA").write_text("Metadata-Version: 2.1\nName: brownout-plugin\nVersion: 0\n")
    lines = "".join(f"{name} = {module}\n" for name, module in entry_points.items())
    (dist_info / "entry_points.txt").write_text(f"[pytest11]\n{lines}")
    return folder


def run_pytest(project: Path, *args: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *args]
    base_environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    environment = {**base_environment, "PYTHONPATH": str(project.parent / "site")}
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, timeout=120)


@pytest.mark.long
def test_failed_campaign_test_links_its_report(sample_project: Path) -> None:
    result = run_pytest(sample_project, "--rig", "sim", "--junit-xml", "junit.xml", "--runs", "kept")
    assert result.returncode == 1, result.stdout + result.stderr
    assert "2 failed, 1 passed" in result.stdout
    # of the campaign that failed, and no other
    (report_path,) = re.findall(r"^report: (.*)$", result.stdout, re.MULTILINE)
    assert (sample_project / report_path).read_text().lower().startswith("<!doctype html>")
    assert re.search(r"brownout: \S+-small-1 passed Brownout's own checks", result.stdout)
    properties = {
        case.get("name"): [entry.get("value") for entry in case.iter("property")]
        for case in ElementTree.parse(sample_project / "junit.xml").iter("testcase")
    }
    assert properties == {"test_stays_valid": [], "test_expects_too_much": [report_path], "test_fails_by_itself": []}


def test_unknown_rig_is_reported(sample_project: Path) -> None:
    result = run_pytest(sample_project, "--rig", "nowhere", "-k", "stays_valid")
    assert result.returncode == 1
    assert "--rig: " in result.stdout and "nowhere" in result.stdout
