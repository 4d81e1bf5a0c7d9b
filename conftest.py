"""Shared by all tests: where the tree is, Hypothesis profiles, and what happens where a tool is missing.

A test that needs a program of the system says `@pytest.mark.needs("mosquitto")`. Where it is missing, the test is
skipped with the reason on a workstation, and fails in CI: nothing goes untested in silence.

No test may need one that ran before it: workers of pytest-xdist take the tests of one file from each other, and what
one test set up is then on another worker. `--backwards` shows it every time instead of now and then.
"""

from __future__ import annotations

import contextlib
import gc
import os
import pickle
import shutil
import signal
import sys
import tty
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, settings
from mixed_order import mixed
from mqtt_bed import Broker
from rest import is_left
from thorough import many

if TYPE_CHECKING:
    from brownout.labs.simulated.runs import Simulated

# A shell starts what it puts into the background with Ctrl-C ignored, and whoever is started inherits that: tests that
# interrupt a command would wait for ever.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Tests start some hundred commands; where nothing is kept of what Python compiled, each compiles all of it again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# Programs under test start as `python3`, some thousand times. That is this Python: pyenv's takes ten times as long.
os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])

ROOT = Path(__file__).resolve().parent
left: Counter[str] = Counter()  # command -> tests that were left to it
SYSTEM_PATH = os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin", "/sbin"])

# labgrid is installed on gateways, not beside Brownout: `make lowest` has it, and runs what needs it.
collect_ignore = [] if "LABGRID_PYTHON" in os.environ else ["tests/unit/drivers/test_labgrid.py"]

# Machines are shared and slow at times: a deadline would fail tests for somebody else's load.
settings.register_profile(
    "brownout",
    deadline=None,
    derandomize=True,
    max_examples=many(30, 150),
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("brownout")

# Simulated clusters keep most of what they make: Python's collector would look through it again and again.
gc.set_threshold(50_000, 10, 10)


@pytest.fixture(scope="session")
def root() -> Path:
    """The root of the checkout."""
    return ROOT


def of_all_workers(tmp_path_factory: pytest.TempPathFactory, name: str) -> Path:
    """A folder that the workers of one pytest share."""
    base = tmp_path_factory.getbasetemp()
    folder = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / name
    folder.mkdir(exist_ok=True)
    return folder


@pytest.fixture(scope="session")
def simulated(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., Simulated]:
    """simulated(name, seed=1) is a run of a shipped campaign, for tests of what is made of runs.

    Each is made once for all workers, and whoever asks gets a copy of its own.
    """
    runs = of_all_workers(tmp_path_factory, "simulated")

    def run(name: str, seed: int = 1) -> Simulated:
        kept = runs / f"{name}-{seed}"
        if not kept.exists():
            # Here, since `make oldest` has few of the packages that the simulator needs.
            from brownout.campaign.file import load_campaign
            from brownout.campaign.planner import plan
            from brownout.labs.simulated.runs import simulate
            from brownout.rig.file import load_rig

            rig = load_rig("sim")
            made = simulate(plan(load_campaign(name), rig, seed), rig)
            whole = runs / f"{name}-{seed}.{os.getpid()}"
            whole.write_bytes(pickle.dumps(made))
            whole.replace(kept)
        found: Simulated = pickle.loads(kept.read_bytes())
        return found

    return run


@pytest.fixture(scope="session")
def run_folder(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str, Path], Path]:
    """run_folder(campaign, out) puts the folder of a run, seed 1, with its report and recording, into `out`.

    campaign: a shipped one, or the path of a file whose name no other test's has.
    """
    runs = of_all_workers(tmp_path_factory, "recorded")

    def put(campaign: str, out: Path) -> Path:
        name = Path(campaign).stem
        if not (runs / name).exists():
            from brownout.campaign.file import load_campaign
            from brownout.rig.file import load_rig
            from brownout.runner import run

            whole = runs / f"{name}.{os.getpid()}"
            run(load_campaign(campaign), load_rig("sim"), 1, whole)
            with contextlib.suppress(OSError):  # another worker was quicker
                whole.rename(runs / name)
        (folder,) = (runs / name).iterdir()
        return Path(shutil.copytree(folder, out / folder.name))

    return put


CLUSTERS = {"cluster", "byzantine_cluster", "gossip_cluster", "vote_cluster"}


@pytest.fixture(scope="module", autouse=True)
def codec_of_clusters(request: pytest.FixtureRequest) -> Iterator[None]:
    """A third less time for tests of protocols. test_quick_codec.py holds it to the firmware's codec, test_codec.py
    that one to its schema; one that has changed since runs itself, here as in the simulator.
    """
    if not any(getattr(value, "__module__", None) in CLUSTERS for value in vars(request.module).values()):
        yield
        return
    from brownout.labs.simulated.quick_codec import quick_codec

    with quick_codec():
        yield


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    """A mosquitto of the test's own, on a free port of the loopback."""
    made = Broker(tmp_path)
    made.start()
    yield made
    made.kill()


@pytest.fixture
def terminal() -> Iterator[tuple[int, str]]:
    """A raw pseudo-terminal: the file descriptor of the board's end, and the path that the host opens."""
    board, port = os.openpty()
    tty.setraw(port)
    yield board, os.ttyname(port)
    os.close(port)
    os.close(board)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--backwards", action="store_true", help="Run the last test first: none may need an earlier one.")
    parser.addoption("--rewrite", action="store_true", help="Write transcripts anew, as boards say them now.")


@pytest.hookimpl(tryfirst=True, specname="pytest_collection_modifyitems")
def pytest_mark_rest(items: list[pytest.Item]) -> None:
    """Runs before pytest selects by `-m`. pytest sees only hooks whose names begin with pytest_."""
    for item in items:
        if is_left(item.nodeid):
            item.add_marker(pytest.mark.rest)


def pytest_deselected(items: list[pytest.Item]) -> None:
    for item in items:
        if item.get_closest_marker("long"):
            left["make long"] += 1
        elif item.get_closest_marker("rest"):
            left["make test-rest"] += 1


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Only where one process has collected: those of xdist do not tell."""
    if left:
        told = ", ".join(f"{count} tests of `{command}`" for command, count in sorted(left.items()))
        terminalreporter.write_line(f"not run here: {told}")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--backwards"):
        items.reverse()
    if hasattr(config, "workerinput"):
        items[:] = mixed(items)


def pytest_collection_finish() -> None:
    """What was collected stays: the collector of garbage need not look at it again with every test."""
    gc.freeze()


def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("needs"):
        for tool in marker.args:
            if not (Path(tool).exists() if tool.startswith("/proc/") else shutil.which(tool, path=SYSTEM_PATH)):
                message = f"not tested: {item.nodeid} needs {tool}, which is not on this machine (see `make setup`)"
                if os.environ.get("CI"):
                    pytest.fail(message)
                pytest.skip(message)
