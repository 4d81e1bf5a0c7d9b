"""What each test costs, and what follows from that: its tier, and the slice of the long tests that CI runs.

`pytest --record-costs` measures the tests that it runs, and updates their rows in tests/costs.tsv. A row has the mean
of a test's cases. Cheap tests have none.

PYTEST_DONT_REWRITE, since conftest.py imports this before pytest loads it as a plugin.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Collection, Generator, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

COSTS_FILE = Path(__file__).resolve().parents[1] / "costs.tsv"
HEADER = "test\tCPU seconds a case, without fixtures\tseconds a case, with fixtures\n"
MIN_CPU_S, MIN_WALL_S = 0.3, 3.0  # for all cases of a test together; one that stays below both gets no row
# What `make test` spends on one test; its further cases are left to `make test-rest`.
MAX_QUICK_CPU_S, MAX_QUICK_WALL_S = 0.3, 3.0
MAX_BROAD_CPU_S, MAX_BROAD_WALL_S = 1.5, 6.0  # the same for a test that is marked `broad`, or is its file's sample
SLICE_CPU_S = 80.0
UNKNOWN_LONG_CPU_S = 5.0


class Cost(NamedTuple):
    cpu_s: float = 0.0
    wall_s: float = 0.0


def name_test(case: str) -> str:
    """A case's id without its parameters, and without the group that xdist appends."""
    return case.partition("[")[0].partition("@")[0]


def read_costs(path: Path = COSTS_FILE) -> dict[str, Cost]:
    rows = (line.split("\t") for line in path.read_text(encoding="utf-8").splitlines()[1:])
    return {test: Cost(float(cpu_s), float(wall_s)) for test, cpu_s, wall_s in rows}


def list_dear_cases(cases: Sequence[str], costs: Mapping[str, Cost], broad_cases: Collection[str] = ()) -> set[str]:
    """The cases that exceed their test's share of `make test`."""
    counts, dear_cases = Counter(), set()
    for case in cases:
        test = name_test(case)
        counts[test] += 1
        if not fits_share(costs.get(test, Cost()), counts[test], is_broad=case in broad_cases):
            dear_cases.add(case)
    return dear_cases


def fits_share(cost: Cost, case_count: int, *, is_broad: bool) -> bool:
    share = Cost(MAX_BROAD_CPU_S, MAX_BROAD_WALL_S) if is_broad else Cost(MAX_QUICK_CPU_S, MAX_QUICK_WALL_S)
    return case_count * cost.cpu_s <= share.cpu_s and case_count * cost.wall_s <= share.wall_s


def choose_samples(candidates: Sequence[str], quick_cases: Collection[str], costs: Mapping[str, Cost]) -> set[str]:
    """For each file of which `make test` would run nothing: its quickest candidate, if that is quick enough."""
    touched_files = {case.partition("::")[0] for case in quick_cases}
    samples = set()
    for case in sorted(candidates, key=lambda case: costs.get(name_test(case), Cost()).wall_s):
        file = case.partition("::")[0]
        if file not in touched_files and fits_share(costs.get(name_test(case), Cost()), 1, is_broad=True):
            touched_files.add(file)
            samples.add(case)
    return samples


def draw_slice(cases: Sequence[str], costs: Mapping[str, Cost], seed: str) -> set[str]:
    """One case each of randomly drawn tests, until the budget is spent. So a test with many cases crowds out none."""
    random, cases_by_test = Random(seed), defaultdict(list)
    for case in sorted(cases):
        cases_by_test[name_test(case)].append(case)
    drawn_cases, spent_s = set(), 0.0
    for test in random.sample(sorted(cases_by_test), len(cases_by_test)):
        if spent_s < SLICE_CPU_S:
            drawn_cases.add(random.choice(cases_by_test[test]))
            spent_s += max(MIN_CPU_S, costs[test].cpu_s) if test in costs else UNKNOWN_LONG_CPU_S
    return drawn_cases


class CostRecorder:
    """Gets the reports of all workers."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._case_counts, self._cpu_s, self._wall_s = Counter(), Counter(), Counter()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = name_test(report.nodeid)
        self._wall_s[test] += report.duration
        if report.when == "call":
            self._case_counts[test] += 1
            self._cpu_s[test] += dict(report.user_properties).get("cpu_s", 0.0)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        root = session.config.rootpath
        costs = {test: cost for test, cost in read_costs(self._path).items() if (root / test.split("::")[0]).exists()}
        for test, count in self._case_counts.items():
            if test in costs or self._cpu_s[test] >= MIN_CPU_S or self._wall_s[test] >= MIN_WALL_S:
                costs[test] = Cost(self._cpu_s[test] / count, self._wall_s[test] / count)
        rows = (f"{test}\t{cost.cpu_s:.3g}\t{cost.wall_s:.3g}\n" for test, cost in sorted(costs.items()))
        self._path.write_text(HEADER + "".join(rows), encoding="utf-8")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-costs", action="store_true", help="Update the costs of the tests that run.")
    parser.addoption("--costs-file", default=COSTS_FILE, type=Path, help="Where --record-costs keeps them.")
    parser.addoption("--slice", metavar="SEED", help="Of the selected tests, run only those that this text draws.")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--record-costs") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(CostRecorder(config.getoption("--costs-file")))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Counts this process, and the processes that the test has waited for."""
    started_s = sum(os.times()[:4])
    try:
        return (yield)
    finally:
        item.user_properties.append(("cpu_s", sum(os.times()[:4]) - started_s))
