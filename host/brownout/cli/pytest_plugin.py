"""A pytest plugin that drives boards, and runs campaigns. Fixtures: `lab`, `campaign`, `rig` and `boards`.

    def test_write_without_b2(lab):
        lab.power.off("b2")
        assert lab.request("b1", "put", "k", "v").ok

    def test_power(campaign):
        assert campaign("blackout", seed=3).verdict == "valid"

A failing test prints the report path and the evidence of each of its runs, and adds the paths to JUnit XML properties.
pytest loads this module wherever Brownout is installed, so it must not import the rest of Brownout until it is needed.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from .. import Lab, Rig, RunResult

RUN_RESULTS_KEY: pytest.StashKey[list[RunResult]] = pytest.StashKey()
LAB_KEY: pytest.StashKey[Lab] = pytest.StashKey()
MAX_EVIDENCE_LINES = 5


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("brownout", "brownout: campaigns on replica boards")
    group.addoption("--rig", default="sim", help="A shipped rig's name, or a rig file. Default: sim.")
    group.addoption("--firmware", help="The boards' firmware: a folder laid out like `firmware/`, or that of a run.")
    group.addoption("--trust-code", action="store_true", help="Execute the firmware of somebody else's run.")
    group.addoption("--runs", default=None, help="Where runs are kept. Default: pytest's temporary folder.")
    group.addoption("--seeds", help="Repeat each test that uses `lab` with these seeds, such as 1-50. Default: 1.")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "lab(campaign): the campaign whose boards, protocols and checks `lab` uses")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    seeds_text = metafunc.config.getoption("--seeds")
    if seeds_text is None or "lab_seed" not in metafunc.fixturenames:
        return
    from ..errors import UsageError
    from ..util.seeds import parse_seeds

    try:
        seeds = parse_seeds(seeds_text)
    except UsageError as error:
        raise pytest.UsageError(str(error)) from None
    metafunc.parametrize("lab_seed", seeds, ids="seed{}".format)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Selects the firmware given by --firmware before a conftest can import the installed one."""
    if (firmware_path := early_config.known_args_namespace.firmware) is None:
        return
    from ..errors import UsageError
    from ..execution.recording.firmware import refuse_outdated, select_firmware
    from ..execution.recording.stored_code import list_recorded_firmware
    from .consent import confirm_code

    stack = ExitStack()
    try:
        refuse_outdated(Path(firmware_path))
        if not early_config.known_args_namespace.trust_code:
            confirm_code(Path(firmware_path), list_recorded_firmware(Path(firmware_path)))
        stack.enter_context(select_firmware(Path(firmware_path)))
    except UsageError as error:
        raise pytest.UsageError(f"--firmware: {error}") from None
    early_config.add_cleanup(stack.close)


@pytest.fixture(scope="session")
def rig(pytestconfig: pytest.Config) -> Rig:
    """The rig given by --rig."""
    from .. import UsageError, load_rig

    try:
        return load_rig(str(pytestconfig.getoption("--rig")))
    except UsageError as error:
        raise pytest.UsageError(f"--rig: {error}") from None


@pytest.fixture(scope="session")
def boards(rig: Rig) -> list[str]:
    """The names of all boards of the rig. A campaign uses as many of them as it needs."""
    return [board.name for board in rig.boards] or [f"b{number}" for number in range(1, rig.capacity + 1)]


@pytest.fixture
def campaign(request: pytest.FixtureRequest, rig: Rig, tmp_path: Path) -> Iterator[Callable[..., RunResult]]:
    """Runs a campaign given by name or file: campaign(name, seed=1) returns its verdict, document and folder."""
    from .. import load_campaign, run

    results = request.node.stash.setdefault(RUN_RESULTS_KEY, [])
    runs_folder = Path(request.config.getoption("--runs") or tmp_path / "runs")

    def run_campaign(name: str | Path, *, seed: int = 1) -> RunResult:
        result = run(load_campaign(str(name)), rig, seed, runs_folder)
        results.append(result)
        return result

    yield run_campaign


@pytest.fixture
def lab_seed() -> int:
    """The seed of the run of `lab`; see --seeds."""
    return 1


@pytest.fixture
def lab(request: pytest.FixtureRequest, rig: Rig, lab_seed: int, tmp_path: Path) -> Iterator[Lab]:
    """Boards with empty stores, for the test to drive. @pytest.mark.lab("FILE.toml") says what they run."""
    from .. import Lab, RigError, UsageError

    runs_folder = Path(request.config.getoption("--runs") or tmp_path / "runs")
    name = request.node.originalname.removeprefix("test_")
    with ExitStack() as stack:
        try:
            boards = Lab(_find_marked_campaign(request.node), rig=rig, seed=lab_seed, out=runs_folder, name=name)
            request.node.stash[LAB_KEY] = stack.enter_context(boards)
        except (UsageError, RigError) as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None
        yield boards


def _find_marked_campaign(item: pytest.Item) -> str | None:
    """A relative path starts at the test's folder if the file is there, and otherwise at the current one."""
    from .. import UsageError

    marker = item.get_closest_marker("lab")
    if marker is None:
        return None
    arguments = [*marker.args, *marker.kwargs.values()]
    if len(arguments) != 1 or marker.kwargs.keys() - {"campaign"}:
        raise UsageError('@pytest.mark.lab takes one campaign, as in @pytest.mark.lab("valves.toml")')
    beside_test = item.path.parent / arguments[0]
    return str(beside_test if beside_test.is_file() else arguments[0])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Any:
    """Ends the run of `lab` as a part of the test, so that a violation fails the test, and not its teardown."""
    __tracebackhide__ = True
    boards = item.stash.get(LAB_KEY, None)
    if boards is None:
        return (yield)
    try:
        with boards:
            return (yield)
    finally:
        if boards.result is not None:
            item.stash.setdefault(RUN_RESULTS_KEY, []).append(boards.result)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    report = yield
    if report.when == "call" and report.failed:
        for result in item.stash.get(RUN_RESULTS_KEY, []):
            report.sections.append(
                (f"brownout: {result.folder.name} is {result.verdict}", _format_failure_section(result))
            )
            item.user_properties.append(("brownout_report", str(result.folder / "report.html")))
    return report


def _format_failure_section(result: RunResult) -> str:
    from ..execution.recording.rerun_command import command_for_run
    from ..output.report.evidence import format_evidence_line
    from ..util.terminal_escape import escape_for_terminal

    lines = [f"report: {result.folder / 'report.html'}"]
    for check in result.document["checks"]:
        if check["verdict"] != "valid":
            lines.append(f"{check['name']}: {check['verdict']}: {check['detail']}")
            lines += [f"    {format_evidence_line(evidence)}" for evidence in check["evidence"][:MAX_EVIDENCE_LINES]]
    if (command := command_for_run(result.folder)) is not None:
        lines.append(f"again: {command}")
    return escape_for_terminal("\n".join([*lines, f"step by step: brownout replay {shlex.quote(str(result.folder))}"]))
