"""The folder model: its first states against a reference that tries every subset, its further ones, and its causes.

tests/system/test_real_ext4.py compares it with the kernel.
"""

from __future__ import annotations

import random
import stat
from itertools import combinations
from typing import NamedTuple

import pytest
from brownout.power_cuts.linux.disk_changes import ATOMIC_BYTES, EXT4, POSIX
from brownout.power_cuts.linux.folder_model import MAX_ORDERED_STATES, FolderRecording
from brownout.power_cuts.linux.folder_tree import ROOT, FolderTree, Node
from brownout.power_cuts.target import RENAME, Moment

MOMENT = Moment(0.0, 0)
Contents = frozenset[tuple[str, bytes]]


class Step(NamedTuple):
    """kind: append, overwrite, extend, shrink or names. unit: a page or sector, or the new size in those."""

    kind: str
    file: int
    unit: int = 0
    names: tuple[tuple[str, int | None], ...] = ()
    replaces: bool = False


def must_precede(earlier: Step, later: Step, model: str) -> bool:
    writes, journaled = ("append", "overwrite"), ("shrink", "names")
    if model == EXT4 and earlier.kind in journaled and later.kind in (*journaled, "append"):
        return True
    if later.kind == "names":
        shares_name = not dict(earlier.names).keys().isdisjoint(dict(later.names))
        return shares_name or (model == EXT4 and later.replaces and earlier.file == later.file)
    if earlier.kind == "names" or earlier.file != later.file:
        return False
    if later.kind in writes:
        return {
            "shrink": True,
            "extend": earlier.unit <= later.unit + 1,
            "append": earlier.unit <= later.unit,
            "overwrite": earlier.unit == later.unit,
        }[earlier.kind]
    return earlier.kind not in writes or earlier.unit >= later.unit


class Program:
    """Does the same to a FolderRecording and to the reference. Step N writes bytes of value N + 1."""

    def __init__(self, model: str) -> None:
        self.model, self.unit_bytes = model, ATOMIC_BYTES[model]
        self.recording = FolderRecording(model, {}, {ROOT: Node(stat.S_IFDIR)})
        self.steps: list[Step] = []
        self.synced: set[int] = set()
        self.files: dict[str, int] = {}
        self.sizes: dict[int, int] = {}

    def change_names(self, kind: str, file: int, names: dict[str, int | None]) -> None:
        replaces = any(new_file and name in self.files for name, new_file in names.items())
        self.steps.append(Step("names", file, names=tuple(names.items()), replaces=replaces))
        self.files = {name: file for name, file in {**self.files, **names}.items() if file}
        entries = {(ROOT, name): file for name, file in names.items()}
        self.recording.add_names(
            entries, MOMENT.build_operation(kind, f"{kind} of `{[*names][-1]}`", path=[*names][-1])
        )

    def create(self, name: str) -> None:
        file = self.recording.add_node(Node(stat.S_IFREG))
        self.sizes[file] = 0
        self.change_names("create", file, {name: file})

    def rename(self, name: str, new_name: str) -> None:
        self.change_names(RENAME, self.files[name], {name: None, new_name: self.files[name]})

    def write(self, name: str, unit: int) -> None:
        file = self.files[name]
        is_append = unit == self.sizes[file]
        self.sizes[file] += is_append
        if is_append and self.model == POSIX:
            self.steps.append(Step("extend", file, unit + 1))
        self.steps.append(Step("append" if is_append and self.model == EXT4 else "overwrite", file, unit))
        data = bytes([len(self.steps)]) * self.unit_bytes
        self.recording.add_write(file, name, unit * self.unit_bytes, data, MOMENT)

    def shrink(self, name: str, unit: int) -> None:
        self.sizes[self.files[name]] = unit
        self.steps.append(Step("shrink", self.files[name], unit))
        self.recording.add_resize(self.files[name], name, unit * self.unit_bytes, MOMENT)

    def sync(self, name: str) -> None:
        file = self.files.get(name, ROOT)
        for index, step in reversed(list(enumerate(self.steps))):
            if step.kind == "names":
                is_saved = file == ROOT or (self.model == EXT4 and file in dict(step.names).values())
            else:
                is_saved = step.file == file
            if is_saved or any(
                must_precede(step, self.steps[later], self.model) for later in self.synced if later > index
            ):
                self.synced.add(index)
        self.recording.add_sync(file, name, len(self.recording.operations), MOMENT)

    def do_random_call(self, generator: random.Random) -> None:
        name, other_name = generator.sample("abc", 2)
        if name not in self.files:
            return self.create(name)
        size, action = self.sizes[self.files[name]], generator.randrange(10)
        if action == 0:
            return self.change_names("unlink", self.files[name], {name: None})
        if action == 1:
            return self.rename(name, other_name)
        if action == 2 and size:
            return self.shrink(name, generator.randrange(size))
        if action in (3, 4):
            return self.sync(name if action == 3 else ".")
        return self.write(name, generator.randint(0, size))

    def reference_states(self) -> list[Contents]:
        unsynced = [index for index in range(len(self.steps)) if index not in self.synced]
        rules = [(a, b) for a, b in combinations(unsynced, 2) if must_precede(self.steps[a], self.steps[b], self.model)]
        subsets = [set(subset) for count in range(len(unsynced) + 1) for subset in combinations(unsynced, count)]
        return [
            self.replay(self.synced | kept) for kept in subsets if all(a in kept or b not in kept for a, b in rules)
        ]

    def replay(self, indexes: set[int]) -> Contents:
        names: dict[str, int | None] = {}
        units: dict[int, list[int]] = {file: [] for file in self.sizes}
        for index in sorted(indexes):
            step = self.steps[index]
            names.update(step.names)
            if step.kind in ("extend", "shrink"):
                units[step.file] = (units[step.file] + [0] * step.unit)[: step.unit]
            elif step.kind != "names":
                units[step.file][step.unit : step.unit + 1] = [index + 1]
        return frozenset((name, bytes(units[file])) for name, file in names.items() if file)

    def list_contents(self, tree: FolderTree) -> Contents:
        return frozenset(
            (item.path, item.node.image.read(0, item.node.image.size)[:: self.unit_bytes]) for item in tree.items
        )

    def latest_causes(self) -> dict[Contents, str]:
        states = self.recording.cut_states(len(self.recording.operations) - 1)
        return {self.list_contents(state.storage): state.cause for state in states}


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("model", [EXT4, POSIX])
def test_first_states_match_reference(model: str) -> None:
    """Stored names of cuts count these states, so no other may come before them."""
    counts = {"exhaustive": 0, "sampled": 0}
    for seed in range(40):
        program, generator = Program(model), random.Random(seed)
        while len(program.steps) < 25 and len(program.steps) - len(program.synced) < 9:
            program.do_random_call(generator)
            states, expected = list(program.latest_causes()), program.reference_states()
            is_exhaustive = len(expected) <= MAX_ORDERED_STATES
            counts["exhaustive" if is_exhaustive else "sampled"] += 1
            assert {expected[0], expected[-1]} <= set(states)
            assert not is_exhaustive or set(states[: len(set(expected))]) == set(expected)
    assert min(counts.values()) > 5


