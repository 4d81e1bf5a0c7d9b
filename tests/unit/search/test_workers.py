"""Workers give their results in the order of the tasks, stay busy meanwhile, and stop when they are closed."""

import time
from contextlib import closing
from pathlib import Path

import pytest
from brownout.search.workers import start_workers

pytestmark = pytest.mark.rest

HANG_S = 60


def wait_for_file(path):
    deadline_s = time.monotonic() + HANG_S
    while not path.exists():
        assert time.monotonic() < deadline_s, f"no {path.name}"
        time.sleep(0.005)


def run_task(task):
    """Leaves a file when it begins, waits for another, and leaves a third that says how it ended."""
    path, awaited = task

    try:
        path.touch()
        wait_for_file(path.with_name(awaited))
    except KeyboardInterrupt:
        path.with_suffix(".interrupted").touch()
        raise
    return int(path.name)


def list_tasks(folder: Path, count, awaited):
    return iter([(folder / str(number), awaited.get(number, str(number))) for number in range(count)])


@pytest.fixture
def workers():
    with closing(start_workers(run_task, 2)) as started:
        yield started


def test_long_task_changes_no_order_and_keeps_no_worker_idle(workers, tmp_path):
    """The first task ends only when the other worker has come to the last."""
    assert list(workers.results(list_tasks(tmp_path, 60, {0: "59"}))) == list(range(60))


def test_study_gets_results_at_once_and_closing_interrupts_the_rest(workers, tmp_path):
    results = workers.results(list_tasks(tmp_path, 20, dict.fromkeys([0, *range(2, 20)], "never")), in_order=False)
    assert next(results) == 1
    wait_for_file(tmp_path / "0")
    wait_for_file(tmp_path / "2")
    workers.close()
    assert {path.name for path in tmp_path.iterdir()} == {"0", "0.interrupted", "1", "2", "2.interrupted"}
