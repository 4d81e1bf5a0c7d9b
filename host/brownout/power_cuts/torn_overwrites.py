"""Notices a store that takes torn cells for free space, also if it loses nothing in the trial.

If it programs other data over them, it has at best read the mixture back and tried elsewhere. If it saves the same
value again, that completes the torn bytes; so the cut is tried once more, as if the interrupted save had had other
bytes. A store may complete a marker, which is the same in each save, set a flag, or zero the cells. Must not run a
program.
"""

from __future__ import annotations

from .planned_cuts import PlannedCut
from .runner import RecordedStart
from .target import ERASE, WRITE, FlashCells, Operation, Storage

MAX_PEERS = 32
MAX_SAVES_PER_PEER = 4  # a rarer write, as of a sector's header, does not hold the value
MIN_DATA_BYTES = 4  # a write that changes fewer may be setting a flag


def find_write_over_torn_cells(flash: FlashCells, cut: PlannedCut, recovery: RecordedStart) -> Operation | None:
    """Returns the write of the recovery, if any, that puts other data into cells that were erased before the cut."""
    operation = cut.operation
    if operation.kind != WRITE or not cut.state.is_torn:
        return None
    place = operation.address, operation.length
    before, after = (flash.read_cells(cut.origin.storage_after(cut.operation_index + n), *place) for n in (0, 1))
    cells = flash.read_cells(cut.state.storage, *place)
    torn_offsets = [at for at, old in enumerate(before) if old == 0xFF and cells[at] != old]
    for count, other in enumerate(recovery.operations, 1):
        if not _overlaps(operation, other):
            continue
        if other.kind == ERASE:
            return None
        old_cells, cells = cells, flash.read_cells(recovery.recording.storage_after(count), *place)
        changed_offsets = [at for at, new in enumerate(cells) if new != old_cells[at]]
        is_data = sum(cells[at] not in (0, after[at]) for at in changed_offsets) >= MIN_DATA_BYTES
        if is_data and any(changed_offsets[0] <= at <= changed_offsets[-1] for at in torn_offsets):
            return other
    return None


def _overlaps(one: Operation, other: Operation) -> bool:
    return one.address < other.address + other.length and other.address < one.address + one.length


def vary_healed_state(flash: FlashCells, cut: PlannedCut, recovery: RecordedStart) -> Storage | None:
    """Returns the cut's state with other torn bits, if the recovery has healed it by saving the interrupted value."""
    operation, start = cut.operation, cut.origin.start
    if operation.kind != WRITE or not cut.state.is_torn or not _is_saved_again(cut, recovery):
        return None
    place = operation.address, operation.length
    before, after = (flash.read_cells(cut.origin.storage_after(cut.operation_index + n), *place) for n in (0, 1))
    offset, written = _find_changed_bytes(before, after)
    healed = flash.read_cells(recovery.recording.storage_after(recovery.complete_count), *place)
    peers = [index for index, other in enumerate(start.operations) if _is_same_write(operation, other)]
    if not healed.startswith(written, offset) or MAX_SAVES_PER_PEER * len(peers) < len(start.promises):
        return None
    torn = flash.read_cells(cut.state.storage, *place)
    for index in peers[:MAX_PEERS]:
        peer = start.operations[index]
        images = (flash.read_cells(cut.origin.storage_after(index + n), peer.address, peer.length) for n in (0, 1))
        cells = bytearray(torn)
        for at, (own, other) in enumerate(zip(written, _find_changed_bytes(*images)[1], strict=False), offset):
            if torn[at] != before[at]:
                cells[at] &= other | ~own
        if cells != torn:
            return flash.write_cells(cut.state.storage, operation.address, bytes(cells))
    return None


def _is_saved_again(cut: PlannedCut, recovery: RecordedStart) -> bool:
    is_erased = any(op.kind == ERASE and _overlaps(cut.operation, op) for op in recovery.operations)
    return not is_erased and any(report.key_value in cut.expected.in_flight for report in recovery.promises)


def _is_same_write(operation: Operation, other: Operation) -> bool:
    if operation.stack and other.stack:
        return other.kind == WRITE and other.stack.depth == operation.stack.depth
    return other.kind == WRITE and other.length == operation.length


def _find_changed_bytes(before: bytes, after: bytes) -> tuple[int, bytes]:
    """Returns the offset of the first, and the new bytes from there to the last."""
    offsets = [offset for offset, (old, new) in enumerate(zip(before, after, strict=True)) if old != new] or [0]
    return offsets[0], after[offsets[0] : offsets[-1] + 1]
