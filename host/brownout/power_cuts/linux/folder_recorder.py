"""Turns the system calls of a traced command into the operations of a FolderRecording.

No path is decoded: after a call that can change names the folder is listed again, and written bytes are read back. A
mapped file is compared before each call that writes or syncs anything, output included.
"""

from __future__ import annotations

import mmap
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from ..target import RENAME, Moment, Operation
from ..tracing.syscalls import (
    COPY_CALLS,
    I386,
    NAME_CALLS,
    OPEN_CALLS,
    WRITE_CALLS,
    Syscall,
    descriptor_path,
    list_shared_mappings,
    locate_write,
    read_syscall_stop,
    stat_descriptor,
)
from ..tracing.tracer import Tracer
from .file_image import split_range
from .folder_copy import FolderCopy
from .folder_model import FolderRecording
from .folder_tree import ROOT, Entry, FolderTree, Node, scan_folder

PAGE_BYTES = 4096
MS_SYNC = 4
FILE_CALLS = (*WRITE_CALLS, *COPY_CALLS, "ftruncate", "fallocate")
PATH_CALLS = (*NAME_CALLS, "truncate", "chmod")
SYNC_CALLS = ("fsync", "fdatasync", "sync", "syncfs", "msync")


@dataclass
class FolderHabits:
    """What the recorded starts have shown. mentions_path: the folder's own path is in a file or a link."""

    mapped_paths: set[str] = field(default_factory=set)
    mentions_path: bool = False


