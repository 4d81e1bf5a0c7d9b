"""tests/support/costs.py: what it records, and the tiers and slices that it derives."""

import os
import subprocess
import sys

from costs import (
    HEADER,
    MAX_QUICK_CPU_S,
    SLICE_CPU_S,
    Cost,
    choose_samples,
    draw_slice,
    list_dear_cases,
    name_test,
    read_costs,
)

TESTS = """
import subprocess, sys
def test_cheap(): pass
def test_dear(): subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.6: pass"])
"""


def test_recorded_cost_includes_child_processes(root, tmp_path):
    (tmp_path / "test_a.py").write_text(TESTS)
    (tmp_path / "costs.tsv").write_text(f"{HEADER}test_gone.py::test\t1\t1\ntest_a.py::test_not_run\t7\t8\n")
    environment = {**os.environ, "PYTHONPATH": str(root / "tests/support"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "costs", "--record-costs", "--costs-file=costs.tsv"]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True, capture_output=True)
    costs = read_costs(tmp_path / "costs.tsv")
    assert costs.keys() == {"test_a.py::test_dear", "test_a.py::test_not_run"}
    assert 0.55 < costs["test_a.py::test_dear"].cpu_s < 1.5


def test_quick_tier_keeps_the_cases_that_fit():
    costs = {"many": Cost(0.4 * MAX_QUICK_CPU_S), "dear": Cost(2 * MAX_QUICK_CPU_S)}
    assert list_dear_cases(["many[1]", "many[2]", "many[3]", "dear", "new"], costs) == {"many[3]", "dear"}
    assert not list_dear_cases(["dear"], costs, broad_cases={"dear"})


def test_quick_tier_leaves_out_a_test_that_only_waits():
    assert list_dear_cases(["waits"], {"waits": Cost(0.01, 14)}) == {"waits"}


def test_each_untouched_file_gives_its_quickest_case():
    costs = {"b::slow": Cost(1, 4), "b::quick": Cost(1, 2), "c::waits": Cost(0, 14)}
    candidates = ["a::other", "b::slow", "b::quick[1]", "b::quick[2]", "c::waits"]
    assert choose_samples(candidates, {"a::one"}, costs) == {"b::quick[1]"}


def test_slices_repeat_keep_their_budget_and_reach_every_case():
    cases = [f"test{number}[{case}]" for number in range(20) for case in range(3)]
    costs = {name_test(case): Cost(SLICE_CPU_S / 5) for case in cases}
    slices = [draw_slice(cases, costs, str(seed)) for seed in range(100)]
    assert slices[0] == draw_slice(cases[::-1], costs, "0")
    assert {len(drawn) for drawn in slices} == {5} and set().union(*slices) == set(cases)
