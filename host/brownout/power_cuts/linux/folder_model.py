"""Lists the states of a folder that a power cut can leave. A state is the set of changes that have reached the disk.

disk_cache.py has the rules. If the unsynced changes allow few states, all are listed, and otherwise a sample. Must not
touch a real file.
"""

from __future__ import annotations

import stat
import threading
from collections.abc import Callable, Mapping, Sequence

from ...util.plurals import format_count
from ..target import RENAME, SYNC, WRITE, CutState, Moment, Operation
from .disk_cache import DiskCache
from .disk_changes import Change, Disk, list_missing_sets
from .folder_causes import CauseFinder
from .folder_tree import Entry, FolderTree, Node, list_tree, rank_by_age
from .ordered_cache import OrderedCache

# If a cut can leave at most this many states, by ordered_cache.py and by disk_cache.py, all are tried; else a sample.
MAX_ORDERED_STATES, MAX_EXHAUSTIVE_STATES = 32, 64

Cache = DiskCache | OrderedCache


class FolderRecording:
    """Files are known by numbers, which are never used twice."""

    notes = ()

    def __init__(self, model: str, names: Mapping[Entry, int], nodes: Mapping[int, Node]) -> None:
        self.operations: list[Operation] = []
        self.incomplete_reasons: list[str] = []
        self.max_exhaustive_states = MAX_EXHAUSTIVE_STATES
        ages = rank_by_age(nodes.values())
        # each as it was first seen
        self._first_nodes = {file: node._replace(modified=-1 - ages[node.modified]) for file, node in nodes.items()}
        self._cache = DiskCache(model, names, self._first_nodes)
        self._ordered_cache = OrderedCache(model, names, self._first_nodes)
        self._steps: list[Callable[[Cache], None]] = []  # the ordered cache takes them only once they are cut
        self._ordered_count, self._lock = 0, threading.Lock()
        self._causes = CauseFinder(self.operations)

    @property
    def names(self) -> Mapping[Entry, int]:
        """As the program sees them."""
        return self._cache.visible.names

    def node(self, file: int) -> Node:
        return self._cache.node(file)

    def add_node(self, node: Node) -> int:
        """Returns the number of a new, empty file or folder, which has no name yet."""
        file = len(self._first_nodes)
        self._first_nodes[file] = node._replace(modified=len(self.operations))
        return file

    def add_write(self, file: int, path: str, offset: int, data: bytes, moment: Moment) -> None:
        if offset < self.node(file).image.size:
            self._causes.overwrites.add(len(self.operations))
        description = f"write of {format_count(len(data), 'byte')} at {offset} of `{path}`"
        operation = moment.build_operation(WRITE, description, offset, len(data), path)
        self._add_operation(operation, lambda cache: cache.add_write(file, offset, data))

    def add_resize(self, file: int, path: str, size: int, moment: Moment) -> None:
        is_growth = size > self.node(file).image.size
        description = f"{'extension' if is_growth else 'truncation'} of `{path}` to {size} bytes"
        operation = moment.build_operation("truncate", description, size, 0, path)
        self._add_operation(operation, lambda cache: cache.add_resize(file, size))

    def add_allocation(self, file: int, end: int) -> None:
        """Space up to `end` is reserved. That is no operation, since the program sees no change."""
        self._cache.add_allocation(file, end)

    def add_mode(self, file: int, path: str, mode: int, moment: Moment) -> None:
        operation = moment.build_operation("chmod", f"chmod of `{path}`", path=path)
        self._add_operation(operation, lambda cache: cache.add_mode(file, mode))

    def add_names(self, names: Mapping[Entry, int | None], operation: Operation) -> None:
        """names: the new file of each entry that one call has changed, or None."""
        for entry, file in names.items():
            if operation.kind == RENAME and file is not None:
                self._causes.renames_by_file.setdefault(file, []).append(len(self.operations))
            elif operation.kind != RENAME and stat.S_ISREG(self.node(file or self.names[entry]).mode):
                self._causes.overwrites.add(len(self.operations))
        self._add_operation(operation, lambda cache: cache.add_names(names))

    def add_sync(
        self, file: int | None, path: str, operation_count: int, moment: Moment, span: range | None = None,
        *, is_data_only: bool = False,
    ) -> None:  # fmt: skip
        """Syncs the first `operation_count` operations on a file, or on all. span: only the data at these offsets."""
        is_data_only = (is_data_only or span is not None) and stat.S_ISREG(self.node(file or 0).mode)
        operation = moment.build_operation(
            SYNC, "sync of all files" if file is None else f"sync of `{path}`", path=path
        )
        self._add_operation(operation, lambda cache: cache.add_sync(file, operation_count, span, is_data_only))

    def _add_operation(self, operation: Operation, step: Callable[[Cache], None]) -> None:
        step(self._cache)
        self._steps.append(step)
        self.operations.append(operation)

    def _build_tree(self, disk: Disk) -> FolderTree:
        return list_tree(disk.names, lambda file: disk.nodes.get(file) or self._first_nodes[file])

    def storage_after(self, operation_count: int) -> FolderTree:
        disk, changes, _ = self._cache.checkpoint(operation_count)
        return self._build_tree(disk.with_changes(changes, self._first_nodes))

    def cut_states(self, operation_index: int) -> list[CutState]:
        """The likelier ones come first, and among them those with the fewest missing changes."""
        with self._lock:
            while self._ordered_count <= operation_index:
                self._steps[self._ordered_count](self._ordered_cache)
                self._ordered_count += 1
        ordered, checkpoint = (cache.checkpoint(operation_index + 1) for cache in (self._ordered_cache, self._cache))
        ordered_sets = list_missing_sets(ordered.unsynced, MAX_ORDERED_STATES)
        all_sets = list_missing_sets(checkpoint.unsynced, self.max_exhaustive_states)
        states: dict[object, CutState] = {}
        for (durable, changes, unsynced), missing_sets in (
            (ordered, ordered_sets or self._ordered_cache.sample_missing_sets(ordered.unsynced)),
            (checkpoint, all_sets or self._cache.sample_missing_sets(checkpoint.unsynced)),
        ):
            for missing in sorted(missing_sets, key=len):
                disk = durable.with_changes((change for change in changes if change not in missing), self._first_nodes)
                if (tree := self._build_tree(disk)).key in states:
                    continue
                # what a replaced file lacks makes no difference
                files = {*disk.names.values(), *(file for change in missing for file in change.names.values())}
                lost = [change for change in unsynced if change in missing and (change.names or change.file in files)]
                states[tree.key] = CutState(
                    tree, self._describe_loss(lost, unsynced), tree.key, is_complete=not lost, is_sampled=not all_sets,
                    cause=self._causes.name_cause(lost, changes, operation_index),
                    missing_operations=frozenset(change.operation_index for change in lost),
                )  # fmt: skip
        return list(states.values())

    def _describe_loss(self, lost: Sequence[Change], unsynced: Sequence[Change]) -> str:
        if not lost:
            return "when everything had reached the disk"
        first, *others = dict.fromkeys(change.operation_index for change in lost)
        first_parts = {change for change in unsynced if change.operation_index == first}
        is_partial = bool(first_parts.difference(lost))
        text = f"{'a part of ' * is_partial}the {self.operations[first].description}"
        text += f" and {format_count(len(others), 'later change')}" if others else ""
        return f"when {text} had not reached the disk"
