"""The target whose storage is a file that stands for NOR flash: a Linux build of firmware, or an emulator."""

from __future__ import annotations

import errno
import mmap
import os
import stat
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from ..errors import UsageError
from ..labs.virtual.command import MAX_FLASH_BYTES, QCOW_MAGIC
from .linux.boots import CommandBoot
from .linux.command import StorageCommand, remove_path
from .linux.file_image import FileImage, read_file_image
from .linux.flash_recording import ERASED, FlashRecording
from .target import Moment, Operation
from .tracing.mapped_stores import MappedStoreWatcher
from .tracing.syscalls import (
    COPY_CALLS,
    NAME_CALLS,
    OPEN_CALLS,
    WRITE_CALLS,
    Syscall,
    locate_write,
    stat_descriptor,
)
from .tracing.tracer import Tracer

RESIZING_CALLS = (*WRITE_CALLS, *COPY_CALLS, *OPEN_CALLS, *NAME_CALLS, "truncate", "ftruncate", "fallocate")


class FlashFileTarget:
    """The flash begins with `image`, and is erased from there up to `size_bytes`."""

    storage_name = "flash"
    must_run_alone = False

    def __init__(
        self,
        command: str,
        *,
        size_bytes: int | None = None,
        image: Path | None = None,
        sector_bytes: int = 4096,
        page_bytes: int = 256,
        cwd: Path | None = None,
    ) -> None:
        self._command = StorageCommand(command, "{flash}", "flash.bin", cwd)
        self._sector_bytes, self._page_bytes = sector_bytes, page_bytes
        self.initial_storage = _read_initial_flash(size_bytes, image)

    def start(
        self, storage: FileImage, *, record: bool, keeps_stacks: bool = False, skips_sleeps: bool = False
    ) -> CommandBoot:
        path = self._command.prepare_storage_path()
        if path.is_symlink() or not (path.is_file() and os.access(path, os.R_OK | os.W_OK)):
            remove_path(path)
        _write_flash(storage, path)
        recording = FlashRecording(storage, self._sector_bytes, self._page_bytes)
        make_recorder = partial(_FlashRecorder, path, recording) if record else None
        return self._command.start(path, make_recorder, keeps_stacks=keeps_stacks, skips_sleeps=skips_sleeps)

    def read_cells(self, storage: FileImage, address: int, length: int) -> bytes:
        return storage.read(address, length)

    def write_cells(self, storage: FileImage, address: int, cells: bytes) -> FileImage:
        return storage.with_write(address, cells)

    def is_blank(self, storage: FileImage) -> bool:
        return storage.key == self.initial_storage.key

    def save_storage(self, storage: FileImage, stem: Path) -> Path:
        path = stem.with_name(f"{stem.name}.bin")
        _write_flash(storage, path)
        return path

    def close(self) -> None:
        self._command.close()


def _write_flash(image: FileImage, path: Path) -> None:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
    try:
        image.write_to(descriptor)
    finally:
        os.close(descriptor)


def _read_initial_flash(size_bytes: int | None, path: Path | None) -> FileImage:
    image, limit = FileImage(fill=ERASED), f"at most {MAX_FLASH_BYTES >> 20}m"
    if path is not None:
        try:
            status = path.stat()
            if not stat.S_ISREG(status.st_mode) or status.st_size > MAX_FLASH_BYTES:
                raise UsageError(f"{path}: a flash must be a file of {limit}")
            with path.open("rb") as file:
                image = read_file_image(file.fileno(), ERASED)
        except OSError as error:
            raise UsageError(f"{path}: {error.strerror}") from None
        if image.read(0, len(QCOW_MAGIC)) == QCOW_MAGIC:
            raise UsageError(f"{path} is a qcow2 image; make a raw one with qemu-img convert -O raw")
    if size_bytes is not None and size_bytes < image.size:
        raise UsageError(f"{path} has {image.size} bytes, which is more than --flash {size_bytes}")
    if not 0 < (size_bytes or image.size) <= MAX_FLASH_BYTES:
        raise UsageError(f"--flash: give a size of {limit}, such as 64k, or a file that is not empty")
    return image.with_size(size_bytes or image.size)


