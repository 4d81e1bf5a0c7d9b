"""What a file system holds back from its disk, and in which orders it can write that. Nothing is taken as written.

posix  A sync of a file saves its data and size, and a sync of a folder its names. Any other change may be missing. A
       rename is atomic. Sectors reach the disk in any order, and a file may have its new size without its data.
ext4   with default options. Names, modes and truncations reach the disk in order, through the journal. The size that a
       write has caused follows them at any later time. Data comes in any order of whole pages, and until then a new
       page reads as zeros (dioread_nolock), also in a file that was renamed over another. A truncation may zero the
       rest of its page before the size changes. fdatasync saves no name but the file's first.

Both assume a device that honours a flush. tests/system/test_real_ext4.py holds `ext4` to the kernel.
"""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise

from .disk_changes import (
    ATOMIC_BYTES,
    DATA,
    EXT4,
    MODE,
    NAMES,
    SIZE,
    TAIL,
    Change,
    Checkpoint,
    Disk,
    group_by_file,
    group_by_operation,
    is_saved_by_sync,
    sample_missing_sets,
)
from .folder_tree import Entry, Node

FIRST_PAGES, MIDDLE_PARTS, LAST_PAGES = 2, 4, 6  # a write of more pages than these is divided only that far
SAMPLED_FILES = 8  # of the oldest, and of the newest
SAMPLED_OPERATIONS = 2
NO_FILE = -1  # that of a change of names