class FolderRecorder:
    """copy: holds `tree`."""

    needs_all_calls = False

    def __init__(
        self,
        copy: FolderCopy,
        tree: FolderTree,
        model: str,
        habits: FolderHabits,
        _tracer: Tracer,
        read_moment: Callable[[], Moment],
    ) -> None:
        self._copy, self._habits, self._read_moment = copy, habits, read_moment
        root = self._root = copy.root
        root_status = root.stat()
        self._device = root_status.st_dev
        self._files_by_inode = {root_status.st_ino: ROOT}
        self._paths = {ROOT: "."}
        self._unnamed_files: set[int] = set()  # made with O_TMPFILE
        self._mapped_fds: dict[int, int] = {}  # by file
        self._open_calls: dict[int, tuple[int | None, int]] = {}  # thread -> file, and operation count on entry
        self._async_calls: set[str] = set()
        nodes_by_path = {item.path: item.node for item in tree.items}
        names, nodes = {}, {ROOT: Node(root_status.st_mode)}
        for folder_inode, name, path, inode in scan_folder(root):
            file = self._files_by_inode.setdefault(inode, len(nodes))
            names[self._files_by_inode[folder_inode], name] = file
            nodes[file], self._paths[file] = nodes_by_path[path], path
        self._recording = FolderRecording(model, names, nodes)

    @property
    def operations(self) -> Sequence[Operation]:
        return self._recording.operations

    def _find_file(self, thread: int, descriptor: int) -> int | None:
        status = stat_descriptor(thread, descriptor)
        return self._files_by_inode.get(status.st_ino) if status and status.st_dev == self._device else None

    def enter_call(self, call: Syscall) -> bool:
        is_path_call = call.name in PATH_CALLS or (call.name in OPEN_CALLS and call.can_create_or_truncate)
        if call.name == "mmap" and call.args[3] & mmap.MAP_SHARED:
            self._watch_mapped_file(call)
        if not (is_path_call or call.name in FILE_CALLS or call.name in SYNC_CALLS):
            return False
        for mapped_file, descriptor in self._mapped_fds.items():
            self._record_differences(mapped_file, descriptor)
        has_descriptor = call.name in FILE_CALLS or call.name in ("fsync", "fdatasync", "syncfs")
        file = self._find_file(call.thread, call.descriptor) if has_descriptor else None
        if has_descriptor and file is None and not (call.name == "syncfs" and self._is_on_same_device(call)):
            return False
        self._open_calls[call.thread] = file, len(self.operations)
        return call.name not in SYNC_CALLS

    def _is_on_same_device(self, call: Syscall) -> bool:
        status = stat_descriptor(call.thread, call.descriptor)
        return status is not None and status.st_dev == self._device

    def _watch_mapped_file(self, call: Syscall) -> None:
        """A read-only mapping can be made writable later, if the file was opened for writing."""
        file = self._find_file(call.thread, call.descriptor)
        if file is None or file in self._mapped_fds:
            return
        with suppress(FileNotFoundError):
            path = descriptor_path(call.thread, call.descriptor)
            if os.lstat(path).st_mode & stat.S_IWUSR:
                self._mapped_fds[file] = os.open(path, os.O_RDONLY)
                self._habits.mapped_paths.add(self._paths[file])

    def leave_call(self, call: Syscall, result: int) -> None:
        if call.name in ("io_submit", "io_uring_setup") and result >= 0:
            self._async_calls.add(call.name)
        if (open_call := self._open_calls.pop(call.thread, None)) is None or result < 0:
            return
        file, operation_count = open_call
        try:
            if call.name in SYNC_CALLS:
                self._record_sync(call, file, operation_count)
            elif file is not None:
                self._record_file_call(call, file, result)
            elif call.name in OPEN_CALLS:
                self._record_open(call, result)
            elif call.name in NAME_CALLS:
                self._record_names()
            else:
                self._record_attributes()
        except OSError as error:
            if read_syscall_stop(call.thread) is None:
                raise ProcessLookupError from None
            self._add_reason(f"the effect of its call {call.name} cannot be read: {error.strerror}")

    def _record_sync(self, call: Syscall, file: int | None, operation_count: int) -> None:
        if call.name != "msync":
            file = None if call.name == "syncfs" else file
            path, is_data_only = self._paths.get(file or ROOT, ""), call.name == "fdatasync"
            self._recording.add_sync(file, path, operation_count, self._read_moment(), is_data_only=is_data_only)
            return
        address, byte_count, flags = call.args[:3]
        for mapping in list_shared_mappings(call.thread) if flags & MS_SYNC else ():
            start, end = max(address, mapping.start), min(address + byte_count, mapping.end)
            is_in_folder = self._is_in_folder(call.thread, mapping.path)
            if start < end and is_in_folder and (file := self._files_by_inode.get(mapping.inode)) is not None:
                shift = mapping.offset - mapping.start
                span = range(start + shift, end + shift + -end % PAGE_BYTES)
                self._recording.add_sync(file, self._paths[file], operation_count, self._read_moment(), span)

    def _record_file_call(self, call: Syscall, file: int, result: int) -> None:
        descriptor = os.open(descriptor_path(call.thread, call.descriptor), os.O_RDONLY)
        try:
            if call.name not in WRITE_CALLS:
                self._record_differences(file, descriptor, has_new_data=call.name != "ftruncate")
                if call.name == "fallocate" and not call.args[1]:
                    length = call.args[4 if call.architecture == I386 else 3]
                    self._recording.add_allocation(file, call.args[2] + length)
            elif result:
                offset, is_synced = locate_write(call, result)
                path, moment = self._paths[file], self._read_moment()
                data = os.pread(descriptor, result, offset)
                self._habits.mentions_path |= bytes(self._root) in data
                self._recording.add_write(file, path, offset, data, moment)
                if is_synced:
                    self._recording.add_sync(file, path, len(self.operations), moment, range(offset, offset + result))
        finally:
            os.close(descriptor)

    def _record_differences(self, file: int, descriptor: int, *, has_new_data: bool = True) -> None:
        """For changes whose place is not known: one write for each stretch of pages that differ."""
        for offset, data in list(self._differing_stretches(file, descriptor)) if has_new_data else ():
            self._recording.add_write(file, self._paths[file], offset, data, self._read_moment())
        self._record_size(file, os.fstat(descriptor).st_size)

    def _differing_stretches(self, file: int, descriptor: int) -> Iterator[tuple[int, bytes]]:
        image = self._recording.node(file).image.with_size(os.fstat(descriptor).st_size)
        stretch_offset, stretch = 0, bytearray()
        for block_offset, old_block in image.differing_blocks(descriptor):
            new_block = os.pread(descriptor, len(old_block), block_offset)
            for start, end in split_range(0, len(new_block), PAGE_BYTES):
                if new_block[start:end] == old_block[start:end]:
                    continue
                if stretch and stretch_offset + len(stretch) != block_offset + start:
                    yield stretch_offset, bytes(stretch)
                    stretch.clear()
                stretch_offset = stretch_offset if stretch else block_offset + start
                stretch += new_block[start:end]
        if stretch:
            yield stretch_offset, bytes(stretch)

    def _record_size(self, file: int, size: int) -> None:
        if size != self._recording.node(file).image.size:
            self._recording.add_resize(file, self._paths[file], size, self._read_moment())

    def _record_open(self, call: Syscall, descriptor: int) -> None:
        status = Path(descriptor_path(call.thread, descriptor)).stat()
        if status.st_dev != self._device or not stat.S_ISREG(status.st_mode):
            return
        file = self._files_by_inode.get(status.st_ino)
        if file in self._unnamed_files and (status.st_nlink or call.opens_unnamed_file):
            self._forget_file(status.st_ino)  # it was closed, and this is a new file with its inode
        elif file is not None:
            self._record_size(file, status.st_size)
            return
        if not self._is_in_folder(call.thread, Path(descriptor_path(call.thread, descriptor)).readlink()):
            return
        if status.st_nlink:
            self._record_names()
        else:
            file = self._files_by_inode[status.st_ino] = self._recording.add_node(Node(status.st_mode))
            self._paths[file] = "a file without a name"
            self._unnamed_files.add(file)

    def _is_in_folder(self, thread: int, path: Path | str) -> bool:
        """path: as the thread sees it, which may be through a mount."""
        try:
            status = Path(f"/proc/{thread}/root{path}").parent.stat()
        except OSError:
            return False
        return status.st_dev == self._device and status.st_ino in self._files_by_inode

    def _record_attributes(self) -> None:
        for file in set(self._recording.names.values()):
            status, node = (self._root / self._paths[file]).lstat(), self._recording.node(file)
            if status.st_mode != node.mode:
                self._recording.add_mode(file, self._paths[file], status.st_mode, self._read_moment())
            if stat.S_ISREG(node.mode):
                self._record_size(file, status.st_size)

    def _record_names(self) -> None:
        old_names, old_paths = self._recording.names, dict(self._paths)
        names: dict[Entry, int] = {}
        if not self._root.is_dir() or self._files_by_inode.get(self._root.stat().st_ino) != ROOT:
            self._add_reason("it has removed or replaced the folder itself; keep its data in a folder below it")
            return
        for folder_inode, name, path, inode in scan_folder(self._root):
            if self._files_by_inode.get(inode) in self._unnamed_files and not self._is_regular_file(path):
                self._forget_file(inode)
            if inode not in self._files_by_inode:
                self._files_by_inode[inode] = self._add_node(path)
            file = names[self._files_by_inode[folder_inode], name] = self._files_by_inode[inode]
            self._paths[file] = path
        changes = {
            entry: names.get(entry) for entry in (*old_names, *names) if names.get(entry) != old_names.get(entry)
        }
        if changes:
            self._recording.add_names(changes, self._describe_names(changes, old_paths))
        self._unnamed_files.difference_update(names.values())
        live_files = {ROOT, *names.values(), *self._unnamed_files}
        for inode, file in list(self._files_by_inode.items()):
            if file not in live_files:
                self._forget_file(inode)

    def _forget_file(self, inode: int) -> None:
        """Its inode can be used again."""
        file = self._files_by_inode.pop(inode)
        del self._paths[file]
        self._unnamed_files.discard(file)
        if file in self._mapped_fds:
            os.close(self._mapped_fds.pop(file))
        self._open_calls = {thread: call for thread, call in self._open_calls.items() if call[0] != file}

    def _is_regular_file(self, path: str) -> bool:
        return stat.S_ISREG((self._root / path).lstat().st_mode)

    def _add_node(self, path: str) -> int:
        status = (self._root / path).lstat()
        if stat.S_ISREG(status.st_mode) and status.st_size:
            self._add_reason(f"`{path}` was written outside the folder, so it is not known whether it was synced")
        link_target = str((self._root / path).readlink()) if stat.S_ISLNK(status.st_mode) else ""
        self._habits.mentions_path |= str(self._root) in link_target
        return self._recording.add_node(Node(status.st_mode, link_target=link_target))

    def _describe_names(self, changes: dict[Entry, int | None], old_paths: dict[int, str]) -> Operation:
        def format_path(entry: Entry, paths: dict[int, str]) -> str:
            return f"{paths[entry[0]]}/{entry[1]}".removeprefix("./")

        added = [format_path(entry, self._paths) for entry, file in changes.items() if file is not None]
        removed = [format_path(entry, old_paths) for entry, file in changes.items() if file is None]
        if not added:
            kind, description = "unlink", f"removal of `{removed[0]}`"
        elif removed or len(added) > 1:
            kind, description = RENAME, f"rename of `{(removed or added)[-1]}` to `{added[0]}`"
        else:
            kind, description = "create", f"creation of `{added[0]}`"
        operation = self._read_moment().build_operation(kind, description, path=(added or removed)[0])
        return replace(operation, old_path=removed[-1]) if added and removed else operation

    def handle_fault(self, thread: int) -> None:
        """No fault is of this recorder's making."""

    def _add_reason(self, reason: str) -> None:
        if reason not in self._recording.incomplete_reasons:
            self._recording.incomplete_reasons.append(reason)

    def finish(self, reasons: Sequence[str], *, is_interrupted: bool) -> FolderRecording:
        self._recording.incomplete_reasons += reasons
        for file, descriptor in self._mapped_fds.items():
            if not is_interrupted:
                self._record_differences(file, descriptor)
            os.close(descriptor)
        if self._async_calls:
            self._add_reason(
                "it uses io_uring or AIO, whose writes cannot be followed (for Node.js: UV_USE_IO_URING=0)"
            )
        elif not (is_interrupted or self._recording.incomplete_reasons):
            path = self._copy.find_difference(self._recording.storage_after(len(self.operations)))
            if path is not None:
                self._add_reason(f"it changed `{path}` in a way that cannot be followed")
        return self._recording
