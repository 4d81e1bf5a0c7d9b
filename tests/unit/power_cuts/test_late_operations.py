"""Which operations late in a long recording of a folder count as new."""

from __future__ import annotations

import random
import string

import pytest
from brownout.power_cuts.order import find_late_novelties
from brownout.power_cuts.target import RENAME, SYNC, WRITE, Operation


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