class DiskCache:
    """first_nodes: each file as it was first seen. `visible` is the folder as the program sees it."""

    def __init__(self, model: str, names: Mapping[Entry, int], first_nodes: Mapping[int, Node]) -> None:
        self._model, self._page_bytes, self._first_nodes = model, ATOMIC_BYTES[model], first_nodes
        self.visible, self._durable = Disk(dict(names), {}), Disk(dict(names), {})
        self._changes: list[Change] = []
        self._unsynced: dict[int, dict[Change, None]] = defaultdict(dict)  # by file
        self._synced_by: dict[Change, int] = {}  # the index of the sync
        self._unsaved: dict[int, deque[Change]] = defaultdict(deque)  # by file: those that `_durable` lacks
        self._saved_by: dict[Change, int] = {}
        self._oldest_position = 0  # of these
        self._latest: dict[object, Change] = {}  # of the journal, and of each name, size, mode and page
        self._creations: dict[int, Change] = {}
        self._checkpoints = [(self._durable, 0, 0)]  # and after each operation: with the range of `_changes`

    def node(self, file: int) -> Node:
        return self.visible.nodes.get(file) or self._first_nodes[file]

    def add_write(self, file: int, offset: int, data: bytes) -> None:
        size, end = self.node(file).image.size, offset + len(data)
        page_end = size + -size % self._page_bytes
        first_position = len(self._changes)
        if self._model != EXT4 and end > size:
            self._add_size(SIZE, file, end, size)
        elif size < page_end <= offset:  # the last page can be written back alone
            size = self._add_size(TAIL, file, page_end, size)
        for start, stop in pairwise(self._divide_write(offset, end, size)):
            grows_from = size if stop > size else None
            if self._model == EXT4 and stop > size:
                size = self._add_size(TAIL, file, stop, size)
            self._add_data(file, start, data[start - offset : stop - offset], grows_from)
        self._end_operation(first_position)

    def _divide_write(self, offset: int, end: int, size: int) -> list[int]:
        borders = range(offset - offset % self._page_bytes + self._page_bytes, end, self._page_bytes)
        middle = borders[FIRST_PAGES:-LAST_PAGES]
        step = max(math.ceil(len(middle) / MIDDLE_PARTS), 1)
        old_end = [border for border in (size + -size % self._page_bytes,) if border in borders]
        return sorted({offset, *borders[:FIRST_PAGES], *middle[::step], *borders[-LAST_PAGES:], *old_end, end})

    def _add_data(self, file: int, offset: int, data: bytes, grows_from: int | None) -> None:
        change = Change(DATA, self._index, file, offset, data, grows_from=grows_from, is_clipped=True)
        pages = range(offset // self._page_bytes, (change.end - 1) // self._page_bytes + 1)
        self._add_change(change, [(DATA, file, page) for page in pages])
        # on ext4, a page that the file has already is written in place, whatever size is on the disk
        last_byte = pages[-1] * self._page_bytes if self._model == EXT4 else change.end - 1
        for other in reversed(self._unsynced[file]):
            if other.kind != DATA and other.grows_from is not None and other.grows_from <= last_byte:
                change.requirements.add(other)
                break

    def _add_size(self, kind: str, file: int, size: int, old_size: int) -> int:
        change = Change(kind, self._index, file, size, grows_from=old_size if size > old_size else None)
        self._add_change(change, [(SIZE, file)])
        return size

    def add_resize(self, file: int, size: int) -> None:
        first_position, old_size = len(self._changes), self.node(file).image.size
        if self._model == EXT4 and (zero_count := min(-size % self._page_bytes, old_size - size)) > 0:
            self._add_data(file, size, bytes(zero_count), None)
        self._add_size(SIZE, file, size, old_size)
        self._end_operation(first_position)

    def add_allocation(self, file: int, end: int) -> None:
        """If it ends within an unsynced append, ext4 can store that end as the size. It joins the last operation."""
        for tail in list(self._unsynced[file]):
            if tail.kind == TAIL and tail.grows_from is not None and tail.grows_from < end <= tail.value:
                self._add_change(Change(TAIL, tail.operation_index, file, end, is_minimum=True), [])
                self._checkpoints[-1] = self._durable, self._oldest_position, len(self._changes)
                return

    def add_mode(self, file: int, mode: int) -> None:
        self._add_change(Change(MODE, self._index, file, mode), [(MODE, file)])
        self._end_operation(len(self._changes) - 1)

    def add_names(self, names: Mapping[Entry, int | None]) -> None:
        change = Change(NAMES, self._index, NO_FILE, names=names)
        for file in names.values():
            if file is not None and file not in self.visible.nodes and file not in self.visible.names.values():
                self._creations.setdefault(file, change)
        self._add_change(change, list(names))
        self._end_operation(len(self._changes) - 1)

    def add_sync(self, file: int | None, operation_count: int, span: range | None, is_data_only: bool) -> None:
        if file is None:
            changes = [change for changes in self._unsynced.values() for change in changes]
        else:
            changes = [change for change in self._unsynced[file] if _is_synced(change, span, is_data_only)]
            changes += [
                change
                for change in self._unsynced[NO_FILE]
                if is_saved_by_sync(change, file, self._model)
                and (not is_data_only or change is self._creations.get(file))
            ]
        self._make_durable(change for change in changes if change.operation_index < operation_count)
        self._end_operation(len(self._changes))

    @property
    def _index(self) -> int:
        return len(self._checkpoints) - 1

    def _add_change(self, change: Change, subjects: Sequence[object]) -> None:
        """subjects: what it changes. It waits for the last change of each."""
        earlier_changes = [self._latest.get(subject) for subject in subjects]
        if self._model == EXT4 and change.kind != DATA:
            earlier_changes.append(self._latest.get("journal"))
            subjects = [*subjects, "journal"] if change.is_journaled else subjects
        change.requirements.update(other for other in earlier_changes if other and other not in self._synced_by)
        self._latest.update(dict.fromkeys(subjects, change))
        self._unsynced[change.file][change] = None
        self._unsaved[change.file].append(change)
        self._changes.append(change)

    def _make_durable(self, changes: Iterable[Change]) -> None:
        files, stack = set(), list(changes)
        while stack:
            if (change := stack.pop()) not in self._synced_by:
                self._synced_by[change] = self._index
                del self._unsynced[change.file][change]
                files.add(change.file)
                stack += change.requirements
        saved = []
        for file in files:  # a file's changes have to be applied in order, so a synced one may have to wait
            while self._unsaved[file] and self._unsaved[file][0] in self._synced_by:
                saved.append(self._unsaved[file].popleft())
        if saved:
            self._saved_by.update(dict.fromkeys(saved, self._index))
            self._durable = self._durable.with_changes(saved, self._first_nodes)
            self._forget_deleted_files(saved)
        while self._oldest_position < len(self._changes) and self._changes[self._oldest_position] in self._saved_by:
            self._oldest_position += 1

    def _forget_deleted_files(self, saved: Sequence[Change]) -> None:
        """So that copying the disk stays cheap. A file that never had a name may still get one."""
        if any(change.kind == NAMES for change in saved):
            named_files = {*self._durable.names.values()}
            named_files.update(file for change in self._unsaved[NO_FILE] for file in change.names.values() if file)
            old_files = {*self._checkpoints[-1][0].names.values()}
            old_files.update(file for change in saved for file in change.names.values() if file)
            for file in old_files - named_files:
                self._durable.nodes.pop(file, None)

    def _end_operation(self, first_position: int) -> None:
        self.visible.apply_changes(self._changes[first_position:], self._first_nodes)
        self._checkpoints.append((self._durable, self._oldest_position, len(self._changes)))

    def checkpoint(self, operation_count: int) -> Checkpoint:
        durable, start, end = self._checkpoints[operation_count]
        count = operation_count
        changes = [change for change in self._changes[start:end] if self._saved_by.get(change, count) >= count]
        return Checkpoint(
            durable, changes, [change for change in changes if self._synced_by.get(change, count) >= count]
        )

    def sample_missing_sets(self, unsynced: Sequence[Change]) -> list[frozenset[Change]]:
        """Picks everything, all data, each file with and without its size, and the latest operations."""
        writes = [change for change in unsynced if change.kind == DATA]
        groups = [list(unsynced), writes]
        files = group_by_file(change for change in unsynced if change.kind in (DATA, TAIL))
        for changes in (*files[:SAMPLED_FILES], *files[SAMPLED_FILES:][-SAMPLED_FILES:]):
            groups += [changes, [change for change in changes if change.kind == DATA]]
        for changes in group_by_operation(writes)[-SAMPLED_OPERATIONS:]:
            groups += [changes, changes[:1], changes[-1:]]
        return sample_missing_sets(groups, unsynced)


def _is_synced(change: Change, span: range | None, is_data_only: bool) -> bool:
    """span: the sync is only for the data at these offsets."""
    if change.kind == MODE:
        return not is_data_only
    if span is None:
        return True
    start = change.value if change.kind == DATA else change.grows_from
    return start is not None and start < span.stop and span.start < change.end