def test_rename_of_unsynced_file_names_missing_fsync() -> None:
    program = Program(EXT4)
    program.create("new")
    program.write("new", 0)
    program.rename("new", "state")
    cause = program.latest_causes()[frozenset({("state", b"")})]
    assert cause == "rename before the data was synced: fsync `new` before renaming it"


def test_unsynced_rename_names_missing_folder_fsync() -> None:
    program = Program(EXT4)
    program.create("new")
    program.write("new", 0)
    program.sync("new")
    program.rename("new", "state")
    assert program.latest_causes() == {
        frozenset({("state", b"\2")}): "",
        frozenset({("new", b"\2")}): "no fsync of the folder after the rename of `state`",
    }


def test_data_of_replaced_file_is_no_cause() -> None:
    program = Program(EXT4)
    for _ in range(12):
        program.create("new")
        program.write("new", 0)
        program.rename("new", "state")
    for contents, cause in program.latest_causes().items():
        assert cause.startswith("rename before") == (dict(contents).get("state") in (b"", b"\0"))


def test_rewrite_in_place_is_named() -> None:
    program = Program(EXT4)
    program.create("state")
    program.write("state", 0)
    program.sync("state")
    program.shrink("state", 0)
    assert "`state` is written in place" in program.latest_causes()[frozenset({("state", b"")})]


def test_long_unsynced_log_has_bounded_states() -> None:
    program = Program(EXT4)
    program.create("log")
    for unit in range(200):
        program.write("log", unit)
    lengths = {len(data) for contents in program.latest_causes() for _, data in contents}
    assert len(lengths) < 24 and (min(lengths), max(lengths)) == (0, 200)


def test_append_within_last_page_may_leave_zeros() -> None:
    program = Program(EXT4)
    program.create("log")
    recording, file = program.recording, program.files["log"]
    recording.add_write(file, "log", 0, b"old", MOMENT)
    program.sync("log")
    recording.add_write(file, "log", 3, b"new", MOMENT)
    images = {state.cause: state.storage.items[0].node.image for state in recording.cut_states(3)}
    assert {cause: image.read(0, image.size) for cause, image in images.items()} == {
        "": b"oldnew",
        "`log` has grown, but ends in zeros until it is synced: ignore them when reading": b"old\0\0\0",
        "no fsync of `log` after the write": b"old",
    }
    program.sync("log")
    assert len(recording.cut_states(4)) == 1


