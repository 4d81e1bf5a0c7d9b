"""Compares the model of ext4 with the kernel: whatever a power cut leaves on a real disk, the model has.

Seeded programs run on a new ext4 in a loop device, which needs root. After each system call the device is copied; the
copy holds what the kernel has really written, and mounting it replays the journal as the next boot would.
BROWNOUT_EXT4_CUTS sets the number of cuts. The test is skipped only if that is 0; without root, it fails.
"""

from __future__ import annotations

import ctypes
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import groupby
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from brownout.power_cuts.folder import FolderTarget
from brownout.power_cuts.linux.folder_model import MAX_EXHAUSTIVE_STATES, FolderRecording

pytestmark = pytest.mark.long

Contents = frozenset[tuple[str, bytes]]
OLD_FILES = {"a": b"A" * 5000, "b": b"B" * 100}
PREAMBLE = (
    "from os import *; import ctypes; folder = open({!r}, O_RDONLY); here = dict(src_dir_fd=folder, dst_dir_fd=folder)"
    "; exchange = lambda one, other: ctypes.CDLL(None).renameat2(folder, one, folder, other, 2)"
)
WRITE_BACK, WRITE_AND_WAIT = 2, 7  # the flags of sync_file_range
CUT_COUNT = int(os.environ.get("BROWNOUT_EXT4_CUTS", "400"))
CALL_COUNT = 14
MAX_STATES = 20_000


def random_program(rng: random.Random) -> list[str]:
    """Returns statements of one system call each. Any call can follow any other."""
    calls, names, files = [], set(OLD_FILES), []
    while len(calls) < CALL_COUNT:
        name, other = rng.sample("abcd", 2)
        file, size = rng.choice(files[-2:] or [""]), rng.choice((10, 300, 4096, 6000))
        data = f"b'{chr(ord('e') + len(calls))}' * {size}"
        kind = rng.choices(("open", "write", "resize", "sync", "name"), (3, 5, 1, 3, 4))[0]
        if kind == "open" or not file:
            flags = rng.choice(("0", "0", "O_TRUNC", "O_TRUNC", "O_APPEND", "O_APPEND", "O_SYNC", "O_DSYNC | O_APPEND"))
            files.append(f"file{len(calls)}")
            names.add(name)
            calls.append(f"{files[-1]} = open({name!r}, O_WRONLY | O_CREAT | {flags}, dir_fd=folder)")
        elif kind == "write":
            offset = rng.choice((0, 50, 4000, 5000, 9000))
            calls.append(rng.choice((f"write({file}, {data})",) * 2 + (f"pwrite({file}, {data}, {offset})",)))
        elif kind == "resize":
            calls.append(
                rng.choice((f"ftruncate({file}, {rng.choice((0, size))})", f"posix_fallocate({file}, 0, {size})"))
            )
        elif kind == "sync":
            calls.append(rng.choice((f"fsync({file})", f"fdatasync({file})", "fsync(folder)", f"close({file})")))
            files = [other for other in files if calls[-1] != f"close({other})"]
        elif name in names:
            calls.append(random_name_call(rng, name, other, names))
    return calls


def random_name_call(rng: random.Random, name: str, other: str, names: set[str]) -> str:
    action = rng.choice(("rename", "rename", "unlink", "exchange" if other in names else "link"))
    if action == "exchange":
        return f"exchange(b{name!r}, b{other!r})"
    if action == "unlink":
        names.remove(name)
        return f"unlink({name!r}, dir_fd=folder)"
    names.add(other)
    if action == "rename":
        names.remove(name)
    return f"{action}({name!r}, {other!r}, **here)"


def create_old_files(folder: Path) -> Path:
    folder.mkdir()
    for name, data in OLD_FILES.items():
        (folder / name).write_bytes(data)
    return folder


def read_contents(folder: Path) -> Contents:
    return frozenset((path.name, path.read_bytes()) for path in folder.iterdir())


@contextmanager
def mounted(image: Path) -> Iterator[Path]:
    root = image.with_suffix(".mounted")
    root.mkdir(exist_ok=True)
    subprocess.run(["mount", "-o", "loop", image, root], check=True)
    try:
        yield root
    finally:
        subprocess.run(["umount", "--lazy", root], check=True)


def copy_disk(image: Path, copy: Path) -> None:
    """A copy during which the kernel writes would mix two moments."""
    contents = image.read_bytes()
    while contents != (contents := image.read_bytes()):
        pass
    copy.unlink(missing_ok=True)  # another mount namespace may hold the last copy, and write to it when it lets go
    copy.write_bytes(contents)


