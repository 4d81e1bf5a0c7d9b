"""The pytest option --sample=SEED, with which `make sample` runs one case of each selected test function.

With --progress=FILE it goes on after a break, even with another seed: a function is done once one of its cases has
passed, and a case that has failed is chosen again. Functions that cannot be sampled are noted in that file as not run.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from progress import NOT_RUN, append_outcome, read_outcomes
from second_try import XDIST_GROUP


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--sample", metavar="SEED", help="Run one case of each test function, which SEED chooses.")


def name_function(test_id: str) -> str:
    return test_id.partition("[")[0]


def is_affordable(case: pytest.Item) -> bool:
    """Whether the case takes less than minutes, and has what it needs, such as an image."""
    is_skipped = any(marker.args[0] for marker in case.iter_markers("skipif"))
    return not is_skipped and case.get_closest_marker("minutes") is None


def choose_case(cases: dict[str, pytest.Item], failed_ids: set[str], random: Random) -> pytest.Item:
    for test_id, case in cases.items():
        if test_id in failed_ids:
            return case
    return random.choice(list(cases.values()))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    """Chooses among the cases that are left once `-m` and `--progress` have taken theirs out."""
    yield
    seed, progress_file = config.getoption("--sample"), config.getoption("--progress")
    if seed is None:
        return
    outcomes = read_outcomes(progress_file) if progress_file else {}
    failed_ids = {test_id for test_id, outcome in outcomes.items() if outcome == "failed"}
    done_functions = {name_function(test_id) for test_id, outcome in outcomes.items() if outcome == "passed"}
    done_functions -= set(map(name_function, failed_ids))

    cases_by_function: dict[str, dict[str, pytest.Item]] = {}
    for case in items:
        test_id = case.nodeid.partition(XDIST_GROUP)[0]
        cases = cases_by_function.setdefault(name_function(test_id), {})
        if is_affordable(case):
            cases[test_id] = case

    chosen_cases = set()
    for function, cases in cases_by_function.items():
        if function in done_functions:
            continue
        if cases:
            chosen_cases.add(choose_case(cases, failed_ids, Random(f"{seed} {function}")))
        elif progress_file:
            append_outcome(progress_file, NOT_RUN, function)
    items[:] = [case for case in items if case in chosen_cases]
