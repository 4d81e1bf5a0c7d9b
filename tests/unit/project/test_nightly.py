"""`make nightly`: it goes on after a failure and reports it, and the schedule calls it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from package_coverage import format_coverage_table

MAKEFILE = "breaks:\n\tfalse\nworks:\n\ttouch worked\n"


@pytest.mark.parametrize(
    ("targets", "exit_code", "outcomes"),
    [(["breaks", "works"], 1, ["FAILED", "passed", "FAILED"]), (["works"], 0, ["passed", "passed"])],
)
def test_all_parts_run_and_are_summarised(
    targets: list[str], exit_code: int, outcomes: list[str], root: Path, tmp_path: Path
) -> None:
    (tmp_path / "Makefile").write_text(MAKEFILE, encoding="utf-8")
    process = subprocess.run(
        [sys.executable, root / "tools" / "nightly.py", *targets],
        cwd=tmp_path,
        env={"PATH": os.environ["PATH"], "GITHUB_STEP_SUMMARY": "job.md"},
        capture_output=True,
        text=True,
        check=False,
    )
    summary = process.stdout.partition("=== summary\n")[2]
    assert process.returncode == exit_code and (tmp_path / "worked").exists()
    assert [line.split()[0] for line in summary.splitlines()] == outcomes
    assert summary in (tmp_path / "job.md").read_text(encoding="utf-8")


@pytest.mark.parametrize(("variables", "has_picos"), [([], False), (["IMAGE=pico.uf2"], True)])
def test_nightly_names_existing_targets(variables: list[str], has_picos: bool, root: Path) -> None:
    def dry_run(*args: str) -> str:
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.check_output(["make", "-n", *args, *variables], cwd=root, env=environment, text=True)

    targets = re.findall(r"nightly\.py (.*)", dry_run("nightly"))[0].split()
    assert ("picos" in targets) == has_picos
    assert (f"BROWNOUT_IMAGE='{root}/pico.uf2'" in dry_run(*targets)) == has_picos


def test_coverage_is_summed_by_package() -> None:
    counts_by_file = {
        "host/brownout/labs/kinds.py": (10, 10),
        "host/brownout/labs/bench/lab.py": (20, 9),
        "host/brownout/runner.py": (4, 1),
        "firmware/brownout_node/core/vote.py": (5, 5),
        "testbed/brownout_chip/__init__.py": (0, 0),
    }
    files = {
        file: {"summary": {"num_statements": total, "covered_lines": covered}}
        for file, (total, covered) in counts_by_file.items()
    }
    rows = [line.split()[:2] for line in format_coverage_table({"files": files}).splitlines()]
    assert rows == [["brownout", "25"], ["brownout.labs", "63"], ["brownout_node", "100"]]