def cut_real_disk(calls: list[str], rng: random.Random, work: Path) -> list[tuple[Contents, Contents]]:
    """Returns, for each call, what the program sees after it and what a cut then leaves.

    In between, the kernel is made to do at random what it otherwise does by the clock: write pages back, or commit.
    """
    image, copy, outcomes = work / "disk.img", work / "copy.img", []
    options = ["-q", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0"]
    subprocess.run(["mkfs.ext4", *options, image, "9M"], check=True, capture_output=True)
    sync_file_range = ctypes.CDLL(None).sync_file_range
    with mounted(image) as root, (root / "unrelated").open("wb", buffering=0) as unrelated:
        folder = create_old_files(root / "data")
        subprocess.run(["sync", "--file-system", root], check=True)
        variables: dict[str, int] = {}
        exec(PREAMBLE.format(str(folder)), variables)
        for call in calls:
            exec(call, variables)
            for path in sorted(folder.iterdir()):
                if rng.random() < 0.15:
                    span = map(ctypes.c_int64, rng.choice(((0, 0), (0, 0), (0, 4096), (4096, 4096))))
                    with path.open("rb") as file:
                        assert sync_file_range(file.fileno(), *span, rng.choice((WRITE_BACK, WRITE_AND_WAIT))) == 0
            if rng.random() < 0.3:
                os.fchmod(unrelated.fileno(), 0o600)
                os.fsync(unrelated.fileno())
            copy_disk(image, copy)
            with mounted(copy) as copied_root:
                outcomes.append((read_contents(folder), read_contents(copied_root / "data")))
        for name, descriptor in variables.items():
            if re.fullmatch(r"folder|file\d+", name) and f"close({name})" not in calls:
                os.close(descriptor)
    return outcomes


def record_program(calls: list[str], work: Path) -> FolderRecording:
    script = work / "program.py"
    script.write_text(
        "import sys\n"
        + PREAMBLE.replace("{!r}", "sys.argv[1]")
        + "".join(f"\n{call}; write(1, b'done\\n')" for call in calls)
    )
    command = shlex.join([sys.executable, "-IS", str(script), "{folder}"])
    with closing(FolderTarget(command, start_with=create_old_files(work / "old"))) as target:
        boot = target.start(target.initial_storage, record=True)
        try:
            while not boot.program_end_status()[0] and boot.now_s < 60:
                boot.run_until(boot.now_s + 0.1)
        finally:
            recording = boot.stop()
        assert list(boot.lines) == ["done"] * len(calls)
    assert isinstance(recording, FolderRecording) and not recording.incomplete_reasons
    return recording


def list_states(recording: FolderRecording, call_count: int, max_states: int) -> set[Contents]:
    """Returns those between this call and the next. With more than `max_states`, they are a sample."""
    count = sum(operation.line_count < call_count for operation in recording.operations)
    recording.max_exhaustive_states = max_states
    trees = [state.storage for state in recording.cut_states(count - 1)] if count else [recording.storage_after(0)]
    return {frozenset((path, node.image.read(0, node.image.size)) for path, _, node in tree.items) for tree in trees}


def test_model_has_every_state_that_a_real_ext4_leaves() -> None:
    if not CUT_COUNT:
        pytest.skip("BROWNOUT_EXT4_CUTS is 0")
    assert os.geteuid() == 0 and Path("/dev/loop-control").exists() and shutil.which("mkfs.ext4"), (
        "a real ext4 needs root, loop devices and mkfs.ext4; set BROWNOUT_EXT4_CUTS=0 to leave this test out"
    )
    cut_count = lossy_count = tried_count = 0
    lacking = []
    for seed in range(-(-CUT_COUNT // CALL_COUNT)):
        rng = random.Random(seed)
        calls = random_program(rng)
        with TemporaryDirectory(dir="/dev/shm") as name:  # on a disk, each sync would wait for that disk too
            outcomes, recording = cut_real_disk(calls, rng, Path(name)), record_program(calls, Path(name))
        for count, (visible, left) in enumerate(outcomes, 1):
            is_tried = left in list_states(recording, count, MAX_EXHAUSTIVE_STATES)
            if not is_tried and left not in list_states(recording, count, MAX_STATES):
                runs = {name: [(byte, len(list(run))) for byte, run in groupby(data.decode())] for name, data in left}
                lacking.append(f"seed {seed}: ext4 left {runs} after {calls[:count]}")
            cut_count, tried_count, lossy_count = cut_count + 1, tried_count + is_tried, lossy_count + (left != visible)
    print(f"{cut_count} cuts, {lossy_count} lost something, {len(lacking)} not in the model, {tried_count} tried")
    assert not lacking, "\n".join(lacking)
    assert lossy_count > cut_count // 5, "the copies must lack what was only in the kernel's cache"
