"""On boards that run in real time, catch-ups, downtimes and spreads lie within their stated error of the truth."""

import subprocess
import sys
from contextlib import ExitStack

import pytest
from brownout import load_rig
from brownout.config.faults.kinds import WORLD_KINDS, kinds_where
from namespace_bench import NamespaceBench
from witnessed_figures import WitnessedRun, describe_comparisons
from witnessed_runs import FAULTS, make_lab_environment, run_witnessed

LINK_KINDS = kinds_where(lambda kind: kind.group == "link")
BENCH_KINDS = [kind for kind in FAULTS if kind not in ("sag", "uplink")]  # the mock has no supply, and one site
BUSY_LOOP = "import time\nend = time.monotonic() + 1500\nwhile time.monotonic() < end: pass"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    for name, value in make_lab_environment(tmp_path).items():
        monkeypatch.setenv(name, value)
    return tmp_path


@pytest.fixture(params=[0, 2], ids=["quiet", "busy"])
def busy_processes(request):
    with ExitStack() as stack:
        for _ in range(request.param):
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", BUSY_LOOP], start_new_session=True))
            stack.callback(process.kill)
        yield


def compare_with_truth(folder, rig, kinds, spacing_s):
    comparisons = WitnessedRun(folder, run_witnessed(folder, rig, kinds, 1, spacing_s)).compare(LINK_KINDS)
    print(describe_comparisons(comparisons))
    assert {case.kind for case in comparisons} == {"", *kinds}
    return comparisons


def assert_share_is_true(comparisons, share):
    misses = [case for case in comparisons if not case.is_true]
    assert comparisons and len(misses) <= (1 - share) * len(comparisons), misses


def test_every_kind_of_power_and_link_fault_is_witnessed():
    """Replicas cannot meet the faults of a project's world."""
    assert set(FAULTS) == {*LINK_KINDS, *kinds_where(lambda kind: kind.group == "power")} - {*WORLD_KINDS}


@pytest.mark.long
@pytest.mark.system
@pytest.mark.needs("mosquitto")
def test_sample_of_figures_is_true_on_virtual_boards(folder):
    """A machine that stands still leaves figures without a bound, and a small sample has room for a few misses."""
    comparisons = compare_with_truth(folder, load_rig("virtual"), list(FAULTS)[:6], 3)
    bounded = [case for case in comparisons if "error_ms" in case.stated]
    assert_share_is_true(bounded, 0.9)
    assert_share_is_true([case for case in bounded if case.figure == "catch-up"], 0.7)


@pytest.mark.system
@pytest.mark.long
@pytest.mark.needs("mosquitto")
@pytest.mark.minutes
@pytest.mark.timeout(1500)
@pytest.mark.usefixtures("busy_processes")
def test_figures_are_true_on_virtual_boards(folder):
    assert_share_is_true(compare_with_truth(folder, load_rig("virtual"), [*FAULTS] * 4, 3.5), 0.95)


@pytest.mark.system
@pytest.mark.long
@pytest.mark.needs("mosquitto")
@pytest.mark.needs("nft")
@pytest.mark.minutes
@pytest.mark.timeout(1500)
@pytest.mark.usefixtures("busy_processes")
def test_figures_are_true_on_slow_bench(folder):
    with NamespaceBench(folder / "lab", {"east": ["b1", "b2", "b3"]}, instant=False) as bench:
        assert_share_is_true(compare_with_truth(folder, bench.rig, BENCH_KINDS * 3, 4), 0.95)
