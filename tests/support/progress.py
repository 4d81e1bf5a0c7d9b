"""The pytest option --progress=FILE, with which `make long` and `make sample` go on after a break.

Each test that ends adds a line with its outcome to the file. A later run leaves out the tests whose last line says
`passed`. Run as a program, this lists the tests that have failed or were not run.
"""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from second_try import XDIST_GROUP

NOT_RUN = "skipped"  # pytest's word


def read_outcomes(path: Path) -> dict[str, str]:
    """The last outcome of each test. A line that a kill has torn matches no test, which therefore runs again."""
    outcomes = {}
    if path.exists():
        for line in path.read_text(encoding="utf-8").splitlines():
            outcome, _, test = line.partition(" ")
            outcomes[test] = outcome
    return outcomes


def append_outcome(path: Path, outcome: str, test: str) -> None:
    with path.open("a", encoding="utf-8") as file:
        file.write(f"{outcome} {test}\n")


class ProgressWriter:
    """Gets the reports of all workers."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._outcomes: dict[str, str] = {}  # of the tests that have not been torn down yet

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = report.nodeid.partition(XDIST_GROUP)[0]
        if report.failed:
            self._outcomes.pop(test, None)
            append_outcome(self._path, "failed", test)
        elif report.when == "call":
            self._outcomes[test] = report.outcome
        elif report.when == "teardown" and test in self._outcomes:
            append_outcome(self._path, self._outcomes.pop(test), test)


def pytest_addoption(parser: pytest.Parser) -> None:
    help_text = "Note each test's outcome in FILE, and leave out the tests that have passed according to it."
    parser.addoption("--progress", type=Path, metavar="FILE", help=help_text)


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--progress") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(ProgressWriter(config.getoption("--progress")))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if path := config.getoption("--progress"):
        outcomes = read_outcomes(path)
        items[:] = [item for item in items if outcomes.get(item.nodeid) != "passed"]


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """To find that every test has passed already is a success."""
    path = session.config.getoption("--progress")
    if path and path.exists() and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


def format_outcomes(path: Path) -> str:
    outcomes = read_outcomes(path)
    lines = [f"NOT RUN {test}" for test, outcome in outcomes.items() if outcome == NOT_RUN]
    failed_tests = [test for test, outcome in outcomes.items() if outcome == "failed"]
    lines += [f"FAILED {test}" for test in failed_tests]
    passed_count = list(outcomes.values()).count("passed")
    lines.append(f"So far {passed_count} tests have passed, and {len(failed_tests)} have failed.")
    if failed_tests:
        lines.append(f"The same command runs those that have not passed. To begin anew, delete {path}.")
    return "\n".join(lines)


if __name__ == "__main__":
    print(format_outcomes(Path(sys.argv[1])))
