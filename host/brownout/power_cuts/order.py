"""Orders a start's operations so that the telling ones are cut first, in case the time does not suffice for all."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Sequence

from .expected_values import PROMISED
from .file_roles import find_file_roles
from .judge import line_shape
from .runner import RecordedStart
from .target import ERASE, RENAME, WRITE, CutState, Operation

ERASE_OR_RENAME, NEARBY_OR_NOVEL, NEXT_TO_PROMISE, ORDINARY = range(4)
FORMATTING = 4  # added to the priority of what the first start does before its first promise
NEARBY_OPERATIONS = 2
NOVEL_COUNT = 2  # this many operations of each sort are novel


def find_first_promise(start: RecordedStart) -> int:
    return next((position for position, report in enumerate(start.reports) if report.kind == PROMISED), -1)


def find_novel_operations(start: RecordedStart) -> set[int]:
    """Returns the indexes of the first operations of each sort.

    Operations are of one sort if they agree in kind, rough length, file or erased sector, and their neighbours' kinds.
    """
    kinds = ["", *(operation.kind for operation in start.operations), ""]
    first_promise, counts, novel_indexes = find_first_promise(start), Counter[Hashable](), set()
    roles = find_file_roles(start.operations)
    for index, operation in enumerate(start.operations):
        place = operation.address if operation.kind == ERASE else roles[operation.path]
        sort = (
            *kinds[index : index + 3],
            operation.length.bit_length(),
            place,
            start.report_counts[index] > first_promise,
        )
        counts[sort] += 1
        if counts[sort] <= NOVEL_COUNT:
            novel_indexes.add(index)
    return novel_indexes


def find_first_of_each_kind(start: RecordedStart) -> set[int]:
    """Returns the indexes of the first operations of each kind, which is coarser than a sort, and knows the caller."""
    kinds, first_promise = ["", *(operation.kind for operation in start.operations), ""], find_first_promise(start)
    indexes: dict[Hashable, int] = {}
    roles = find_file_roles(start.operations)
    for index, operation in enumerate(start.operations):
        place = operation.stack.depth if operation.stack and not operation.path else None
        look = place or (operation.length.bit_length(), roles[operation.path])
        indexes.setdefault((*kinds[index : index + 3], look, start.report_counts[index] > first_promise), index)
    return set(indexes.values())


def pick_varied_states(states: Sequence[CutState], count: int) -> set[int]:
    """Returns the numbers of that many, from 1. They are described as differently as possible, and torn ones lead."""
    groups: dict[str, list[int]] = {}
    for number, state in sorted(enumerate(states, 1), key=lambda pair: pair[1].is_complete):
        groups.setdefault(line_shape(state.description), []).append(number)
    ranks = []
    for position, numbers in enumerate(groups.values()):
        order = dict.fromkeys([numbers[len(numbers) // 2], numbers[0], numbers[-1], *numbers])
        ranks += [(turn, position, number) for turn, number in enumerate(order)]
    return {number for _, _, number in sorted(ranks)[:count]}


def find_late_novelties(operations: Sequence[Operation], first_index: int, is_flash: bool) -> list[int]:
    """Returns the indexes, from this one on, of operations that do what no earlier one has done."""
    indexes: dict[Hashable, int] = {}
    sorts = _list_flash_sorts(operations, first_index) if is_flash else _list_folder_sorts(operations)
    for index, sort in enumerate(sorts):
        indexes.setdefault(sort, index)
    return [index for index in indexes.values() if index >= first_index]


def _list_folder_sorts(operations: Sequence[Operation]) -> Iterator[Hashable]:
    roles, last_kinds, last_addresses = find_file_roles(operations), dict[str, str](), dict[str, int]()
    for operation in operations:
        path = operation.path
        goes_back = operation.kind == WRITE and operation.address < last_addresses.get(path, 0)
        yield operation.kind, roles[path], last_kinds.get(path), goes_back
        last_kinds[path] = operation.kind
        if operation.kind == WRITE:
            last_addresses[path] = operation.address


def _list_flash_sorts(operations: Sequence[Operation], first_index: int) -> Iterator[Hashable]:
    """A sector is out of turn if its first erase since `first_index` comes after another's second."""
    erased_addresses, has_gone_round, last_kind = set[int](), False, ""
    for index, operation in enumerate(operations):
        is_out_of_turn = False
        if operation.kind == ERASE and index >= first_index:
            is_out_of_turn = has_gone_round and operation.address not in erased_addresses
            has_gone_round |= operation.address in erased_addresses
            erased_addresses.add(operation.address)
        caller = operation.stack.depth if operation.stack else operation.length.bit_length()
        yield operation.kind, caller, last_kind, is_out_of_turn
        last_kind = operation.kind


def prioritize_operations(start: RecordedStart, is_first_start: bool) -> list[int]:
    """Returns each operation's priority. The lowest is cut first."""
    first_promise, novel_indexes = find_first_promise(start), find_novel_operations(start)
    is_key_step = [operation.kind in (ERASE, RENAME) for operation in start.operations]
    priorities = []
    for index, report_count in enumerate(start.report_counts):
        nearby_reports = start.reports[
            start.report_counts[index - 1] if index else 0 : start.report_count_after(index + 1)
        ]
        if is_key_step[index]:
            priority = ERASE_OR_RENAME
        elif index in novel_indexes or any(
            is_key_step[max(index - NEARBY_OPERATIONS, 0) : index + NEARBY_OPERATIONS + 1]
        ):
            priority = NEARBY_OR_NOVEL
        else:
            priority = NEXT_TO_PROMISE if any(report.kind == PROMISED for report in nearby_reports) else ORDINARY
        priorities.append(priority + (FORMATTING if is_first_start and report_count <= first_promise else 0))
    return priorities