@pytest.mark.parametrize("model", [EXT4, POSIX])
def test_long_write_can_be_lost_whole(model: str) -> None:
    recording = FolderRecording(model, {(ROOT, "a"): 1}, {ROOT: Node(stat.S_IFDIR), 1: Node(stat.S_IFREG)})
    data = random.Random(1).randbytes(300 * ATOMIC_BYTES[model])
    recording.add_write(1, "a", 0, data, MOMENT)
    states = recording.cut_states(0)
    contents = [(image := state.storage.items[0].node.image).read(0, image.size) for state in states]
    assert contents[0] == data and {b"", bytes(len(data))} <= set(contents)
    assert all(state.is_sampled for state in states)


def test_file_renamed_over_another_may_be_zeros() -> None:
    program = Program(EXT4)
    for name in ("state", "new"):
        program.create(name)
        program.write(name, 0)
    program.sync("state")
    program.rename("new", "state")
    program.sync(".")
    assert {dict(contents)["state"] for contents in program.latest_causes()} == {b"\4", b"\0", b""}


@pytest.mark.parametrize(("is_data_only", "names"), [(False, {"state"}), (True, {"state", "new"})])
def test_fdatasync_saves_creation_but_no_rename(is_data_only: bool, names: set[str]) -> None:
    program = Program(EXT4)
    program.create("new")
    program.write("new", 0)
    program.rename("new", "state")
    program.recording.add_sync(program.files["state"], "state", 3, MOMENT, is_data_only=is_data_only)
    assert set(program.latest_causes()) == {frozenset({(name, b"\2")}) for name in names}


@pytest.mark.repeats(keep=5)
@pytest.mark.rest
@pytest.mark.parametrize("model", [EXT4, POSIX])
@pytest.mark.parametrize("log_lines", [1, 200, 2000])
def test_unsynced_write_is_never_taken_as_written(model: str, log_lines: int) -> None:
    nodes = {ROOT: Node(stat.S_IFDIR), 1: Node(stat.S_IFREG), 2: Node(stat.S_IFREG)}
    recording = FolderRecording(model, {(ROOT, "a"): 1, (ROOT, "log"): 2}, nodes)
    recording.add_write(1, "a", 0, b"setting", MOMENT)
    for line in range(log_lines):
        recording.add_write(2, "log", line, b".", MOMENT)
    recording.add_sync(2, "log", log_lines + 1, MOMENT)
    images = [state.storage.items[0].node.image for state in recording.cut_states(log_lines + 1)]
    assert {image.read(0, image.size) for image in images} == {b"setting", bytes(7), b""}


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("model", [EXT4, POSIX])
def test_complete_state_equals_plain_bytes_whatever_is_synced(model: str) -> None:
    for seed in range(60):
        generator, contents = random.Random(seed), [bytearray(), bytearray()]
        nodes = {ROOT: Node(stat.S_IFDIR), 1: Node(stat.S_IFREG), 2: Node(stat.S_IFREG)}
        recording = FolderRecording(model, {(ROOT, "a"): 1, (ROOT, "b"): 2}, nodes)
        for count in range(30):
            file, offset, length = generator.randint(1, 2), generator.randrange(9000), generator.randint(1, 5000)
            data, action = contents[file - 1], generator.randrange(4)
            if action == 0:
                recording.add_sync(file, "", count, MOMENT, generator.choice((None, range(offset, offset + length))))
            elif action == 1:
                data[:] = data[:offset].ljust(offset, b"\0")
                recording.add_resize(file, "", offset, MOMENT)
            else:
                data[:] = data.ljust(offset, b"\0")
                data[offset : offset + length] = bytes([count + 1]) * length
                recording.add_write(file, "", offset, bytes([count + 1]) * length, MOMENT)
            images = [item.node.image for item in recording.storage_after(count + 1).items]
            assert [image.read(0, image.size) for image in images] == contents


def test_allocation_within_an_unsynced_append_can_become_the_size() -> None:
    recording = FolderRecording(EXT4, {(ROOT, "log"): 1}, {ROOT: Node(stat.S_IFDIR), 1: Node(stat.S_IFREG)})
    recording.add_write(1, "log", 0, b"x" * 300, MOMENT)
    recording.add_allocation(1, 10)
    recording.add_sync(1, "log", 1, MOMENT)
    sizes = [{state.storage.items[0].node.image.size for state in recording.cut_states(index)} for index in (0, 1)]
    assert sizes == [{0, 10, 300}, {300}]
