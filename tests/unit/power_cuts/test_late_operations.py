"""Which operations late in a long recording of a folder count as new, and after which states a program runs on."""

from __future__ import annotations

import random
import string

import pytest
from brownout.power_cuts.engine import MIN_RUN_ON_STATES
from brownout.power_cuts.flash_states import torn_states
from brownout.power_cuts.order import find_late_novelties, pick_varied_states
from brownout.power_cuts.target import FLASH, RENAME, SYNC, WRITE, CutState, Operation


def build_operation(kind: str, path: str, old_path: str = "") -> Operation:
    return Operation(kind, "", 0.0, 0, path=path, old_path=old_path)


@pytest.mark.parametrize("seed", range(12))
def test_random_names_are_not_new_and_hide_nothing(seed: int) -> None:
    rng, operations, new_indexes = random.Random(seed), list[Operation](), []
    unusual_saves = rng.sample(range(100, 300), seed)
    for count in range(300):
        name = "tmp" + "".join(rng.choices(string.ascii_lowercase + string.digits, k=8))
        operations += [build_operation(kind, name) for kind in ("create", WRITE, SYNC)]
        operations += [[build_operation(RENAME, "state", name)], [build_operation("unlink", name)], []][seed % 3]
        if count in unusual_saves:
            new_indexes.append(len(operations))
            operations.append(build_operation("truncate", f"log-{string.ascii_lowercase[len(new_indexes)]}"))
    assert find_late_novelties(operations, 300, is_flash=False) == new_indexes


def test_program_runs_on_after_a_torn_key() -> None:
    """A record begins with its key, and a compaction may stumble only over one that no whole record has."""
    torn = torn_states(False, b"\xff" * 8, bytes(8))
    states = [CutState(each.cells, each.description, each.cells, is_complete=not any(each.cells)) for each in torn]
    picked = {states[number - 1].storage for number in pick_varied_states(states, MIN_RUN_ON_STATES[FLASH])}
    assert {bytes(count).ljust(8, b"\xff") for count in (1, 4, 8)} <= picked
