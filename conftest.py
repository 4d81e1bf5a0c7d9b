"""Shared test setup: common fixtures, the Hypothesis profile, and handling of missing system tools.

A test that needs a system program is marked `@pytest.mark.needs("mosquitto")`. If the program is missing, the test is
skipped with a reason on a workstation and fails in CI, so that nothing goes untested silently.

No test may depend on an earlier one: pytest-xdist can move the tests of one file between workers, away from the state
that an earlier test set up. `--backwards` exposes such a dependency reliably.
"""

from __future__ import annotations

import contextlib
import gc
import os
import pickle
import shutil
import signal
import sys
import threading
import tty
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from mqtt_helpers import MosquittoBroker
from thoroughness import list_repeated_cases, quick_or_long
from worker_groups import assign_worker_groups

if TYPE_CHECKING:
    from brownout.labs.simulated.runs import Simulated

pytest_plugins = ["open_files", "second_try", "progress", "sample"]

# A shell starts background jobs with SIGINT ignored, and child processes inherit that. Tests that interrupt a command
# would then wait forever.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Tests start hundreds of commands. Without cached bytecode, each would compile everything again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# Tests start programs as `python3` thousands of times. Use this interpreter: pyenv's takes ten times as long.
os.environ["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])
# `make setup` may have installed conda-forge's mosquitto.
os.environ["PATH"] += "".join(f"{os.pathsep}{Path(sys.prefix, 'conda', folder)}" for folder in ("sbin", "bin"))

# Brownout remembers in the user's cache whose code it may execute. The tests have a cache of their own, and each pytest
# run begins by trusting nothing. Its workers and commands inherit the variable, and so keep what the run has trusted.
TEST_CACHE = Path(sys.prefix, "cache")
if os.environ.get("XDG_CACHE_HOME") != str(TEST_CACHE):
    os.environ["XDG_CACHE_HOME"] = str(TEST_CACHE)
    shutil.rmtree(TEST_CACHE / "brownout" / "known-code", ignore_errors=True)
    os.environ["XDG_STATE_HOME"] = str(Path(sys.prefix, "state"))  # for the key of the secrets

ROOT = Path(__file__).resolve().parent
# The first of these markers that a test has decides which command runs it.
COMMAND_BY_MARKER = {"long": "make long", "system": "make test-system", "rest": "make test-rest"}
deselected_counts: Counter[str] = Counter()  # make command -> number of deselected tests that it runs
SYSTEM_PATH = os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin", "/sbin"])

# labgrid is installed on gateways, not with Brownout. `make lowest` installs it and runs the tests that need it.
collect_ignore = [] if "LABGRID_PYTHON" in os.environ else ["tests/unit/drivers/test_labgrid.py"]
collect_ignore_glob = ["tests/released/data/*"]  # test_runs.py runs the tests that earlier releases wrote

# No deadline: machines are shared, and unrelated load would make tests fail.
settings.register_profile(
    "brownout",
    deadline=None,
    derandomize=True,
    max_examples=quick_or_long(30, 150),
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("brownout")

# Hypothesis also draws constants from the source of every module imported so far, which makes a test's examples depend
# on the tests that its worker ran before. No setting turns this off; test_repeatable_examples.py checks that this does.
providers._get_local_constants = providers.Constants

# Simulated clusters keep most objects that they create, and the garbage collector would scan them repeatedly.
gc.set_threshold(50_000, 10, 10)


@pytest.fixture(scope="session")
def root() -> Path:
    """The root of the checkout."""
    return ROOT


def shared_worker_folder(tmp_path_factory: pytest.TempPathFactory, name: str) -> Path:
    """Returns a folder that all workers of one pytest run share."""
    base = tmp_path_factory.getbasetemp()
    folder = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / name
    folder.mkdir(exist_ok=True)
    return folder


@pytest.fixture(scope="session")
def simulated_run(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., Simulated]:
    """simulated_run(name, seed=1) returns a run of a shipped campaign, for tests of code that processes runs.

    Each run is simulated once for all workers, and each caller gets its own copy.
    """
    cache_folder = shared_worker_folder(tmp_path_factory, "simulated")

    def load_run(name: str, seed: int = 1) -> Simulated:
        cache_file = cache_folder / f"{name}-{seed}"
        if not cache_file.exists():
            # Imported late, because `make oldest` lacks most of the packages that the simulator needs.
            from brownout.config.campaign.file import load_campaign
            from brownout.config.campaign.planner import plan
            from brownout.config.rig.file import load_rig
            from brownout.labs.simulated.runs import simulate

            rig = load_rig("sim")
            simulation = simulate(plan(load_campaign(name), rig, seed), rig)
            temporary_file = cache_folder / f"{name}-{seed}.{os.getpid()}"
            temporary_file.write_bytes(pickle.dumps(simulation))
            temporary_file.replace(cache_file)
        copy: Simulated = pickle.loads(cache_file.read_bytes())
        return copy

    return load_run


@pytest.fixture(scope="session")
def run_folder(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str, Path], Path]:
    """run_folder(campaign, out) copies the folder of a run with seed 1, including report and recording, into `out`.

    campaign: the name of a shipped campaign, or the path of a file whose name no other test uses.
    """
    cache_folder = shared_worker_folder(tmp_path_factory, "recorded")

    def copy_run_folder(campaign: str, out: Path) -> Path:
        name = Path(campaign).stem
        if not (cache_folder / name).exists():
            from brownout.config.campaign.file import load_campaign
            from brownout.config.rig.file import load_rig
            from brownout.runner import run

            temporary_folder = cache_folder / f"{name}.{os.getpid()}"
            run(load_campaign(campaign), load_rig("sim"), 1, temporary_folder)
            with contextlib.suppress(OSError):  # another worker was quicker
                temporary_folder.rename(cache_folder / name)
        (folder,) = (cache_folder / name).iterdir()
        return Path(shutil.copytree(folder, out / folder.name))

    return copy_run_folder


@pytest.fixture(scope="module", autouse=True)
def reset_process_wide_registries() -> None:
    """A test file finds nothing that an earlier one registered. Which files share a worker differs from run to run."""
    if registry := sys.modules.get("brownout.protocols.registry"):
        registry.PROTOCOLS.load_all()
        for name in registry.custom_protocols(list(registry.PROTOCOLS)):
            registry._unregister_protocol(name)
    if broker_keys := sys.modules.get("brownout.hardware.transport.broker_keys"):
        broker_keys._credentials_by_address.clear()  # another broker may get the same free port


CLUSTER_MODULES = {"cluster", "byzantine_cluster", "gossip_cluster", "vote_cluster"}


@pytest.fixture(scope="module", autouse=True)
def quick_codec_for_clusters(request: pytest.FixtureRequest) -> Iterator[None]:
    """Gives protocol tests the simulator's faster codec, which saves a third of their time.

    test_quick_codec.py compares it with the firmware's codec, and test_codec.py checks that one against the schema. As
    in the simulator, a firmware codec that has been modified is not replaced.
    """
    if not any(getattr(value, "__module__", None) in CLUSTER_MODULES for value in vars(request.module).values()):
        yield
        return
    from brownout.labs.simulated.quick_codec import use_quick_codec

    with use_quick_codec():
        yield


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[MosquittoBroker]:
    """A private mosquitto for the test, on a free loopback port."""
    mosquitto = MosquittoBroker(tmp_path)
    mosquitto.start()
    yield mosquitto
    mosquitto.kill()


@pytest.fixture
def terminal() -> Iterator[tuple[int, str]]:
    """A raw pseudo-terminal: the file descriptor of the board's end, and the path that the host opens."""
    board_fd, port_fd = os.openpty()
    tty.setraw(port_fd)
    yield board_fd, os.ttyname(port_fd)
    os.close(port_fd)
    os.close(board_fd)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--backwards", action="store_true", help="Run the last test first: none may need an earlier one.")
    parser.addoption("--rewrite", action="store_true", help="Write transcripts and golden screens anew.")


def pytest_configure(config: pytest.Config) -> None:
    """Under coverage, keeps the main greenlet of each thread alive.

    greenlet frees it in a pending call, which runs a weak reference's callback in coverage. If another thread ends just
    then, Python 3.11 spins for ever at the start of that traced function.
    """
    if not config.getoption("--cov", default=None):
        return
    from greenlet import enable_optional_cleanup, getcurrent

    enable_optional_cleanup(False)  # it would free them all the same, since it cannot see references in frozen lists
    main_greenlets = []

    def keep_main_greenlet(*_event: object) -> None:
        sys.setprofile(None)
        main_greenlets.append(getcurrent())

    threading.setprofile(keep_main_greenlet)


@pytest.hookimpl(tryfirst=True, specname="pytest_collection_modifyitems")
def pytest_mark_repeated_cases(items: list[pytest.Item]) -> None:
    """Adds the marker before pytest selects by `-m`. The name of a hook must begin with pytest_."""
    for item in list_repeated_cases(items):
        item.add_marker(pytest.mark.long)


def pytest_deselected(items: list[pytest.Item]) -> None:
    for item in items:
        for marker, command in COMMAND_BY_MARKER.items():
            if item.get_closest_marker(marker):
                deselected_counts[command] += 1
                break


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    """Under xdist only the workers collect, and each deselects the same tests."""
    if not deselected_counts:
        deselected_counts.update(getattr(node, "workeroutput", {}).get("deselected_counts", {}))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Lists the deselected tests."""
    if deselected_counts:
        summary = ", ".join(f"{count} tests of `{command}`" for command, count in sorted(deselected_counts.items()))
        terminalreporter.write_line(f"not run here: {summary}")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--backwards"):
        items.reverse()
    if hasattr(config, "workerinput"):
        items[:] = assign_worker_groups(items)
        config.workeroutput["deselected_counts"] = dict(deselected_counts)


def pytest_collection_finish() -> None:
    """Freezes the objects created during collection, so that the garbage collector does not rescan them in tests."""
    gc.freeze()


def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker in item.iter_markers("needs"):
        for tool in marker.args:
            if not (Path(tool).exists() if tool.startswith("/proc/") else shutil.which(tool, path=SYSTEM_PATH)):
                message = f"not tested: {item.nodeid} needs {tool}, which is not on this machine (`make setup-rest`)"
                if os.environ.get("CI"):
                    pytest.fail(message)
                pytest.skip(message)
