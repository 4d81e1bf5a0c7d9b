"""The pytest option --second-try: a test that a slow host may have spoiled is run once more, alone.

Tests marked `system` run boards in real time and share the machine with the other workers. One is repeated if its run
says that the host was too slow, and found no violation. A test without a run has nobody to say that. It is repeated
only if a wait of its own expired while it lacked a processor. Any other failure stays a failure, since a
wrong verdict, a wrong value or a race must not turn green by repetition. Each retry is listed at the end.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Generator
from pathlib import Path

import pytest
from slow_host import SLOW_HOST

XDIST_GROUP = "@tests/"  # xdist appends a test's group to its id; worker_groups.py names groups after files
EXPIRED_WAIT = re.compile(r"Timeout(Error|Expired)|timed out|\b(no|not)\b[\w ]* (within [\d.]+ s|in time)\b")
MIN_WAIT_NS = 100_000_000  # for a processor, before the host counts as slow
WAIT_AT_START_KEY = pytest.StashKey[int]()


class FailureLog:
    """Collects the failures of one session."""

    def __init__(self) -> None:
        self.may_retry_by_test: dict[str, bool] = {}  # by the id of each test that failed

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            test = report.nodeid.partition(XDIST_GROUP)[0]
            self.may_retry_by_test[test] = self.may_retry_by_test.get(test, True) and getattr(
                report, "may_retry", False
            )

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self.may_retry_by_test[report.nodeid] = False


def pytest_addoption(parser: pytest.Parser) -> None:
    help_text = "Repeat each failed `system` test whose run blamed a slow host, and list these at the end and in FILE."
    parser.addoption("--second-try", type=Path, metavar="FILE", help=help_text)


def read_own_wait_ns() -> int:
    """For how long this process has waited for a processor; 0 if the kernel does not count that."""
    schedstat = Path("/proc/self/schedstat")
    return int(schedstat.read_text().split()[1]) if schedstat.exists() else 0


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[WAIT_AT_START_KEY] = read_own_wait_ns()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and call.excinfo and item.get_closest_marker("system"):
        folder = getattr(item, "funcargs", {}).get("tmp_path")
        has_waited = read_own_wait_ns() - item.stash.get(WAIT_AT_START_KEY, 0) >= MIN_WAIT_NS
        # xdist passes this on to the main process
        report.may_retry = blames_slow_host(folder, call.excinfo.exconly(), has_waited)
    return report


def blames_slow_host(folder: Path | None, error: str, has_waited: bool) -> bool:
    """Goes by the last run in the test's folder. One of a shared fixture is known only by what the error quotes."""
    verdict_files = list(folder.rglob("verdict.json")) if folder else []
    if not verdict_files:
        is_slow = SLOW_HOST.search(error) or (has_waited and EXPIRED_WAIT.search(error))
        return bool(is_slow) and not re.search(r"\binvalid\b", error, re.IGNORECASE)
    try:
        checks = json.loads(max(verdict_files, key=lambda path: path.stat().st_mtime_ns).read_bytes())["checks"]
    except (ValueError, KeyError):  # the test has damaged it
        return False
    if any(check["verdict"] == "invalid" for check in checks):
        return False
    return any(SLOW_HOST.search(check["detail"]) or check.get("metrics", {}).get("starved_s") for check in checks)


@pytest.hookimpl(wrapper=True)
def pytest_cmdline_main(config: pytest.Config) -> Generator[None, int, int]:
    list_file = config.getoption("--second-try")
    if list_file is None or hasattr(config, "workerinput"):
        return (yield)
    list_file.write_text("")
    failures = FailureLog()
    config.pluginmanager.register(failures)
    exit_code = yield
    if exit_code != pytest.ExitCode.TESTS_FAILED or not failures.may_retry_by_test:
        return exit_code
    has_passed_by_test = {
        test: rerun_test_alone(test, config) for test, may_retry in failures.may_retry_by_test.items() if may_retry
    }
    retry_report = "".join(
        f"retried: {test} failed, then {'passed' if passed else 'failed again'} alone\n"
        for test, passed in has_passed_by_test.items()
    )
    list_file.write_text(retry_report)
    print(retry_report, end="")
    stopped_early = 0 < (config.getoption("maxfail") or 0) <= len(failures.may_retry_by_test)
    is_green = not stopped_early and all(has_passed_by_test.get(test) for test in failures.may_retry_by_test)
    return pytest.ExitCode.OK if is_green else exit_code


def rerun_test_alone(test: str, config: pytest.Config) -> bool:
    print(f"once more, alone: {test}", flush=True)
    environment = {**os.environ, "PYTEST_ADDOPTS": ""}  # it may name further tests
    command = [sys.executable, "-m", "pytest", "-m", "system", test]
    if progress_file := config.getoption("--progress", default=None):
        command.append(f"--progress={progress_file}")
    return subprocess.run(command, cwd=config.rootpath, env=environment, check=False).returncode == 0
