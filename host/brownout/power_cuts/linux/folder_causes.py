"""Names the mistake that makes a state of a folder possible. Must not know whether the program survives that state."""

from __future__ import annotations

from collections.abc import Sequence

from ..target import RENAME, SYNC, Operation
from .disk_changes import DATA, NAMES, SIZE, TAIL, Change

IN_PLACE_CAUSE = "`{}` is written in place: write a new file, fsync it, and rename it"
MAX_OPERATIONS_TO_SYNC = 64


class CauseFinder:
    """overwrites: the operations that create, remove or overwrite a file. Both hold indexes of operations."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self.overwrites: set[int] = set()
        self.renames_by_file: dict[int, list[int]] = {}

    def name_cause(self, lost: Sequence[Change], unsynced: Sequence[Change], operation_index: int) -> str:
        """Returns the call that would have prevented this state, or the habit that makes it possible."""
        if not lost:
            operation = self._operations[operation_index]
            is_emptied = operation.kind == "truncate" and not operation.address
            return IN_PLACE_CAUSE.format(operation.path) if is_emptied or operation_index in self.overwrites else ""
        lost_indexes = {change.operation_index for change in lost}
        lost_writes = [change for change in lost if change.kind in (DATA, TAIL)]
        for change in lost_writes:
            for index in self.renames_by_file.get(change.file, ()):
                if change.operation_index < index <= operation_index and index not in lost_indexes:
                    return f"rename before the data was synced: fsync `{self._path(change)}` before renaming it"
        lost_set = set(lost)
        if lost_writes and (cause := self._name_torn_file(lost_writes[0], [c for c in unsynced if c not in lost_set])):
            return cause
        operations = [self._operations[change.operation_index] for change in lost]
        rename = next((operation for operation in operations if operation.kind == RENAME), None)
        is_renamed = any(lost[0].file in change.names.values() for change in lost)
        if lost[0].kind != NAMES and not is_renamed:
            return f"no fsync of `{operations[0].path}` after the {operations[0].description.partition(' ')[0]}"
        if rename is None and lost_writes and lost_writes[0].file in lost[0].names.values():
            return f"no fsync of `{self._path(lost_writes[0])}` after the write"
        return f"no fsync of the folder after the {(rename or operations[0]).description}"

    def _name_torn_file(self, lost_write: Change, kept: Sequence[Change]) -> str:
        """Returns the cause if the file is neither as before the write nor as after it, which no fsync prevents."""
        path, kept = self._path(lost_write), [change for change in kept if change.file == lost_write.file]
        if any(change.kind == SIZE and not change.value for change in kept):
            return IN_PLACE_CAUSE.format(path)
        is_append = lost_write.operation_index not in self.overwrites
        has_zeros = is_append and any(change.kind != DATA and change.value > lost_write.value for change in kept)
        if has_zeros and self._operations[lost_write.operation_index].address:
            return f"`{path}` has grown, but ends in zeros until it is synced: ignore them when reading"
        return IN_PLACE_CAUSE.format(path) if kept and self._is_synced_at_once(lost_write.operation_index) else ""

    def _is_synced_at_once(self, index: int) -> bool:
        """Whether the file is synced after this write, before the program prints anything."""
        write = self._operations[index]
        return any(
            (operation.kind, operation.path, operation.line_count) == (SYNC, write.path, write.line_count)
            for operation in self._operations[index : index + MAX_OPERATIONS_TO_SYNC]
        )

    def _path(self, change: Change) -> str:
        return self._operations[change.operation_index].path
