"""Several computers give the same answer as one, or the search is refused."""

import multiprocessing
import os
import shutil
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import brownout_chip
import pytest
from brownout.cli import main
from brownout.config.campaign.file import load_campaign
from brownout.errors import UsageError
from brownout.search.dask_workers import DaskWorkers
from brownout.search.explore import explore_seeds
from brownout.util import resources
from sim_runner import SIM_RIG

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def address():
    """Its worker is in this process, but runs its tasks in others."""
    from distributed import LocalCluster

    with LocalCluster(n_workers=1, threads_per_worker=2, processes=False, dashboard_address=None) as cluster:
        yield cluster.scheduler_address


@pytest.fixture
def program(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert main(["new", "protocol", "mine", "--language", "python"]) == 0
    (tmp_path / "mine/data.txt").write_text("1")
    return load_campaign("mine/mine.toml")


def read_file(path):
    return Path(path).read_text()


def report_process(seconds):
    time.sleep(seconds)
    return os.getpid()


@pytest.mark.parametrize(
    ("change", "named"),
    [
        (lambda: Path("mine/mine.py").write_text(""), "mine.py"),
        (lambda: Path("mine/data.txt").write_text("2"), "data.txt"),
        (lambda: Path("mine/data.txt").unlink(), "data.txt"),
        (lambda: Path("mine/json.py").write_text(""), "json.py"),
        (lambda: shutil.rmtree("mine"), "data.txt"),
    ],
)
def test_worker_with_other_files_is_refused(address, program, change, named):
    def iter_tasks():
        yield "mine/data.txt"
        change()  # this computer has taken its hashes by now
        yield "mine/data.txt"

    refusal = pytest.raises(UsageError, match=f"mine/{named} differs between this computer and a worker")
    with closing(DaskWorkers(read_file, address, [(program, SIM_RIG)])) as workers, refusal:
        list(workers.results(iter_tasks()))


def test_data_file_that_only_a_later_task_reads_is_compared(address, program):
    Path("mine/late.txt").write_text("1")
    with closing(DaskWorkers(read_file, address, [(program, SIM_RIG)])) as workers:
        results = workers.results(iter(["mine/data.txt", "mine/late.txt", "mine/late.txt"]))
        assert [next(results), next(results)] == ["1", "1"]
        with pytest.MonkeyPatch.context() as patch, pytest.raises(UsageError, match=r"late\.txt differs"):
            patch.setattr("brownout.search.dask_workers.hash_file", lambda _path: "another")
            next(results)


@pytest.mark.parametrize(
    ("package", "file", "named"),
    [
        (resources.firmware_package_directory(), "core/node.py", r"node\.py"),
        (Path(*brownout_chip.__path__), "__init__.py", "Brownout's code"),
    ],
)
def test_worker_with_another_brownout_is_refused(address, tmp_path, monkeypatch, package, file, named):
    """A copy in another place is accepted until it is changed. Only new processes import it."""

    def try_worker():
        with closing(DaskWorkers(abs, address, [(load_campaign("demo"), SIM_RIG)])) as workers:
            return list(workers.results(iter([-1])))

    copy = shutil.copytree(package, tmp_path / package.name)
    monkeypatch.syspath_prepend(tmp_path)
    assert try_worker() == [1]
    (copy / file).write_text((copy / file).read_text() + "# changed\n")
    with pytest.raises(UsageError, match=f"{named} differs"):
        try_worker()


def test_each_thread_keeps_its_process_until_the_search_ends(address):
    with closing(DaskWorkers(report_process, address, [])) as workers:
        results = workers.results(iter([0.05] * 20 + [600]))
        process_ids = {next(results) for _ in range(20)}
    assert len(process_ids) <= 2 and os.getpid() not in process_ids
    deadline_s = time.monotonic() + 60
    while multiprocessing.active_children():
        assert time.monotonic() < deadline_s
        time.sleep(0.05)


@pytest.mark.parametrize(("name", "mistake"), [("crashing", "raise ValueError"), ("looping", "while True: pass")])
def test_search_stops_at_the_same_seed_everywhere(address, tmp_path, monkeypatch, name, mistake):
    monkeypatch.chdir(tmp_path)
    assert main(["new", "protocol", name]) == 0
    path, head = Path(name, f"{name}.py"), "    def on_tick(self):\n"
    path.write_text(path.read_text().replace(head, f"{head}        if self.node.board == 4:\n            {mistake}\n"))
    campaign = replace(load_campaign(f"{name}/{name}.toml"), voters=4)
    places = ({"jobs": 1}, {"jobs": 2}, {"dask_address": address})
    searches = [explore_seeds(campaign, range(1, 50), SIM_RIG, **place) for place in places]
    outcomes = [
        (one.tried, one.limits, [(found.seed, found.violated[0]) for found in one.violations]) for one in searches
    ]
    assert outcomes[0] == outcomes[1] == outcomes[2]
    assert "crashes" in searches[0].violations[0].violated
