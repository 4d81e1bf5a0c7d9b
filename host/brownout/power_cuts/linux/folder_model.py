"""Lists the states of a folder that a power cut can leave. A state is the set of changes that have reached the disk.

posix  A sync of a file saves its data and size, and a sync of a folder its names. Any other change may be missing. A
       rename is atomic. Sectors reach the disk in any order, and a file may have its new size without its data.
ext4   with default options. Names, sizes and modes reach the disk in order, through the journal. Data comes later, in
       any order of whole pages. A file grows only over data that is there, except within a last page that is on disk
       already, where it may end in zeros. A file that is renamed over another has its data (auto_da_alloc).

Both assume a device that honours a flush. If the unsynced changes allow at most MAX_EXHAUSTIVE_STATES states, all are
listed, and otherwise those of `_sample_missing_sets`. Must not touch a real file.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby

from ..target import RENAME, SYNC, WRITE, CutState, Operation
from .boots import Moment
from .file_image import split_range
from .folder_tree import Entry, FolderTree, Node, list_tree

EXT4, POSIX = "ext4", "posix"
ATOMIC_BYTES = {EXT4: 4096, POSIX: 512}
MAX_EXHAUSTIVE_STATES = 32
LATEST_COUNT = 8  # of operations, and of changes, that are varied one by one
MAX_UNSYNCED_CHANGES = 128  # older ones are taken to have been written back
DATA, SIZE, TAIL, MODE, NAMES = "data", "size", "tail", "mode", "names"  # TAIL: a new size within the last page


@dataclass(frozen=True, eq=False, slots=True)
class Change:
    """What reaches the disk as a whole or not at all, and never before its `requirements`.

    value: the offset of the data, the new size, or the new mode. names: the new file of each entry, or None.
    grows_from: the file's earlier size, if this makes it larger.
    """

    kind: str
    operation_index: int
    file: int = -1
    value: int = 0
    data: bytes = b""
    names: Mapping[Entry, int | None] = field(default_factory=dict)
    grows_from: int | None = None
    requirements: set[Change] = field(default_factory=set)

    @property
    def is_growth(self) -> bool:
        return self.grows_from is not None

    @property
    def is_journaled(self) -> bool:
        """Whether all later names and sizes wait for it. They wait for a TAIL only if its page was written back."""
        return self.kind not in (DATA, TAIL)


@dataclass(frozen=True, slots=True)
class _Disk:
    """nodes: those that have changed since they were first seen."""

    names: Mapping[Entry, int]
    nodes: Mapping[int, Node]


class FolderRecording:
    """Files are known by numbers, which are never used twice. names, nodes: the folder as the program sees it."""

    def __init__(self, model: str, names: Mapping[Entry, int], nodes: Mapping[int, Node]) -> None:
        self.operations: list[Operation] = []
        self.incomplete_reasons: list[str] = []
        self.names, self.nodes = dict(names), dict(nodes)
        self._model = model
        self._new_nodes = dict(nodes)  # each as it was first seen
        self._durable = _Disk(dict(names), {})
        self._unsynced: list[Change] = []
        self._renames_by_file: dict[int, list[Change]] = {}
        self._checkpoints: list[tuple[_Disk, tuple[Change, ...]]] = [(self._durable, ())]  # and after each operation

    def add_node(self, node: Node) -> int:
        """Returns the number of a new, empty file or folder, which has no name yet."""
        file = len(self._new_nodes)
        self._new_nodes[file] = self.nodes[file] = node
        return file

    def add_write(self, file: int, path: str, offset: int, data: bytes, moment: Moment) -> None:
        unit_bytes, end, size = ATOMIC_BYTES[self._model], offset + len(data), self.nodes[file].image.size
        if self._model == POSIX and end > size:
            self._add_change(self._new_change(SIZE, file, end), self._size_changes(file))
            size = end
        elif (tail_end := min(end, size + -size % unit_bytes)) > max(offset, size):
            self._add_change(self._new_change(TAIL, file, tail_end), self._tail_requirements(file, size))
        recent_offset = max(offset, (end // unit_bytes - MAX_UNSYNCED_CHANGES) * unit_bytes)
        if recent_offset > offset:  # the rest of a long write displaces all before it, so that can be one change
            self._add_change(self._new_change(DATA, file, offset, data[: recent_offset - offset]), ())
            self._make_durable(set(self._unsynced))
        for part_start, part_end in ((recent_offset, min(end, size)), (max(recent_offset, size), end)):
            for start, stop in split_range(part_start, part_end, unit_bytes):
                change = self._new_change(DATA, file, start, data[start - offset : stop - offset])
                if start >= size and not change.is_growth:  # it fills the TAIL
                    change = replace(change, grows_from=size)
                self._add_change(change, self._write_requirements(change))
        description = f"write of {len(data)} byte{'s' * (len(data) != 1)} at {offset} of `{path}`"
        self._end_operation(Operation(WRITE, description, *moment, offset, len(data), path))

    def _tail_requirements(self, file: int, size: int) -> list[Change]:
        page_start = size - size % ATOMIC_BYTES[EXT4]
        return self._journal_changes() + [
            change
            for change in self._unsynced
            if change.file == file and (change.kind == TAIL or (change.is_growth and change.value <= page_start))
        ]

    def _write_requirements(self, write: Change) -> Iterator[Change]:
        unit_bytes = ATOMIC_BYTES[self._model]
        for change in self._unsynced:
            if change.file != write.file or change.kind == MODE:
                is_required = write.is_growth and change.is_journaled
            elif change.grows_from is not None and change.grows_from < write.value + len(write.data):
                is_required = True
            elif change.kind == DATA:
                is_required = change.value // unit_bytes == write.value // unit_bytes
            else:
                is_required = not change.is_growth
            if is_required:
                yield change

    def add_resize(self, file: int, path: str, size: int, moment: Moment) -> None:
        is_growth = size > self.nodes[file].image.size
        cut_writes = [
            change
            for change in self._unsynced
            if change.file == file and change.kind == DATA and change.value + len(change.data) > size
        ]
        requirements = [*cut_writes, *self._size_changes(file), *self._journal_changes()]
        self._add_change(self._new_change(SIZE, file, size), requirements)
        description = f"{'extension' if is_growth else 'truncation'} of `{path}` to {size} bytes"
        self._end_operation(Operation("truncate", description, *moment, size, 0, path))

    def add_mode(self, file: int, path: str, mode: int, moment: Moment) -> None:
        earlier_modes = [change for change in self._unsynced if change.file == file and change.kind == MODE]
        self._add_change(self._new_change(MODE, file, mode), [*earlier_modes, *self._journal_changes()])
        self._end_operation(Operation("chmod", f"chmod of `{path}`", *moment, path=path))

    def add_names(self, names: Mapping[Entry, int | None], operation: Operation) -> None:
        """names: the new file of each entry that one call has changed, or None."""
        requirements = [change for change in self._unsynced if not change.names.keys().isdisjoint(names)]
        if self._model == EXT4:
            replacing_files = {file for entry, file in names.items() if entry in self.names}
            requirements += [
                change for change in self._unsynced if change.is_journaled or change.file in replacing_files
            ]
        change = Change(NAMES, len(self.operations), names=names)
        for file in names.values() if operation.kind == RENAME else ():
            if file is not None:
                self._renames_by_file.setdefault(file, []).append(change)
        self._add_change(change, requirements)
        self._end_operation(operation)

    def add_sync(
        self, file: int | None, path: str, operation_count: int, moment: Moment, span: range | None = None
    ) -> None:
        """Syncs the first `operation_count` operations on a file, or on all. span: only the data at these offsets."""
        changes = [change for change in self._unsynced if change.operation_index < operation_count]
        saved = [change for change in changes if file is None or self._is_saved_by_sync(change, file, span)]
        self._make_durable(_with_requirements(saved, self._unsynced))
        description = "sync of all files" if file is None else f"sync of `{path}`"
        self._end_operation(Operation(SYNC, description, *moment, path=path))

    def _is_saved_by_sync(self, change: Change, file: int, span: range | None) -> bool:
        if change.kind == DATA and span is not None:
            return change.file == file and change.value < span.stop and span.start < change.value + len(change.data)
        if change.kind != NAMES:
            return change.file == file
        if self._model == EXT4:
            return file in change.names.values() or any(folder == file for folder, _ in change.names)
        new_entries = [entry for entry, new_file in change.names.items() if new_file is not None]
        return any(folder == file for folder, _ in new_entries or change.names)

    def _new_change(self, kind: str, file: int, value: int, data: bytes = b"") -> Change:
        size = self.nodes[file].image.size
        grows_from = size if kind != MODE and value + len(data) > size else None
        return Change(kind, len(self.operations), file, value, data, grows_from=grows_from)

    def _size_changes(self, file: int) -> list[Change]:
        return [change for change in self._unsynced if change.file == file and change.kind in (SIZE, TAIL)]

    def _journal_changes(self) -> list[Change]:
        return [change for change in self._unsynced if change.is_journaled] if self._model == EXT4 else []

    def _add_change(self, change: Change, requirements: Iterable[Change]) -> None:
        required = set(requirements)
        implied: set[Change] = set()
        for earlier in reversed(self._unsynced):  # keep only those that no other implies
            if earlier in required and earlier not in implied:
                change.requirements.add(earlier)
            if earlier in required or earlier in implied:
                implied |= earlier.requirements
        self._apply_change(change, self.names, self.nodes)
        self._unsynced.append(change)
        if len(self._unsynced) > MAX_UNSYNCED_CHANGES:
            self._make_durable({self._unsynced[0]})

    def _make_durable(self, saved: set[Change]) -> None:
        if not saved:
            return
        names, nodes = self._apply_changes(self._durable, [change for change in self._unsynced if change in saved])
        self._unsynced = [change for change in self._unsynced if change not in saved]
        if any(change.kind == NAMES for change in saved):  # forget deleted files, so that copying stays cheap
            named_files = {*names.values(), *(file for change in self._unsynced for file in change.names.values())}
            new_files = (file for change in saved for file in change.names.values() if file is not None)
            replaced_files = {*self._durable.names.values(), *new_files}
            for file in replaced_files - named_files:
                nodes.pop(file, None)
        self._durable = _Disk(names, nodes)

    def _end_operation(self, operation: Operation) -> None:
        self._checkpoints.append((self._durable, tuple(self._unsynced)))
        self.operations.append(operation)

    def _node(self, disk: _Disk, file: int) -> Node:
        return disk.nodes.get(file) or self._new_nodes[file]

    def _apply_change(self, change: Change, names: dict[Entry, int], nodes: dict[int, Node]) -> None:
        for entry, file in change.names.items():
            if file is None:
                names.pop(entry, None)
            else:
                names[entry] = file
        if change.kind == NAMES:
            return
        mode, image, link_target = nodes.get(change.file) or self._new_nodes[change.file]
        if change.kind == MODE:
            mode = change.value
        else:
            image = (
                image.with_write(change.value, change.data) if change.kind == DATA else image.with_size(change.value)
            )
        nodes[change.file] = Node(mode, image, link_target)

    def _apply_changes(self, disk: _Disk, changes: Iterable[Change]) -> tuple[dict[Entry, int], dict[int, Node]]:
        names, nodes = dict(disk.names), dict(disk.nodes)
        for change in _join_adjacent_writes(changes):
            self._apply_change(change, names, nodes)
        return names, nodes

    def _build_tree(self, disk: _Disk) -> FolderTree:
        return list_tree(disk.names, lambda file: self._node(disk, file))

    def storage_after(self, operation_count: int) -> FolderTree:
        return self._build_tree(_Disk(*self._apply_changes(*self._checkpoints[operation_count])))

    def cut_states(self, operation_index: int) -> list[CutState]:
        """Those with the fewest missing changes come first."""
        durable, unsynced = self._checkpoints[operation_index + 1]
        states: dict[object, CutState] = {}
        for missing in sorted(_all_missing_sets(unsynced) or _sample_missing_sets(unsynced), key=len):
            disk = _Disk(*self._apply_changes(durable, [change for change in unsynced if change not in missing]))
            tree = self._build_tree(disk)
            if tree.key not in states:
                # what a replaced file lacks makes no difference
                files = {*disk.names.values(), *(file for change in missing for file in change.names.values())}
                lost = [change for change in unsynced if change in missing and (change.names or change.file in files)]
                cause = self._name_cause(lost, unsynced, operation_index)
                states[tree.key] = CutState(tree, self._describe_loss(lost, unsynced), tree.key, cause=cause)
        return list(states.values())

    def _describe_loss(self, lost: Sequence[Change], unsynced: Sequence[Change]) -> str:
        if not lost:
            return "when everything had reached the disk"
        first, *others = dict.fromkeys(change.operation_index for change in lost)
        is_partial = any(change.operation_index == first and change not in lost for change in unsynced)
        text = f"{'a part of ' * is_partial}the {self.operations[first].description}"
        text += f" and {len(others)} later change{'s' * (len(others) > 1)}" if others else ""
        return f"when {text} had not reached the disk"

    def _name_cause(self, lost: Sequence[Change], unsynced: Sequence[Change], operation_index: int) -> str:
        """Returns the call that would have prevented this state, or the habit that makes it possible."""
        lost_write = next((change for change in lost if change.kind == DATA), None)
        for change in lost:
            path = self.operations[change.operation_index].path
            if change.kind == DATA and any(
                change.operation_index < rename.operation_index <= operation_index and rename not in lost
                for rename in self._renames_by_file.get(change.file, ())
            ):
                return f"rename before the data was synced: fsync `{path}` before renaming it"
        for change in unsynced:
            is_emptied = change.kind == SIZE and not change.value and change not in lost
            if is_emptied and (change is unsynced[-1] or (lost_write and lost_write.file == change.file)):
                path = self.operations[change.operation_index].path
                return f"`{path}` is emptied and written in place: write a new file, fsync it, and rename it"
        for change in unsynced:
            if change.kind == TAIL and change not in lost and lost_write and lost_write.file == change.file:
                path = self.operations[change.operation_index].path
                if lost_write.is_growth and lost_write.value < change.value:
                    return f"`{path}` has grown, but ends in zeros until it is synced: ignore them when reading"
        if not lost:
            return ""
        operations = [self.operations[change.operation_index] for change in lost]
        if lost[0].kind != NAMES and not any(operation.kind == RENAME for operation in operations):
            return f"no fsync of `{operations[0].path}` after the {operations[0].description.partition(' ')[0]}"
        operation = next((operation for operation in operations if operation.kind == RENAME), None)
        if operation is None and lost_write is not None:
            return f"no fsync of `{self.operations[lost_write.operation_index].path}` after the write"
        both = ", nor of the file before it" if lost_write and operation else ""
        return f"no fsync of the folder after the {(operation or operations[0]).description}{both}"


def _join_adjacent_writes(changes: Iterable[Change]) -> Iterator[Change]:
    """One large write is much cheaper to apply than its sectors."""
    run: list[Change] = []
    for change in (*changes, Change(NAMES, 0)):
        if run and (change.kind, change.file, change.value) != (DATA, run[0].file, run[-1].value + len(run[-1].data)):
            yield replace(run[0], data=b"".join(write.data for write in run)) if run[1:] else run[0]
            run = []
        if change.kind == DATA:
            run.append(change)
        else:
            yield change


def _with_requirements(changes: Iterable[Change], unsynced: Sequence[Change]) -> set[Change]:
    closure = set(changes)
    for change in reversed(unsynced):
        if change in closure:
            closure |= change.requirements
    return closure.intersection(unsynced)


def _with_dependents(changes: Iterable[Change], unsynced: Sequence[Change]) -> set[Change]:
    closure = set(changes)
    for change in unsynced:
        if not change.requirements.isdisjoint(closure):
            closure.add(change)
    return closure


def _all_missing_sets(unsynced: Sequence[Change]) -> list[frozenset[Change]]:
    """Returns every set of changes that can be missing, or nothing if there are too many."""
    missing_sets: list[frozenset[Change]] = [frozenset()]
    for change in unsynced:
        with_change = [missing for missing in missing_sets if change.requirements.isdisjoint(missing)]
        missing_sets = with_change + [missing | {change} for missing in missing_sets]
        if len(missing_sets) > MAX_EXHAUSTIVE_STATES:
            return []
    return missing_sets


def _sample_missing_sets(unsynced: Sequence[Change]) -> list[frozenset[Change]]:
    """Picks groups: everything, all data, all overwritten data, each file, each of the latest operations and changes.

    Each group is once missing while the rest is on disk, and once on disk while the rest is missing.
    """
    writes = [change for change in unsynced if change.kind == DATA]
    operations = [list(group) for _, group in groupby(unsynced, lambda change: change.operation_index)]
    groups = [list(unsynced), writes, [write for write in writes if not write.is_growth]]
    groups.append([change for change in unsynced if change.kind == TAIL])
    for file in dict.fromkeys(write.file for write in writes):
        groups.append([write for write in writes if write.file == file])
    groups += [*operations[-LATEST_COUNT:], *([change] for change in unsynced[-LATEST_COUNT:])]
    groups += [operations[-1][:1], operations[-1][1:2]]  # the beginning of a long write, where its header is
    missing_sets = []
    for group in groups:
        missing_sets.append(frozenset(_with_dependents(group, unsynced)))
        missing_sets.append(frozenset(unsynced) - _with_requirements(group, unsynced))
    return list(dict.fromkeys(missing_sets))
