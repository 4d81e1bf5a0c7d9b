"""The key of the tables of stand-ins is made once, and never replaced."""

import multiprocessing
import os
import stat

import pytest
from brownout.history.stand_in_key import TEMPORARY_KEY_VARIABLE
from brownout.history.stand_ins import TABLE_FILE, StandIns
from cryptography.fernet import Fernet

SECRET = "tulip-crocus"


@pytest.fixture
def key_file(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    yield tmp_path / "state/brownout/stand-ins.key"
    os.environ.pop(TEMPORARY_KEY_VARIABLE, None)


def save_table(folder):
    folder.mkdir(exist_ok=True)
    StandIns().add({SECRET: "here"}).save(folder)


def can_open(folder):
    return [*StandIns.read(folder).places] == [SECRET]


def test_table_opens_only_with_the_key_of_its_user(key_file, tmp_path, monkeypatch):
    save_table(tmp_path)
    assert b"tulip" not in (tmp_path / TABLE_FILE).read_bytes() and can_open(tmp_path)
    assert stat.S_IMODE(key_file.stat().st_mode) == 0o600

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "theirs"))
    assert StandIns.read(tmp_path).is_locked
    assert not (tmp_path / "theirs").exists()  # Reading makes no key.


@pytest.mark.parametrize("first_use", [can_open, lambda folder: save_table(folder / "new")])
def test_key_in_the_cache_is_taken_over(first_use, key_file, tmp_path):
    (cached := tmp_path / "cache/brownout/stand-ins.key").parent.mkdir(parents=True)
    cached.write_bytes(key := Fernet.generate_key())
    (tmp_path / TABLE_FILE).write_bytes(Fernet(key).encrypt(b'[{"tulip-crocus": "here"}, ""]'))
    first_use(tmp_path)
    cached.unlink()
    assert key_file.read_bytes() == key and can_open(tmp_path)


@pytest.mark.parametrize("damage", ["garbled", "unreadable"])
def test_key_that_cannot_be_read_is_left_alone(damage, key_file, tmp_path, caplog):
    save_table(tmp_path / "old")
    key = key_file.read_bytes()
    if damage == "garbled":
        key_file.write_bytes(key[:9])
    else:  # Root could read a file without permissions.
        key_file.unlink()
        key_file.symlink_to(tmp_path / "unmounted/key")
    before = key_file.lstat()

    assert StandIns.read(tmp_path / "old").is_locked and f"{key_file} cannot be used" in caplog.text
    save_table(tmp_path / "new")
    assert "later commands cannot put them back" in caplog.text
    assert (key_file.lstat().st_ino, key_file.lstat().st_size) == (before.st_ino, before.st_size)

    key_file.unlink()
    key_file.write_bytes(key)
    assert can_open(tmp_path / "old")


def test_run_says_that_its_key_cannot_be_stored(key_file, tmp_path, caplog):
    (tmp_path / "state").touch()
    save_table(tmp_path / "first")
    save_table(tmp_path / "second")
    assert caplog.text.count(f"{key_file} cannot be used") == 1
    assert can_open(tmp_path / "first")  # for as long as this process lives


def save_together(barrier, folder):
    barrier.wait()
    save_table(folder)


@pytest.mark.rest
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("trial", range(40))
def test_first_runs_at_once_share_one_key(trial, key_file, tmp_path):
    context, folders = multiprocessing.get_context("fork"), [tmp_path / str(number) for number in range(4)]
    barrier = context.Barrier(len(folders))
    processes = [context.Process(target=save_together, args=(barrier, folder)) for folder in folders]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    assert all(map(can_open, folders))
