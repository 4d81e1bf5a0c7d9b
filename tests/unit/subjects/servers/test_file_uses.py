"""What a board without a disk concludes from its server's calls."""

import os
from random import Random

import pytest
from brownout.subjects.servers.virtual_calls import READ, FileUses


@pytest.mark.parametrize("seed", range(20))
def test_unsynced_files_are_those_of_a_model_that_goes_by_inodes(tmp_path, seed):
    random, folder, unsynced_inodes = Random(seed), tmp_path / "first", set()
    uses = FileUses((), lambda _path: False, print)
    renamed_inodes = set()
    folder.mkdir()
    for step in range(60):
        path, other = (folder / name for name in random.sample("abc", 2))
        action = random.choice(["write", "write", "fsync", "sync", "rename", "move folder", "sync folder"])
        if action == "write" or not path.exists():
            uses.open(path, os.O_WRONLY | os.O_APPEND)
            with path.open("a") as file:
                file.write("x")
            unsynced_inodes.add(path.stat().st_ino)
        elif action == "fsync":
            uses.sync(path)
            unsynced_inodes.discard(path.stat().st_ino)
            renamed_inodes.discard(path.stat().st_ino)
        elif action == "sync":
            uses.sync(None)
            unsynced_inodes.clear()
            renamed_inodes.clear()
        elif action == "sync folder":
            uses.sync(folder)
            renamed_inodes.clear()
        elif action == "rename":
            uses.rename(path, other)
            renamed_inodes.add(path.rename(other).stat().st_ino)
        else:
            uses.rename(folder, tmp_path / str(step))
            folder = folder.rename(tmp_path / str(step))
            renamed_inodes |= {one.stat().st_ino for one in folder.iterdir()}
        endangered = unsynced_inodes | renamed_inodes
        assert set(uses.list_unsynced()) == {one for one in folder.iterdir() if one.stat().st_ino in endangered}


@pytest.mark.parametrize(
    ("all_flags", "is_read_back"),
    [
        ([os.O_RDWR], True),
        ([os.O_WRONLY | os.O_APPEND], False),
        ([os.O_WRONLY | os.O_APPEND, os.O_RDONLY], True),
        ([os.O_WRONLY | os.O_TRUNC, os.O_RDONLY], False),
    ],
)
def test_logs_and_rewritten_files_are_not_read_back(tmp_path, all_flags, is_read_back):
    path, log = tmp_path / "spared", []
    path.write_text("x")
    uses = FileUses([path], lambda _path: False, lambda *entry: log.append(entry))
    for flags in all_flags:
        uses.open(path, flags)
    assert log == [(READ, path)] * is_read_back
