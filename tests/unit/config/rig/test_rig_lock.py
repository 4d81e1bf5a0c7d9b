"""A bench for more than one person: locks, a queue of real processes, and whose turn it is."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from bench_files import MINIMAL_BENCH_RIG
from brownout.cli import main
from brownout.config.rig import lock
from brownout.config.rig.ledger import read_set_aside_boards
from brownout.errors import RigError
from mqtt_helpers import wait_until

pytestmark = pytest.mark.rest

CLI_SCRIPT = "import sys; from brownout.cli import main; sys.exit(main(sys.argv[1:]))"


@pytest.fixture
def rig_file(tmp_path: Path) -> str:
    (tmp_path / "rig.toml").write_text(MINIMAL_BENCH_RIG)
    return str(tmp_path / "rig.toml")


@pytest.fixture
def queued_processes(rig_file: str) -> Iterator[list[subprocess.Popen[str]]]:
    """Processes that queue; whoever is left is ended."""
    started_processes: list[subprocess.Popen[str]] = []
    yield started_processes
    for process in started_processes:
        process.kill()
        process.communicate()


def start_queued_process(
    rig_file: str, purpose: str, duration_text: str, started_processes: list[subprocess.Popen[str]]
) -> subprocess.Popen[str]:
    waiter_count = len(lock.read_queue(rig_file))
    args = ["rig", "lock", rig_file, "--wait", "--purpose", purpose, "--for", duration_text]
    process = subprocess.Popen(
        [sys.executable, "-c", CLI_SCRIPT, *args], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    started_processes.append(process)
    wait_until(lambda: len(lock.read_queue(rig_file)) > waiter_count, f"{purpose} waits", 60)
    return process


def test_queue_grants_lock_in_order(
    rig_file: str, queued_processes: list[subprocess.Popen[str]], capsys: pytest.CaptureFixture[str]
) -> None:
    lock.acquire_lock(rig_file, "mine", 3600)
    second = start_queued_process(rig_file, "second", "2h", queued_processes)
    third = start_queued_process(rig_file, "third", "30m", queued_processes)
    assert main(["rig", "who", rig_file]) == 0
    holder_line, next_line, later_line = capsys.readouterr().out.splitlines()
    assert "mine, for 59 more minutes" in holder_line
    assert next_line.startswith("next: ") and next_line.endswith("second, for 120 minutes, in 60 minutes at the latest")
    assert later_line.startswith("2.: ") and later_line.endswith("third, for 30 minutes, in 180 minutes at the latest")
    assert third.stderr is not None and "before you: " in third.stderr.readline()
    lock.release_lock(rig_file)
    assert "second, for 119 more minutes" in second.communicate(timeout=60)[0]
    assert third.poll() is None
    lock.release_lock(rig_file)
    assert "third, for 29 more minutes" in third.communicate(timeout=60)[0]
    assert lock.read_queue(rig_file) == []
    assert not Path(rig_file).with_suffix(".queue").exists()


def test_killed_or_interrupted_waiter_leaves_queue(
    rig_file: str, queued_processes: list[subprocess.Popen[str]]
) -> None:
    lock.acquire_lock(rig_file, "mine")
    killed = start_queued_process(rig_file, "killed", "1h", queued_processes)
    interrupted = start_queued_process(rig_file, "leaves", "1h", queued_processes)
    killed.kill()
    killed.communicate()
    assert [waiter.purpose for waiter in lock.read_queue(rig_file)] == ["leaves"]
    interrupted.terminate()
    assert interrupted.wait(60) == 130
    assert lock.read_queue(rig_file) == []


def write_remote_ticket(rig_file: str, **overrides: object) -> Path:
    """Somebody who waits at another machine that shares the folder."""
    folder = Path(rig_file).with_suffix(".queue")
    folder.mkdir(exist_ok=True)
    path = folder / f"{time.time_ns():020}-afar-1.json"
    row = {"owner": "anna", "host": "afar", "purpose": "", "for_s": 60.0, "pid": 1, "started": "1"}
    path.write_text(json.dumps(row | overrides))
    return path


def test_lock_cannot_jump_queue(rig_file: str) -> None:
    ticket_path = write_remote_ticket(rig_file)
    with pytest.raises(RigError, match="anna on afar is next"):
        lock.acquire_lock(rig_file, "me first")
    with pytest.raises(RigError, match="anna on afar is next"), lock.hold_bench_lock(rig_file, "a campaign"):
        pass
    long_ago = time.time() - 2 * lock.STALE_TICKET_S
    os.utime(ticket_path, (long_ago, long_ago))
    assert lock.read_queue(rig_file) == []
    lock.acquire_lock(rig_file, "now it is mine")


def test_run_holds_and_releases_only_its_lock(rig_file: str) -> None:
    with lock.hold_bench_lock(rig_file, "a long run"):
        current = lock.current_lock(rig_file)
        assert current is not None
        path = lock.lock_path(rig_file)
        path.write_text(json.dumps({**vars(current), "until": time.time() - 1}))
        overdue_lock = lock.current_lock(rig_file)
        assert overdue_lock is not None and "until that ends" in lock.describe_lock(overdue_lock)
        path.unlink()
        other_lock = lock.acquire_lock(rig_file, "somebody unlocked it, and took it")
    assert lock.current_lock(rig_file) == other_lock


HOLD_LOCK_SCRIPT = """
import sys
from brownout.config.rig import lock
with lock.hold_bench_lock(sys.argv[1], "a long run", float(sys.argv[2])):
    print("it runs", flush=True)
    sys.stdin.read()
