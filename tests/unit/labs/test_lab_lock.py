"""The lock of a lab that stays: a run refuses everybody at once, a command by hand is waited for."""

from __future__ import annotations

import fcntl
import threading
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from brownout.errors import RigError
from brownout.labs import lock
from brownout.labs.lock import current_holder, lock_lab

TIMEOUT_S = 10.0


class OtherLockHolder:
    """Somebody else has the lab until `release` is set."""

    def __init__(self, directory: Path, holder_name: str, is_manual: bool) -> None:
        self.release, self._acquired = threading.Event(), threading.Event()
        self._thread = threading.Thread(target=self._hold_lock, args=(directory, holder_name, is_manual))

    def _hold_lock(self, directory: Path, holder_name: str, is_manual: bool) -> None:
        with lock_lab(directory, holder_name, is_manual=is_manual):
            self._acquired.set()
            assert self.release.wait(TIMEOUT_S)

    def __enter__(self) -> OtherLockHolder:
        self._thread.start()
        assert self._acquired.wait(TIMEOUT_S)
        return self

    def __exit__(self, *_exception: object) -> None:
        self.release.set()
        self._thread.join(TIMEOUT_S)


@pytest.mark.parametrize("is_manual", [False, True])
def test_lock_held_by_run_fails_without_waiting(
    tmp_path: Path, is_manual: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _seconds: pytest.fail("it waits for the run"))
    monkeypatch.setattr(lock, "time", clock)
    assert current_holder(tmp_path) == ""
    with OtherLockHolder(tmp_path, "the run in runs/x", is_manual=False):
        with pytest.raises(RigError, match="another run is using the lab in .*: the run in runs/x, process"):
            lock_lab(tmp_path, "brownout flash", is_manual=is_manual).__enter__()
        assert current_holder(tmp_path) == "the run in runs/x"
    assert current_holder(tmp_path) == ""


@pytest.mark.parametrize("is_manual", [False, True])
def test_lock_held_by_manual_command_is_awaited(tmp_path: Path, is_manual: bool) -> None:
    with OtherLockHolder(tmp_path, "brownout flash", is_manual=True) as other:
        threading.Timer(0.3, other.release.set).start()
        with lock_lab(tmp_path, "next", is_manual=is_manual):
            assert other.release.is_set()


def test_nested_lock_keeps_outer_holder(tmp_path: Path) -> None:
    with lock_lab(tmp_path, "brownout restore", is_manual=True):
        with lock_lab(tmp_path, "the run in a folder of scratch"):
            assert current_holder(tmp_path) == "brownout restore"
        assert current_holder(tmp_path) == "brownout restore"


def test_anonymous_holder_counts_as_run(tmp_path: Path) -> None:
    """So do releases from before the lock had a text."""
    with (tmp_path / lock.LOCK_FILE).open("w") as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        with pytest.raises(RigError, match="another run is using the lab in .*; wait for it to end"):
            lock_lab(tmp_path, is_manual=True).__enter__()


def test_missing_lab_has_no_holder(tmp_path: Path) -> None:
    assert current_holder(tmp_path / "none") == ""
    with pytest.raises(RigError, match="no lab is running in"):
        lock_lab(tmp_path / "none").__enter__()


class ScriptedHolders:
    """Stands in for the waiting command's clock. holders: (until which second, the lock's text), then nobody."""

    def __init__(self, lock_file, holders):
        self.lock_file, self.holders, self.now_s = lock_file, holders, 0.0
        fcntl.flock(lock_file, fcntl.LOCK_EX)
        self.sleep(0)

    def monotonic(self):
        return self.now_s

    def sleep(self, duration_s):
        self.now_s += duration_s
        text = next((text for until_s, text in self.holders if self.now_s < until_s), None)
        Path(self.lock_file.name).write_text(text or "")
        if text is None:
            fcntl.flock(self.lock_file, fcntl.LOCK_UN)


COMMAND = '{"who": "brownout power", "pid": 1, "by_hand": true}'
RUN = '{"who": "the run in runs/x", "pid": 1, "by_hand": false}'
KILLED_RUN = '{"who": "the run in runs/y", "pid": 4194305, "by_hand": false}'  # above the highest process id


@pytest.mark.parametrize(
    ("holders", "waited_s", "refusal"),
    [
        ([(2, COMMAND), (2.1, "")], 2.1, None),
        ([(2, COMMAND), (5, "")], 5, None),
        ([(0.2, ""), (2, COMMAND), (2.1, ""), (4, COMMAND), (4.1, "")], 4.1, None),
        ([(2, COMMAND), (2.1, ""), (99, RUN)], 2.1, "another run .*: the run in runs/x, process 1"),
        ([(99, RUN)], 0, "another run .*: the run in runs/x"),
        ([(0.2, KILLED_RUN), (2, COMMAND)], 2, None),
        ([(0.2, KILLED_RUN), (99, RUN)], 0.2, "another run .*: the run in runs/x"),
        ([(99, KILLED_RUN)], lock.HOLDER_NAME_TIMEOUT_S, "another run .*: the run in runs/y"),  # as from a container
        ([(2, COMMAND), (99, "")], lock.MANUAL_COMMAND_TIMEOUT_S, "another command .*: brownout power"),
        ([(99, COMMAND)], lock.MANUAL_COMMAND_TIMEOUT_S, "another command .*: brownout power"),
    ],
)
def test_wait_outlasts_the_moments_in_which_the_lock_has_no_name(tmp_path, monkeypatch, holders, waited_s, refusal):
    """A holder removes its name before it lets go, and the next one takes the lock before it writes its own."""
    with (tmp_path / lock.LOCK_FILE).open("w") as lock_file:
        clock = ScriptedHolders(lock_file, holders)
        monkeypatch.setattr(lock, "time", clock)
        with pytest.raises(RigError, match=refusal) if refusal else nullcontext(), lock_lab(tmp_path, is_manual=True):
            assert current_holder(tmp_path) == lock.DEFAULT_HOLDER
    assert clock.now_s == pytest.approx(waited_s, abs=2 * lock.POLL_INTERVAL_S)
