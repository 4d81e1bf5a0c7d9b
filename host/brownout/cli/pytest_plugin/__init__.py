"""A pytest plugin that drives boards, and runs campaigns. Fixtures: `lab`, `campaign`, `rig` and `boards`.

    def test_write_without_b2(lab):
        lab.power.off("b2")
        assert lab.request("b1", "put", "k", "v").ok

    def test_power(campaign):
        assert campaign("blackout", seed=3).verdict == "valid"

pytest loads this package wherever Brownout is installed, so it must leave alone every test that does not ask for it.
It claims only names that begin with `brownout`; the short ones yield to those of a project. It must load under any
pytest and pluggy, and must not import the rest of Brownout until that is needed.

    options.py         the options, and their short forms
    short_fixtures.py  the fixtures' short names
    turns.py           lets the workers of xdist take turns on one rig
    runs.py            the runs of one test: when they end, and what a failure leaves
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from .options import pytest_addoption as pytest_addoption
from .options import pytest_cmdline_main as pytest_cmdline_main
from .options import pytest_load_initial_conftests as pytest_load_initial_conftests
from .options import read_rig, read_seeds
from .short_fixtures import collect_unclaimed_fixtures
from .turns import pytest_runtest_protocol as pytest_runtest_protocol

if TYPE_CHECKING:
    from ... import Lab, Rig, RunResult
    from .runs import RunsOfTest

RUNS_ATTRIBUTE = "_brownout_runs"  # of a test's item


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lab(campaign): the campaign whose boards, protocols and checks `lab` uses")
    config.addinivalue_line("markers", "brownout_lab(campaign): the same as `lab`, and goes before it")
    config.pluginmanager.register(collect_unclaimed_fixtures(config), "brownout-short-fixtures")
    config.pluginmanager.register(_AfterPassedBody(), "brownout-verdict")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "brownout_seed" in metafunc.fixturenames and (seeds := read_seeds(metafunc.config)) is not None:
        metafunc.parametrize("brownout_seed", seeds, ids="seed{}".format)


# The fixtures. None of them depends on a short name, since a project may have given that another meaning.


@pytest.fixture(scope="session")
def brownout_rig(pytestconfig: pytest.Config) -> Rig:
    """The rig given by --brownout-rig."""
    return read_rig(pytestconfig)


@pytest.fixture(scope="session")
def brownout_boards(brownout_rig: Rig) -> list[str]:
    """The names of all boards of the rig. A campaign uses as many of them as it needs."""
    names = [board.name for board in brownout_rig.boards]
    return names or [f"b{number}" for number in range(1, brownout_rig.capacity + 1)]


@pytest.fixture
def brownout_seed() -> int:
    """The seed of the run of `lab`; see --brownout-seeds."""
    return 1


@pytest.fixture
def brownout_lab(_brownout_runs: RunsOfTest, brownout_rig: Rig, brownout_seed: int) -> Iterator[Lab]:
    """Boards with empty stores, for the test to drive. @pytest.mark.lab("FILE.toml") says what they run."""
    __tracebackhide__ = True
    yield _brownout_runs.start_lab(brownout_rig, brownout_seed)
    _brownout_runs.tear_down_lab()


@pytest.fixture
def brownout_campaign(_brownout_runs: RunsOfTest, brownout_rig: Rig) -> Callable[..., RunResult]:
    """Runs a campaign given by name or file: campaign(name, seed=1) returns its verdict, document and folder."""

    def run_campaign(name: str | Path, *, seed: int = 1) -> RunResult:
        return _brownout_runs.run_campaign(name, brownout_rig, seed)

    return run_campaign


@pytest.fixture
def _brownout_runs(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[RunsOfTest]:
    from .runs import RunsOfTest

    runs = RunsOfTest(request.node, tmp_path)
    setattr(request.node, RUNS_ATTRIBUTE, runs)
    yield runs
    runs.write_reports()


# The course of a test. The wrappers are of the old style, which every release of pluggy knows.


def _find_runs(node: object) -> RunsOfTest | None:
    runs: RunsOfTest | None = getattr(node, RUNS_ATTRIBUTE, None)
    return runs


def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any], request: pytest.FixtureRequest) -> None:
    if (runs := _find_runs(request.node)) is not None:
        runs.note_fixture(fixturedef)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Any:
    outcome = yield
    if (runs := _find_runs(item)) is not None and outcome.excinfo is not None:
        runs.end_failed_body(outcome.excinfo[1])


class _AfterPassedBody:
    """A plugin of its own, since a module can implement a hook only once."""

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> None:
        """Ends the run of `lab` as a part of the test, so that a violation fails the test, and not its teardown."""
        __tracebackhide__ = True
        if (runs := _find_runs(item)) is not None:
            runs.end_passed_body()


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    outcome = yield
    if (runs := _find_runs(item)) is None:
        return
    runs.revise_report(outcome.get_result(), call.excinfo and call.excinfo.value)
    if call.when == "teardown":
        delattr(item, RUNS_ATTRIBUTE)  # pytest keeps its items, and a run takes much memory


@pytest.hookimpl(tryfirst=True)
def pytest_report_teststatus(report: pytest.TestReport) -> tuple[str, str, str] | None:
    """See `RunsOfTest.revise_report`."""
    status = getattr(report, "brownout_status", None)
    return None if status is None else tuple(status)
