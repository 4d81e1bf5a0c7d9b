"""A kinder file system than that of disk_cache.py. Its states are the likelier ones, and are listed first.

Its rules give cuts their names, and so must not change. On ext4, a file grows only over data that is there, except
within a last page that is on disk already; a file that is renamed over another has its data; and every sync saves
names. Of more than MAX_UNSYNCED_CHANGES, the oldest are written.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from .disk_changes import (
    ATOMIC_BYTES,
    DATA,
    EXT4,
    MODE,
    NAMES,
    POSIX,
    SIZE,
    TAIL,
    Change,
    Checkpoint,
    Disk,
    group_by_file,
    group_by_operation,
    is_saved_by_sync,
    sample_missing_sets,
    with_requirements,
)
from .file_image import split_range
from .folder_tree import Entry, Node

LATEST_COUNT = 8  # of operations, and of changes, that are varied one by one
MAX_UNSYNCED_CHANGES = 128


class OrderedCache:
    """It is called like a DiskCache."""

    def __init__(self, model: str, names: Mapping[Entry, int], first_nodes: Mapping[int, Node]) -> None:
        self._model, self._first_nodes = model, first_nodes
        self._visible, self._durable = Disk(dict(names), {}), Disk(dict(names), {})
        self._unsynced: list[Change] = []
        self._checkpoints: list[tuple[Disk, Sequence[Change]]] = [(self._durable, ())]  # and after each operation

    def add_write(self, file: int, offset: int, data: bytes) -> None:
        unit_bytes, end, size = ATOMIC_BYTES[self._model], offset + len(data), self._node(file).image.size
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
        self._end_operation()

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

    def add_resize(self, file: int, size: int) -> None:
        cut_writes = [
            change for change in self._unsynced if change.file == file and change.kind == DATA and change.end > size
        ]
        requirements = [*cut_writes, *self._size_changes(file), *self._journal_changes()]
        self._add_change(self._new_change(SIZE, file, size), requirements)
        self._end_operation()

    def add_mode(self, file: int, mode: int) -> None:
        earlier_modes = [change for change in self._unsynced if change.file == file and change.kind == MODE]
        self._add_change(self._new_change(MODE, file, mode), [*earlier_modes, *self._journal_changes()])
        self._end_operation()

    def add_names(self, names: Mapping[Entry, int | None]) -> None:
        requirements = [change for change in self._unsynced if not change.names.keys().isdisjoint(names)]
        if self._model == EXT4:
            replacing_files = {file for entry, file in names.items() if entry in self._visible.names}
            requirements += [
                change for change in self._unsynced if change.is_journaled or change.file in replacing_files
            ]
        self._add_change(Change(NAMES, self._index, names=names), requirements)
        self._end_operation()

    def add_sync(self, file: int | None, operation_count: int, span: range | None, _is_data_only: bool) -> None:
        changes = [change for change in self._unsynced if change.operation_index < operation_count]
        saved = [change for change in changes if file is None or self._is_saved_by_sync(change, file, span)]
        self._make_durable(with_requirements(saved, self._unsynced))
        self._end_operation()

    def _is_saved_by_sync(self, change: Change, file: int, span: range | None) -> bool:
        if change.kind == DATA and span is not None:
            return change.file == file and change.value < span.stop and span.start < change.end
        return is_saved_by_sync(change, file, self._model) if change.kind == NAMES else change.file == file

    @property
    def _index(self) -> int:
        return len(self._checkpoints) - 1

    def _node(self, file: int) -> Node:
        return self._visible.nodes.get(file) or self._first_nodes[file]

    def _new_change(self, kind: str, file: int, value: int, data: bytes = b"") -> Change:
        size = self._node(file).image.size
        grows_from = size if kind != MODE and value + len(data) > size else None
        return Change(kind, self._index, file, value, data, grows_from=grows_from)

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
        self._visible.apply_changes([change], self._first_nodes)
        self._unsynced.append(change)
        if len(self._unsynced) > MAX_UNSYNCED_CHANGES:
            self._make_durable({self._unsynced[0]})

    def _make_durable(self, saved: set[Change]) -> None:
        if not saved:
            return
        names, nodes = self._durable.with_changes(
            [change for change in self._unsynced if change in saved], self._first_nodes
        )
        self._unsynced = [change for change in self._unsynced if change not in saved]
        if any(change.kind == NAMES for change in saved):  # forget deleted files, so that copying stays cheap
            named_files = {*names.values(), *(file for change in self._unsynced for file in change.names.values())}
            new_files = (file for change in saved for file in change.names.values() if file is not None)
            replaced_files = {*self._durable.names.values(), *new_files}
            for file in replaced_files - named_files:
                nodes.pop(file, None)
        self._durable = Disk(names, nodes)

    def _end_operation(self) -> None:
        self._checkpoints.append((self._durable, tuple(self._unsynced)))

    def checkpoint(self, operation_count: int) -> Checkpoint:
        disk, unsynced = self._checkpoints[operation_count]
        return Checkpoint(disk, unsynced, unsynced)

    def sample_missing_sets(self, unsynced: Sequence[Change]) -> list[frozenset[Change]]:
        """Picks everything, all data, all overwritten data, each file, each of the latest operations and changes."""
        writes, operations = [change for change in unsynced if change.kind == DATA], group_by_operation(unsynced)
        groups = [list(unsynced), writes, [write for write in writes if not write.is_growth]]
        groups += [[change for change in unsynced if change.kind == TAIL], *group_by_file(writes)]
        groups += [*operations[-LATEST_COUNT:], *([change] for change in unsynced[-LATEST_COUNT:])]
        groups += [operations[-1][:1], operations[-1][1:2]]  # the beginning of a long write, where its header is
        return sample_missing_sets(groups, unsynced)
