"""No way of breaking an operation of a built-in protocol is valid under that protocol's shipped campaign."""

from __future__ import annotations

import pytest
from broken_operations import DEFECTS, SCOPES, Case, all_cases, run_case
from brownout.consistency.protocols import MODEL_CLASSES
from brownout.protocols.registry import bundled_operations

# Case -> why no client could tell it from sound firmware.
INDISTINGUISHABLE: dict[str, str] = {}
CASES = list(all_cases())
QUICK_CASES = {
    "gossip-read-answers-wrongly-one",
    "mirror-remove-does-nothing-one",
    "commit-transfer-refuses-but-acts-one",
    "stake-unbond-does-nothing-one",
    "hand_over-hand_over-does-nothing-one",
    "breaker-trip-does-nothing-one",
    "work-post-refuses-after-reboot-one",
}


def test_grid_has_every_operation() -> None:
    assert {case.operation for case in CASES} == bundled_operations() - {"admit"}
    assert len(CASES) >= len(MODEL_CLASSES) * len(DEFECTS) * len(SCOPES)
    assert {*QUICK_CASES, *INDISTINGUISHABLE} <= set(map(str, CASES))


@pytest.mark.long
@pytest.mark.parametrize(
    "case", [pytest.param(case, marks=() if str(case) in QUICK_CASES else pytest.mark.long) for case in CASES], ids=str
)
def test_broken_operation_is_invalid(case: Case) -> None:
    assert run_case(case).verdict == ("valid" if str(case) in INDISTINGUISHABLE else "invalid")
