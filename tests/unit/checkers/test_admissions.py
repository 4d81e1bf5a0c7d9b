"""Admissions as the voting check judges them: only what was asked for in this very boot gives a board its vote back."""

from __future__ import annotations

import pytest
from brownout.checkers import voting
from brownout.checkers.analysis.run.run import Run
from brownout.history.types import Verdict
from history_builder import booted_builder


@pytest.mark.parametrize("stale", [False, True])
def test_admission_from_earlier_boot_grants_no_vote(stale: bool) -> None:
    builder = booted_builder()
    builder.run_operation("put", "k0", "x")
    builder.cut_power("f01", "b2", journal=1, kind="wipe")
    builder.admit("b2")
    height = builder.height
    builder.run_operation("put", "k0", "y")
    builder.advance_time(1.0)
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    if stale:
        builder.emit("b2", "admitted", board=2, height=height)
    else:
        builder.admit("b2")
    check = voting.check(Run(builder.history()))
    assert check.verdict == (Verdict.INVALID if stale else Verdict.VALID), check.detail
    if stale:
        assert "had been decided before that boot began" in check.detail
