"""Erases a board's journal, or flips bits in it, from the board's own prompt. Real boards need no wiring for that.

The firmware is interrupted, and the board stays at its prompt until it is restarted. Must not choose what to damage.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from mpremote.transport import TransportError

from ...errors import RigError
from .flash_program import FREE_HEAP_CODE
from .prompt import ANSWER_TIMEOUT_S, BoardPrompt

BLOCK_BYTES = 4096
# A block is held in pages, because an ESP32's heap may have no free 4 KiB in one piece. An empty page is not written,
# so that it can still be programmed.
OPEN_CODE = r"""
from binascii import hexlify
from brownout_node import ports
_port = ports.load()
_region = _port.flash_region()
def _read(block, offset, size):
    data = bytearray(size)
    _region.readblocks(block, data, offset)
    return data
def _flip(block, bits):
    pages = [_read(block, offset, 256) for offset in range(0, 4096, 256)]
    before = [pages[offset >> 8][offset & 255] for offset, _ in bits]
    for offset, bit in bits:
        pages[offset >> 8][offset & 255] ^= 1 << bit
    _region.ioctl(6, block)
    for index in range(16):
        if min(pages[index]) < 255:
            _region.writeblocks(block, pages[index], index << 8)
    for index in range(len(bits)):
        print(before[index], _read(block, bits[index][0], 1)[0])
"""
HEADERS_CODE = "for _block in range(_region.ioctl(4, 0)): print(hexlify(_read(_block, 0, 16)).decode())"
WIPE_CODE = "for _block in range(_region.ioctl(4, 0)): _region.ioctl(6, _block)"


class JournalAtPrompt:
    """The journal region of a board that waits at its raw prompt. erase_count: the blocks erased so far."""

    def __init__(self, prompt: BoardPrompt) -> None:
        self._prompt = prompt
        self.erase_count = 0

    def run(self, program: str) -> list[str]:
        """Returns the lines that the program prints."""
        self._prompt.exec_raw_no_follow(program)
        output, error_output = self._prompt.follow(ANSWER_TIMEOUT_S)
        if error_output:
            reason = error_output.decode(errors="replace").splitlines()[-1]
            raise RigError(f"board {self._prompt.board}: its journal cannot be changed: {reason}", definite=False)
        lines: list[str] = output.decode().splitlines()
        return lines

    def read_headers(self) -> list[bytes]:
        """The first 16 bytes of each block."""
        return [bytes.fromhex(line) for line in self.run(HEADERS_CODE)]

    def wipe(self) -> None:
        self.run(WIPE_CODE)
        self.erase_count += len(self.read_headers())

    def flip(self, bits: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        """Flips bits, given as (offset in the region, bit). Returns each byte as it was and as it was read back."""
        bits_by_block: dict[int, list[tuple[int, int]]] = defaultdict(list)
        for offset, bit in bits:
            bits_by_block[offset // BLOCK_BYTES].append((offset % BLOCK_BYTES, bit))
        bytes_by_offset = {}
        for block, block_bits in bits_by_block.items():
            for (offset, _), line in zip(block_bits, self.run(f"_flip({block}, {block_bits})"), strict=True):
                before, after = map(int, line.split())
                bytes_by_offset[block * BLOCK_BYTES + offset] = before, after
        self.erase_count += len(bits_by_block)
        return [bytes_by_offset[offset] for offset, _ in bits]


@contextmanager
def open_journal_at_prompt(board: str, port: str, baud_rate: int) -> Iterator[JournalAtPrompt]:
    """Interrupts the firmware. Raises RigError if the board gives no prompt, or the connection is lost."""
    try:
        with BoardPrompt(board, port, baud_rate) as prompt:
            journal = JournalAtPrompt(prompt)
            journal.run(FREE_HEAP_CODE)
            journal.run(OPEN_CODE)
            yield journal
            journal.run("_port.release()")
    except (TransportError, OSError) as error:
        raise RigError(f"board {board} at {port}: lost the connection: {error}", definite=False) from error