class _FlashRecorder:
    """Passes each write to the flash file, and each store to a mapping of it, to the recording."""

    needs_all_calls = True  # a store to a mapping is seen at the next call

    def __init__(
        self, path: Path, recording: FlashRecording, tracer: Tracer, read_moment: Callable[[], Moment]
    ) -> None:
        self._path, self._recording, self._read_moment = path, recording, read_moment
        self._descriptor = os.open(path, os.O_RDWR)
        self._status = os.fstat(self._descriptor)
        self._stores = MappedStoreWatcher(tracer, str(path), self._descriptor)
        self._flash_calls: set[int] = set()  # the threads that are in a call on the flash
        self._storing_thread = 0

    @property
    def operations(self) -> Sequence[Operation]:
        return self._recording.operations

    def enter_call(self, call: Syscall) -> bool:
        if call.thread == self._storing_thread or call.name in WRITE_CALLS:
            self._recording.end_erasing_stores()
        if call.name in ("mmap", "mprotect"):
            is_writable = call.args[2] & mmap.PROT_WRITE
            if (is_writable or self._stores.is_watching) and self._is_flash_mapping(call):
                if is_writable:
                    self._stores.withhold_write_access(call)
                self._flash_calls.add(call.thread)
        elif call.name in (*WRITE_CALLS, *COPY_CALLS, "fallocate") and self._is_flash_descriptor(call):
            self._flash_calls.add(call.thread)
            return True
        return False

    def _is_flash_descriptor(self, call: Syscall) -> bool:
        status = stat_descriptor(call.thread, call.descriptor)
        return status is not None and os.path.samestat(status, self._status)

    def _is_flash_mapping(self, call: Syscall) -> bool:
        if call.name == "mmap":
            return bool(call.args[3] & mmap.MAP_SHARED) and self._is_flash_descriptor(call)
        return self._stores.find_mapping(call.thread, call.args[0]) is not None

    def leave_call(self, call: Syscall, result: int) -> None:
        if call.name in RESIZING_CALLS and (call.thread in self._flash_calls or call.name not in WRITE_CALLS):
            self._require_same_file()
        if call.name == "mmap" and call.args[3] & mmap.MAP_SHARED:
            self._stores.forget_mappings()
        if result == -errno.EFAULT and self._stores.is_watching:
            self._add_reason("a system call failed that may have been meant to write into the mapped flash")
        if call.thread not in self._flash_calls:
            return
        self._flash_calls.remove(call.thread)
        if call.name in ("mmap", "mprotect"):
            self._stores.restore_arguments(call)
            if result >= 0:
                self._stores.track_protection(call, result or call.args[0])
        elif result > 0 and call.name in WRITE_CALLS:
            self._add_write(locate_write(call, result)[0], result)
        elif result >= 0 and call.name not in WRITE_CALLS:
            for offset, block in list(self._recording.image.differing_blocks(self._descriptor)):
                self._add_write(offset, len(block))

    def _add_write(self, offset: int, byte_count: int) -> None:
        self._recording.add_write(offset, os.pread(self._descriptor, byte_count, offset), self._read_moment())

    def _require_same_file(self) -> None:
        advice = "for a program that keeps files, use {folder}"
        if not self._path.exists() or not os.path.samestat(self._path.stat(), self._status):
            raise UsageError(f"--run: the program removed or replaced its flash file; {advice}")
        if (size := os.fstat(self._descriptor).st_size) != self._status.st_size:
            advice = f"give a larger --flash; {advice}" if size > self._status.st_size else advice
            raise UsageError(
                f"--run: the program resized its flash from {self._status.st_size} to {size} bytes; {advice}"
            )

    def handle_fault(self, thread: int) -> None:
        if (store := self._stores.complete_store(thread)) is None:
            return
        self._storing_thread = thread
        if store.is_repeated:
            self._add_write(store.offset, store.byte_count)
        else:
            data = os.pread(self._descriptor, store.byte_count, store.offset)
            self._recording.add_store(store.offset, data, self._read_moment())

    def _add_reason(self, reason: str) -> None:
        if reason not in self._recording.incomplete_reasons:
            self._recording.incomplete_reasons.append(reason)

    def finish(self, reasons: Sequence[str], *, is_interrupted: bool) -> FlashRecording:
        """An erase by stores that is still going on is left out."""
        self._recording.incomplete_reasons += reasons
        if not is_interrupted and any(self._recording.image.differing_blocks(self._descriptor)):
            self._add_reason("it changed its flash in a way that cannot be followed, such as io_uring or AIO")
        os.close(self._descriptor)
        return self._recording