"""
LEASE_S = 0.6


def test_remote_hosts_honour_renewed_lease(rig_file: str, tmp_path: Path) -> None:
    path = lock.lock_path(rig_file)
    remote_rig_file = str(tmp_path / "afar.toml")

    def holder_seen_remotely() -> lock.BenchLock | None:
        """The same lock for a machine of another name."""
        lock.lock_path(remote_rig_file).write_text(json.dumps(json.loads(path.read_text()) | {"host": "another"}))
        return lock.current_lock(remote_rig_file)

    args = [sys.executable, "-c", HOLD_LOCK_SCRIPT, rig_file, str(LEASE_S)]
    with subprocess.Popen(args, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout is not None and run.stdout.readline() == "it runs\n"
        first_expiry = json.loads(path.read_text())["until"]
        wait_until(lambda: json.loads(path.read_text())["until"] > first_expiry + LEASE_S, "its first time is out", 30)
        overdue_lock = holder_seen_remotely()
        assert overdue_lock is not None and "until that ends" in lock.describe_lock(overdue_lock)
        run.kill()
    assert lock.current_lock(rig_file) is None, "here it is known at once"
    wait_until(lambda: holder_seen_remotely() is None, "its last time is out", 30)


def test_renewal_does_not_restore_released_lock(rig_file: str) -> None:
    with lock.hold_bench_lock(rig_file, "a run", 0.03):
        lock.release_lock(rig_file)
        manual_lock = lock.acquire_lock(rig_file, "somebody unlocked it, and took it")
        wait_until(
            lambda: time.time() > manual_lock.until - lock.DEFAULT_LOCK_DURATION_S + 0.1, "several renewals were due"
        )
        assert lock.current_lock(rig_file) == manual_lock
    assert lock.current_lock(rig_file) == manual_lock


def test_manual_lock_allows_single_process(rig_file: str, capsys: pytest.CaptureFixture[str]) -> None:
    manual_lock = lock.acquire_lock(rig_file, "overnight runs", 3600)
    write_remote_ticket(rig_file)  # whoever is next waits for the lock, not between two runs
    for purpose in ("the first run", "the second run"):
        with lock.hold_bench_lock(rig_file, purpose):
            with (
                pytest.raises(lock.BenchInUseError, match=f"process {os.getpid()}: {purpose}"),
                lock.hold_bench_lock(rig_file, "power cycle b3"),
            ):
                pass
            assert main(["rig", "who", rig_file]) == 0
            run_line, manual_line, _next = capsys.readouterr().out.splitlines()
            assert purpose in run_line and "overnight runs" in manual_line
        assert lock.current_locks(rig_file) == [manual_lock]


def test_expired_manual_lock_keeps_run_locked(rig_file: str) -> None:
    lock.acquire_lock(rig_file, "for a moment", 0.05)
    with lock.hold_bench_lock(rig_file, "a long run", 0.03):
        wait_until(lambda: len(lock.current_locks(rig_file)) == 1, "the lock by hand has run out")
        with pytest.raises(lock.BenchInUseError, match="a long run"):
            lock.acquire_lock(rig_file, "somebody else's")
        assert lock.release_lock(rig_file)  # whoever holds it
        assert lock.current_lock(rig_file) is None
    lock.acquire_lock(rig_file, "somebody else's")


@pytest.mark.needs("unshare")
def test_nameless_user_is_identified_by_uid(rig_file: str) -> None:
    """As in a container that was started with --user 12345."""
    environment = {
        name: value for name, value in os.environ.items() if name not in ("LOGNAME", "USER", "LNAME", "USERNAME")
    }
    for args in (["rig", "lock"], ["rig", "who"], ["rig", "set-aside", "b7", "--why", "loose"]):
        result = subprocess.run(
            ["unshare", "--user", "--map-user=12345", "--map-group=12345", sys.executable, "-c", CLI_SCRIPT, *args,
             "--rig", rig_file], env=environment, capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert result.returncode == 0, result.stderr
        assert args[1] == "set-aside" or f"uid 12345 on {socket.gethostname()}: " in result.stdout
    assert "quarantined by uid 12345" in read_set_aside_boards(rig_file)["b7"]


def test_linked_rig_file_shares_lock_and_ledger(rig_file: str, tmp_path: Path) -> None:
    (tmp_path / "mine").mkdir()
    link = tmp_path / "mine" / "link.toml"
    link.symlink_to(rig_file)
    assert main(["rig", "set-aside", "b7", "--why", "loose", "--rig", str(link)]) == 0
    assert "b7" in read_set_aside_boards(rig_file)
    with lock.hold_bench_lock(rig_file, "a run"), pytest.raises(lock.BenchInUseError):
        lock.acquire_lock(str(link), "mine")


def test_unlock_leaves_a_running_process_its_lock(rig_file: str) -> None:
    lock.acquire_lock(rig_file, "overnight")
    with lock.hold_bench_lock(rig_file, "a run"):
        assert [main(["rig", "unlock", rig_file]) for _ in range(2)] == [0, 4]
        assert [held.purpose for held in lock.current_locks(rig_file)] == ["a run"]
        assert main(["rig", "unlock", rig_file, "--force"]) == 0
        assert lock.current_locks(rig_file) == []
