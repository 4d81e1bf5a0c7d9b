"""What the search needs from a target: a kind of storage, and a way to start the program from a state of it.

A target starts the program and lists the states that a cut can leave. The search decides how long a start runs, what is
typed, which states are tried, and what the output means. A target must not interpret the program's output.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Protocol, runtime_checkable

from .call_stacks import CallStack

FLASH, FOLDER = "flash", "folder"

# Kinds of operations that the search treats specially. A target may name others, such as "truncate".
WRITE, ERASE, RENAME, SYNC = "write", "erase", "rename", "sync"

# Kinds of damage.
FILES_LOST = "its files are gone"
DEAD = "it does not start"
CRASHED = "it crashes"
FAILED = "the program ends with an error"
DESTROYED = "stored data is destroyed"
FORGOTTEN = "an acknowledged value is lost"
GARBAGE = "it finds what nobody stored"
UNABLE_TO_STORE = "it cannot store any more"
REUSES_TORN_CELLS = "it takes torn cells for free space"
ENDING_KINDS = (CRASHED, FAILED)

# When the power has to fail to leave a state, the mildest first.
BETWEEN, INSIDE, BEGUN_ERASE = "between two operations", "inside a write or erase", "in an erase that has just begun"
MOMENTS = (BETWEEN, INSIDE, BEGUN_ERASE)

Damage = tuple[str, str]  # the kind of damage, and its details
Storage = Any  # the contents of a flash or folder, in the target's own form; immutable, and cheap to keep


@dataclass(frozen=True)
class Operation:
    """One recorded change of the storage, or a sync.

    description: completes "power fails in the ...", such as "erase of 4096 bytes at 0x3000".
    at_s: since this start. line_count: how many of this start's lines had been printed when the operation began.
    path: of the file within a folder, to which `address` then refers. stack: of the thread that made it.
    old_path: of a file that is renamed to `path`.
    """

    kind: str
    description: str
    at_s: float
    line_count: int
    address: int = 0
    length: int = 0
    path: str = ""
    stack: CallStack | None = field(default=None, compare=False, repr=False)
    old_path: str = ""


class Moment(NamedTuple):
    """When and where an operation begins; see `Operation`."""

    at_s: float
    line_count: int
    stack: CallStack | None = None

    def build_operation(
        self, kind: str, description: str, address: int = 0, length: int = 0, path: str = ""
    ) -> Operation:
        return Operation(kind, description, self.at_s, self.line_count, address, length, path, self.stack)


@dataclass(frozen=True)
class CutState:
    """What a cut in or after an operation can leave.

    description: follows that of the operation, such as "with 3 of 8 bytes programmed".
    key: equal only for equal contents, also across recordings. Such states are started once.
    is_torn: it exists only during the operation. Any other state can be left until the next operation begins, and so
    must keep the promises that are made until then.
    cause: the mistake that makes this state possible, such as "rename before the data was synced".
    missing_operations: the indexes of those that have not reached the disk, or not wholly.
    is_sampled: the operation can leave further states, which are not listed. is_complete: nothing is missing.
    """

    storage: Storage
    description: str
    key: Hashable
    is_torn: bool = False
    changed_byte_count: int = 0
    cause: str = ""
    missing_operations: frozenset[int] = frozenset()
    is_sampled: bool = False
    is_complete: bool = False
    is_begun_erase: bool = False

    @property
    def moment(self) -> str:
        return BEGUN_ERASE if self.is_begun_erase else INSIDE if self.is_torn and not self.is_complete else BETWEEN


class Recording(Protocol):
    """What one start did to the storage. Its methods are called from any thread, and in any order of operations."""

    @property
    def operations(self) -> Sequence[Operation]: ...

    @property
    def incomplete_reasons(self) -> Sequence[str]:
        """What the program did that could not be followed. Any reason keeps the verdict from being `valid`."""

    @property
    def notes(self) -> Sequence[str]:
        """Remarks for the user that do not change the verdict."""

    def cut_states(self, operation_index: int) -> Sequence[CutState]:
        """Returns the states of one operation, always in the same order, since a cut is named by its position."""

    def storage_after(self, operation_count: int) -> Storage:
        """Returns the storage with the first `operation_count` operations complete and durable."""


class Boot(Protocol):
    """One running start of the program. It is used only by the thread that started it."""

    @property
    def lines(self) -> Sequence[str]:
        """The complete lines that the program has printed so far."""

    @property
    def operations(self) -> Sequence[Operation]:
        """The operations so far, if this start is recorded."""

    @property
    def now_s(self) -> float:
        """The time since this start, on the program's clock."""

    @property
    def slept_s(self) -> float:
        """Roughly how much of that time all its threads have slept."""

    @property
    def starved_s(self) -> float:
        """Roughly how much of that time a recorded start has waited for a core."""

    def run_until(self, until_s: float) -> None:
        """Waits until `now_s` reaches `until_s`. Returns earlier once there are new lines or the program has ended."""

    def send_input(self, data: bytes) -> None:
        """Types at the program's console, without echo and without blocking."""

    def program_end_status(self) -> tuple[bool, Damage | None]:
        """Returns whether the program has ended and all its lines are in `lines`, and the problem if it ended badly."""

    def stop(self) -> Recording | None:
        """Ends the program and all its processes at once. Returns the recording, if this start is recorded."""


@runtime_checkable
class FlashCells(Protocol):
    """Access to the bytes of a storage that is NOR flash."""

    def read_cells(self, storage: Storage, address: int, length: int) -> bytes: ...

    def write_cells(self, storage: Storage, address: int, cells: bytes) -> Storage: ...


class Target(Protocol):
    """A program and its kind of storage. Several threads start it at once, each on a private copy of the storage."""

    @property
    def storage_name(self) -> str:
        """Either "flash" or "folder"."""

    @property
    def initial_storage(self) -> Storage:
        """The storage before the first start."""

    @property
    def must_run_alone(self) -> bool:
        """Whether the recorded starts have shown that there can be only one start at a time."""

    def start(self, storage: Storage, *, record: bool, keeps_stacks: bool = False, skips_sleeps: bool = False) -> Boot:
        """Starts the program. Raises UsageError if it cannot be started at all.

        For a recorded start, keeps_stacks: of its operations. skips_sleeps: those between its writes, where it can.
        """

    def is_blank(self, storage: Storage) -> bool:
        """Whether the storage holds nothing that the program wrote, as if it were new."""

    def save_storage(self, storage: Storage, stem: Path) -> Path:
        """Saves the storage for the user, at `stem` with any suffix appended. Returns the path."""

    def close(self) -> None:
        """Removes the temporary files. Every start has been stopped."""
