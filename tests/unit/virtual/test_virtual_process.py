"""What the lab reads from the system about its children."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest
from brownout.labs.components.process import is_deadlocked, process_state
from mqtt_helpers import wait_until

DEADLOCK_SCRIPT = "import threading; lock = threading.Lock(); lock.acquire(); print(flush=True); lock.acquire()"
TWO_THREADS_SCRIPT = (
    "import threading, time; lock = threading.Lock(); lock.acquire();"
    "threading.Thread(target=time.sleep, args=(60,), daemon=True).start(); print(flush=True); lock.acquire()"
)
SLEEP_SCRIPT = "import time; print(flush=True); time.sleep(60)"


@pytest.fixture
def child(request: pytest.FixtureRequest) -> Iterator[int]:
    """A process that has said that it is about to wait, and does."""
    with subprocess.Popen([sys.executable, "-c", request.param], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        wait_until(lambda: process_state(process.pid) == "S", "the process waits")
        yield process.pid
        process.kill()


@pytest.mark.needs("/proc/self/wchan")
@pytest.mark.parametrize("child", [DEADLOCK_SCRIPT], indirect=True)
def test_single_blocked_thread_is_deadlocked(child: int) -> None:
    wait_until(lambda: is_deadlocked(child), "it is seen")


@pytest.mark.parametrize("child", [TWO_THREADS_SCRIPT, SLEEP_SCRIPT], indirect=True)
def test_wakeable_process_is_not_deadlocked(child: int) -> None:
    assert not any(is_deadlocked(child) for _ in range(50))


def test_exited_process_is_not_deadlocked() -> None:
    process = subprocess.Popen([sys.executable, "-c", ""])
    process.wait()
    assert not is_deadlocked(process.pid)
