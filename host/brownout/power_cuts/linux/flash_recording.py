"""Reads the changes of a file as operations of NOR flash, and lists the states that a cut in each can leave.

Bits that rise were erased, and bits that fall were programmed. An erase never spans sectors, and a program never spans
pages. Must not produce a state that real flash could not be in, because correct firmware would be blamed for it.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from brownout_chip.torn import has_rising_bits

from ...util.plurals import format_count
from ..flash_states import begun_erase_states, torn_states
from ..target import ERASE, WRITE, CutState, Moment, Operation
from .file_image import FileImage, split_range

ERASED = b"\xff"
BYTEWISE_PIECE_BYTES = 256
RISING_BITS_NOTE = (
    "a write turned bits from 0 to 1 without an erase, which NOR flash cannot do; "
    "let the driver AND the new bytes with the old ones, or it hides writes over cells that are not erased"
)


@dataclass
class _ErasingStores:
    """Consecutive stores that set bytes of one sector to 0xff. offsets: the first changed byte of each."""

    moment: Moment
    sector_address: int
    cells: bytearray
    offsets: list[int] = field(default_factory=list)


class FlashRecording:
    """page_bytes: 1 stands for a chip that programs whole bytes, in order. Its writes are listed in larger pieces."""

    def __init__(self, image: FileImage, sector_bytes: int, page_bytes: int) -> None:
        self.operations: list[Operation] = []
        self.incomplete_reasons: list[str] = []
        self.notes: list[str] = []
        self._sector_bytes, self._page_bytes = sector_bytes, page_bytes if page_bytes > 1 else BYTEWISE_PIECE_BYTES
        self._tears_bytes = page_bytes > 1
        self._images = [image]  # before the first operation, and after each
        self._erasing_stores: _ErasingStores | None = None

    @property
    def image(self) -> FileImage:
        """The flash after all writes and stores so far."""
        stores, image = self._erasing_stores, self._images[-1]
        return image if stores is None else image.with_write(stores.sector_address, bytes(stores.cells))

    def add_write(self, address: int, data: bytes, moment: Moment) -> None:
        """Adds what one call has written. Where it overwrites data in place, that data must have been erased first."""
        self.end_erasing_stores()
        for start, end in split_range(address, address + len(data), self._sector_bytes):
            before, after = self._images[-1].read(start, end - start), data[start - address : end - address]
            if before == after:
                continue
            if after == ERASED * len(after):
                self._add_operation(ERASE, start, after, moment)
                continue
            if has_rising_bits(before, after):
                self.notes[:] = [RISING_BITS_NOTE]
                erased = bytes(old if old == new else 0xFF for old, new in zip(before, after, strict=True))
                self._add_operation(ERASE, start, erased, moment)
            for page_start, page_end in split_range(start, end, self._page_bytes):
                self._add_operation(WRITE, page_start, data[page_start - address : page_end - address], moment)

    def add_store(self, address: int, data: bytes, moment: Moment) -> None:
        """Adds one store to a mapping, somewhere in these bytes. Only the stores of one erase are merged."""
        before = bytearray(self._images[-1].read(address, len(data)))
        if (stores := self._erasing_stores) is not None:
            shift = address - stores.sector_address
            start, end = max(0, -shift), min(len(data), len(stores.cells) - shift)
            if start < end:
                before[start:end] = stores.cells[start + shift : end + shift]
        if not (changed_bits := int.from_bytes(before, "little") ^ int.from_bytes(data, "little")):
            return
        start, end = ((changed_bits & -changed_bits).bit_length() - 1) // 8, (changed_bits.bit_length() + 7) // 8
        if data[start:end] != ERASED * (end - start):
            self.add_write(address + start, data[start:end], moment)
            return
        for first, last in split_range(address + start, address + end, self._sector_bytes):
            self._add_erasing_store(first, last - first, moment)

    def _add_erasing_store(self, address: int, byte_count: int, moment: Moment) -> None:
        offset = address % self._sector_bytes
        sector_address, stores = address - offset, self._erasing_stores
        if stores is None or stores.sector_address != sector_address:
            self.end_erasing_stores()
            image = self._images[-1]
            cells = image.read(sector_address, min(self._sector_bytes, image.size - sector_address))
            stores = self._erasing_stores = _ErasingStores(moment, sector_address, bytearray(cells))
        stores.cells[offset : offset + byte_count] = ERASED * byte_count
        stores.offsets.append(offset)

    def end_erasing_stores(self) -> None:
        """Turns them into erases: one for each stretch that no remaining data interrupts."""
        stores, self._erasing_stores = self._erasing_stores, None
        if stores is None:
            return
        before = self._images[-1].read(stores.sector_address, len(stores.cells))
        stretches = [range(*match.span()) for match in re.finditer(rb"\xff+", stores.cells)]
        for stretch in dict.fromkeys(
            next(stretch for stretch in stretches if offset in stretch) for offset in stores.offsets
        ):
            old_cells = before[stretch.start : stretch.stop].lstrip(ERASED)
            address = stores.sector_address + stretch.stop - len(old_cells)
            self._add_operation(ERASE, address, ERASED * len(old_cells.rstrip(ERASED)), stores.moment)

    def _add_operation(self, kind: str, address: int, cells: bytes, moment: Moment) -> None:
        image = self._images[-1].with_write(address, cells)
        if image.key != self._images[-1].key:
            self._images.append(image)
            description = f"{kind} of {format_count(len(cells), 'byte')} at {address:#x}"
            self.operations.append(moment.build_operation(kind, description, address, len(cells)))

    def cut_states(self, operation_index: int) -> list[CutState]:
        operation, image = self.operations[operation_index], self._images[operation_index]
        before = image.read(operation.address, operation.length)
        after = self._images[operation_index + 1].read(operation.address, operation.length)
        is_erase, kept_cells = operation.kind == ERASE, b""
        if is_erase and after != ERASED * len(after):  # an overwrite, which leaves the other bytes alone
            before = bytes(old if new == 0xFF else 0xFF for old, new in zip(before, after, strict=True))
            kept_cells, after = after, ERASED * len(after)
        states = []
        for state in torn_states(is_erase, before, after, self._tears_bytes):
            cells = bytes(map(min, state.cells, kept_cells)) if kept_cells else state.cells
            torn_image = image.with_write(operation.address, cells)
            is_torn = state.cells != after
            states.append(
                CutState(
                    torn_image,
                    state.description,
                    torn_image.key,
                    is_torn,
                    state.changed_byte_count,
                    is_complete=not is_torn,
                )
            )
        if operation_index == 0 and len(states) == 1:  # no other state shows a promise that came before this write
            states.append(CutState(image, "before any bit had changed", image.key, is_torn=True))
        for state in begun_erase_states(before) if is_erase and not kept_cells else ():
            torn_image = image.with_write(operation.address, state.cells)
            states.append(
                CutState(torn_image, state.description, torn_image.key, True, is_begun_erase=state.is_begun_erase)
            )
        return states

    def storage_after(self, operation_count: int) -> FileImage:
        return self._images[operation_count]
